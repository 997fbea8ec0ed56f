"""`AsyncClient`, the client for asyncio, with its transport. It has the same methods as the blocking `Client`."""

import asyncio
import os
import select
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from functools import partial
from typing import Any, Self, override

from .background import Callback, EventStream, MirroredKeys
from .client import drive
from .computing import ComputingOperations
from .connections import Connections
from .durations import Duration
from .keeper import Keeper
from .node_warnings import OnWarning
from .operations import target
from .processes import PerProcess
from .results import Event, Message, parse_message
from .wording import as_method_of


class AsyncioStream:
    """A TCP connection on asyncio. It implements the `Stream` protocol, which documents its methods."""

    def __init__(self, reader: asyncio.StreamReader, transport: asyncio.WriteTransport) -> None:
        self._reader, self._transport = reader, transport
        self._open = _abort_at_the_end(transport)
        # Start the async generator that closes the socket, so that the event loop finalizes it at shutdown.
        drive(anext(self._open))

    @property
    def is_open(self) -> bool:
        if self._transport.is_closing():
            return False
        # Ask the socket, because the event loop may not have run since the node closed the connection.
        return not _is_readable(self._transport.get_extra_info("socket").fileno())

    def send(self, data: bytes, seconds: float) -> None:
        self._transport.write(data)

    async def receive(self, count: int, seconds: float) -> bytes:
        return await within(seconds, self._reader.read(count))

    def shut_down(self) -> None:
        if not self._transport.is_closing():
            # Use a duplicate, because the transport isn't thread-safe, and uvloop's socket object refuses `shutdown`.
            with suppress(OSError), self._transport.get_extra_info("socket").dup() as duplicate:
                duplicate.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        drive(self._open.aclose())


def _is_readable(descriptor: int) -> bool:
    """Returns whether a socket has input, or has ended. A transport's socket object has no `recv` to find that out."""
    if not hasattr(select, "poll"):  # Windows; elsewhere, `select` fails for descriptors from 1,024 on
        return bool(select.select([descriptor], [], [], 0)[0])
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(0))


async def _abort_at_the_end(transport: asyncio.WriteTransport) -> AsyncGenerator[None]:
    """An async generator that aborts `transport` when the generator is closed.

    `asyncio.run` closes all async generators before it closes its event loop. This ties the connection's lifetime to
    the loop; once the loop is closed, the transport can no longer be closed.
    """
    try:
        yield
    finally:
        # Use `abort`, because `close` would first try to send buffered data, which a hung node never reads.
        transport.abort()


async def within[T](seconds: float, awaited: Awaitable[T]) -> T:
    """Returns the result of `awaited`, or raises TimeoutError after `seconds`.

    Unlike `asyncio.timeout`, it returns a result that came in time while the application blocked the event loop.
    """
    task, loop, expired = asyncio.current_task(), asyncio.get_running_loop(), False
    assert task
    cancels_before = task.cancelling()  # the count tells a timeout from an outside `cancel()`
    timer: asyncio.Handle

    def expire() -> None:
        nonlocal expired
        expired = True
        task.cancel()

    def expire_soon() -> None:
        # One more turn of the loop lets a waiting result go first.
        nonlocal timer
        timer = loop.call_soon(expire)

    timer = loop.call_later(seconds, expire_soon)
    try:
        return await awaited
    except asyncio.CancelledError:
        if expired and task.uncancel() <= cancels_before:
            raise TimeoutError("timed out") from None
        raise
    finally:
        timer.cancel()


async def _connect(host: str, port: int, timeout: float) -> AsyncioStream:
    # Use the bare transport, not a StreamWriter: when a forked child garbage-collects an inherited StreamWriter, it
    # disturbs the parent's event loop.
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(loop=loop)
    protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
    transport, _ = await within(timeout, loop.create_connection(lambda: protocol, host, port))
    return AsyncioStream(reader, transport)


class PerLoop[T](PerProcess[T]):
    """Holds a separate, lazily created value for each event loop of each process.

    Values of closed loops are dropped.
    """

    @override
    def _owner(self) -> object:
        owner = os.getpid(), asyncio.get_running_loop()
        if owner not in self._values:
            for process, loop in [*self._values]:
                if loop.is_closed():
                    self._values.pop((process, loop), None)
        return owner

    def in_all_loops(self) -> list[T]:
        """Returns the values of this process's event loops. Needs no running loop."""
        return [value for (process, _), value in self._values.copy().items() if process == os.getpid()]


class _Semaphore:
    """A semaphore whose `acquire` lets other tasks run before it returns.

    Starting the other tasks of a large `gather` can take seconds, which must not count towards a request's timeout.
    """

    def __init__(self, count: int) -> None:
        self._semaphore = asyncio.Semaphore(count)

    async def acquire(self, seconds: float | None) -> None:
        acquiring = self._semaphore.acquire()
        await (acquiring if seconds is None else within(seconds, acquiring))
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError:
            self.release()
            raise

    def release(self) -> None:
        self._semaphore.release()


def _with_own_operations[T](cls: type[T]) -> type[T]:
    """A class decorator that names the inherited operations after the class, for Python's errors about arguments."""
    for name in dir(ComputingOperations):
        if not name.startswith("_"):
            setattr(cls, name, as_method_of(cls.__name__, cls.__module__, getattr(cls, name)))
    return cls


@_with_own_operations
class AsyncClient(ComputingOperations):
    """An asyncio client of one node, with the methods of `Client`.

    Tasks, event loops and forked processes may share it. Each callback may be a coroutine function, and is awaited.
    Connections close with their event loop; before a bare `loop.close()`, run `loop.shutdown_asyncgens()`.
    """

    def __init__(
        self,
        url: str | None = None,
        timeout: Duration | None = None,
        token: str | None = None,
        *,
        retry_for: Duration = 0,
        on_warning: OnWarning | None = None,
    ) -> None:
        """Creates a client of the node at `url`, by default at GOSSIPCAR_URL or on localhost, without connecting.

        `timeout` is per request. `token` is the bearer token, if the node requires one. `on_warning(text)` gets each
        warning, such as the node's about a request; without it, the logger `gossip.client` gets each once.

        With `retry_for`, a request waits up to that long for a node that restarts. With or without it, a write
        without a condition can be sent again if its connection breaks. Conditional writes, `add`, `take`, `limit` and
        `publish` are made at most once.
        """
        super().__init__(
            Connections(_connect, asyncio.sleep, _Semaphore, url, timeout, token, PerLoop, on_warning, retry_for)
        )
        self._renewals = self._connections.copy()
        """For `keep`, whose writes and deletes don't wait behind a burst of other calls."""
        self._keeper = PerLoop[Keeper](partial(_TaskKeeper, self._renewals))

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes idle connections. You can still use the client: it opens new ones."""
        # RuntimeError means that no event loop is running, so there are no connections to close.
        with suppress(RuntimeError):
            self._connections.close()
            self._renewals.close()

    def keep(self, key: str, value: bytes | str, *, ttl: Duration) -> AsyncKept:
        """Returns an async context manager that writes a value, keeps renewing its TTL, and deletes it on exit.

        If the process dies, the value expires after `ttl`.
        """
        return AsyncKept(self._keeper, key, value, ttl)

    @asynccontextmanager
    async def follow(
        self, prefix: str, callback: Callback | None = None, *, optional: bool = False
    ) -> AsyncIterator[MirroredKeys]:
        """Yields to an `async with` block a read-only dict of the keys with `prefix`, kept up to date by a task.

        `callback(key, value)` is called for each key of the initial load and for each change, with None for a removed
        key. With `optional`, the start makes one attempt, and if no node answers, the dict stays empty until one does.
        """
        async with aclosing(_TaskStream(self._connections, target("/watch", prefix=prefix))) as watch:
            keys = MirroredKeys(asyncio.run, watch, prefix, partial(_call_in_task, callback) if callback else None)
            await keys.start(optional)
            task = asyncio.create_task(keys.follow())
            keys.follower.set(task)
            try:
                yield keys
            finally:
                task.cancel()
                with suppress(asyncio.CancelledError):
                    await task

    def watch(
        self, *keys: str, prefix: str | Iterable[str] = (), since: str | None = None, values: bool = False
    ) -> AsyncWatch:
        """Returns an async iterator over changes of `keys` and of keys with a `prefix`, or else of all keys.

        Use it in an `async with` block. With `since`, the `id` of an event, the watch resumes after that event.
        With `values`, it begins with `reset`, a `put` for each key, and `synced`, and repeats these after a gap.
        """
        return AsyncWatch(
            self._connections, target("/watch", k=keys, prefix=prefix, values=1 if values else None), since
        )

    def subscribe(
        self, *channels: str, pattern: str | Iterable[str] = (), on_gap: Callable[[], object] | None = None
    ) -> AsyncSubscription:
        """Returns an async iterator over the pub/sub messages in `channels` and in channels that match a `pattern`.

        Use it in an `async with` block. `on_gap()` is called after a reconnect, because messages may have been missed.
        """
        path = target("/subscribe", channel=channels, pattern=pattern, format="json")
        return AsyncSubscription(self._connections, path, on_gap=on_gap)


async def _call_in_task(callback: Callback, key: str, value: bytes | None) -> None:
    """Calls a mirror's callback, and awaits a coroutine in a task of its own.

    In the mirror's task, the coroutine could swallow that task's cancellation, or end it with a stray CancelledError.
    """
    result = callback(key, value)
    if not isinstance(result, Coroutine):
        return
    task = asyncio.create_task(result)
    try:
        await asyncio.wait([task])
    finally:
        task.cancel()
    if task.cancelled():
        raise RuntimeError("the callback has raised CancelledError")
    task.result()


class _TaskStream(EventStream):
    """An event stream that reads in a task of its own, so that a caller's timeout loses nothing."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._reads = PerLoop[list[asyncio.Task[None]]](list)
        """The task that waits for events, if any. A caller's timeout doesn't cancel it, so the connection lasts."""

    async def open(self) -> None:
        """Starts the stream. Raises NotReachable or RequestRefused."""
        try:
            await self.connect()
        except BaseException:
            self._disconnect()
            raise

    async def aclose(self) -> None:
        """Disconnects, and waits for the task to end."""
        self._stop()
        if reads := self._reads.get():
            await asyncio.wait(reads)

    def abandon(self) -> None:
        """Lets the event loop end the task, if any, and its connection. Any thread may call this."""
        for reads in self._reads.in_all_loops():
            for read in reads:
                with suppress(RuntimeError):  # the loop is closed
                    read.get_loop().call_soon_threadsafe(self._stop)

    def _stop(self) -> None:
        self.closed = True
        self._disconnect()
        for read in self._reads.get():
            read.cancel()

    async def read(self) -> Event:
        """Returns the next event. Raises RequestRefused, or StopAsyncIteration once the stream is closed."""
        reads = self._reads.get()
        while not self.closed and (reads or not self._unread):
            if not reads:
                reads.append(asyncio.create_task(self._await_events()))
            await asyncio.wait(reads)
            if not self.closed and reads and reads[0].done():
                reads.pop().result()
        if self.closed:
            raise StopAsyncIteration
        return self._unread.popleft()


class AsyncEvents[T](AsyncIterator[T]):
    """Base class of async watches and subscriptions: connects for the duration of an `async with` block.

    Without a block, it connects at the first read. A cancelled read may be a timeout or the end, so the stream lasts
    until the application drops this object. The stream's task must therefore hold no reference to this object.
    """

    to_item: Callable[[Event], Any] = staticmethod(EventStream.to_item)

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._stream = _TaskStream(*args, **kwargs)

    def __del__(self) -> None:
        self._stream.abandon()

    @property
    def connected(self) -> bool:
        """Whether the stream has a connection to the node. A broken connection counts until a read fails."""
        return self._stream.connected

    @property
    def closed(self) -> bool:
        """Whether the iteration has ended."""
        return self._stream.closed

    async def __aenter__(self) -> Self:
        """Starts the stream. Raises NotReachable or RequestRefused."""
        await self._stream.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stream.aclose()

    async def next_event(self) -> Event | None:
        """Returns the next server-sent event, or None once the stream is closed. Raises RequestRefused."""
        return await self._stream.next_event()

    @override
    async def __anext__(self) -> T:
        """Waits for the stream's next event or message. If the wait is cancelled, the next call gets that item.

        Raises RequestRefused if the node refuses to resume the stream.
        """
        try:
            item: T = self.to_item(await self._stream.read())
        finally:
            del self  # or a cancelled task's traceback would keep the stream open
        return item


class AsyncWatch(AsyncEvents[Event]):
    """An async iterator over changes of keys.

    If the connection breaks, it reconnects and resumes after the last event.
    """


class AsyncSubscription(AsyncEvents[Message]):
    """An async iterator over pub/sub messages. If the connection breaks, it reconnects."""

    to_item = staticmethod(parse_message)


class AsyncKept:
    """A key whose TTL a task renews during an `async with` block. The key is deleted when the block ends."""

    def __init__(self, keeper: PerLoop[Keeper], key: str, value: bytes | str, ttl: Duration) -> None:
        self._keeper = keeper
        self._key, self._value, self._ttl = key, value, ttl

    async def __aenter__(self) -> AsyncKept:
        keeper = self._keeper.get()
        kept = await keeper.add(self._key, self._value, self._ttl)
        # The key that this object keeps alive is deleted when the `async with` block ends. Register that cleanup for
        # this process only, so that a forked child that leaves the block does not delete its parent's key.
        self._cleanup = PerProcess[Any](AsyncExitStack)
        self._cleanup.get().push_async_callback(keeper.remove, kept)
        return self

    async def __aexit__(self, *_: object) -> None:
        """Stops renewing the key's TTL and deletes the key, unless another client has overwritten it."""
        await self._cleanup.get().aclose()


class _TaskKeeper(Keeper):
    """A keeper that runs in an asyncio task."""

    def __init__(self, connections: Connections) -> None:
        super().__init__(connections)
        self._woken = asyncio.Event()

    @override
    def _start(self) -> None:
        self._task = asyncio.create_task(self.run(), name="keep")
        self._task.add_done_callback(self._on_done)

    def _on_done(self, task: asyncio.Task[None]) -> None:
        if task.cancelled():  # an application may cancel all tasks, and go on. Its next key starts another task.
            self._next_round = None

    @override
    async def _sleep(self, seconds: float) -> None:
        with suppress(TimeoutError):
            await within(seconds, self._woken.wait())
        self._woken.clear()

    @override
    def _wake(self) -> None:
        self._woken.set()
