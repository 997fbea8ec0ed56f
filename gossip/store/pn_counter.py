"""Numbers that all nodes can change at the same time, such as counters.

Each node has an entry of its own for such a number, its *part*. Readers see all parts combined: a counter is the sum of
its parts (a PN-counter, Shapiro et al. 2011, section 3.1.3). A part is an ordinary entry under an internal key, which
names the number and the node. Only that node writes it, so last write wins is enough, and simultaneous additions at
several nodes all count.

A client may also write a plain value under the number's key, or delete it. This starts the number again from there:

Rule 1: a part names the plain entry that it adds to, by its stamp and origin; its *base*.
Rule 2: only parts with the greatest base count. So a plain write or a delete, whose stamp is greater than what its node
        had seen, supersedes them all.
Rule 3: a node that stores a plain entry above a part's base replaces the part by a tombstone. All nodes make the same
        tombstone, above the part and below what its node adds once it has seen the plain entry. So the old part cannot
        come back after the plain entry is forgotten.

Rule 4: a node changes its parts in memory, and writes their entries later (see `gossip.store.counter_buffer`).
Rule 5: most numbers are not busy, and there may be a million. So only the parts of those that changed lately are kept
        decoded. For the others, there is only a list of nodes, which all numbers with the same nodes share.

The plain entry owns the TTL of a number (see `gossip.store.ttl`):

Rule 6: a part that was added to a live plain entry is *bound* to it, unless an HTTP client gave the part a TTL of its
        own. A bound part counts exactly as long as the plain entry lives. Its stored expiry follows that of the plain
        entry, for the sweep and for nodes of earlier releases.
Rule 7: a revision of the plain entry supersedes no part. Each node *rebases* the part instead: it gets the revision as
        its base, is bound to it, and its stamp grows by one for each revision. So all nodes make the same entry, the
        parts of a node keep their order, and the entry beats the tombstone that an earlier release makes by Rule 3.

To add a type of number, add its mark, and a line to `COMBINE`. The function also combines what a node adds with what it
had, so the order must not matter. A plain value that is no number counts as 0.
"""

import re
from collections.abc import Callable, Iterable
from typing import NamedTuple

from gossip.bounded import BoundedDict
from gossip.clock import MICROS, HybridClock
from gossip.store.entry import (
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
    has_rebases,
    has_revision,
    has_value,
    is_from_expiry,
    is_kept_value,
    replace_expiry,
    revision_of,
    write_of,
)
from gossip.store.revisions import ANCHOR_VALUE, anchor_base, revisions_between

INTERNAL = 0
"""The first byte of internal keys. Keys of clients can't begin with it."""

COUNTER, RATE_LIMIT = b"+", b"#"
"""The *marks* that are taken. A mark is the second byte of an internal key, and says what the entry is a part of."""

COMBINE: dict[bytes, Callable[[Iterable[int]], int]] = {COUNTER: sum}
"""The types of numbers, by mark: how readers see their parts combined. Clients don't read rate limits."""

_PREFIX = re.compile(rb"\0(.)[0-9a-f]{16}:(?=.)", re.DOTALL)
_PREFIX_BYTES = 19
MAX_NAME_BYTES = MAX_KEY_BYTES - _PREFIX_BYTES
"""The longest key of something that has parts."""

MAX_DECODED = 1_000
"""So many numbers may have changed lately (Rule 5)."""

MAX_SHARED = 10_000
"""So many lists of nodes are known, to share them."""

Base = tuple[int, int, bytes]
"""The write of the plain entry that a part adds to, and the part's mark, so that parts of different types don't mix."""

_PART = re.compile(rb"(-?[0-9]{1,100}) ([0-9]{1,20})-([0-9a-f]{16})")
"""The value of a part's entry: the amount, and the stamp and origin of the base."""
_NUMBER = re.compile(rb"[+-]?[0-9]{1,100}")
_GOLDEN_RATIO = 0x9E37_79B9_7F4A_7C15


class CounterShard(NamedTuple):
    """What one node has added to a number."""

    amount: int
    base: Base
    expiry: int
    """When it stops counting, in microseconds since the Unix epoch; 0 for never."""
    write: WriteId
    is_cached: bool = False
    """Whether the plain entry is a cache entry. The part counts only together with it, and is evicted with it."""
    is_kept: bool = False
    """Whether a client of Redis began the number (see `NO_EVICT`)."""
    is_bound: bool = False
    """Whether it has the TTL of the plain entry (Rule 6). Each part of a cache entry has."""
    revision: int = 0
    """The revision number of the base, if the part is bound."""
    rebases: bool = False
    """Whether the part's node follows Rule 7. Nodes of releases up to 0.5 follow Rule 3 instead."""


def part_key(mark: bytes, node_id: int, name: bytes) -> bytes:
    """The internal key of a node's part of the number, or of the rate limit, with this name."""
    return b"\0%b%016x:%b" % (mark, node_id, name)


def client_key(key: bytes) -> bytes:
    """The key under which clients see an entry: for a part, that of the number. Empty if they don't see it."""
    if key[0] != INTERNAL:
        return key
    match = _PREFIX.match(key)
    return key[_PREFIX_BYTES:] if match and match[1] in COMBINE else b""


def encode_part(part: CounterShard) -> Entry:
    """The entry of a part."""
    time, node_id, _ = part.base
    attributes = encode_attributes(part.expiry, flags=0 if part.is_cached else None) + NO_EVICT * part.is_kept
    if part.revision or (part.is_bound and not part.is_cached):
        attributes += encode_revision(part.revision)
    return Entry(*part.write, b"%d %d-%016x" % (part.amount, time, node_id), attributes + REBASES * part.rebases)


def decode_part(key: bytes, entry: Entry) -> CounterShard | None:
    """The part in an entry; None if it is malformed, or names a base that is later than itself."""
    match = _PART.fullmatch(entry.value or b"")
    if not match or int(match[2]) > entry.stamp:
        return None
    base = int(match[2]), int(match[3], 16), key[1:2]
    attributes = entry.attributes
    is_cached, is_kept = flags_of(attributes) is not None, is_kept_value(attributes)
    revision = revision_of(attributes)
    is_bound = is_cached or revision > 0 or has_revision(attributes)
    expiry, rebases = expiry_of(attributes), has_rebases(attributes)
    return CounterShard(int(match[1]), base, expiry, entry[:2], is_cached, is_kept, is_bound, revision, rebases)


def superseded(part: Entry, plain: Entry) -> Entry:
    """The tombstone that replaces a part whose base is below this plain entry (Rule 3)."""
    return Entry(max(part.stamp, plain.stamp), MAX_ORIGIN, None)


def follow(part: CounterShard, plain: Entry, now: int) -> CounterShard | None:
    """Returns a counter's part updated for a TTL change of its key, or None if the part needs no update.

    `plain` is the key's unexpired entry after the change. See Rules 6 and 7 at the top of this module.
    """
    if part.base[:2] != plain[:2]:
        return _rebase(part, plain, now)
    if not part.is_bound or not _expires_early(part.expiry, expiry_of(plain.attributes), now):
        return None
    return _bind(part, plain)


def _rebase(part: CounterShard, plain: Entry, now: int) -> CounterShard | None:
    """The part with a live plain entry as its base; None unless that is a revision of the part's base."""
    revision = revision_of(plain.attributes)
    if not revision or (not part.is_bound and 0 < part.expiry <= now):
        return None
    distance = revisions_between(part.base[:2], plain[:2], revision)
    if not distance and not part.is_bound:  # bound parts have expired with the entry that an anchor replaces
        distance = revisions_between(anchor_base(part.base[:2]), plain[:2], revision)
    if not distance:
        return None
    stamp, origin = part.write
    write = max(stamp + distance, plain.stamp), origin
    return _bind(part._replace(base=(plain.stamp, plain.origin, part.base[2]), write=write), plain)


def _bind(part: CounterShard, plain: Entry) -> CounterShard:
    attributes = plain.attributes
    is_cached = flags_of(attributes) is not None
    return part._replace(
        expiry=expiry_of(attributes), is_cached=is_cached, is_bound=True, revision=revision_of(attributes)
    )


def _expires_early(stored: int, wanted: int, now: int) -> bool:
    """Whether the stored expiry of a bound part must become that of the plain entry. 0 stands for never.

    It may lag within the second in which the sweep removes both, by up to an eighth of the TTL. Otherwise a counter
    whose TTL is renewed at each increment would cost a message for each node and increment.
    """
    if not stored or 0 < wanted <= stored:
        return False
    return not wanted or (stored - 1) // MICROS != (wanted - 1) // MICROS or wanted - stored > (wanted - now) // 8


class CounterShards:
    """The parts of all numbers. The store's lock guards changes; reading needs no lock.

    `plain` is the stored entry under a number's own key, if there is one.
    """

    def __init__(self, node_id: int, clock: HybridClock, find: Callable[[bytes], Entry | None]) -> None:
        """`find` returns the stored entry of an internal key."""
        self.prefixes: dict[bytes, tuple[bytes, ...]] = {}
        """For the key of each number, what its parts' internal keys begin with. Public, as every read and write looks
        here."""
        self.unfinished: set[bytes] = set()
        """The keys of numbers with more outdated parts than were replaced at once."""
        self.own_id = node_id
        """The node ID in the internal keys of this node."""
        self._node_id = node_id
        self._clock = clock
        self._find = find
        self._decoded: dict[bytes, dict[bytes, CounterShard]] = {}
        """The parts of numbers that have changed lately, by the number's key and their internal keys."""
        self._shared: BoundedDict[tuple[bytes, ...], tuple[bytes, ...]] = BoundedDict(MAX_SHARED)

    def own_key(self, mark: bytes, name: bytes) -> bytes:
        """The internal key of this node's part."""
        return part_key(mark, self.own_id, name)

    def keys_of(self, name: bytes) -> list[bytes]:
        """The internal keys of a number's parts."""
        return [prefix + name for prefix in self.prefixes.get(name, ())]

    def of(self, name: bytes) -> dict[bytes, CounterShard]:
        """The parts of a number by their internal keys. Don't change this dict."""
        decoded = self._decoded.get(name)
        if decoded is not None:
            return decoded
        found = {}
        for key in self.keys_of(name):
            entry = self._find(key)
            part = decode_part(key, entry) if entry else None
            if part:
                found[key] = part
        return found

    def change(self, name: bytes, key: bytes, part: CounterShard) -> None:
        """Changes a part in memory only, until its entry is written."""
        if name not in self._decoded:
            self._decoded[name] = self.of(name)
        self._decoded[name][key] = part

    def on_written(self) -> None:
        """All parts that have changed in memory were written."""
        if len(self._decoded) > MAX_DECODED:
            self._decoded = {}

    def on_change(self, key: bytes, entry: Entry | None) -> bytes:
        """The store has another entry for an internal key, or none any more. Returns the key that clients see."""
        name = client_key(key)
        part = decode_part(key, entry) if name and entry else None
        prefix, prefixes = key[:_PREFIX_BYTES], self.prefixes.get(name, ())
        if part:
            if name in self._decoded:
                self._decoded[name][key] = part
            elif len(self._decoded) <= MAX_DECODED:
                self._decoded[name] = {**self.of(name), key: part}
            if prefix not in prefixes:
                self.prefixes[name] = self._share((*prefixes, prefix))
        elif prefix in prefixes:
            if name in self._decoded:
                self._decoded[name].pop(key, None)
            if len(prefixes) > 1:
                self.prefixes[name] = self._share(tuple(other for other in prefixes if other != prefix))
            else:
                del self.prefixes[name]
                self._decoded.pop(name, None)
        return name

    def _share(self, prefixes: tuple[bytes, ...]) -> tuple[bytes, ...]:
        if prefixes not in self._shared:
            self._shared[prefixes] = prefixes
        return self._shared[prefixes]

    def read(self, key: bytes, plain: Entry | None) -> Entry | None:
        """Returns the entry that readers see: the number if parts of it count, or else the plain value.

        Its stamp is that of the latest part. Its origin is mixed from those of all parts, so that the version changes
        whenever other parts count, but not with the TTL.
        """
        now = self._clock.wall()
        base, parts = self.counting(key, plain, now)
        if not parts:
            return plain if has_value(plain, now) else None
        counting = [*parts.values()]
        writes = [(part.write[0] - part.revision, part.write[1]) for part in counting]
        start = _live_base(plain, base, now)
        revision = revision_of(start.attributes) if start else 0
        if start:
            counting.append(_as_part(start, base))
            if start.value != ANCHOR_VALUE:
                writes.append(write_of(start))
        mixed_id = 0
        for time, node_id in writes:
            mixed_id ^= (time * _GOLDEN_RATIO ^ node_id) & MAX_ORIGIN
        total = b"%d" % COMBINE[base[2]]([part.amount for part in counting])
        if start and flags_of(start.attributes) is not None:
            attributes = start.attributes
        elif start and revision:
            attributes = replace_expiry(start.attributes, _end(counting, start))
        else:
            attributes = encode_attributes(_end(counting, start)) + NO_EVICT * any(part.is_kept for part in counting)
        return Entry(max(writes)[0], (mixed_id + revision) & MAX_ORIGIN, total, attributes)

    def add(
        self, key: bytes, own_key: bytes, amount: int, expiry: int | None, plain: Entry | None, is_kept: bool = False
    ) -> tuple[CounterShard, int] | None:
        """Returns what this node's part becomes if it adds an amount, and the number that readers then see.

        Without an expiry, the part lasts as long as everything that it adds to. Returns None if the key has a value of
        another type.
        """
        now, mark = self._clock.wall(), own_key[1:2]
        combine = COMBINE[mark]
        base, parts = self.counting(key, plain, now)
        start = _live_base(plain, base, now)
        if base[2] not in (b"", mark) or (start and not _NUMBER.fullmatch(start.value or b"")):
            return None
        counting = [*parts.values(), _as_part(start, base)] if start else [*parts.values()]
        is_cached = start is not None and flags_of(start.attributes) is not None
        is_bound, revision = False, 0
        if start and is_cached:  # even with an expiry of its own, because they are evicted together
            expiry, is_bound, revision = expiry_of(start.attributes), True, revision_of(start.attributes)
        elif expiry is None:
            expiry = _end(counting, start)
            # Without the plain entry, which may arrive later, a part that is bound to it stands in.
            if owner := next((part for part in reversed(counting) if part.is_bound and part.expiry == expiry), None):
                is_bound, revision = True, owner.revision
        is_kept = is_kept or any(part.is_kept for part in counting)
        if own := parts.get(own_key):
            counting.remove(own)
            amount = combine((own.amount, amount))
        write = self._clock.issue(), self._node_id
        part = CounterShard(
            amount, (base[0], base[1], mark), expiry, write, is_cached, is_kept, is_bound, revision, True
        )
        if not 0 < expiry <= now:
            counting.append(part)
        return part, combine([part.amount for part in counting]) if counting else 0

    def make_entry(self, key: bytes, _: Entry | None) -> Entry | None:
        """The entry for a part that has changed in memory; None if a plain value has superseded it since."""
        part = self.of(client_key(key)).get(key)
        return encode_part(part) if part else None

    def outdated(self, key: bytes, plain: Entry, limit: int) -> list[bytes]:
        """Up to `limit` internal keys of parts that this plain entry supersedes."""
        return [own_key for own_key, part in self.of(key).items() if part.base < plain[:2]][:limit]

    def is_ahead(self, key: bytes, part: CounterShard, plain: Entry | None) -> bool:
        """Whether a peer's part adds to a revision of this node's base that has not arrived yet.

        Such a part must wait. Otherwise it would hide the parts that this node can't rebase yet (Rule 2).
        """
        bases = [other.base[:2] for other in self.of(key).values()]
        if not part.revision or not (plain or bases):
            return False
        base = max([*bases, plain[:2]] if plain else bases)
        return any(revisions_between(earlier, part.base[:2], part.revision) for earlier in (base, anchor_base(base)))

    def counting(self, key: bytes, plain: Entry | None, now: int) -> tuple[Base, dict[bytes, CounterShard]]:
        """Returns the greatest base, and the parts with it that have not expired, by their internal keys (Rule 2)."""
        parts = self.of(key).copy()
        if plain is None:
            base = max([part.base for part in parts.values()], default=(0, 0, b""))
            # what was added to a cache entry is gone with it
            return base, {
                own_key: part
                for own_key, part in parts.items()
                if part.base == base and not part.is_cached and not 0 < part.expiry <= now
            }
        write, is_live = plain[:2], has_value(plain, now)
        base = (*write, b"")
        for own_key, part in parts.items():
            if is_live and part.base < write:  # a reader without the lock may come before the parts are rebased
                parts[own_key] = part = _rebase(part, plain, now) or part
            if part.base > base:
                base = part.base
        has_plain = base[:2] == write
        return base, {
            own_key: part
            for own_key, part in parts.items()
            if part.base == base and (is_live if has_plain and part.is_bound else not 0 < part.expiry <= now)
        }


def _end(parts: list[CounterShard], start: Entry | None) -> int:
    """When the last of these parts expires; 0 for never. `start` is the live plain entry that they add to, if any."""
    bound_expiry = expiry_of(start.attributes) if start else 0
    expiries = [bound_expiry if start and part.is_bound else part.expiry for part in parts]
    return 0 if 0 in expiries else max(expiries, default=0)


def _live_base(plain: Entry | None, base: Base, now: int) -> Entry | None:
    """The plain entry, if it is this base and has a value."""
    return plain if plain and plain[:2] == base[:2] and has_value(plain, now) else None


def is_orphan(part: CounterShard, plain: Entry | None) -> bool:
    """Whether a part adds to a cache entry that was evicted, or has not arrived yet."""
    if not part.is_cached or (plain and plain[:2] > part.base[:2]):
        return False
    return plain is None or plain[:2] < part.base[:2] or (plain.value is None and not is_from_expiry(plain))


def _as_part(plain: Entry, base: Base) -> CounterShard:
    """The value of a live plain entry as one more part. It counts as 0 if it is no number."""
    amount = int(plain.value or b"") if _NUMBER.fullmatch(plain.value or b"") else 0
    attributes = plain.attributes
    expiry, is_kept = expiry_of(attributes), is_kept_value(attributes)
    return CounterShard(
        amount, base, expiry, plain[:2], is_kept=is_kept, is_bound=True, revision=revision_of(attributes)
    )
