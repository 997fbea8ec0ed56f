"""A draft: a private view of some keys that collects an atomic command's writes, and stores all of them or none.

Invariants:

- Snapshot: the command reads each key as it was when the draft began, plus its own writes.
- One timestamp: each value and tombstone gets the draft's timestamp. A write with a later timestamp wins over it, as if
  it had been made right after the command.
- Replay: increments and TTL changes of a key that the command doesn't overwrite are repeated on the store, instead of
  being stored as a new value. So they lose no concurrent increment, and undo no concurrent delete.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from gossip.clock import UnixMicros
from gossip.store.attributes import split_attributes
from gossip.store.entry import Entry, has_value
from gossip.store.errors import ConditionFailed, NotAnInteger, OutOfRange, StoreFull
from gossip.store.pn_counter import integer_of
from gossip.store.store import Condition, Store

_SHARD_BYTES = 128
"""The most bytes that a new counter adds to the store, without the key."""


@dataclass(slots=True)
class _Key:
    """The state of one key in a draft."""

    entry: Entry | None
    """The entry that the command sees now; None if the key has no value."""
    had_value: bool
    written_at: UnixMicros
    """The timestamp of the key's last write or delete before the draft began."""
    is_overwritten: bool = False
    is_incremented: bool = False
    written_bytes: int = 0
    """The length of the last value that the command has written under the key."""
    replays: list[Callable[[Condition], object]] = field(default_factory=list)
    """The increments and TTL changes to make on the store. Each takes the condition under which it is made."""


class Draft:
    """The keys of one atomic command. Its methods behave like those of `Store`, but change nothing until `apply`."""

    def __init__(self, store: Store, keys: Iterable[bytes], stamp: UnixMicros) -> None:
        """Takes a snapshot of the keys. `stamp` is the timestamp for the command's writes."""
        self._store = store
        self._stamp = stamp
        self._now = store.clock.wall()
        self._keys = {key: self._read(key) for key in keys}
        self._written_bytes = 0
        """Bytes of the values that the command has written. A few commands such as COPY can make many."""
        self.other_keys: list[bytes] = []
        """The keys that the command has used although the snapshot lacked them."""

    def _read(self, key: bytes) -> _Key:
        entry = self._store.get(key)
        # The timestamp is read second, so that a write in between makes the draft outdated instead of going unnoticed.
        return _Key(entry, had_value=entry is not None, written_at=self._store.written_at(key))

    def _use(self, key: bytes, condition: Condition | None = None) -> _Key:
        state = self._keys.get(key)
        if state is None:
            state = self._keys[key] = self._read(key)
            self.other_keys.append(key)
        if condition and not condition(state.entry):
            raise ConditionFailed
        return state

    def get(self, key: bytes) -> Entry | None:
        """Returns the key's entry, with the command's changes; None if the key has no value."""
        return self._use(key).entry

    def values_exist(self) -> dict[bytes, bool]:
        """Returns, for each key that the command has reserved or used, whether it has a value now."""
        return {key: state.entry is not None for key, state in self._keys.items()}

    def is_counter(self, key: bytes) -> bool:
        """Whether the key is a counter that the command has not overwritten."""
        return not self._use(key).is_overwritten and key in self._store.counter_keys

    def write(self, key: bytes, value: bytes, attributes: bytes, condition: Condition | None) -> tuple[Entry, bool]:
        """Writes a value. Returns the new entry, and whether the key had no value before.

        Raises ConditionFailed, or StoreFull if the command's values alone exceed the store's limit.
        """
        state = self._use(key, condition)
        written_bytes = self._written_bytes + len(value) - state.written_bytes
        if written_bytes > self._store.limits.store_bytes:
            raise StoreFull
        self._written_bytes, state.written_bytes = written_bytes, len(value)
        is_new, entry = state.entry is None, Entry(self._stamp, self._store.node_id, value, attributes)
        self._overwrite(state, entry)
        return entry, is_new

    def delete(self, key: bytes) -> bool:
        """Deletes the key. Returns whether it had a value."""
        state = self._use(key)
        if state.entry is None:
            return False
        self._overwrite(state, None)
        return True

    def _overwrite(self, state: _Key, entry: Entry | None) -> None:
        state.entry, state.is_overwritten = entry if has_value(entry, self._now) else None, True
        state.replays.clear()

    def add(
        self,
        key: bytes,
        amount: int,
        attributes: bytes,
        condition: Condition | None,
        accepts: Callable[[int], bool] | None,
    ) -> int:
        """Adds to a counter, and returns its new total. Raises ConditionFailed, NotAnInteger or OutOfRange."""
        state = self._use(key, condition)
        old = state.entry or Entry(self._stamp, self._store.node_id, b"0", attributes)
        number = integer_of(old.value or b"")
        if number is None:
            raise NotAnInteger
        if accepts and not accepts(number + amount):
            raise OutOfRange
        state.entry, state.is_incremented = old._replace(value=b"%d" % (number + amount)), True
        if not state.is_overwritten:
            state.replays.append(partial(self._replay_increment, key, amount, attributes))
        return number + amount

    def change_attributes(
        self, key: bytes, change: Callable[[Entry], bytes], condition: Condition | None
    ) -> Entry | None:
        """Gives the key's value the attributes that `change` returns. Returns the new entry; None without a value."""
        state = self._use(key, condition)
        if state.entry is None:
            return None
        # The revision number stays, because the value's version is computed from it.
        current, history = split_attributes(state.entry.attributes)
        changed = state.entry._replace(attributes=change(state.entry._replace(attributes=current)) + history)
        state.entry = changed if has_value(changed, self._now) else None
        if not state.is_overwritten:
            state.replays.append(partial(self._store.change_attributes, key, change))
        return changed

    @property
    def has_writes(self) -> bool:
        """Whether the command has changed any key."""
        return any(state.is_overwritten or state.replays for state in self._keys.values())

    @property
    def is_outdated(self) -> bool:
        """Whether the command must run again, because `apply` would drop one of its changes.

        That is so if the command overwrites a value that is newer than the draft's timestamp, or if it adds to or
        renews a value that has vanished since the snapshot.
        """
        return any(
            state.written_at >= self._stamp
            if state.is_overwritten
            else state.replays and state.had_value and not self._store.get(key)
            for key, state in self._keys.items()
        )

    def apply(self) -> list[bytes]:
        """Stores the command's changes, and returns the changed keys. Raises StoreFull or StoreDraining."""
        replayed = {key: state for key, state in self._keys.items() if state.replays}
        items = {key: _item(state.entry) for key, state in self._keys.items() if state.is_overwritten}
        with self._store.capacity.admit(self._sizes(items, replayed)):
            self._store.write_at(self._stamp, items)
            for key, state in replayed.items():
                self._replay(key, state)
        return [*items, *replayed]

    def _sizes(self, items: dict[bytes, tuple[bytes | None, bytes]], replayed: dict[bytes, _Key]) -> dict[bytes, int]:
        """Returns the sizes for `Capacity.admit`: of the written values, the deleted values, and the new counters.

        TTL changes and further increments take at most a few bytes per key, once, so even a full store admits them.
        """
        sizes = {}
        for key, (value, attributes) in items.items():
            if value is not None or ((stored := self._store.get_stored(key)) and stored.value is not None):
                sizes[key] = len(value or b"") + len(attributes)
        for key, state in replayed.items():
            if state.is_incremented and key not in self._store.counter_keys:
                sizes[key] = len(_item(state.entry)[0] or b"") + _SHARD_BYTES
        return sizes

    def _replay(self, key: bytes, state: _Key) -> None:
        """Makes a key's increments and TTL changes, unless a write, a delete or its expiry has overtaken them."""

        def is_same_value(entry: Entry | None) -> bool:
            is_overwritten = self._store.written_at(key) > max(state.written_at, self._stamp)
            return not is_overwritten and (entry is not None or not state.had_value)

        first, *rest = state.replays
        with suppress(ConditionFailed, NotAnInteger, OutOfRange):
            first(is_same_value)
            for replay in rest:
                replay(_exists)

    def _replay_increment(self, key: bytes, amount: int, attributes: bytes, condition: Condition) -> None:
        """Adds to the stored counter if `condition` holds for its entry; otherwise raises as `Store.add` does."""
        # The counter may expire between the store's check of `condition` and its addition, which would then begin a new
        # counter without a TTL. `accepts` is called after the addition is planned, so it checks again.
        self._store.add(key, amount, attributes, condition, accepts=lambda _: condition(self._store.get(key)))


def _exists(entry: Entry | None) -> bool:
    return entry is not None


def _item(entry: Entry | None) -> tuple[bytes | None, bytes]:
    """Returns (value, the attributes that clients control) to store for an entry; a delete for None."""
    return (entry.value, split_attributes(entry.attributes)[0]) if entry else (None, b"")
