"""A draft: a private view of some keys that collects the writes of atomic commands, and stores all of them or none.

Invariants:

- Snapshot: the commands read each key as it was when the draft began, plus the draft's writes.
- One timestamp: each value and tombstone gets the draft's timestamp. A write with a later timestamp wins over it, as if
  it had been made right after the commands.
- Replay: increments and TTL changes are replayed on the store as operations, not stored as values. So
  increments stay shards, lose no concurrent increment, and undo no concurrent delete.
- Only blind writes are dropped: a full store drops a write (`Keyspace.overwrite`) only if its command reads no key.
  Any other command may be taking a lock or counting, so it is refused. Like an eviction, the drop follows the
  commands, so its tombstone has a later timestamp.
- Edits in a fault: if a pod that has not reserved the keys may change them, too, the draft notes which members the
  commands name, for the collections' member logs (`gossip.store.entries.member_log`).
- Undo: the changes of the current command can be taken back, without those of the commands before it.
"""

import random
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from functools import cached_property
from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.store.counters.pn_counter import integer_of
from gossip.store.entries.attributes import member_log_of, replace_lineage_times, replace_member_log, split_attributes
from gossip.store.entries.entry import DERIVED_ORIGIN, Condition, Entry, has_value
from gossip.store.entries.member_log import MemberChanges, logged_bytes
from gossip.store.entries.tombstone_rules import encode_shadowed_expiry
from gossip.store.entries.work import Work
from gossip.store.errors import ConditionFailed, NotAnInteger, OutOfRange, StoreFull
from gossip.store.member_logs import Edit
from gossip.store.retention.blind_deletes import Situation
from gossip.store.retention.kinds import KeptSizes
from gossip.store.store import Store

_SHARD_BYTES = 19
"""The fewest bytes that a shard takes besides its internal key and its amount. So a draft may exceed the store's
limit by a few bytes per new shard, once."""

_INHERITED_BYTES = len(replace_lineage_times(encode_shadowed_expiry(1), birth=1, cut=1))
"""The most bytes of attributes that the store adds to a write."""

_KEY_STATE_BYTES = 400
"""About the memory that a draft takes for the state of a key."""

type _Item = tuple[bytes | None, bytes]
"""A value and the attributes that clients control. The value None is a delete."""
type _ChangeAttributes = Callable[[Entry], bytes]


class _Increment(NamedTuple):
    amount: int
    attributes: bytes


class _Named(NamedTuple):
    """The members that a command has named, as a linked list, so that a long transaction copies none."""

    changes: MemberChanges
    earlier: _Named | None

    def all_changes(self) -> MemberChanges:
        changes: dict[bytes, bool] = {}
        named: _Named | None = self
        while named:
            changes.update((name, is_set) for name, is_set in named.changes.items() if name not in changes)
            named = named.earlier
        return changes


class _Key(NamedTuple):
    """The state of one key in a draft."""

    entry: Entry | None
    """The entry that commands see now; None if the key has no value."""
    had_value: bool
    """Whether the key had a value before `replays`."""
    written_at: UnixMicros
    """The timestamp of the key's last write or delete before the draft began."""
    item: _Item | None = None
    """The write or delete that replaces the stored entry; None if the stored entry stays."""
    replays: tuple[_Increment | _ChangeAttributes, ...] = ()
    """The increments and TTL changes to make on the store, after `item` is stored."""
    is_fold: bool = False
    """Whether `item` is the total of the key's shards."""
    is_dropped: bool = False
    """Whether `item` is the delete that stands for a dropped write."""
    named: _Named | None = None
    """The members in which `item` differs from the stored collection; None if `item` replaces the whole value."""
    drops_log: bool = False
    """Whether the stored collection loses its member log, and stays the same otherwise."""

    @property
    def is_changed(self) -> bool:
        return self.item is not None or bool(self.replays) or self.drops_log

    @property
    def is_incremented(self) -> bool:
        return _Increment in map(type, self.replays)


_ABSENT, _DELETED = _Key(None, False, 0), _Key(None, False, 0, (None, b""))
"""The states of a key outside the snapshot that was deleted unread. They are shared, because there can be many."""


class Draft:
    """The keys of atomic commands. Its methods behave like those of `Store`, but change nothing until `apply`."""

    def __init__(self, store: Store, keys: Iterable[bytes], stamp: UnixMicros, misses_peer: bool = False) -> None:
        """Takes a snapshot of the keys. `stamp` is the timestamp for the commands' writes."""
        self.misses_peer = misses_peer
        """Whether a pod that has not reserved the keys may change them, too."""
        self._bases: dict[bytes, Entry | None] = {}
        """The stored entries of the snapshot, if the draft `misses_peer`."""
        self._store = store
        self.stamp = stamp
        self._now = store.clock.wall()
        self._keys = {key: self._read(key) for key in keys}
        self._written_keys: dict[bytes, None] = {}
        self._written_bytes = 0
        """Bytes of the values that the draft holds. A few commands such as COPY can make many."""
        self._max_new_bytes = self._max_new_entries = 0
        """Upper bounds for the growth that `apply` checks."""
        self._before: dict[bytes, _Key] = {}
        """The state of each key that the current command has used, from before the command."""
        self.other_keys: list[bytes] = []
        """The keys that the current command has used although the snapshot lacked them."""
        self.only_deleted_keys: dict[bytes, None] = {}
        """The keys that the current command has deleted, and has not used in any other way."""
        self._absent_deletes: list[bytes] = []
        """The keys that the commands have deleted while they had no value. They get blind deletes."""
        self._earlier_absent_deletes = 0
        """How many of `_absent_deletes` are from before the current command."""
        self._droppable_keys: set[bytes] = set()
        """The keys that the current command has passed to `write_droppable`."""
        self._command_has_read = False
        self._command_may_use_reserve = False
        self.unstored_kinds = KeptSizes()
        """The values that the commands have marked as kept."""
        self._read_keys = 0
        """Number of keys that were read from the store after the snapshot."""
        self.command_has_written = False
        """Whether the current command has changed any key, or will leave a blind tombstone."""
        self.command_work: Work = 0
        """The work that the current command has announced with `add_work`."""
        self.shown_time: UnixMicros = 0
        """The latest result of `time`; 0 if no command has asked."""
        self._seed: int | None = None
        self._rng: random.Random | None = None

    def _read(self, key: bytes) -> _Key:
        # With the timestamp of a later write, an increment of the old value would also be added to that write's value.
        with self._store.lock:
            entry = self._store.get(key)
            if self.misses_peer:
                self._bases[key] = self._store.get_stored(key)
            return _Key(entry, entry is not None, self._store.counters.written_at(key))

    def _use(self, key: bytes, condition: Condition | None = None) -> _Key:
        state = self._keys.get(key)
        if state is None:
            state = self._keys[key] = self._read(key)
            self.other_keys.append(key)
            self._read_keys += 1
        self._before.setdefault(key, state)
        self.only_deleted_keys.pop(key, None)
        if condition and not condition(state.entry):
            raise ConditionFailed
        return state

    def _set(self, key: bytes, state: _Key) -> None:
        self._written_bytes += _item_bytes(state) - _item_bytes(self._keys[key])
        self._keys[key], self.command_has_written = state, True
        if state.entry and state.is_changed:
            self._written_keys[key] = None
        else:
            self._written_keys.pop(key, None)

    # Reading

    def get(self, key: bytes) -> Entry | None:
        """Returns the key's entry, with the draft's changes; None if the key has no value."""
        self._command_has_read = True
        return self._use(key).entry

    def note_listing(self) -> None:
        """Notes that the current command lists keys, which is a read."""
        self._command_has_read = True

    def changed_keys(self) -> list[bytes]:
        """Returns the keys that the commands have changed, in any way."""
        return [key for key, state in self._keys.items() if state.is_changed]

    def written_keys(self) -> list[bytes]:
        """Returns the keys that the commands have changed, and that have a value now."""
        return [*self._written_keys]

    def follows_store(self, key: bytes) -> bool:
        """Whether a listing takes this key from the store: it is neither absent here, nor among `written_keys`."""
        state = self._keys.get(key)
        return state is None or not (state.entry is None or key in self._written_keys)

    def is_counter(self, key: bytes) -> bool:
        """Whether the key is a counter, with the draft's changes."""
        state = self._use(key)
        return (state.item is None and self._store.counters.is_counter(key)) or state.is_incremented

    def is_changed(self, key: bytes) -> bool:
        """Whether any command has changed the key on this draft."""
        return key in self._keys and self._keys[key].is_changed

    def time(self) -> UnixMicros:
        """Returns the time of the hybrid clock, which is above each time that this node has issued or heard of."""
        self.shown_time = self._store.issue_timestamp()
        return self.shown_time

    # Writing

    def write(self, key: bytes, value: bytes, attributes: bytes, condition: Condition | None) -> tuple[Entry, bool]:
        """Writes a value. Returns the new entry, and whether the key had no value before.

        Raises ConditionFailed, or StoreFull if the draft's values alone exceed the store's limit.
        """
        state = self._use(key, condition)
        if self._written_bytes + len(value) - _item_bytes(state) > self._store.limits.store_bytes:
            raise StoreFull(key)
        entry = Entry(self.stamp, self._store.node_id, value, attributes)
        self._overwrite(key, state, entry)
        return entry, state.entry is None

    def edit(self, key: bytes, value: bytes | None, attributes: bytes, changes: MemberChanges) -> None:
        """Writes a collection in which only these members have changed; None if it is empty. Raises StoreFull."""
        before = self._use(key)
        if value is not None:
            self.write(key, value, attributes, condition=None)
        elif before.entry or self._store.blind_deletes.admit_removal(key, logged_bytes(changes), self._situation):
            self._overwrite(key, before, None)
        else:
            return
        if before.named or not before.item:
            self._set(key, self._keys[key]._replace(named=_Named(changes, before.named)))

    def drop_member_log(self, key: bytes) -> None:
        """Drops the key's member log, if it has one. Call this only for unchanged keys, and unless `misses_peer`."""
        state = self._use(key)
        if state.entry and member_log_of(state.entry.attributes):
            self._set(key, state._replace(drops_log=True))

    def write_droppable(self, key: bytes, value: bytes, attributes: bytes) -> None:
        """Writes a value that `fit_into_store` may drop."""
        self._droppable_keys.add(key)
        try:
            self.write(key, value, attributes, condition=None)
        except StoreFull:  # the draft must not even hold the value
            self._drop(key)

    def _drop(self, key: bytes) -> None:
        self._set(key, _Key(None, False, self._keys[key].written_at, (None, b""), is_dropped=True))

    def delete(self, key: bytes, may_be_blind: bool = True) -> bool:
        """Deletes the key. Returns whether it had a value. If not, and it `may_be_blind`, it gets a blind delete."""
        is_only_use = key not in self._before or key in self.only_deleted_keys
        if key in self._keys:
            state = self._use(key)
            if had_value := state.entry is not None:
                self._overwrite(key, state, None)
        else:
            self._keys[key] = self._before[key] = _ABSENT
            self.other_keys.append(key)
            if had_value := self._store.get(key) is not None:
                self._set(key, _DELETED)
        if is_only_use:
            self.only_deleted_keys[key] = None
        if may_be_blind and not had_value:
            self._absent_deletes.append(key)
            self.command_has_written |= self._situation.needs_tombstones
        return had_value

    @cached_property
    def _situation(self) -> Situation:
        """Asked once, so that `apply` writes the blind tombstones that `command_has_written` has announced."""
        return self._store.blind_deletes.situation()

    def _overwrite(self, key: bytes, state: _Key, entry: Entry | None) -> None:
        if entry and has_value(entry, self._now):
            self._set(key, _Key(entry, True, state.written_at, (entry.value, split_attributes(entry.attributes)[0])))
            self._note_growth(len(key) + len(entry.value or b"") + len(entry.attributes) + _INHERITED_BYTES)
        else:
            self._set(key, _Key(None, False, state.written_at, (None, b"")))
            self._note_growth(len(key))

    def add(
        self,
        key: bytes,
        amount: int,
        attributes: bytes,
        condition: Condition | None,
        accepts: Callable[[int], bool] | None,
    ) -> int:
        """Adds to a counter, and returns its new total. Raises ConditionFailed, NotAnInteger or OutOfRange."""
        self._command_has_read = True
        state = self._use(key, condition)
        number = integer_of(state.entry.value or b"") if state.entry else 0
        if number is None:
            raise NotAnInteger
        if accepts and not accepts(number + amount):
            raise OutOfRange
        # The total gets a new timestamp, so that a later command's condition on the old version fails.
        total, kept = b"%d" % (number + amount), state.entry.attributes if state.entry else attributes
        entry, replays, increment = Entry(self.stamp, self._store.node_id, total, kept), state.replays, amount
        if replays and isinstance(last := replays[-1], _Increment) and last.attributes == attributes:
            replays, increment = replays[:-1], last.amount + amount
        replays += (_Increment(increment, attributes),)
        self._set(key, _Key(entry, state.had_value, state.written_at, state.item, replays))
        self._note_growth(len(self._store.counters.own_shard_key(key)) + len(total) + _SHARD_BYTES)
        return number + amount

    def change_attributes(self, key: bytes, change: _ChangeAttributes, condition: Condition | None) -> Entry | None:
        """Gives the key's value the attributes that `change` returns. Returns the new entry; None without a value."""
        # The result shows whether the key exists, which a command knows of its own writes.
        self._command_has_read |= key not in self._droppable_keys
        state = self._use(key, condition)
        if state.entry is None:
            return None
        # The revision number stays, because the value's version is computed from it.
        current, history = split_attributes(state.entry.attributes)
        changed = state.entry._replace(attributes=change(state.entry._replace(attributes=current)) + history)
        if (state.item and not state.replays) or not has_value(changed, self._now):
            self._overwrite(key, state, changed)
            if state.named and self._keys[key].entry:
                self._set(key, self._keys[key]._replace(named=state.named))
        else:
            self._set(key, state._replace(entry=changed, replays=(*state.replays, change)))
        return changed

    def fold(self, key: bytes) -> bool:
        """Replaces a counter's shards by their total, even in a full store. Returns whether it did."""
        state = self._use(key)
        item = None if self.is_overtaken(key) else self._store.counters.plan_fold(key)
        if item:
            self._set(key, state._replace(item=item, is_fold=True))
        return item is not None

    def _note_growth(self, size: int) -> None:
        self._max_new_bytes += size
        self._max_new_entries += 1

    # The current command

    def begin_command(self, seed: int) -> None:
        """Starts the next command; earlier changes can no longer be undone. A command that runs once needs no call.

        `seed` decides the command's random choices.
        """
        self._seed, self._rng, self.command_work = seed, None, 0
        self._before, self.other_keys, self.only_deleted_keys, self.command_has_written = {}, [], {}, False
        self._droppable_keys, self._command_has_read, self._command_may_use_reserve = set(), False, False
        self._earlier_absent_deletes = len(self._absent_deletes)

    @property
    def rng(self) -> random.Random:
        """The source of the current command's random choices."""
        self._rng = self._rng or random.Random(self._seed)
        return self._rng

    def open_reserve(self) -> None:
        """Lets the current command's values of any kind use the reserve (`gossip.store.retention.small_kinds`)."""
        self._command_may_use_reserve = True

    def add_work(self, work: Work) -> None:
        """Notes work that the current command is about to do on the draft's values."""
        self.command_work += work

    def undo_command(self) -> None:
        """Takes back the changes of the current command."""
        for key, state in self._before.items():
            self._set(key, state)
        for key in self.other_keys:
            del self._keys[key]
        del self._absent_deletes[self._earlier_absent_deletes :]
        self.command_has_written = False

    def undo_keys(self, keys: Iterable[bytes]) -> None:
        """Takes back the current command's changes of some keys that it has used, as if it had not used them."""
        other_keys = dict.fromkeys(self.other_keys)
        for key in keys:
            self._set(key, self._before.pop(key))
            if key in other_keys:
                del self._keys[key], other_keys[key]
        self.other_keys = [*other_keys]
        self.command_has_written = any(self._keys[key] is not before for key, before in self._before.items())

    @property
    def used_keys(self) -> Collection[bytes]:
        """The keys that the current command has read or written."""
        return self._before.keys()

    def used_bytes(self) -> int:
        """Returns the bytes of the values that the current command has read or written."""
        size = 0
        for key, before in self._before.items():
            size += max(_value_bytes(before), _value_bytes(self._keys[key]))
        return size

    @property
    def held_bytes(self) -> int:
        """Memory that the commands have added to the snapshot: their values, and the further keys that they read."""
        return self._written_bytes + self._read_keys * _KEY_STATE_BYTES

    def is_overtaken(self, key: bytes) -> bool:
        """Whether a key of the snapshot was written later than the draft's timestamp, so that a write would lose."""
        return self._keys[key].written_at >= self.stamp

    @property
    def command_is_overtaken(self) -> bool:
        """Whether the current command overwrites a value that is newer than the draft, and so would lose."""
        return any(self._keys[key].item and self.is_overtaken(key) for key in self._before)

    def fit_into_store(self) -> None:
        """Drops the current command's blind writes if the draft doesn't fit. Raises StoreFull if it still doesn't."""
        if not self.command_has_written:
            return
        if self._command_has_read and any(self._keys[key].is_dropped for key in self._droppable_keys):
            raise StoreFull
        try:
            self._check_capacity()
        except StoreFull:
            if self._command_has_read or not self._droppable_keys:
                raise
            for key in self._droppable_keys:
                self._drop(key)
            self._check_capacity()
        if not self._command_may_use_reserve:
            self._check_reserve()

    def _check_reserve(self) -> None:
        small_kinds, counters = self._store.small_kinds, self._store.counters
        if small_kinds.may_reach_reserve(self._max_new_bytes, self._max_new_entries):
            changed = {key: self._keys[key] for key, before in self._before.items() if self._keys[key] is not before}
            items = {key: state.item for key, state in changed.items() if state.item}
            for key, state in changed.items():
                if state.entry and not state.had_value:  # a new counter
                    items[counters.own_shard_key(key)] = state.entry.value, state.entry.attributes
            small_kinds.check_reserve(items)

    def _check_capacity(self) -> None:
        try:
            with self._store.lock:
                self._store.capacity.check_growth(self._max_new_bytes, self._max_new_entries)
        except StoreFull:  # the exact check reads each written key, so only a nearly full store needs it
            items = {key: state.item for key, state in self._keys.items() if state.item}
            self._store.capacity.check_sizes(self._sizes(), items)

    # Storing

    @property
    def has_writes(self) -> bool:
        """Whether any command has changed any key, or will leave a blind tombstone."""
        if self._absent_deletes and self._situation.needs_tombstones:
            return True
        return any(state.is_changed for state in self._keys.values())

    @property
    def is_outdated(self) -> bool:
        """Whether the commands must run again, because they add to or renew a value that has vanished since."""
        return any(
            state.replays and state.had_value and not (state.item or self._store.get(key))
            for key, state in self._keys.items()
        )

    def apply(self) -> list[bytes]:
        """Stores the changes, and returns the keys for the caller to replicate. Raises StoreFull or StoreDraining."""
        if not self.has_writes:
            return self._delete_blindly()
        items: dict[bytes, _Item] = {}
        folds: dict[bytes, _Item] = {}
        dropped: dict[bytes, _Item] = {}
        for key, state in self._keys.items():
            if state.item:
                (folds if state.is_fold else dropped if state.is_dropped else items)[key] = state.item
        replayed = {key: state for key, state in self._keys.items() if state.replays}
        self._check_capacity()
        with self._store.capacity.checked_once(sizes={}, items={}):  # none of the checked writes may be refused
            self._store.write_at(self.stamp, self._store.node_id, items, self._edits(items))
            if folds:
                self._store.write_at(self.stamp, DERIVED_ORIGIN, folds)
            if dropped:
                self._store.drop_writes(dropped)
            blind = dict.fromkeys(self._delete_blindly())  # before the increments, which may follow the deletes
            for key, state in replayed.items():
                # A push would show the peers some of the changes before the others.
                entry_keys = [self._store.counters.own_shard_key(key), *self._store.counters.entry_keys(key)]
                with self._store.outbox.withholding(entry_keys):
                    self._replay(key, state)
        revised = {key: state.entry for key, state in self._keys.items() if state.drops_log and state.entry}
        for key, entry in revised.items():
            self._store.drop_member_log(key, entry)
        return [*(items | folds | dropped | blind | replayed | revised)]

    def _edits(self, items: Collection[bytes]) -> dict[bytes, Edit]:
        named = ((key, base, self._keys[key].named) for key, base in self._bases.items() if key in items)
        return {key: Edit(base, members.all_changes() if members else {}) for key, base, members in named}

    def _delete_blindly(self) -> list[bytes]:
        """Deletes the keys that had no value, unless they were written since. Returns those that got a tombstone."""
        keys = {key: None for key in self._absent_deletes if key in self._keys and not self._keys[key].item}
        return self._store.delete_absent_at(self.stamp, keys, self._situation) if keys else []

    def _sizes(self) -> dict[bytes, int]:
        """Returns the sizes for `Capacity.check_sizes`: of the written values, the deleted values, and the new shards.

        TTL changes and increments of an existing shard take a few bytes per key, once, so a full store allows them.
        """
        store, sizes = self._store, {}
        for key, state in self._keys.items():
            if state.item and not state.is_fold:
                value, attributes = state.item
                if value is not None or self._has_stored_value(key):
                    attributes = store.inherit(key, stored := store.get_stored(key), attributes)
                    if state.named and stored:  # the log's growth is free, but the value can't take the log's room
                        attributes = replace_member_log(attributes, member_log_of(stored.attributes))
                    sizes[key] = store.capacity.size_of(key, value, attributes)
            if state.replays and state.is_incremented:
                shard_key = store.counters.own_shard_key(key)
                if not self._has_stored_value(shard_key):
                    sizes[shard_key] = _value_bytes(state) + _SHARD_BYTES
        return sizes

    def _has_stored_value(self, key: bytes) -> bool:
        stored = self._store.get_stored(key)
        return stored is not None and stored.value is not None

    def _replay(self, key: bytes, state: _Key) -> None:
        """Makes a key's increments and TTL changes, unless a write, a delete or its expiry has overtaken them."""
        store, needs_value, expires_at = self._store, state.had_value, 0

        def has_not_expired(_: int) -> bool:
            # The counter may expire between the store's check of the condition and its addition, which would then begin
            # a new counter without a TTL. The store calls this after it has planned the addition.
            return not 0 < expires_at <= store.clock.wall()

        def is_same_value(entry: Entry | None) -> bool:
            nonlocal expires_at
            expires_at = entry.expires_at if entry else 0
            is_overwritten = store.counters.written_at(key) > max(state.written_at, self.stamp)
            return not is_overwritten and (entry is not None or not needs_value)

        with suppress(ConditionFailed, NotAnInteger, OutOfRange):
            for replay in state.replays:
                if isinstance(replay, _Increment):
                    store.counters.add(key, *replay, is_same_value, accepts=has_not_expired)
                else:
                    store.change_attributes(key, replay, is_same_value)
                needs_value = True


def _item_bytes(state: _Key) -> int:
    return len(state.item[0] or b"") if state.item else 0


def _value_bytes(state: _Key) -> int:
    return len(state.entry.value or b"") if state.entry else 0
