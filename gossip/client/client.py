"""`Client`, the blocking client for threaded programs, with its transport.

`Client` shares its coroutines with `AsyncClient`. Here they do blocking socket I/O and never suspend, so `run` can
drive them to completion without an event loop.
"""

import inspect
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import ExitStack, suppress
from functools import partial, update_wrapper
from typing import Any, ClassVar, Concatenate, Self, override

from .background import Callback, EventStream, MirroredKeys
from .callbacks import NEEDS_ASYNC_CLIENT, refuse_coroutine_function
from .computing import Compute, ComputingOperations, Ttl
from .connections import Connections
from .durations import Duration
from .keeper import Keeper
from .node_warnings import OnWarning
from .operations import Operations, target
from .processes import PerProcess
from .results import Event, Message, parse_message
from .wording import as_method_of

_CLOSE_SECONDS = 1.0
"""The longest wait for a mirror's thread. Its callback may need a lock that the caller of `close` holds."""


def _described_as[**P, T](operation: Callable[..., object]) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Returns a decorator that gives a blocking method the name, docstring and signature of a coroutine method.

    Unlike `functools.wraps`, it leaves no `__wrapped__`. `Mock(spec=Client)` follows that attribute, and would return
    coroutines.
    """

    def describe(method: Callable[P, T]) -> Callable[P, T]:
        update_wrapper(method, operation)
        del vars(method)["__wrapped__"]
        vars(method)["__signature__"] = inspect.signature(operation)
        return method

    return describe


def _method[**P, T](
    operation: Callable[Concatenate[Operations, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Client, P], T]:
    """Wraps a coroutine method of `Operations` as a blocking method of `Client`."""
    operation = as_method_of("Client", __name__, operation)

    @_described_as(operation)
    def method(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return run(operation(client._operations, *args, **kwargs))

    return method


def _iterator[**P, T](
    operation: Callable[Concatenate[Operations, P], AsyncIterator[T]],
) -> Callable[Concatenate[Client, P], Iterator[T]]:
    """Wraps an async generator method of `Operations` as a method of `Client` that returns a blocking iterator."""
    operation = as_method_of("Client", __name__, operation)

    def method(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        results = operation(client._operations, *args, **kwargs)
        while True:
            try:
                result = run(_next_of(results))
            except StopAsyncIteration:
                return
            yield result

    return update_wrapper(method, operation)


async def _next_of[T](results: AsyncIterator[T]) -> T:
    """Calls `anext` only within `run`, because that call already shows a generator to the event loop."""
    return await anext(results)


class Closing:
    """Mixin that makes a class a context manager, which calls `close()` at the end of the `with` block."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None: ...


class Client(Closing):
    """A client of one node: the node at `url`, or else at GOSSIPCAR_URL, or else on localhost, at port 80 or 8080.

    Keys are text. Values are bytes; text is stored as UTF-8. Each call raises NotReachable if no node answers within
    `timeout` seconds, and RequestRefused if the node refuses the request. Without a `timeout`, a call to a hung node
    fails after 1 s, and a call to a responsive node that is still bootstrapping waits up to 5 s. A duration is a
    number of seconds, or a `timedelta`.

    Threads and forked processes may share a client. It can be pickled.

    >>> with Client() as client:
    ...     client.put("greeting", "hello").created
    ...     client.get("greeting")
    True
    b'hello'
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
        """Creates a client, which connects on its first request. Raises ValueError for an invalid argument.

        `url` defaults to the environment variable GOSSIPCAR_URL, and without it to the node on localhost. `timeout` is
        per request. Nodes that set CLIENT_TOKEN_FILE require a bearer `token`. `on_warning(text)` gets each warning,
        such as the node's about a request; without it, the logger `gossip.client` gets each text once.

        With `retry_for`, a request waits up to that long for a node that restarts. With or without it, a write
        without a condition can be sent again if its connection breaks. Conditional writes, `add`, `take`, `limit` and
        `publish` are made at most once.
        """
        refuse_coroutine_function(on_warning)
        self._connections = Connections(
            _connect, _sleep, _Semaphore, url, timeout, token, PerProcess, on_warning, retry_for
        )
        self._operations = ComputingOperations(self._connections)
        self._renewals = self._connections.copy()
        """For `keep`, whose writes and deletes don't wait behind a burst of other calls."""
        self._keeper = PerProcess(partial(_ThreadKeeper, self._renewals))

    @override
    def close(self) -> None:
        """Closes idle connections. You can still use the client: it opens new ones."""
        self._connections.close()
        self._renewals.close()

    get = _method(Operations.get)
    get_many = _method(Operations.get_many)
    entry = _method(Operations.entry)
    put = _method(Operations.put)
    put_many = _method(Operations.put_many)
    delete = _method(Operations.delete)
    delete_prefix = _method(Operations.delete_prefix)
    take = _method(Operations.take)
    add = _method(Operations.add)
    renew = _method(Operations.renew)
    limit = _method(Operations.limit)
    publish = _method(Operations.publish)
    stats = _method(Operations.stats)
    peers = _method(Operations.peers)
    usage = _method(Operations.usage)
    import_records = _method(Operations.import_records)
    export_records = _iterator(Operations.export_records)
    keys = _iterator(Operations.keys)
    entries = _iterator(Operations.entries)

    @_described_as(as_method_of("Client", __name__, ComputingOperations.get_or_compute))
    def get_or_compute(self, key: str, compute: Compute, *, ttl: Ttl, patience: Duration = 30.0) -> bytes:
        refuse_coroutine_function(compute)
        refuse_coroutine_function(ttl)
        return run(self._operations.get_or_compute(key, compute, ttl=ttl, patience=patience))

    def keep(self, key: str, value: bytes | str, *, ttl: Duration) -> Kept:
        """Writes a value, keeps renewing its TTL during a `with` block, and deletes the key when the block ends.

        If the process dies inside the block, the value expires after `ttl` seconds. If another client overwrites the
        key, the other client's value stays until it expires or is deleted; then `value` is written again.
        """
        return Kept(self._keeper.get(), key, value, ttl)

    def follow(self, prefix: str, callback: Callback | None = None, *, optional: bool = False) -> Mirror:
        """Returns a local, read-only dict of all keys that start with `prefix`, which a thread keeps up to date.

        Use it for values that you read often. `callback(key, value)` is called for each key of the initial load, and
        for each change; the value is None if the key was deleted or has expired.

        Raises NotReachable if no node answers. With `optional`, the call makes one attempt, and the dict stays empty
        until a node answers. For a plain dict, call `copy()`: `dict()` raises KeyError if a key is deleted meanwhile.
        """
        refuse_coroutine_function(callback)
        return Mirror(Watch(self._connections, target("/watch", prefix=prefix)), prefix, callback, optional)

    def watch(
        self, *keys: str, prefix: str | Iterable[str] = (), since: str | None = None, values: bool = False
    ) -> Watch:
        """Iterates over changes of `keys` and of keys that start with a `prefix`; without either, over all changes.

        The watch reports changes made after this call. With `since`, the `id` of an event, it resumes after that event.
        With `values`, it begins with `reset`, a `put` for each key, and `synced`, and repeats these after a gap.

        >>> with client.watch("door") as events:
        ...     _ = client.put("door", "open")
        ...     event = next(events)
        ...     event.kind, event.key, event.entry.value
        ('put', 'door', b'open')
        """
        watch = Watch(self._connections, target("/watch", k=keys, prefix=prefix, values=1 if values else None), since)
        run(watch.connect())
        return watch

    def subscribe(
        self, *channels: str, pattern: str | Iterable[str] = (), on_gap: Callable[[], object] | None = None
    ) -> Subscription:
        """Iterates over the pub/sub messages published from now on, in `channels` and in channels that match `pattern`.

        `on_gap()` is called whenever messages may be missing, because the connection was interrupted.

        >>> with client.subscribe("news", pattern="orders.*") as messages:
        ...     client.publish("orders.new", "tea")
        ...     next(messages)
        Message(channel='orders.new', data=b'tea')
        """
        refuse_coroutine_function(on_gap)
        path = target("/subscribe", channel=channels, pattern=pattern, format="json")
        subscription = Subscription(self._connections, path, on_gap=on_gap)
        run(subscription.connect())
        return subscription


class BlockingEvents[T](EventStream, Closing, Iterator[T]):
    """Base class of `Watch` and `Subscription`: a blocking iterator over a node's server-sent events.

    To end it, call `close()` from any thread, or leave its `with` block.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._reading = PerProcess(threading.Lock)
        self._closing = PerProcess(threading.Event)

    @override
    async def pause(self, seconds: float) -> None:
        self._closing.get().wait(seconds)

    @override
    async def next_event(self) -> Event | None:
        with self._reading.get():
            return await super().next_event()

    @override
    def close(self) -> None:
        """Closes the stream, which ends the iteration.

        Any thread may call this, also while another thread is reading.
        """
        self.closed = True
        self._closing.get().set()
        link, reading = self._link.get(), self._reading.get()
        if link:
            connection, _ = link
            connection.stream.shut_down()
        # If another thread is reading the stream, the socket shutdown wakes that thread, which then disconnects.
        if reading.acquire(blocking=False):
            self._disconnect()
            reading.release()

    @override
    def __next__(self) -> T:
        """Waits for the stream's next event or message.

        Raises RequestRefused if the node refuses to resume the stream.
        """
        event = run(self.next_event())
        if event is None:
            raise StopIteration
        item: T = self.to_item(event)
        return item


class Watch(BlockingEvents[Event]):
    """An iterator over changes of keys.

    If the connection breaks, it retries forever, and resumes after the last event.
    """


class Subscription(BlockingEvents[Message]):
    """An iterator over pub/sub messages. If the connection breaks, it retries forever."""

    to_item = staticmethod(parse_message)


class Mirror(MirroredKeys, Closing):
    """A read-only dict of the keys that start with a prefix. A thread keeps it up to date until `close()`."""

    _watch: Watch

    def __init__(self, watch: Watch, prefix: str, callback: Callback | None, optional: bool) -> None:
        super().__init__(run, watch, prefix, callback)
        try:
            run(self.start(optional))
        except BaseException:
            watch.close()
            raise
        self.follower.set(self.follow_in_thread())

    @override
    def close(self) -> None:
        """Stops updating this client-side copy of keys. Its current values stay readable.

        Waits up to a second for the thread to end, which a running callback or a request to a hung node can delay. The
        callback itself may call this, too, and so may a signal handler.
        """
        self._watch.close()
        thread = self.follower.peek()
        if isinstance(thread, threading.Thread) and thread is not threading.current_thread():
            # gevent runs signal handlers in its event loop, where a wait raises `BlockingSwitchOutError`, which is an
            # AssertionError. The thread then ends after the handler.
            with suppress(AssertionError):
                thread.join(_CLOSE_SECONDS)


class Kept(Closing):
    """A key whose TTL a thread renews until `close()` is called or the `with` block ends. Then the key is deleted."""

    def __init__(self, keeper: Keeper, key: str, value: bytes | str, ttl: Duration) -> None:
        kept = run(keeper.add(key, value, ttl))
        # Only this process deletes the key at the end of the `with` block; a forked child must not.
        self._cleanup = PerProcess[Any](ExitStack)
        self._cleanup.get().callback(lambda: run(keeper.remove(kept)))

    @override
    def close(self) -> None:
        """Stops renewing the key's TTL and deletes the key, unless another client has overwritten it.

        Does nothing in a forked child. This waits for a request, so gevent needs `gevent.signal_handler` for a signal.
        """
        self._cleanup.get().close()


class _ThreadKeeper(Keeper):
    """A keeper that runs in a daemon thread."""

    def __init__(self, connections: Connections) -> None:
        super().__init__(connections)
        self._woken = threading.Event()

    @override
    def _start(self) -> None:
        threading.Thread(target=lambda: run(self.run()), name="keep", daemon=True).start()

    @override
    async def _sleep(self, seconds: float) -> None:
        self._woken.wait(seconds)
        self._woken.clear()

    @override
    def _wake(self) -> None:
        self._woken.set()


def is_idle(connection: socket.socket) -> bool:
    """Returns whether a socket is open and has nothing to read. Leaves the socket in non-blocking mode."""
    connection.settimeout(0)
    try:
        connection.recv(1, socket.MSG_PEEK)
    except BlockingIOError:
        return True
    except OSError:
        pass
    return False


class BlockingStream:
    """A TCP connection that implements the `Stream` protocol on a blocking socket. Its coroutines never suspend."""

    _open_sockets: ClassVar[set[socket.socket]] = set()
    """Keeps each socket alive until its stream has closed it. Python warns if it collects an open socket, and collects
    the objects of a reference cycle in any order."""

    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected
        self._open_sockets.add(self._socket)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def __del__(self) -> None:
        self.close()

    @property
    def is_open(self) -> bool:
        return is_idle(self._socket)

    def send(self, data: bytes, seconds: float) -> None:
        self._socket.settimeout(seconds)
        # The node may reject a large request and close early. Ignore the send error: the response gives the reason.
        with suppress(ConnectionError):
            self._socket.sendall(data)

    async def receive(self, count: int, seconds: float) -> bytes:
        self._socket.settimeout(seconds)
        return self._socket.recv(count)

    def shut_down(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._socket.close()
        self._open_sockets.discard(self._socket)


class _Semaphore:
    """A semaphore for threads. Unlike `threading.Semaphore`, it lets no thread overtake the waiting ones for ever, and
    can't deadlock if a signal handler uses the client."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: deque[threading.Event] = deque()
        self._lock = threading.RLock()

    async def acquire(self, seconds: float | None) -> None:
        with self._lock:
            if self._free > 0:
                self._free -= 1
                return
            turn = threading.Event()
            self._waiting.append(turn)
        try:
            if not turn.wait(seconds):
                raise TimeoutError("timed out")
        except BaseException:  # also KeyboardInterrupt, or gevent's Timeout
            with self._lock:
                if turn.is_set():
                    self.release()
                else:
                    self._waiting.remove(turn)
            raise

    def release(self) -> None:
        with self._lock:
            if self._waiting:
                self._waiting.popleft().set()
            else:
                self._free += 1


async def _sleep(seconds: float) -> None:
    time.sleep(seconds)


async def _connect(host: str, port: int, timeout: float) -> BlockingStream:
    return BlockingStream(socket.create_connection((host, port), timeout))


def run[T](coroutine: Awaitable[T]) -> T:
    """Returns the result of `drive`, and hides the coroutine's async generators from this thread's event loop.

    An event loop closes the generators that began under it when it ends, even while another thread reads them.
    """
    hooks = sys.get_asyncgen_hooks()
    if hooks.firstiter is None:
        return drive(coroutine)
    try:
        sys.set_asyncgen_hooks(None, None)
        return drive(coroutine)
    finally:
        sys.set_asyncgen_hooks(*hooks)


def drive[T](coroutine: Awaitable[T]) -> T:
    """Runs a coroutine without an event loop, and returns its result.

    The coroutine may block. If it suspends, as an application's callback might, it gets a TypeError there.
    """
    steps = coroutine.__await__()
    try:
        steps.send(None)
        while True:
            steps.throw(TypeError(NEEDS_ASYNC_CLIENT))
    except StopIteration as end:
        result: T = end.value
        return result
