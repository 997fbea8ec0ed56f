"""Sends changes to watchers as server-sent events (HTML, section 9.2), or as the answer to a long poll.

Rule 1: each change is encoded once for all watchers, and each page of changes once for all watchers of the same keys.
Rule 2: within a turn of the streaming thread all watchers are served up to the same change, so that they stay in step.
Rule 3: only the streaming thread uses `Events`, except for `parse_id`.
"""

import json
import re
from typing import NamedTuple

from gossip.api.json import entry_to_json
from gossip.api.parameters import all_values, parse_query, parse_seconds
from gossip.api.services import Services
from gossip.bounded import BoundedDict
from gossip.http.request import Request
from gossip.http.response import HttpError, Response
from gossip.http.streaming import Messages
from gossip.store.changes import MAX_CHANGE_BYTES, Change
from gossip.store.entry import Entry, write_of
from gossip.store.parts import client_key
from gossip.store.store import Store
from gossip.sync.first_sync import FirstSync

PAGE_BYTES = 64 * 1024
"""How much to send at a time to a watcher that is behind. A single event may be larger."""

KEEPALIVE_SECONDS = 15.0
"""After so long without events a watcher gets a comment, which keeps proxies from closing the connection."""

MAX_POLL_SECONDS = 300.0

_FIRST_SYNC_CHECK_SECONDS = 0.1

_FILTER_BYTES = 120
"""Memory for a watched key or prefix, besides its content."""

_PAGE_CHANGES = 500
_CACHED_PAGES = 128
_CACHED_EVENT_BYTES = 2 * MAX_CHANGE_BYTES
"""Enough for all changes in the log, unless their JSON takes more than twice their size."""

_EVENT_ID = re.compile(r"([0-9a-f]{16})-([0-9]{1,18})")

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


class KeyFilter(NamedTuple):
    """Which keys a client watches. An empty filter includes all."""

    keys: frozenset[bytes] = frozenset()
    prefixes: tuple[bytes, ...] = ()

    def includes(self, key: bytes) -> bool:
        return key in self.keys or key.startswith(self.prefixes) or self == _ALL_KEYS


_ALL_KEYS = KeyFilter()


class Events:
    """Encodes the changes in a store as events."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._changes = store.changes
        self._until = 0
        """The last change of this turn."""
        self._pages: BoundedDict[tuple[int, KeyFilter], tuple[bytes, int] | None] = BoundedDict(_CACHED_PAGES)
        """Encoded events, and the number that they reach. By the number of the change before them, and the filter."""
        self._encoded: dict[int, bytes] = {}
        """Events by number."""
        self._encoded_bytes = 0

    def gather(self) -> None:
        """Starts a turn, in which the changes so far can be sent."""
        self._store.write_parts()
        self._until = self._changes.wake_after_latest()
        self._clear_cache()

    def parse_id(self, id: str) -> int | None:
        """Returns the number of the event with this ID, or None if it isn't from this process."""
        match = _EVENT_ID.fullmatch(id)
        return int(match[2]) if match and match[1] == f"{self._store.node_id:016x}" else None

    def since(self, number: int | None, filter: KeyFilter) -> tuple[bytes, int]:
        """Returns the next encoded events after this number, and the number that they reach.

        Returns no bytes if nothing has changed, and a `reset` event if the changes since then are unknown.
        """
        while number is not None:
            if (number, filter) not in self._pages:
                self._pages[number, filter] = self._encode_page(number, filter)
            page = self._pages[number, filter]
            if page is None:
                break
            encoded, reached = page
            if encoded or reached == number:
                return page
            number = reached
        return self.encode(self._until, "reset", {}), self._until

    def keepalive(self, number: int | None) -> bytes:
        """Returns a comment, and the ID to continue from if there is one."""
        return b": connected\n" + (b"" if number is None else b"id: %b\n" % self._id(number)) + b"\n"

    def _encode_page(self, number: int, filter: KeyFilter) -> tuple[bytes, int] | None:
        """Returns as many events as fit, or None if the change log no longer reaches back so far.

        Only the last change of each key becomes an event.
        """
        changes = self._changes.since(number, self._until, _PAGE_CHANGES)
        if changes is None:
            return None
        last = {client_key(change.key): change.number for change in changes}
        events: list[bytes] = []
        size = 0
        for change in changes:
            key = client_key(change.key)
            if last[key] == change.number and filter.includes(key):
                event = self._encode_event(key, change)
                size += len(event)
                if events and size > PAGE_BYTES:
                    break
                events.append(event)
            number = change.number
        return b"".join(events), number  # a large event has a page of its own, which is not copied

    def _visible(self, key: bytes, change: Change) -> Entry:
        """Returns what a read of the key returned after the change. The total of a counter is the current one."""
        if key == change.key and key not in self._store.combined_keys:
            return change.entry
        return self._store.get(key) or change.entry._replace(value=None)

    def _encode_event(self, key: bytes, change: Change) -> bytes:
        number = change.number
        if number not in self._encoded:
            if self._encoded_bytes >= _CACHED_EVENT_BYTES:
                self._clear_cache()
            entry = self._visible(key, change)
            data: dict[str, object] = {"key": key.decode(errors="replace")}
            if entry.value is None:
                stamp, origin = write_of(entry)
                data |= {"stamp": stamp, "origin": f"{origin:016x}"}
                encoded = self.encode(number, "delete", data)
            else:
                encoded = self.encode(number, "put", data | entry_to_json(entry))
            self._encoded[number] = encoded
            self._encoded_bytes += len(encoded)
        return self._encoded[number]

    def encode(self, number: int, event: str, data: dict[str, object]) -> bytes:
        """Returns an event whose ID continues after the change with this number."""
        return b"id: %b\nevent: %b\ndata: %b\n\n" % (self._id(number), event.encode(), json.dumps(data).encode())

    def _id(self, number: int) -> bytes:
        return b"%016x-%d" % (self._store.node_id, number)

    def _clear_cache(self) -> None:
        self._pages.clear()
        self._encoded.clear()
        self._encoded_bytes = 0


class Watcher:
    """The feed of one client's stream."""

    def __init__(
        self, events: Events, filter: KeyFilter, last: int | None, poll_until: float | None, first_sync: FirstSync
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
        self._first_sync = first_sync
        self.deadline = self._comment_at
        self.ended = False

    def next_piece(self, now: float) -> bytes:
        """Returns new events. A new watcher, and one without events for long, gets the ID to continue from.

        There are no events before the end of the first sync, because a `reset` makes clients read the whole map.
        """
        encoded, waits = b"", self._first_sync.missing() is not None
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


def watch(services: Services, request: Request) -> Response:
    """Hands the connection to the streaming thread, by raising StreamResponse."""
    head, events = request.head, services.events
    keys, parameters = parse_query(head.query)
    prefixes = tuple(prefix.encode() for prefix in all_values(head.query, "prefix"))
    last_id = head.headers.get(b"last-event-id", b"").decode("latin-1") or parameters.get("since")
    poll_until = services.monotonic() + _poll_seconds(parameters["timeout"]) if "timeout" in parameters else None
    services.store.changes.start(services.streamer.wake)
    last = events.parse_id(last_id) if last_id else services.store.changes.latest
    watcher = Watcher(events, KeyFilter(frozenset(keys), prefixes), last, poll_until, services.first_sync)
    filter_bytes = sum(_FILTER_BYTES + len(name) for name in (*keys, *prefixes))
    raise services.streamer.open(head, STREAM, watcher, filter_bytes)


def _poll_seconds(text: str) -> float:
    seconds = parse_seconds(text)
    if seconds is None or seconds > MAX_POLL_SECONDS:
        raise HttpError(422, f"timeout must be a number of seconds, up to {MAX_POLL_SECONDS:g}, for example timeout=30")
    return seconds
