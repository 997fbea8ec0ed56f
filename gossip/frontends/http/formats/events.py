"""Encodes the store's change log as server-sent events for watchers.

- Encode once: each change is encoded once for all watchers, and each page of changes once for all watchers with the
  same key filter.
- Cost by concern: a watcher that has seen all changes *sleeps*. A change wakes only the watchers of its key.
- Same cut-off: in each pass of the streaming thread, all watchers are served up to the same change, so that they can
  share pages.
- No rollback: a filter that `is_current` never gets an older value of a key after a newer one. For that, all cached
  events of a key share one read of it.
- Single thread: only the streaming thread uses `EventEncoder`, except for the method `parse_id`. Writers only ask the
  index whether a key is watched.
"""

import io
import json
import re
from collections.abc import Callable

from gossip.bounded import BoundedDict
from gossip.frontends.http.formats.encoding import write_entry
from gossip.frontends.http.formats.watch_filters import FilterIndex, WatchFilter
from gossip.store.changes import MAX_CHANGE_BYTES, MAX_CHANGES, Change
from gossip.store.counters.pn_counter import client_key
from gossip.store.entries.entry import Entry, write_of
from gossip.store.store import Store

PAGE_BYTES = 64 * 1024
"""Maximum bytes of events in one chunk for a watcher that lags. A single event may be larger."""

_PAGE_CHANGES = 500
_CACHED_PAGES = 128
_CACHED_EVENT_BYTES = 2 * MAX_CHANGE_BYTES
"""Size limit in bytes of the cache of encoded events.

The whole change log fits, unless its JSON takes more than twice the size of the changes.
"""

_EVENT_ID = re.compile(r"([0-9a-f]{16})-([0-9]{1,18})")


type Wake = Callable[[int], object]
"""Wakes a sleeping watcher. It gets a sequence number up to which no change concerns the watcher."""


class EventEncoder:
    """Encodes the changes in a store as server-sent events, and caches the result for all watchers."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._changes = store.changes
        self._index = FilterIndex()
        self._watchers: dict[WatchFilter, set[Wake]] = {}
        self._previous_until = 0
        """The sequence number up to which sleeping watchers have missed nothing. Later changes are new in this pass."""
        self._matches: dict[WatchFilter, list[Change]] = {}
        """This pass's new changes, by the filter that includes their keys. A list ends after `_PAGE_CHANGES` + 1
        changes; the extra one shows that the page is not the last."""
        self.until = 0
        """The sequence number of the newest map change that watchers may be sent. It stays fixed during each pass of
        the streaming thread over the watchers, so that they can share the encoded events."""
        self._pages: BoundedDict[tuple[int, WatchFilter], tuple[bytes, int] | None] = BoundedDict(_CACHED_PAGES)
        """Cached batches of events for watchers.

        Maps (sequence number before the batch, key filter) to (encoded events, last sequence number covered), or to
        None if the store's change log no longer reaches back that far.
        """
        self._encoded: dict[tuple[int, bool, bool], bytes] = {}
        """Cached encoded events, by the sequence number of their change and the filter's `is_current` and
        `is_preview`."""
        self._current: dict[bytes, Entry | None] = {}
        """The current entries that the cached events have, by key; None for a key without a value."""
        self._encoded_bytes = 0

    def start_turn(self) -> int:
        """Makes all map changes so far available to watchers, and clears the caches of encoded events.

        The streaming thread calls this method before each pass over its clients. Returns the number of new changes of
        watched keys.
        """
        self._store.counters.flush()
        self._previous_until, self.until = self._changes.take_watched_range(self._index.includes)
        self.clear_cache()
        self._matches = {}
        return self._wake_watchers() if self._watchers else 0

    def _wake_watchers(self) -> int:
        changes, watched = self._changes.since(self._previous_until, self.until, MAX_CHANGES), 0
        for change in changes or ():
            filters = self._index.matching(client_key(change.key))
            watched += bool(filters)
            for filter in filters:
                if len(matches := self._matches.setdefault(filter, [])) <= _PAGE_CHANGES:
                    matches.append(change)
        for filter in self._watchers if changes is None else self._matches:
            for wake in self._watchers[filter]:
                wake(self._previous_until)
        return self.until - self._previous_until if changes is None else watched

    def subscribe(self, filter: WatchFilter, wake: Wake) -> None:
        """Has `wake` called in each further pass with a change that `filter` includes, or with a gap in the log."""
        if filter not in self._watchers:
            self._index.add(filter)
            self._changes.watch_more(after=self.until)
        self._watchers.setdefault(filter, set()).add(wake)

    def unsubscribe(self, filter: WatchFilter, wake: Wake) -> None:
        """Undoes `subscribe`."""
        self._watchers[filter].remove(wake)
        if not self._watchers[filter]:
            del self._watchers[filter]
            self._index.remove(filter)

    def parse_id(self, id: str) -> int | None:
        """Returns the change's sequence number in an event ID; None if the ID is malformed or from another process."""
        match = _EVENT_ID.fullmatch(id)
        return int(match[2]) if match and match[1] == f"{self._store.node_id:016x}" else None

    def since(self, number: int | None, filter: WatchFilter) -> tuple[bytes, int]:
        """Returns the next server-sent events for the keys in `filter`, and the last sequence number that they cover.

        `number` is the sequence number of the last change that the client has seen. The bytes are empty if nothing has
        changed. If `number` is None or too old for the change log, they are a `reset` event, which tells the client to
        read its keys again.
        """
        return self.page_after(number, filter) or (self.encode(self.until, "reset", {}), self.until)

    def page_after(self, number: int | None, filter: WatchFilter) -> tuple[bytes, int] | None:
        """Returns the result of `since`, but None instead of a `reset` event."""
        while number is not None:
            if number == self.until:  # even if the log has dropped it meanwhile, or resets would follow each other
                return b"", number
            if (number, filter) not in self._pages:
                self._pages[number, filter] = self._encode_page(number, filter)
            page = self._pages[number, filter]
            if page is None:
                break
            encoded, reached = page
            if encoded or reached == number:
                return page
            number = reached
        return None

    def keepalive(self, number: int | None) -> bytes:
        """Returns a server-sent events comment that keeps an idle stream open.

        Unless `number` is None, it includes an event ID from which a client resumes after the change with that sequence
        number.
        """
        return b": connected\n" + (b"" if number is None else b"id: %b\n" % self._id(number)) + b"\n"

    def _encode_page(self, number: int, filter: WatchFilter) -> tuple[bytes, int] | None:
        """Encodes a batch of server-sent events for the changes after sequence number `number` that match `filter`.

        Returns the events and the last sequence number that they cover; None if the change log no longer reaches back
        to `number`. Of several changes of one key in a batch, only the last becomes an event.
        """
        if self._encoded_bytes >= _CACHED_EVENT_BYTES:
            self.clear_cache()
        changes = self._matches.get(filter) if number == self._previous_until else None
        has_all_matches = changes is not None and len(changes) <= _PAGE_CHANGES
        changes = changes or self._changes.since(number, self.until, _PAGE_CHANGES)
        if changes is None:
            return None
        last = {client_key(change.key): change.number for change in changes}
        events: list[bytes] = []
        size = 0
        for change in changes:
            key = client_key(change.key)
            if last[key] == change.number and filter.includes(key):
                # Checked before encoding, too, so that only one large event is in memory at a time.
                if events and size + len(change.entry.value or b"") > PAGE_BYTES:
                    break
                event = self._encode_event(key, change, filter)
                size += len(event)
                if events and size > PAGE_BYTES:
                    break
                events.append(event)
            number = change.number
        else:
            number = self.until if has_all_matches else number
        # A large server-sent event is alone in its batch, so `join` returns the event without copying it.
        return b"".join(events), number

    def _visible(self, key: bytes, change: Change) -> Entry:
        """Returns the entry that clients see for a key after a change. For a counter, the entry has the current
        total.
        """
        if key == change.key and key not in self._store.counters.keys:
            return change.entry
        return self._store.get(key) or change.entry._replace(value=None)

    def _current_entry(self, key: bytes, change: Change) -> Entry:
        if key not in self._current:
            self._current[key] = self._store.get_settled(key)
        return self._current[key] or change.entry._replace(value=None)

    def _encode_event(self, key: bytes, change: Change, filter: WatchFilter) -> bytes:
        cache_key = change.number, filter.is_current, filter.is_preview
        encoded = self._encoded.get(cache_key)
        if encoded is None:
            entry = self._current_entry(key, change) if filter.is_current else self._visible(key, change)
            encoded = self._encoded[cache_key] = self.encode_entry(change, key, entry, filter.is_preview)
            self._encoded_bytes += len(encoded)
        return encoded

    def encode_entry(self, change: Change | None, key: bytes, entry: Entry, is_preview: bool) -> bytes:
        """Returns a `put` event, or a `delete` event if the entry has no value. A snapshot's event has no `change`."""
        number = change.number if change else None
        data: dict[str, object] = {"key": key.decode(errors="replace")}
        if change and is_preview:
            data["time"] = change.time
        if entry.value is None:
            stamp, origin = write_of(entry)
            return self.encode(number, "delete", data | {"stamp": stamp, "origin": f"{origin:016x}"})
        event = io.BytesIO()
        event.write(self._head(number, "put"))
        write_entry(event, entry, data, self._store.counters.is_counter(key), is_preview)
        event.write(b"\n\n")
        return event.getvalue()

    def encode(self, number: int | None, event: str, data: dict[str, object]) -> bytes:
        """Returns one server-sent event of the type `event`, with `data` as JSON.

        A client that resumes with the event's ID continues after the change with the sequence number `number`. If
        `number` is None, it gets a `reset`.
        """
        return b"%b%b\n\n" % (self._head(number, event), json.dumps(data).encode())

    def _head(self, number: int | None, event: str) -> bytes:
        return b"id: %b\nevent: %b\ndata: " % (self._id(number), event.encode())

    def _id(self, number: int | None) -> bytes:
        return b"none" if number is None else b"%016x-%d" % (self._store.node_id, number)

    def clear_cache(self) -> None:
        """Makes later events read their keys again."""
        self._pages.clear()
        self._encoded.clear()
        self._current.clear()
        self._encoded_bytes = 0
