"""Encodes the changes of the map as server-sent events, once for all watchers."""

import json
import re
from typing import NamedTuple

from gossip.api.serialization import entry_to_json
from gossip.bounded import BoundedDict
from gossip.store.changes import MAX_CHANGE_BYTES, Change
from gossip.store.entry import Entry, write_of
from gossip.store.pn_counter import client_key
from gossip.store.store import Store

PAGE_BYTES = 64 * 1024
"""How much to send at a time to a watcher that is behind. A single event may be larger."""

_PAGE_CHANGES = 500
_CACHED_PAGES = 128
_CACHED_EVENT_BYTES = 2 * MAX_CHANGE_BYTES
"""Enough for all changes in the log, unless their JSON takes more than twice their size."""

_EVENT_ID = re.compile(r"([0-9a-f]{16})-([0-9]{1,18})")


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
        self._store.flush_counters()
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
        if key == change.key and key not in self._store.counter_keys:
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
