"""The *snapshot* with which a watch with `values=1` begins: `reset`, a `put` for each watched key, and `synced`.

- No copy: each value is read when it is sent. Keys that change meanwhile are sent again before `synced`.
- A large value's event is a slice of its own, so that the streamer can share it among watchers.
- Complete: at `synced`, the client has all changes up to that event's ID.
- Not resumable: the events before `synced` have the ID `none`, so a client that reconnects there gets a new snapshot.
"""

import math
from collections.abc import Generator, Iterator
from itertools import islice

from gossip.frontends.http.formats.events import PAGE_BYTES
from gossip.frontends.http.formats.watch_filters import WatchFilter
from gossip.frontends.http.services import ApiServices
from gossip.keyspace.effect import NONE
from gossip.store.entries.entry import Entry
from gossip.store.trackers import Write

SLICE_KEYS = 200
"""Keys per pass of the streaming thread, divided among the running snapshots. It limits other streams' latency."""

_MAX_SHARES = 20
"""Keeps a slice from becoming so small that sending it costs more than encoding it."""


class Snapshot:
    """The events of one snapshot, in slices. Only the streaming thread uses it."""

    def __init__(self, services: ApiServices, filter: WatchFilter) -> None:
        self._store, self._changes, self._encoder = services.store, services.store.changes, services.events
        self._keyspace = services.executor.replica_for(NONE)
        self._filter = filter
        self._tracker = self._changes.track(filter.includes)
        self._events = self._all_events()
        self.synced_at: int | None = None
        """The sequence number in the ID of `synced`, once a slice has had that event."""
        self.awaits_index = False
        """Whether the next slice needs the sorted index of keys, which the store is still building."""

    @property
    def is_lost(self) -> bool:
        """Whether the snapshot has missed changes, and so will never reach `synced`."""
        return not self._changes.is_tracking(self._tracker)

    def next_slice(self) -> bytes:
        """Returns the next events. They may be none although more follow."""
        events, size = [], 0
        shares = min(self._changes.tracker_count or 1, _MAX_SHARES)
        for event in islice(self._events, math.ceil(SLICE_KEYS / shares)):
            if event is None:
                break
            events.append(event)
            size += len(event)
            if size >= PAGE_BYTES:
                break
        return b"".join(events)

    def close(self) -> None:
        """Stops tracking changes."""
        self._events.close()
        self._changes.untrack(self._tracker)

    def _all_events(self) -> Generator[bytes | None]:
        """Yields each event, None where a slice must end, and empty bytes for work after which a slice may end."""
        yield self._encoder.encode(None, "reset", {})
        for name, is_prefix in self._filter.ranges():
            # Without the index, each slice would scan the whole map.
            while is_prefix and self._store.listing.sorted.request_index() is None:
                self.awaits_index = True
                yield None
            self.awaits_index = False
            for key in self._keyspace.sorted_keys(name, b"", SLICE_KEYS) if is_prefix else (name,):
                yield from self._event_alone_if_large(key, None)
        yield from self._changed_meanwhile()

    def _changed_meanwhile(self) -> Iterator[bytes | None]:
        """Yields the changed keys in rounds, until the change log has all changes since a round began."""
        while True:
            number, changed = self._changes.take_tracked(self._tracker)
            for key, write in changed:
                yield from self._event_alone_if_large(key, write)
            if self._changes.has_all_after(number) and not self.is_lost:
                break
            yield b""
        self._encoder.clear_cache()  # its events may have older values than the snapshot has sent
        self.synced_at = number
        yield self._encoder.encode(number, "synced", {})

    def _event_alone_if_large(self, key: bytes, change: Write | None) -> Iterator[bytes | None]:
        # The value is read again afterwards, so that a snapshot holds no value between its slices.
        if self._is_large(key):
            yield None
        yield self._event(key, change)

    def _is_large(self, key: bytes) -> bool:
        entry = self._store.get_stored(key)
        return entry is not None and len(entry.value or b"") >= PAGE_BYTES and not self._filter.is_preview

    def _event(self, key: bytes, change: Write | None) -> bytes:
        """Returns a `put` with the key's value. Without a value, returns a `delete` if the key had a `change`."""
        entry = self._store.get_settled(key)
        if entry is None and change:
            entry = Entry(*change, value=None)
        return self._encoder.encode_entry(None, key, entry, self._filter.is_preview) if entry else b""
