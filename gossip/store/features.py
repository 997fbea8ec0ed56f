"""The rules that TTLs, eviction, counters, blind deletes, lifts, listings and watchers add to the map (`hooks.py`).

The hooks of a change, of a merge and of a diff each stand in the order in which they run, and so do their steps.

Invariants:

- No bare anchor: a counter's anchor has the value 0, which the counter may never have had. So it travels in one message
  with the counter's shards, and is merged with them while no client reads.
- Overwritten values stay gone: a key's tombstone must be kept until all of its older values have expired, or one could
  return. So if this node knows of an older value that expires later than the peer is aware of, the merged entry records
  that expiry, and is sent back to the peer.
"""

from collections.abc import Callable
from typing import override

from gossip.clock import UnixMicros
from gossip.observability.metrics import ReplicationLag
from gossip.store.changes import Changes
from gossip.store.counters.counter_buffer import CounterBuffer
from gossip.store.counters.pn_counter import client_key, integer_of, is_superseded_shard
from gossip.store.entries.attributes import (
    expiry_of,
    has_revision,
    inherits_nothing,
    lifts_nothing,
    member_log_of,
    revision_of,
)
from gossip.store.entries.entry import (
    INTERNAL,
    MAX_TYPE_BYTES,
    REVISED_SEED_TIME,
    UNDATED_ORIGINS,
    Entry,
    apply_expiry,
    entry_size,
    expiry_and_last_use,
    last_use,
)
from gossip.store.entries.member_log import MIN_LOGGED_BYTES
from gossip.store.entries.revisions import may_be_anchor
from gossip.store.entries.tombstone_rules import absent_since, inherit_expiry, is_premature_tombstone, last_expiry
from gossip.store.extension import ExtensionSlot
from gossip.store.hooks import Hooks, Items
from gossip.store.keys.flags import FLAG_PREFIX, FlagIndex
from gossip.store.keys.listing import KeyListing
from gossip.store.lifts import Lifts
from gossip.store.maintenance.clock_repair import ClockRepair
from gossip.store.maintenance.gc_freeze import GcFreezer
from gossip.store.maintenance.passes import Maintenance
from gossip.store.member_logs import MemberLogs
from gossip.store.merkle import ROOT
from gossip.store.retention.blind_deletes import BlindDeletes
from gossip.store.retention.capacity import grows_only_by_escapes
from gossip.store.retention.census import CacheCensus
from gossip.store.retention.eviction import LruEvictor
from gossip.store.retention.expiry import Expiry
from gossip.store.retention.kinds import Kinds
from gossip.store.retention.lru_index import LruIndex
from gossip.store.retention.restart_guard import RestartGuard
from gossip.store.table import LOCK_BATCH_SIZE, Table

type ChangeListener = Callable[[bytes, Entry | None, Entry | None], None]
"""A callback that gets a key, its old entry and its new entry. None means that the key had or has no entry."""

_MAX_FREEING_ATTRIBUTES_BYTES = MAX_TYPE_BYTES + 130
"""The most bytes of attributes with which an entry gets past a full store: the longest content type, and all other
attributes that nodes write, apart from a member log. Larger ones come only from a faulty peer."""


class FeatureHooks(Hooks):
    """The hooks of a store's table."""

    def __init__(
        self,
        table: Table,
        *,
        counters: CounterBuffer,
        expiry: Expiry,
        lru: LruIndex,
        census: CacheCensus | None,
        kinds: Kinds | None,
        evictor: LruEvictor,
        listing: KeyListing,
        flags: FlagIndex,
        changes: Changes,
        extension: ExtensionSlot,
        maintenance: Maintenance,
        clock_repair: ClockRepair,
        blind_deletes: BlindDeletes,
        lifts: Lifts,
        member_logs: MemberLogs,
    ) -> None:
        """`census` is None if the store has no cache prefixes, and `kinds` if its settings ignore kinds."""
        self._table = table
        self._counters = counters
        self._counter_keys = counters.shards.counter_keys
        self._expiry = expiry
        self._tombstones = expiry.tombstones
        self._lru = lru
        self._census = census
        self._kinds = kinds
        self._evictor = evictor
        self._listing = listing
        self._flags = flags
        self._changes = changes
        self._extension = extension
        self._maintenance = maintenance
        self._clock_repair = clock_repair
        self._blind_deletes = blind_deletes
        self.lifts = lifts
        self._member_logs = member_logs
        self._restart_guard = RestartGuard(table, counters.shards, expiry, evictor)
        self._gc_freezer = GcFreezer(table)
        self._listeners: list[ChangeListener] = []
        self._started = table.clock.wall()
        self.replication_lag = ReplicationLag()

    def subscribe(self, listener: ChangeListener) -> None:
        """Has `listener` called at the end of `on_change`, except for the extension's entries."""
        self._listeners.append(listener)

    # The table

    @override
    def before_write(self, key: bytes) -> None:
        self._clock_repair.repair_key(key)
        self._evictor.remove_if_flushed(key)

    @override
    def on_change(self, key: bytes, old: Entry | None, new: Entry | None, growth: int) -> None:
        # The attributes are decoded once for all features, because each write runs this at each node.
        old_expiry = old_use = new_expiry = new_use = 0
        if (old_value := old if old and old.value is not None else None) and old_value.attributes:
            old_expiry, old_use = expiry_and_last_use(old_value)
        if (new_value := new if new and new.value is not None else None) and new_value.attributes:
            new_expiry, new_use = expiry_and_last_use(new_value)

        # An overwrite without a TTL changes no kind if it keeps the size and the attributes.
        is_alike = old_value and new_value and old_value.attributes == new_value.attributes
        if (growth or new_expiry or not is_alike) and (kinds := self._kinds):
            before = old_value and kinds.sample(key, old_value, old_expiry, old_use)
            # Whether a value is in the sample depends on its key, its size, and on whether it has a TTL.
            if before or growth or not (old_expiry and new_expiry):
                after = new_value and kinds.sample(key, new_value, new_expiry, new_use)
                if before != after:
                    kinds.replace(key, before, after)
            if old_value and old_expiry and not old_use:
                kinds.count_if_kept(key, old_value, -1)
            if new_value and new_expiry and not new_use:
                kinds.count_if_kept(key, new_value, 1)
        if old_value is not old or new_value is not new:
            self._tombstones.on_change(key, old, new)
        if old_expiry != new_expiry:
            self._expiry.queue.move(key, old_expiry, new_expiry)
            self._clock_repair.on_expiry_change(key, new_expiry)
        if old_use or new_use:
            self._lru.on_change(key, old, new, old_use, new_use, growth)
            if self._census:
                self._census.on_change(key, old, new, old_use, new_use, growth)
        if is_internal := key[0] == INTERNAL:
            if key[1:2] in self._extension.tags:
                self._extension.on_change(key, old, new)
                return
            self._evictor.on_internal_change(key, old, new)
            self._counters.on_internal_change(key, old, new)
        elif key.startswith(FLAG_PREFIX):
            self._flags.on_change(key, old, new)
        if self._member_logs.keys or (new and len(new.attributes) >= MIN_LOGGED_BYTES):
            self._member_logs.on_change(key, new)
        if is_internal or not (old_value and new_value):
            self._listing.on_change(key, old, new)
        if self._changes.recording and self._concerns_watchers(key, old, new):
            self._changes.on_change(key, old, new)
        # The counters may change shards, and watchers must see those changes after the change that caused them.
        if is_internal or key in self._counter_keys:
            self._counters.on_change(key, old, new)
        for listener in self._listeners:
            listener(key, old, new)

    def _concerns_watchers(self, key: bytes, old: Entry | None, new: Entry | None) -> bool:
        """Returns False if clients can't have seen a value before or after the change, as with a blind tombstone."""
        value = next((entry for entry in (new, old) if entry and entry.value is not None), None)
        if value is None:
            return key in self._counter_keys  # a counter needs no entry of its own
        return key[0] != INTERNAL or not self._counters.is_blindly_deleted(key, value)

    @override
    def after_change(self) -> None:
        self._gc_freezer.freeze_if_due()
        self._evictor.enforce_limits()
        self._changes.notify()
        self._extension.after_change()

    @override
    def is_hidden(self, entry: Entry) -> bool:
        return self._evictor.is_flushed(entry)

    @override
    def before_walk(self, subtree: int) -> None:
        if subtree == ROOT:
            self._maintenance.refresh()
        else:
            self._counters.lock_and_flush()

    # The merge

    @override
    def arrange(self, items: Items) -> tuple[Items, list[Items]]:
        return _split_anchored(sorted(items, key=self._merge_order))

    def _merge_order(self, item: tuple[bytes, Entry]) -> int:
        """Returns a sort key for merging a peer's (key, entry) pairs: -1, 0 for the keys of clients, or 1.

        The watermarks of the tombstone pools come first. Other internal entries come last, because a shard may need its
        base.
        """
        key, _ = item
        if key[0] != INTERNAL:
            return 0
        return -1 if self._tombstones.is_watermark_key(key) else 1

    @override
    def before_batch(self, items: Items, changed: list[bytes]) -> None:
        # A peer's entry may start a new time window for a rate limit, and the buffered hits belong to the old window.
        self._counters.flush()
        self._blind_deletes.screen(items, changed)

    @override
    def prepare(self, key: bytes, entry: Entry, now: UnixMicros, changed: list[bytes]) -> Entry | None:
        table, is_internal = self._table, key[0] == INTERNAL
        if table.running_passes:
            self.before_write(client_key(key))
        if (is_internal or entry.stamp == REVISED_SEED_TIME) and entry.value is not None:
            # The peer may have begun a counter on a key after discarding the key's old entry, as by eviction. If this
            # node still has that entry, it would look like a write that resets the counter.
            self._restart_guard.drop_discarded(key, entry, now)
        if is_internal:
            rebased = self._counters.screen(key, entry, now)
            if rebased is None:
                return None
            if rebased.write_id != entry.write_id:
                changed.append(key)
            entry = rebased
        if entry.attributes:
            entry = apply_expiry(entry, now)
        if entry.value is None and self._is_ignored_tombstone(key, entry, now):
            return None
        if key in self._counter_keys and self._restart_guard.is_discarded(key, entry, now):
            return None
        return entry

    def _is_ignored_tombstone(self, key: bytes, tombstone: Entry, now: UnixMicros) -> bool:
        """Returns whether a peer's tombstone must not replace the stored entry, even if it is newer."""
        old = self._table.find(key)
        if is_premature_tombstone(tombstone, old, now) or self._tombstones.is_collectable(tombstone, now):
            return True
        # A node may have purged the peer's tombstone, and then begun a counter on the key. That counter's anchor has a
        # fixed timestamp in 2020 (`REVISED_SEED_TIME`). So the tombstone would win and delete the counter, although the
        # counter began after the delete.
        if old is None or old.value is None or old.stamp != REVISED_SEED_TIME:
            return False
        return self._tombstones.is_purged_leftover(key, tombstone) and last_use(old) > absent_since(tombstone)

    @override
    def combine(self, key: bytes, winner: Entry, loser: Entry, now: UnixMicros) -> Entry:
        if loser.value is not None and lifts_nothing(winner.attributes, loser.attributes):
            return winner
        return self.lifts.combine(key, winner, loser, now)

    @override
    def on_loss(self, key: bytes, entry: Entry, old: Entry, changed: list[bytes]) -> None:
        if entry.attributes != old.attributes and _records_shadowed_expiry(key, old):
            attributes = inherit_expiry(old.attributes, entry, last_expiry(entry))
            if attributes != old.attributes:
                self._table.set(key, old._replace(attributes=attributes))
                changed.append(key)

    @override
    def on_win(
        self, key: bytes, entry: Entry, old: Entry | None, changed: list[bytes]
    ) -> tuple[Entry | None, UnixMicros]:
        if not entry.attributes:
            return entry, entry.stamp
        used = last_use(entry)
        if old and self._may_inherit_expiry(key, entry, old):
            attributes = inherit_expiry(entry.attributes, old, self._expiry.last_expiry(key, old))
            if attributes != entry.attributes:
                entry = entry._replace(attributes=attributes)
                changed.append(key)
        winner = self._evictor.screen(key, entry, used, old) if used else entry
        return winner, max(used, entry.stamp)

    def _may_inherit_expiry(self, key: bytes, entry: Entry, old: Entry) -> bool:
        """Returns whether the values that `entry` replaces may outlive it. Those of a counter always may."""
        if key not in self._counter_keys and inherits_nothing(entry.attributes, old.attributes):
            return False
        return _records_shadowed_expiry(key, entry)

    @override
    def is_accepted_when_full(self, key: bytes, entry: Entry) -> bool:
        # A TTL change, a delete, a shorter value, and a counter's anchor or fold free room or let it be freed, although
        # their attributes may take more bytes.
        old, log = self._table.find(key), member_log_of(entry.attributes)
        if log and self._member_logs.has_room_for_merge(key, entry):
            return True
        if len(entry.attributes) - len(log) > _MAX_FREEING_ATTRIBUTES_BYTES:
            return False
        if old and old.value is not None and len(entry.value or b"") <= len(old.value):
            return not log or entry_size(key, entry) <= entry_size(key, old)
        if grows_only_by_escapes(self._table, key, entry.value, entry.attributes):
            return True
        is_tombstone_or_integer = entry.value is None or integer_of(entry.value) is not None
        return is_tombstone_or_integer and key in self._counter_keys

    @override
    def on_stored(self, key: bytes, entry: Entry, old: Entry | None, latest: UnixMicros, now: UnixMicros) -> None:
        stamp = entry.stamp
        if old and stamp == old.stamp:
            if expiry_of(entry.attributes) != expiry_of(old.attributes):
                self._evictor.touch(key)  # a TTL change is a use, which must outlast the node that has served it
            return
        # Only a new write shows the replication lag. A promotion or a TTL change keeps the old timestamp. Seeds, and
        # the entries that the bootstrap copies, are older than this node.
        is_new_write = stamp == latest >= self._started
        if (
            is_new_write
            and entry.origin not in UNDATED_ORIGINS
            and not (entry.attributes and _is_ttl_change(key, entry, old))
        ):
            self.replication_lag.add(now - stamp)

    # The diff

    @override
    def is_pushed(self, key: bytes, entry: Entry) -> bool:
        # A peer supersedes the shards itself when the write arrives. If a shard's tombstone arrived before that write,
        # the peer would show the old total without one shard.
        return not is_superseded_shard(key, entry)

    @override
    def bundle(self, key: bytes, entry: Entry) -> Items | None:
        if not may_be_anchor(entry):
            return None
        with self._table.lock:
            return self._table.read_all([key, *self._counters.shards.keys_of(key)])


def _split_anchored(items: Items) -> tuple[Items, list[Items]]:
    """Returns the other entries, and batches of anchors with their shards. No counter spans two batches.

    In `items`, each shard must follow its base.
    """
    counters: dict[bytes, Items] = {key: [] for key, entry in items if may_be_anchor(entry)}
    if not counters:
        return items, []
    rest: Items = []
    for item in items:
        counters.get(client_key(item[0]), rest).append(item)
    batches: list[Items] = [[]]
    for entries in counters.values():
        if len(batches[-1]) >= LOCK_BATCH_SIZE:
            batches.append([])
        batches[-1] += entries
    return rest, batches


def _records_shadowed_expiry(key: bytes, entry: Entry) -> bool:
    """Returns whether the entry must record a shadowed expiry.

    A shard that takes its TTL from its base need not, because the base records it.
    """
    return key[0] != INTERNAL or not has_revision(entry.attributes)


def _is_ttl_change(key: bytes, entry: Entry, old: Entry | None) -> bool:
    """Returns whether a peer's entry, which replaces `old`, comes from a TTL change."""
    revision = revision_of(entry.attributes)
    return revision > 0 and (key[0] != INTERNAL or old is None or revision != revision_of(old.attributes))
