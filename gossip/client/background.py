"""The client's event streams: watches and pub/sub subscriptions, and the copy of keys that a watch keeps up to date.

Both clients share this logic: `client.py` runs it in threads, and `async_client.py` in asyncio tasks.
"""

import json
import os
import sys
import threading
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, ItemsView, Iterator, Mapping, ValuesView
from contextlib import suppress
from typing import Any, override
from weakref import WeakSet

from .callbacks import call_back, log_exception
from .connections import Connections
from .messages import HttpRequest, parsing_response
from .operations import Operations
from .processes import PerProcess
from .results import Entry, Event, GossipcarError, is_temporary
from .wire import Connection

SILENCE_SECONDS = 40.0
"""Seconds without data after which an event stream reconnects. A node sends a keep-alive comment every 15 s."""
PAUSES = (0.1, 0.3, 1.0, 3.0)
"""Backoff of an event stream: seconds to wait before each successive attempt to reconnect. The last value repeats."""

RETRY_SECONDS = 1.0
"""Seconds before a failed background request is retried: a reload of locally copied keys, or a TTL renewal."""

_FORKS_SILENTLY = "uwsgi" in sys.modules
"""Whether the process runs under uWSGI, which forks without running Python's fork hooks.

If so, each lookup in a mirror (a client-side copy of keys) must check that this process has its own update thread,
which takes five times as long as the lookup.
"""

type Callback = Callable[[str, bytes | None], object]
"""The type of the callback with which `Client.follow` reports a changed key to the application.

It gets the key and its new value, or None if the key was deleted or has expired.
"""

_followers = WeakSet[PerProcess[object]]()
"""The update thread of each mirror (a client-side copy of keys), so that a forked child can restart them."""


def _no_link() -> None:
    """Returns None: an event stream starts without a connection in each process. A lambda could not be pickled."""


class EventStream:
    """A stream of server-sent events from a node.

    If the connection breaks, it reconnects and resumes after the last event ID.
    """

    to_item: Callable[[Event], Any] = staticmethod(lambda event: event)
    """Converts a server-sent event to the object that the iterator yields.

    A watch of keys yields the event itself; a pub/sub subscription yields a `Message`.
    """

    def __init__(
        self,
        connections: Connections,
        target: str,
        since: str | None = None,
        on_gap: Callable[[], object] | None = None,
    ) -> None:
        """Prepares a stream from the request path `target`, which starts after the event ID `since` if one is given.

        `on_gap` is called after each reconnect, because events without IDs, such as pub/sub messages, may have been
        missed.
        """
        self._target = target
        self._on_gap = on_gap
        self.connections = connections
        self._last_id = since
        """The ID of the last completely received event, which a reconnect sends as `Last-Event-ID` to resume the
        stream."""
        self._unread: deque[Event] = deque()
        """The events that have been received, but not returned yet."""
        self._link = PerProcess[tuple[Connection, AsyncIterator[None]] | None](_no_link)
        """This process's open connection and its parser, or None while disconnected."""
        self.events_since_connect = 0
        """The number of events that `next_event` has returned from the current connection."""
        self.closed = False

    @property
    def connected(self) -> bool:
        """Whether the stream currently has a connection to the node. A broken connection counts until a read fails."""
        return self._link.get() is not None

    async def pause(self, seconds: float) -> None:
        """Sleeps for `seconds` before a retry. The blocking subclass returns early if the stream is closed."""
        await self.connections.sleep(seconds)

    async def next_event(self) -> Event | None:
        """Returns the next event, or None once the stream is closed.

        Raises RequestRefused if the node refuses a reconnect.
        """
        await self._await_events()
        if self.closed:
            self._disconnect()
            return None
        self.events_since_connect += 1
        return self._unread.popleft()

    def drop_backlog(self) -> None:
        """Drops the events that a watch has not returned yet. Its next event is a `reset`, on a new connection."""
        self._disconnect()
        self._unread.clear()
        self._last_id = "none"

    async def _await_events(self) -> None:
        """Reads and reconnects until there are unread events, or the stream is closed. Raises RequestRefused."""
        while not (self._unread or self.closed):
            link = self._link.get()
            if link is None:
                await self._reconnect()
                continue
            _, parser = link
            try:
                await anext(parser)
            except OSError, StopAsyncIteration:
                self._disconnect()

    async def connect(self, *, retry: bool = True) -> None:
        """Starts or resumes the stream. Without `retry`, a request has only one attempt.

        Raises NotReachable or RequestRefused.
        """
        headers = {"Accept": "text/event-stream"}
        if self._last_id is not None:
            headers["Last-Event-ID"] = self._last_id
        request = HttpRequest("GET", self._target, None, headers)
        connection, chunks = await self.connections.open_stream(request, retry=retry)
        parser = self._parse(chunks, connection.url)
        self._link.set((connection, parser))
        self.events_since_connect = 0
        # Read the server-sent events comment that opens a node's stream: it may carry an event ID, from which a
        # reconnect or a forked child can resume even before the first event.
        if self._last_id is None:
            with suppress(OSError, StopAsyncIteration):
                await anext(parser)
        connection.set_timeout(SILENCE_SECONDS)

    async def _parse(self, chunks: AsyncIterator[bytes], url: str) -> AsyncIterator[None]:
        """Parses chunks of a response body as server-sent events (HTML, section 9.2), into the unread events.

        Yields after each chunk that completes an event or a comment. Raises NotReachable if `url` is not a node's.
        """
        fields: dict[str, str] = {}
        rest = b""
        async for chunk in chunks:
            *lines, rest = (rest + chunk).split(b"\n")
            has_completed = False
            for line in lines:
                name, colon, value = line.decode(errors="replace").rstrip("\r").partition(":")
                if name or colon:
                    fields[name] = value.removeprefix(" ")
                    continue
                if fields.get("event") == "disconnect":  # the node drops a slow reader, which then reconnects
                    return
                # An empty line completes a server-sent event, so only now may a reconnect resume after its ID.
                event_id = fields.get("id", self._last_id)
                if "data" in fields:
                    with parsing_response(url):
                        data = dict(json.loads(fields["data"]))
                    self._unread.append(Event(fields.get("event", ""), event_id or "", data))
                self._last_id, fields, has_completed = event_id, {}, True
            if has_completed:
                yield

    async def _reconnect(self) -> None:
        """Reconnects with backoff, until the stream is connected or closed.

        Raises RequestRefused for any status but 503.
        """
        backoff = iter(PAUSES)
        while not (self.connected or self.closed):
            await self.pause(next(backoff, PAUSES[-1]))
            if self.closed:
                return
            try:
                await self.connect(retry=False)
            except GossipcarError as error:
                if not is_temporary(error):
                    raise
                continue
            if self._on_gap:
                await call_back(self._on_gap)

    def _disconnect(self) -> None:
        if link := self._link.get():
            connection, _ = link
            connection.stream.close()
        self._link.set(None)


class MirroredKeys(Mapping[str, bytes]):
    """A read-only dict that mirrors the keys with one prefix in the application's memory, updated by a watch.

    Invariants:
    - No missed changes: the watch starts before the keys are read.
    - No rollback: if an event is older than the mirrored value, the key is read again instead of applying the event.
    - Full reload: after a `reset` event, or if an event could not be applied, all keys are read again. The reload also
      detects deleted keys.
    - Fork safety: a forked child or an unpickled copy reads all keys again, and starts its own update thread.
    """

    def __init__(
        self,
        run: Callable[[Coroutine[Any, Any, None]], None],
        watch: EventStream,
        prefix: str,
        callback: Callback | None,
    ) -> None:
        """Creates an empty mirror, a client-side copy of the keys that start with `prefix`.

        `watch` streams the keys' changes, for each of which `callback(key, value)` is called. `run` runs a coroutine to
        completion in the calling thread; the update thread uses it.
        """
        self._run = run
        self._operations = Operations(watch.connections, retry=False)
        """For the update thread, which has a backoff of its own, and must end soon after `close`."""
        self._watch = watch
        self._prefix = prefix
        self._callback = callback
        self._values: dict[str, bytes] = {}
        self._stamps: dict[str, int] = {}
        self._unreported: set[str] = set()
        """Changed keys for which the user's callback has not returned yet. A child forked meanwhile repeats the
        callback."""
        self._complete = False
        """Whether this client-side copy has loaded its keys and applied every later change. False forces a reload."""
        self.follower = PerProcess[object](self._follow_again)
        """The thread or task that applies the node's changes to this client-side copy of keys, one per process.

        `get()` starts a thread if there is none.
        """
        _followers.add(self.follower)

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        _followers.add(self.follower)
        self.follower.get()

    @property
    def stale(self) -> bool:
        """Whether this client-side copy may lack changes, because its stream is disconnected or a reload is pending."""
        self.follower.get()
        return not (self._complete and self._watch.connected)

    @override
    def __getitem__(self, key: str) -> bytes:
        return (self._current() if _FORKS_SILENTLY else self._values)[key]

    @override
    def __iter__(self) -> Iterator[str]:
        return iter(self.copy())

    @override
    def __len__(self) -> int:
        return len(self._current())

    @override
    def values(self) -> ValuesView[bytes]:
        return self.copy().values()

    @override
    def items(self) -> ItemsView[str, bytes]:
        return self.copy().items()

    def copy(self) -> dict[str, bytes]:
        """Returns a snapshot of this client-side copy's keys and values as a plain dict."""
        return self._current().copy()

    def _current(self) -> dict[str, bytes]:
        """Returns the dict of locally copied keys. After a fork, first starts the thread that keeps it up to date."""
        self.follower.get()
        return self._values

    def _follow_again(self) -> threading.Thread:
        # This runs in a forked child. Reload all keys from the node, because the fork may have happened while the
        # parent's thread was halfway through updating `_values`.
        self._complete = False
        return self.follow_in_thread()

    def follow_in_thread(self) -> threading.Thread:
        """Starts and returns a daemon thread that keeps this client-side copy of keys up to date."""
        thread = threading.Thread(target=lambda: self._run(self.follow()), name=f"follow {self._prefix}", daemon=True)
        thread.start()
        return thread

    async def start(self, optional: bool) -> None:
        """Starts the watch, and loads the keys. Raises NotReachable or RequestRefused.

        If the mirror is `optional`, and its node is down, it warns instead, and leaves both steps to `follow`.
        """
        try:
            await self._watch.connect(retry=not optional)
            await self._read(Operations(self._watch.connections, retry=not optional))
        except GossipcarError as error:
            if not (optional and is_temporary(error)):
                raise
            self._watch.drop_backlog()
            await self._watch.connections.warn(f"the copy of {self._prefix!r} is empty until a node answers: {error}")

    async def follow(self) -> None:
        """Applies the node's change events to this client-side copy until the stream is closed. Reloads when needed."""
        while not self._watch.closed:
            try:
                if not self._complete:
                    await self.read()
                if event := await self._watch.next_event():
                    await self._apply(event)
            except GossipcarError:
                self._complete = False
                await self._watch.pause(RETRY_SECONDS)

    async def read(self) -> None:
        """Loads all keys with the prefix from the node into this client-side copy, and drops keys that are gone."""
        await self._read(self._operations)

    async def _read(self, operations: Operations) -> None:
        found = {key: entry async for key, entry in operations.entries(self._prefix)}
        for key in (self._values.keys() | self._unreported) - found.keys():
            await self._set(key, None)
        for key, entry in found.items():
            await self._set(key, entry)
        self._complete = True

    async def _apply(self, event: Event) -> None:
        # An event without a key is a `reset`: changes may have been missed, so all keys must be reloaded.
        if event.key is None:
            if self._watch.events_since_connect > 1:
                # This copy has fallen behind. After a reload, the old events in its socket would revive deleted keys.
                self._watch.drop_backlog()
            else:
                self._complete = False
            return
        entry = event.entry
        if event.data["stamp"] < self._stamps.get(event.key, 0):
            entry = await self._operations.entry(event.key)
        await self._set(event.key, entry)

    async def _set(self, key: str, entry: Entry | None) -> None:
        """Updates one key in this client-side copy, or removes it if `entry` is None.

        Calls the user's callback if the value has changed.
        """
        value = None if entry is None else entry.value
        if value != self._values.get(key):
            self._unreported.add(key)
        if entry is None:
            self._values.pop(key, None)
            self._stamps.pop(key, None)
        else:
            self._values[key] = entry.value
            self._stamps[key] = entry.stamp
        if key in self._unreported:
            await self._report(key, value)
            self._unreported.discard(key)

    async def _report(self, key: str, value: bytes | None) -> None:
        if self._callback:
            try:
                await call_back(self._callback, key, value)
            except Exception:
                # A bug in the application's callback must not stop the updates, so the exception is only logged.
                log_exception("a callback failed", key=key)


def _follow_in_fork() -> None:
    """Restarts the update thread of each client-side copy of keys in a forked child, because threads don't survive."""
    for follower in [*_followers]:
        follower.get()


# Windows has no fork, and so no `os.register_at_fork`.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_follow_in_fork)
