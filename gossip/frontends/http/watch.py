"""The `/watch` endpoint: sends changes of the map as server-sent events (HTML, section 9.2), or answers a long poll.

`gossip.frontends.http.formats.events` encodes the events, and `gossip.net.http.streaming` sends them.
"""

import math
from collections.abc import Callable
from typing import override

from gossip.frontends.http.formats.events import EventEncoder
from gossip.frontends.http.formats.url import all_values, parse_query
from gossip.frontends.http.formats.watch_filters import WatchFilter
from gossip.frontends.http.parameters import CURRENT_VALUES, POLL_TIMEOUT, PREFIXES, PREVIEW, SINCE
from gossip.frontends.http.services import ApiServices
from gossip.frontends.http.snapshot import Snapshot
from gossip.keyspace.executor import Executor
from gossip.net.http.request import Request
from gossip.net.http.response import HttpError, Response
from gossip.net.http.streaming import StreamMessages

KEEPALIVE_SECONDS = 15.0
"""Seconds without events after which a stream gets a comment, which keeps proxies from closing the connection."""

_BOOTSTRAP_POLL_SECONDS = 0.1
_INDEX_POLL_SECONDS = 0.01
_ROOM_POLL_SECONDS = 0.1

_FILTER_BYTES = 120
"""Estimated memory overhead in bytes of one watched key or prefix, in addition to its length."""

STREAM = Response(200, (), "text/event-stream", (("Cache-Control", "no-store"), ("X-Accel-Buffering", "no")))
"""The head of a server-sent events response. X-Accel-Buffering tells proxies such as nginx not to buffer events."""


STREAM_MESSAGES = StreamMessages(
    too_many="too many watchers (limit {}); try again later, or raise MAX_WATCHERS",
    read_nothing="watcher disconnected, because it read nothing for too long",
    read_slowly="watcher disconnected, because too much data was waiting for slow watchers",
    failed="a watcher's stream failed",
    too_large="the keys and channels of all watchers and subscribers take too much memory (limit {} bytes); "
    "name fewer, or raise MAX_WATCHERS",
    evicted="subscriber disconnected, because too many messages were waiting for slow subscribers",
)


class Watcher:
    """The event stream of one client that watches keys: yields matching changes as server-sent events."""

    def __init__(
        self, events: EventEncoder, filter: WatchFilter, last: int | None, poll_until: float | None, executor: Executor
    ) -> None:
        """Creates a stream of the map changes that match `filter`, starting after the sequence number `last`.

        If `last` is None, the stream begins with a `reset` event, which tells the client to read its keys again.
        `poll_until` is when a long poll ends without events, in monotonic seconds, or None for an endless stream. No
        events are sent until `executor` allows reads.
        """
        self.events = events
        self._filter = filter
        self.last = last
        """The sequence number of the last map change that was sent to this watcher or filtered out; None if unknown."""
        self._polls = poll_until is not None
        self._keepalive_at = poll_until or 0.0
        """When to send a keep-alive comment unless an event is sent earlier, in monotonic seconds."""
        self._executor = executor
        self.deadline = self._keepalive_at
        self.ended = False
        self._is_subscribed = False
        self._wake_stream: Callable[[], object] | None = None
        """None unless the watcher sleeps."""

    def next_chunk(self, now: float) -> bytes:
        """Returns the watcher's new events. A new or long idle watcher gets a comment with the event ID to resume from.

        `now` is in monotonic seconds. No events are sent until the node's bootstrap is complete, because a `reset`
        event makes clients read the whole map.
        """
        if not self._is_subscribed:
            self._is_subscribed = True
            self.events.subscribe(self._filter, self._wake)
        if self._wake_stream:  # woken by its deadline, so no change so far concerns it
            self._wake_stream, self.last = None, self.events.until
        is_bootstrapping = self._executor.read_delay_reason() is not None
        encoded, pause_seconds = (b"", _BOOTSTRAP_POLL_SECONDS) if is_bootstrapping else self._next_events()
        if not encoded and now >= self._keepalive_at:
            encoded = self.events.keepalive(self.last)
        if encoded:
            self._keepalive_at = now + KEEPALIVE_SECONDS
            self.ended = self._polls
        self.deadline = min(self._keepalive_at, now + pause_seconds)
        return encoded

    def _next_events(self) -> tuple[bytes, float]:
        """Returns the next events, and the seconds after which there may be more even if the map doesn't change."""
        encoded, self.last = self.events.since(self.last, self._filter)
        return encoded, math.inf

    def sleep(self, wake: Callable[[], object]) -> bool:
        """Lets the watcher sleep if it has seen all changes. Returns whether it does."""
        if self.last != self.events.until:
            return False
        self._wake_stream = wake
        return True

    def _wake(self, number: int) -> None:
        if wake_stream := self._wake_stream:
            self._wake_stream, self.last = None, number
            wake_stream()

    def close(self) -> None:
        """Ends the watcher's subscription."""
        if self._is_subscribed:
            self._is_subscribed, self._wake_stream = False, None
            self.events.unsubscribe(self._filter, self._wake)


class ValuesWatcher(Watcher):
    """A watcher that gets a snapshot instead of each bare `reset`. During a snapshot, `last` is None."""

    def __init__(self, services: ApiServices, filter: WatchFilter, last: int | None) -> None:
        # A logged value may be older than the snapshot's.
        super().__init__(services.events, filter._replace(is_current=True), last, None, services.executor)
        self._services = services
        self._snapshot: Snapshot | None = None
        self._has_had_slice = False

    @override
    def _next_events(self) -> tuple[bytes, float]:
        if page := self.events.page_after(self.last, self._filter):
            encoded, self.last = page
            return encoded, math.inf
        if self._has_had_slice:  # the streaming thread turns to other streams only after an empty chunk
            self._has_had_slice = False
            return b"", 0
        if self._snapshot and self._snapshot.is_lost:
            if self._services.store.changes.trackers_are_crowded:
                return b"", _ROOM_POLL_SECONDS  # a new snapshot would be lost, too, and slow the others down
            self._end_snapshot()
        if self._snapshot is None:
            self._snapshot = Snapshot(self._services, self._filter)
        encoded, self.last = self._snapshot.next_slice(), self._snapshot.synced_at
        if self.last is not None:
            self._end_snapshot()
            return encoded, 0
        self._has_had_slice = bool(encoded)
        return encoded, _INDEX_POLL_SECONDS if self._snapshot.awaits_index else 0

    def _end_snapshot(self) -> None:
        if self._snapshot:
            self._snapshot.close()
            self._snapshot = None

    @override
    def close(self) -> None:
        """Ends the watcher's snapshot and subscription."""
        self._end_snapshot()
        super().close()


def watch(services: ApiServices, request: Request) -> Response:
    """Starts a stream or a long poll of changes, by raising a StreamResponse for the streaming thread to send."""
    head, events = request.head, services.events
    keys, parameters = parse_query(head.query)
    prefixes = tuple(prefix.encode() for prefix in all_values(head.query, PREFIXES.name))
    last_id = head.headers.get(b"last-event-id", b"").decode("latin-1") or SINCE.text(parameters)
    poll_until = services.monotonic() + POLL_TIMEOUT.read(parameters) if POLL_TIMEOUT.name in parameters else None
    with_values = CURRENT_VALUES.read(parameters)
    if with_values and poll_until is not None:
        raise HttpError(422, "a long poll ends after its first events, so it can't bring the values; leave timeout out")
    services.store.changes.start(services.streamer.wake)
    filter = WatchFilter(frozenset(keys), prefixes, is_preview=PREVIEW.read(parameters))
    if with_values:
        watcher: Watcher = ValuesWatcher(services, filter, events.parse_id(last_id))
    else:
        last = events.parse_id(last_id) if last_id else services.store.changes.latest
        watcher = Watcher(events, filter, last, poll_until, services.executor)
    filter_bytes = sum(_FILTER_BYTES + len(name) for name in (*keys, *prefixes))
    raise services.streamer.open(head, STREAM, watcher, filter_bytes)
