"""Counters that all nodes can change concurrently: a PN-counter CRDT (Shapiro et al. 2011, section 3.1.3).

Each node has its own *shard* of a counter, and readers see the sum of all shards. A shard is an ordinary entry under an
internal key that names the counter and the node. Only that node increments the shard, so last write wins is enough, and
concurrent increments on several nodes all count.

A client may also write or delete the entry under the counter's own key, its *plain entry*. That restarts the counter.

Invariants:

- Base: a shard names the plain entry that it adds to, by timestamp and origin. That entry is the shard's *base*.
- Greatest base counts: only the shards with the greatest base count. A write or a delete has a greater timestamp than
  anything its node has seen, so it supersedes all shards.
- Superseded shards become tombstones: a node that stores a plain entry above a shard's base replaces the shard by a
  tombstone. All nodes make the same tombstone, above the shard and below the next increment of the shard's node. So the
  old shard can't return after tombstone GC has dropped the plain entry. The exception is a plain entry that the shard's
  node had discarded before it counted (see `gossip.store.restart_guard`).
- Write-back: a node changes its shards in memory, and writes their entries later (see `gossip.store.counter_buffer`).
- Compact when cold: there may be a million counters, so only recently changed ones are kept decoded. A cold counter has
  only a list of its nodes, which all counters with the same nodes share.
- Bound shards: the plain entry owns a counter's TTL (see `gossip.store.ttl`). A shard that was added to a live plain
  entry is *bound* to it, unless an HTTP client gave the shard its own TTL. A bound shard counts exactly as long as the
  plain entry lives. Its stored expiry follows the plain entry's, for the sweep and for nodes of earlier releases.
- Rebasing: a *revision* of the plain entry, which is the same value after a TTL change, supersedes no shard. Instead,
  each node *rebases* the shard: the shard gets the revision as its base, is bound to it, and its timestamp grows by one
  per revision. So all nodes make the same entry, the shards of a node keep their order, and the entry beats the
  tombstone that an earlier release makes for the shard.

To add a type of counter, add its type tag and a line to `COMBINE`. The function also combines a node's increment with
that node's shard, so the order must not matter. A plain value that is not an integer counts as 0.
"""

import re
from collections.abc import Callable, Iterable
from typing import NamedTuple

from gossip.bounded import BoundedDict
from gossip.clock import MICROS, HybridClock
from gossip.store.entry import (
    INTERNAL,
    MAX_KEY_BYTES,
    MAX_ORIGIN,
    NO_EVICT,
    REBASES,
    Entry,
    WriteId,
    encode_attributes,
    encode_revision,
    expiry_of,
    flags_of,
    has_no_evict,
    has_rebases,
    has_revision,
    has_value,
    is_from_expiry,
    replace_expiry,
    revision_of,
    write_of,
)
from gossip.store.revisions import ANCHOR_VALUE, anchor_base, revisions_between

COUNTER, RATE_LIMIT = b"+", b"#"
"""The type tags of counter shards and of rate-limit hits. A type tag is the second byte of an internal key."""

COMBINE: dict[bytes, Callable[[Iterable[int]], int]] = {COUNTER: sum}
"""The function that combines the amounts of a counter's shards into its total, by the counter's type tag."""

_PREFIX = re.compile(rb"\0(.)[0-9a-f]{16}:(?=.)", re.DOTALL)
"""Matches what precedes the counter's key in the internal key of one node's shard of the counter: a zero byte, a byte
for the counter's type, and the node ID."""
_PREFIX_BYTES = 19
MAX_COUNTER_KEY_BYTES = MAX_KEY_BYTES - _PREFIX_BYTES
"""Maximum bytes in the key of a counter or rate limit, so that the longer keys of its per-node shards still fit."""

MAX_DECODED = 1_000
"""Number of recently changed counters whose shards are cached in decoded form."""

MAX_SHARED = 10_000
"""Number of distinct lists of key prefixes, one prefix per node that has incremented a counter, that are interned. So
counters with the same nodes share one list."""


_SHARD_VALUE = re.compile(rb"(-?[0-9]{1,100}) ([0-9]{1,20})-([0-9a-f]{16})")
"""Matches the stored value of one node's share of a counter: the amount, then the timestamp and node ID of the write
that the amount adds to."""
_INTEGER = re.compile(rb"[+-]?[0-9]{1,100}")
_GOLDEN_RATIO = 0x9E37_79B9_7F4A_7C15
"""The multiplier of Fibonacci hashing, which spreads a timestamp over 64 bits."""


class Base(NamedTuple):
    """Identifies the write that a counter shard (one node's increments) adds to: an entry under the counter's own key.

    Only the shards that add to the newest such write count, so a write or a delete restarts the counter.
    """

    stamp: int
    origin: int
    tag: bytes
    """The counter's type tag, so that shards of different counter types are never combined."""

    @property
    def write_id(self) -> WriteId:
        """The (timestamp, node ID) of the write or delete that a node's increments of a counter add to."""
        return self.stamp, self.origin


_NO_BASE = Base(stamp=0, origin=0, tag=b"")
"""Stands for the write that a counter adds to, if the counter's key has neither an entry nor increments."""


class CounterShard(NamedTuple):
    """One node's contribution to a counter: the sum of that node's increments."""

    amount: int
    base: Base
    expiry: int
    """When one node's share of a counter drops out of the total, in microseconds since the Unix epoch; 0 for never."""
    write: WriteId
    """The (timestamp, node ID) of the entry in which this share of the counter is stored."""
    is_cached: bool = False
    """Whether this share of a counter adds to an evictable cache entry. It then counts only while that entry exists,
    and is evicted with it."""
    no_evict: bool = False
    """Whether a Redis client began the counter, so that `FLUSHDB` deletes it (see `NO_EVICT`)."""
    is_bound: bool = False
    """Whether this share of the counter has the TTL of the value that it adds to, instead of its own. Always True if
    that value is a cache entry."""
    revision: int = 0
    """The revision number (count of TTL changes) of the value that this counter shard adds to, if the shard shares that
    value's TTL; else 0."""
    rebases: bool = False
    """Whether the node keeps this share of the counter across TTL changes. Releases up to 0.5 drop it instead."""

    @property
    def original_write(self) -> WriteId:
        """The (timestamp, node ID) of the counter shard's last increment, as it was before any TTL change."""
        stamp, node_id = self.write
        return stamp - self.revision, node_id


def shard_key_of(tag: bytes, node_id: int, name: bytes) -> bytes:
    """Returns the internal key of a node's shard of the counter or rate limit `name`, whose type tag is `tag`."""
    return b"\0%b%016x:%b" % (tag, node_id, name)


def client_key(key: bytes) -> bytes:
    """Returns the key that clients see for an entry: the counter's key for a shard; empty for other internal keys."""
    if key[0] != INTERNAL:
        return key
    match = _PREFIX.match(key)
    return key[_PREFIX_BYTES:] if match and match[1] in COMBINE else b""


def encode_shard(shard: CounterShard) -> Entry:
    """Returns the entry in which a counter shard is stored and replicated."""
    attributes = encode_attributes(shard.expiry, flags=0 if shard.is_cached else None)
    if shard.no_evict:
        attributes += NO_EVICT
    if shard.revision or (shard.is_bound and not shard.is_cached):
        attributes += encode_revision(shard.revision)
    if shard.rebases:
        attributes += REBASES
    value = b"%d %d-%016x" % (shard.amount, shard.base.stamp, shard.base.origin)
    return Entry(*shard.write, value, attributes)


def decode_shard(key: bytes, entry: Entry) -> CounterShard | None:
    """Returns the counter shard in an entry; None if the entry is malformed, or claims to add to a later write."""
    match = _SHARD_VALUE.fullmatch(entry.value or b"")
    if not match or int(match[2]) > entry.stamp:
        return None
    attributes = entry.attributes
    is_cached, revision = flags_of(attributes) is not None, revision_of(attributes)
    return CounterShard(
        amount=int(match[1]),
        base=Base(stamp=int(match[2]), origin=int(match[3], 16), tag=key[1:2]),
        expiry=expiry_of(attributes),
        write=entry.write_id,
        is_cached=is_cached,
        no_evict=has_no_evict(attributes),
        is_bound=is_cached or revision > 0 or has_revision(attributes),
        revision=revision,
        rebases=has_rebases(attributes),
    )


def superseded_shard(shard: Entry, plain: Entry) -> Entry:
    """Returns the tombstone for one node's `shard` of a counter that a newer write, `plain`, has restarted."""
    return Entry(stamp=max(shard.stamp, plain.stamp), origin=MAX_ORIGIN, value=None)


def follow_ttl_change(shard: CounterShard, plain: Entry, now: int) -> CounterShard | None:
    """Returns a counter shard updated for a TTL change of its counter; None if the shard needs no update.

    `plain` is the unexpired entry under the counter's own key after the change. `now` is in microseconds since the Unix
    epoch.
    """
    if shard.base.write_id != plain.write_id:
        return _rebase(shard, plain, now)
    if not shard.is_bound or not _expires_early(shard.expiry, expiry_of(plain.attributes), now):
        return None
    return _bind(shard, plain)


def _rebase(shard: CounterShard, plain: Entry, now: int) -> CounterShard | None:
    """Returns a counter shard changed to add to `plain`, the entry under the counter's own key after a TTL change.

    Returns None unless `plain` comes from TTL changes of the entry that the shard has added to so far. `now` is in
    microseconds since the Unix epoch.
    """
    revision = revision_of(plain.attributes)
    if not revision or (not shard.is_bound and 0 < shard.expiry <= now):
        return None
    distance = revisions_between(shard.base.write_id, plain.write_id, revision)
    # A shard that shared an expired value's TTL has expired too, so a new TTL for the counter must not revive it.
    if not distance and not shard.is_bound:
        distance = revisions_between(anchor_base(shard.base.write_id), plain.write_id, revision)
    if not distance:
        return None
    stamp, origin = shard.write
    write = max(stamp + distance, plain.stamp), origin
    return _bind(shard._replace(base=Base(plain.stamp, plain.origin, shard.base.tag), write=write), plain)


def _bind(shard: CounterShard, plain: Entry) -> CounterShard:
    """Returns a counter shard with the expiry, TTL-change count and evictability of `plain`, the entry it adds to."""
    attributes = plain.attributes
    is_cached = flags_of(attributes) is not None
    return shard._replace(
        expiry=expiry_of(attributes), is_cached=is_cached, is_bound=True, revision=revision_of(attributes)
    )


def _expires_early(stored: int, wanted: int, now: int) -> bool:
    """Returns whether a counter shard's `stored` expiry must grow to its counter's `wanted` expiry. 0 means never.

    All times are in microseconds since the Unix epoch. The stored expiry may lag by up to an eighth of the TTL, within
    the second in which the sweep removes both entries. Otherwise a counter whose TTL is extended at each increment
    would cost a message per node and increment.
    """
    if not stored or 0 < wanted <= stored:
        return False
    return not wanted or (stored - 1) // MICROS != (wanted - 1) // MICROS or wanted - stored > (wanted - now) // 8


class CounterShards:
    """The shards (per-node shares) of all counters. The store's lock guards changes; reading needs no lock.

    In all methods, `plain` is the stored entry under the counter's own key, if there is one.
    """

    def __init__(self, node_id: int, clock: HybridClock, find: Callable[[bytes], Entry | None]) -> None:
        """Creates an empty index of counter shards. `find` looks up the stored entry of an internal key."""
        self.counter_keys: dict[bytes, tuple[bytes, ...]] = {}
        """Maps each counter's key to one prefix per node that has a share of it. Prefix plus counter key is the
        internal key of that share. Every read and write checks this dict."""
        self.own_id = node_id
        """The ID in the internal keys of this node's counter shards. It is the node ID, but is drawn anew when the node
        drops its old entries after a long time out of sync."""
        self._node_id = node_id
        self._clock = clock
        self._find = find
        self._decoded: dict[bytes, dict[bytes, CounterShard]] = {}
        """Cache of decoded shards for recently changed counters: counter key -> shard's internal key -> shard."""
        self._shared: BoundedDict[tuple[bytes, ...], tuple[bytes, ...]] = BoundedDict(MAX_SHARED)

    def own_key(self, tag: bytes, name: bytes) -> bytes:
        """Returns the internal key of this node's shard of the counter or rate limit `name` of the type `tag`."""
        return shard_key_of(tag, self.own_id, name)

    def keys_of(self, name: bytes) -> list[bytes]:
        """Returns the internal keys of all shards of the counter `name`; an empty list if `name` is not a counter."""
        return [prefix + name for prefix in self.counter_keys.get(name, ())]

    def shards_of(self, name: bytes) -> dict[bytes, CounterShard]:
        """Returns the shards of the counter `name` by their internal keys. The caller must not change the dict."""
        decoded = self._decoded.get(name)
        if decoded is not None:
            return decoded
        found = {}
        for key in self.keys_of(name):
            entry = self._find(key)
            shard = decode_shard(key, entry) if entry else None
            if shard:
                found[key] = shard
        return found

    def change(self, name: bytes, key: bytes, shard: CounterShard) -> None:
        """Sets a shard of the counter `name` in memory only. Its entry is written later, under `key`."""
        if name not in self._decoded:
            self._decoded[name] = self.shards_of(name)
        self._decoded[name][key] = shard

    def trim_decoded(self) -> None:
        """Empties the cache of decoded counter shards if it holds too many counters.

        Call this only when no shard has unwritten changes.
        """
        if len(self._decoded) > MAX_DECODED:
            self._decoded = {}

    def on_change(self, key: bytes, entry: Entry | None) -> bytes:
        """Updates the index of counter shards after an internal key's entry was stored or removed.

        Returns the key of the counter that the entry is a shard of; empty if it belongs to no counter.
        """
        name = client_key(key)
        shard = decode_shard(key, entry) if name and entry else None
        prefix, prefixes = key[:_PREFIX_BYTES], self.counter_keys.get(name, ())
        if shard:
            if name in self._decoded:
                self._decoded[name][key] = shard
            elif len(self._decoded) <= MAX_DECODED:
                self._decoded[name] = {**self.shards_of(name), key: shard}
            if prefix not in prefixes:
                self.counter_keys[name] = self._share((*prefixes, prefix))
        elif prefix in prefixes:
            if name in self._decoded:
                self._decoded[name].pop(key, None)
            if len(prefixes) > 1:
                self.counter_keys[name] = self._share(tuple(other for other in prefixes if other != prefix))
            else:
                del self.counter_keys[name]
                self._decoded.pop(name, None)
        return name

    def _share(self, prefixes: tuple[bytes, ...]) -> tuple[bytes, ...]:
        """Interns `prefixes`, the internal key prefixes of a counter's per-node shards, so that counters with shards
        from the same nodes share one tuple."""
        if prefixes not in self._shared:
            self._shared[prefixes] = prefixes
        return self._shared[prefixes]

    def read(self, key: bytes, plain: Entry | None) -> Entry | None:
        """Returns the entry that clients see for the counter `key`: the total of its start value and all nodes' shards.

        `plain` is the entry under the counter's own key, which holds the start value. The returned timestamp is that of
        the latest increment. In place of a node ID, the entry has a hash over all counting shards, so that the version
        changes whenever the shards do, but not when the TTL does.
        """
        now = self._clock.wall()
        base, shards = self.live_shards(key, plain, now)
        if not shards:
            return plain if has_value(plain, now) else None
        counting = [*shards.values()]
        writes = [shard.original_write for shard in counting]
        start = _live_base(plain, base, now)
        revision = revision_of(start.attributes) if start else 0
        if start:
            counting.append(_as_shard(start, base))
            if start.value != ANCHOR_VALUE:
                writes.append(write_of(start))
        mixed_id = 0
        for time, node_id in writes:
            mixed_id ^= (time * _GOLDEN_RATIO ^ node_id) & MAX_ORIGIN
        total = b"%d" % COMBINE[base.tag]([shard.amount for shard in counting])
        if start and flags_of(start.attributes) is not None:
            attributes = start.attributes
        elif start and revision:
            attributes = replace_expiry(start.attributes, _last_expiry_of(counting, start))
        else:
            attributes = encode_attributes(_last_expiry_of(counting, start))
            if any(shard.no_evict for shard in counting):
                attributes += NO_EVICT
        latest_stamp, _ = max(writes)
        return Entry(stamp=latest_stamp, origin=(mixed_id + revision) & MAX_ORIGIN, value=total, attributes=attributes)

    def plan_increment(
        self, key: bytes, own_key: bytes, amount: int, expiry: int | None, plain: Entry | None, no_evict: bool = False
    ) -> tuple[CounterShard, int] | None:
        """Returns (this node's shard, the counter's total) as they would be after adding `amount`. Stores nothing.

        `plain` is the entry under the counter's `key`, and `own_key` is the internal key of this node's shard (its
        share). `expiry` is in microseconds since the Unix epoch; with None, the shard lasts as long as the rest of the
        counter. `no_evict` marks a counter that a Redis client began. Returns None if the key has a value that is not
        an integer, or is a counter of another type.
        """
        now, tag = self._clock.wall(), own_key[1:2]
        combine = COMBINE[tag]
        base, shards = self.live_shards(key, plain, now)
        start = _live_base(plain, base, now)
        if base.tag not in (b"", tag) or (start and not _INTEGER.fullmatch(start.value or b"")):
            return None
        counting = [*shards.values(), _as_shard(start, base)] if start else [*shards.values()]
        is_cached = start is not None and flags_of(start.attributes) is not None
        is_bound, revision = False, 0
        if start and is_cached:  # a cache entry and its shards are evicted together, so they share one TTL
            expiry, is_bound, revision = expiry_of(start.attributes), True, revision_of(start.attributes)
        elif expiry is None:
            expiry = _last_expiry_of(counting, start)
            # The counter's start value may not have arrived yet. Another node's shard that shares its TTL shows that
            # TTL as well.
            for other in counting:
                if other.is_bound and other.expiry == expiry:
                    is_bound, revision = True, other.revision
        no_evict = no_evict or any(shard.no_evict for shard in counting)
        if own := shards.get(own_key):
            counting.remove(own)
            amount = combine((own.amount, amount))
        if not base.tag:  # this is the first increment since the counter's key was last written or deleted
            base = base._replace(tag=tag)
        write, rebases = (self._clock.issue(), self._node_id), True
        shard = CounterShard(amount, base, expiry, write, is_cached, no_evict, is_bound, revision, rebases)
        if not 0 < expiry <= now:
            counting.append(shard)
        return shard, combine([shard.amount for shard in counting]) if counting else 0

    def make_entry(self, key: bytes, _: Entry | None) -> Entry | None:
        """Returns the entry for a counter shard changed in memory; None if a write has since reset the counter."""
        shard = self.shards_of(client_key(key)).get(key)
        return encode_shard(shard) if shard else None

    def superseded_keys(self, key: bytes, plain: Entry, limit: int) -> list[bytes]:
        """Returns the internal keys of up to `limit` per-node shards of the counter `key` that no longer count.

        They add to an older write than `plain`, the entry under the counter's own key.
        """
        shards = self.shards_of(key)
        return [shard_key for shard_key, shard in shards.items() if shard.base.write_id < plain.write_id][:limit]

    def is_ahead(self, key: bytes, shard: CounterShard, plain: Entry | None) -> bool:
        """Returns whether a peer's shard of the counter `key` depends on a TTL change that has not arrived here yet.

        `plain` is the stored entry under the counter's own key. Such a shard must wait for the TTL change. Otherwise it
        would seem to add to a newer write, and the other nodes' shards would stop counting.
        """
        bases = [other.base.write_id for other in self.shards_of(key).values()]
        if not shard.revision or not (plain or bases):
            return False
        base = max([*bases, plain.write_id] if plain else bases)
        return any(
            revisions_between(earlier, shard.base.write_id, shard.revision) for earlier in (base, anchor_base(base))
        )

    def live_shards(self, key: bytes, plain: Entry | None, now: int) -> tuple[Base, dict[bytes, CounterShard]]:
        """Returns the newest write that the counter `key` adds to, and the unexpired per-node shards that add to it.

        The shards are given by their internal keys. `plain` is the stored entry under the counter's own key. `now` is
        in microseconds since the Unix epoch.
        """
        shards = self.shards_of(key).copy()
        if plain is None:
            base = max([shard.base for shard in shards.values()], default=_NO_BASE)
            # Shards that add to a cache entry don't count without that entry, which may have been evicted.
            return base, {
                shard_key: shard
                for shard_key, shard in shards.items()
                if shard.base == base and not shard.is_cached and not 0 < shard.expiry <= now
            }
        write, is_live = plain.write_id, has_value(plain, now)
        base = Base(plain.stamp, plain.origin, tag=b"")
        for shard_key, shard in shards.items():
            # A lock-free reader may see a counter's value after a TTL change, before its stored shards have followed.
            if is_live and shard.base.write_id < write:
                shards[shard_key] = shard = _rebase(shard, plain, now) or shard
            if shard.base > base:
                base = shard.base
        has_plain = base.write_id == write
        return base, {
            shard_key: shard
            for shard_key, shard in shards.items()
            if shard.base == base and (is_live if has_plain and shard.is_bound else not 0 < shard.expiry <= now)
        }


def _last_expiry_of(shards: list[CounterShard], start: Entry | None) -> int:
    """Returns when the last of a counter's shards expires, in microseconds since the Unix epoch; 0 for never.

    `start` is the unexpired value that the shards add to, if any. Shards without their own TTL expire with it.
    """
    bound_expiry = expiry_of(start.attributes) if start else 0
    expiries = [bound_expiry if start and shard.is_bound else shard.expiry for shard in shards]
    return 0 if 0 in expiries else max(expiries, default=0)


def _live_base(plain: Entry | None, base: Base, now: int) -> Entry | None:
    """Returns `plain`, the entry under a counter's own key, if it holds the counter's start value; otherwise None.

    It does if it is `base`, the write that the increments add to, and is unexpired at the timestamp `now`.
    """
    return plain if plain and plain.write_id == base.write_id and has_value(plain, now) else None


def is_orphan(shard: CounterShard, plain: Entry | None) -> bool:
    """Returns whether a counter shard adds to a cache entry that was evicted, or that has not arrived yet.

    `plain` is the stored entry under the counter's own key.
    """
    if not shard.is_cached or (plain and plain.write_id > shard.base.write_id):
        return False
    return plain is None or plain.write_id < shard.base.write_id or (plain.value is None and not is_from_expiry(plain))


def _as_shard(plain: Entry, base: Base) -> CounterShard:
    """Returns a counter's start value, the entry `plain`, as one more shard to sum up with those of the nodes.

    `base` identifies the write of that value. A value that is not an integer counts as 0.
    """
    amount = int(plain.value or b"") if _INTEGER.fullmatch(plain.value or b"") else 0
    attributes = plain.attributes
    expiry, no_evict = expiry_of(attributes), has_no_evict(attributes)
    return CounterShard(
        amount=amount,
        base=base,
        expiry=expiry,
        write=plain.write_id,
        no_evict=no_evict,
        is_bound=True,
        revision=revision_of(attributes),
    )
