"""Sends changes to watchers as server-sent events (HTML, section 9.2), or as the answer to a long poll.

Rule 1: each change is encoded once for all watchers, and each page of changes once for all watchers of the same keys.
Rule 2: within a turn of the streaming thread all watchers are served up to the same change, so that they stay in step.
Rule 3: only the streaming thread uses `Events`, except for `parse_id`.
"""

from gossip.api.events import Events, KeyFilter
from gossip.api.parameters import all_values, parse_query, parse_seconds
from gossip.api.services import ApiServices
from gossip.http.request import Request
from gossip.http.response import HttpError, Response
from gossip.http.streaming import Messages
from gossip.sync.bootstrap import Bootstrap

KEEPALIVE_SECONDS = 15.0
"""After so long without events a watcher gets a comment, which keeps proxies from closing the connection."""

MAX_POLL_SECONDS = 300.0

_FIRST_SYNC_CHECK_SECONDS = 0.1

_FILTER_BYTES = 120
"""Memory for a watched key or prefix, besides its content."""

STREAM = Response(200, (), "text/event-stream", (("Cache-Control", "no-store"), ("X-Accel-Buffering", "no")))
"""X-Accel-Buffering tells nginx, and proxies that follow it, to forward events at once."""


STREAM_MESSAGES = Messages(
    too_many="too many watchers (limit {}); try again later",
    read_nothing="watcher disconnected, because it read nothing for too long",
    read_slowly="watcher disconnected, because too much data was waiting for slow watchers",
    failed="a watcher's stream failed",
    too_large="the keys and channels of all watchers and subscribers take too much memory (limit {} bytes); "
    "name fewer, or raise MAX_WATCHERS",
    evicted="subscriber disconnected, because too many messages were waiting for slow subscribers",
)


class Watcher:
    """The feed of one client's stream."""

    def __init__(
        self, events: Events, filter: KeyFilter, last: int | None, poll_until: float | None, bootstrap: Bootstrap
    ) -> None:
        """`last` is the number of the last event that the client knows, or None if it is from another process.
        `poll_until` is when a long poll ends without events, or None for a stream."""
        self.events = events
        self._filter = filter
        self.last = last
        """The number of the last change that the client has heard of."""
        self._polls = poll_until is not None
        self._comment_at = poll_until or 0.0
        """When to send a comment if there are no events until then."""
        self._bootstrap = bootstrap
        self.deadline = self._comment_at
        self.ended = False

    def next_piece(self, now: float) -> bytes:
        """Returns new events. A new watcher, and one without events for long, gets the ID to continue from.

        There are no events before the end of the first sync, because a `reset` makes clients read the whole map.
        """
        encoded, waits = b"", self._bootstrap.read_delay_reason() is not None
        if not waits:
            encoded, self.last = self.events.since(self.last, self._filter)
        if not encoded and now >= self._comment_at:
            encoded = self.events.keepalive(self.last)
        if encoded:
            self._comment_at = now + KEEPALIVE_SECONDS
            self.ended = self._polls
        self.deadline = min(self._comment_at, now + _FIRST_SYNC_CHECK_SECONDS) if waits else self._comment_at
        return encoded

    def close(self) -> None:
        """Watchers leave nothing behind."""


def watch(services: ApiServices, request: Request) -> Response:
    """Hands the connection to the streaming thread, by raising StreamResponse."""
    head, events = request.head, services.events
    keys, parameters = parse_query(head.query)
    prefixes = tuple(prefix.encode() for prefix in all_values(head.query, "prefix"))
    last_id = head.headers.get(b"last-event-id", b"").decode("latin-1") or parameters.get("since")
    poll_until = services.monotonic() + _poll_seconds(parameters["timeout"]) if "timeout" in parameters else None
    services.store.changes.start(services.streamer.wake)
    last = events.parse_id(last_id) if last_id else services.store.changes.latest
    watcher = Watcher(events, KeyFilter(frozenset(keys), prefixes), last, poll_until, services.bootstrap)
    filter_bytes = sum(_FILTER_BYTES + len(name) for name in (*keys, *prefixes))
    raise services.streamer.open(head, STREAM, watcher, filter_bytes)


def _poll_seconds(text: str) -> float:
    seconds = parse_seconds(text)
    if seconds is None or seconds > MAX_POLL_SECONDS:
        raise HttpError(422, f"timeout must be a number of seconds, up to {MAX_POLL_SECONDS:g}, for example timeout=30")
    return seconds
