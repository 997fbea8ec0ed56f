"""memcached's operations on keys and values, implemented on the keyspace, the node's interface to the replicated map.

Invariants:

- One map: a memcached value is an ordinary entry, with the client's flags as an attribute. It is always
  evictable.
- Conditions: `add`, `replace`, `cas`, `append` and `prepend` check only the keyspace that they are given. To have one
  winner among all nodes, the executor runs them as atomic commands.
- Counters: `incr` and `decr` change a PN-counter CRDT, so that increments at several nodes add up.
- Strings only: a collection of a Redis client is a miss, as for Redis' MGET. `set`, `touch` and `delete` still apply.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from operator import eq
from typing import Any

from gossip.atomic.errors import AtomicFailed
from gossip.clock import MICROS
from gossip.frontends.memcached.arguments import BAD_FORMAT, CommandError
from gossip.frontends.services import Services
from gossip.keyspace.attributes import (
    Item,
    attributes_like,
    make_attributes,
    with_expiry,
    with_lease_flags,
)
from gossip.keyspace.executor import NotBootstrapped
from gossip.keyspace.keys import InvalidKey
from gossip.keyspace.keyspace import Keyspace, is_absent
from gossip.net.blocking import about_to_block
from gossip.observability.metrics import LabelledCounter
from gossip.pubsub.errors import PublicationTooLong, PublishBufferFull
from gossip.store.entries.collection import DamagedCollection
from gossip.store.entries.entry import MAX_TTL_SECONDS, Condition, Entry, last_use, version_of
from gossip.store.entries.value_types import ANY_COLLECTION, STRING
from gossip.store.errors import (
    ConditionFailed,
    IsCounter,
    NotAnInteger,
    OutOfRange,
    StoreDraining,
    StoreFull,
    WriteRefused,
    row_for,
)

MAX_RELATIVE_SECONDS = 30 * 24 * 3600
"""The greatest expiration time (exptime) that memcached reads as a TTL in seconds; a greater one is a Unix time."""

MAX_UNSTREAMED_BYTES = 8 * 2**20
"""The reply to a read of several keys is streamed, as the client reads it, if their values exceed these bytes."""

STORED, NOT_STORED, EXISTS, NOT_FOUND = b"STORED", b"NOT_STORED", b"EXISTS", b"NOT_FOUND"
TOO_LARGE = b"SERVER_ERROR object too large for cache"
NOT_A_NUMBER = b"CLIENT_ERROR cannot increment or decrement non-numeric value"

REFUSALS: dict[type[WriteRefused], bytes | Callable[[Any], bytes]] = {
    CommandError: lambda error: error.reply,
    StoreFull: b"SERVER_ERROR out of memory storing object",
    StoreDraining: b"SERVER_ERROR this node is stopping and accepts no more writes",
    NotBootstrapped: lambda error: f"SERVER_ERROR {error}".encode(),
    AtomicFailed: lambda error: f"SERVER_ERROR {error}".encode(),
    ConditionFailed: NOT_STORED,
    InvalidKey: BAD_FORMAT,
    NotAnInteger: NOT_A_NUMBER,
    OutOfRange: NOT_A_NUMBER,
    IsCounter: NOT_STORED,
    DamagedCollection: f"SERVER_ERROR the key holds a damaged {ANY_COLLECTION}; delete it".encode(),
    PublicationTooLong: TOO_LARGE,
    PublishBufferFull: b"SERVER_ERROR too many messages were published at once",
}
"""memcached's reply line for each kind of refusal, or the function that makes it."""

CLAIMED, STALE = 1, 2
"""Flags on a value for memcached's leases, which let only one client recompute it. CLAIMED: a client holds the lease.
STALE: the value is invalidated, but can still be read. If nodes change a value's flags concurrently, the merge keeps
the greater number, so CLAIMED | STALE (3) wins over either flag alone."""

_NUMBER = re.compile(rb"-?[0-9]{1,100} *")
_MAX_NUMBER = 2**64 - 1
_MAX_CAS_ID = 2**63 - 1
"""CAS IDs have only 63 bits, because some clients parse them as signed 64-bit integers."""

type Reply = Sequence[bytes]
"""An encoded memcached reply, as chunks of bytes."""
type Found = list[tuple[bytes, Entry]]
"""The hits of a read: (key, entry) for each requested key that has a value."""

_OUTCOMES = [f"{name}_{end}" for name in ("cas", "delete", "incr", "decr", "touch") for end in ("hits", "misses")]


def cas_id(entry: Entry) -> int:
    """Returns an entry's CAS ID (compare-and-swap), which changes with each write of the value."""
    return version_of(entry) & _MAX_CAS_ID


def _check_cas(entry: Entry, cas: int | None) -> None:
    """Raises CommandError if the client has sent a CAS ID and the entry has a different one."""
    if cas is not None and cas_id(entry) != cas:
        raise CommandError(EXISTS)


class Outcomes:
    """Hits and misses of the commands of all clients, for `stats`."""

    def __init__(self) -> None:
        self.counts = LabelledCounter(*_OUTCOMES, "cas_badval")
        """The counters, by their names in memcached's `stats`, such as `delete_hits`."""
        self.at_reset: Mapping[str, int] = {}
        """The counts at the last `stats reset`, which `stats` subtracts. The Prometheus metrics are never reset."""

    def reset(self, counts: Mapping[str, int]) -> None:
        """Makes `stats` count from these values on."""
        self.at_reset = counts


class Items:
    """The map as one memcached client sees it.

    An `exptime` is memcached's expiration time: 0 for none, a TTL in seconds up to `MAX_RELATIVE_SECONDS`, and a Unix
    time above that. A value with a past exptime expires at once. Writes return the new entry, and raise WriteRefused,
    which `error_reply` turns into a reply.
    """

    def __init__(self, services: Services, keyspace: Keyspace, outcomes: Outcomes) -> None:
        self.services = services
        self.outcomes = outcomes
        self._keyspace = keyspace
        self._count_hits = services.metrics.cache_hits.add
        self.count_miss = services.metrics.cache_misses.add

    def on(self, keyspace: Keyspace) -> Items:
        """Returns the same client's view of another keyspace, such as the draft of an atomic command."""
        return self if keyspace is self._keyspace else Items(self.services, keyspace, self.outcomes)

    def find(self, key: bytes) -> Entry | None:
        """Returns a key's entry, or None, without counting a hit or miss and without touching the key for LRU."""
        entry = self._keyspace.peek(key)
        return entry if entry and entry.value_type is STRING else None

    def read(self, keys: Sequence[bytes]) -> Found:
        """Returns (key, entry) for each key that has a value, in the order given, and counts hits and misses.

        Raises NeedsThread if the values must be streamed.
        """
        found = self._keyspace.get_many(keys)
        for _, entry in found:
            if entry.value_type is not STRING:  # rare, so the usual read builds no second list
                found = [hit for hit in found if hit[1].value_type is STRING]
                break
        if len(found) > 1 and sum([len(entry.value or b"") for _, entry in found]) > MAX_UNSTREAMED_BYTES:
            about_to_block()
        if found:
            self._count_hits(len(found))
        if len(found) < len(keys):
            self.count_miss(len(keys) - len(found))
        return found

    def read_and_touch(self, keys: Sequence[bytes], exptime: int) -> Found:
        """Returns (key, entry) for each key that has a value, and then sets the key's expiry to `exptime`.

        `exptime` is 0 for no expiry, a TTL in seconds up to 30 days, or else a Unix time.
        """
        found: Found = []
        for key in keys:
            if hits := self.read((key,)):
                found += hits
                # The read succeeds even if the TTL can't be set, for example because the key was just deleted.
                with suppress(WriteRefused):
                    self.touch(key, exptime)
        return found

    def count_read(self, key: bytes, is_hit: bool) -> None:
        """Counts a hit or miss for a key that the meta command `mg` has read, and marks the key as used for LRU."""
        self._keyspace.touch(key)
        (self._count_hits if is_hit else self.count_miss)()

    def was_read(self, key: bytes, entry: Entry) -> bool:
        """Whether clients have read this cache entry since it was written."""
        return self._keyspace.was_read(key) or last_use(entry) > entry.stamp

    def seconds_unused(self, entry: Entry) -> int:
        """Returns the seconds since an entry was written or read. Reads count only while the cache is nearly full."""
        # Truncate the current time and the time of last use to seconds before subtracting, as memcached does. Otherwise
        # slight clock skew would report 0 for an entry that was used 1 second ago.
        return max(0, self._keyspace.now() // MICROS - max(entry.stamp, last_use(entry)) // MICROS)

    def all(self) -> Iterator[tuple[bytes, Entry]]:
        """Yields (key, entry) for each key that has a value, unordered."""
        return ((key, entry) for key in self._keyspace.all_keys() if (entry := self.find(key)))

    def seconds_left(self, entry: Entry) -> int:
        """Returns an entry's remaining TTL in seconds, rounded up; -1 if it has no TTL."""
        return self.seconds_until(entry.expires_at)

    def seconds_until(self, expires_at: int) -> int:
        """Returns the seconds until an expiry, given in Unix microseconds, rounded up; -1 if `expires_at` is 0."""
        if not expires_at:
            return -1
        micros_left = max(0, expires_at - self._keyspace.now())
        return (micros_left + MICROS - 1) // MICROS

    def write(self, key: bytes, value: bytes, flags: int, exptime: int, condition: Condition | None = None) -> Entry:
        """Writes a value, with the client's opaque `flags`, if `condition` accepts the old entry. Returns the new one.

        `exptime` is 0 for no expiry, a TTL in seconds up to 30 days, or else a Unix time. If an unconditional write is
        refused, for example by a full store, the outdated old value is deleted.
        """
        attributes = make_attributes(self.expires_at(exptime), evictable=True, client_flags=flags)
        try:
            entry, _ = self._keyspace.put(key, value, attributes, condition)
        except WriteRefused:
            if condition is None:
                self.discard(key)
            raise
        return entry

    def cas(self, key: bytes, value: bytes, flags: int, exptime: int, cas: int) -> Entry:
        """Writes a value if the key's CAS ID is `cas`. Otherwise raises CommandError with EXISTS or NOT_FOUND.

        `flags` and `exptime` are memcached's opaque client flags and its expiration time in seconds.
        """
        try:
            return self.write(key, value, flags, exptime, lambda entry: entry is not None and cas_id(entry) == cas)
        except ConditionFailed:
            raise CommandError(EXISTS if self.find(key) else NOT_FOUND) from None

    def extend(self, key: bytes, added: bytes, at_end: bool, cas: int | None = None) -> Entry:
        """Appends (`at_end`) or prepends bytes to an existing value; with `cas`, only if the value has this CAS ID."""

        def change(old: Entry | None) -> Item | None:
            if old is None or old.value_type is not STRING:
                return None
            _check_cas(old, cas)
            value = (old.value or b"") + added if at_end else added + (old.value or b"")
            fits = len(value) < self._keyspace.max_value_bytes
            return Item(value, attributes_like(self._under_policy(key, old), old.expires_at)) if fits else None

        return self._update(key, change, NOT_STORED)

    def add(self, key: bytes, amount: int, cas: int | None = None, shows_cas: bool = False) -> int:
        """Adds `amount` to a numeric value, and returns the result; with `cas`, only if the value has this CAS ID.

        As in memcached, the result wraps around at 2**64, and does not go below 0. `shows_cas` says that the reply has
        the new CAS ID.
        """
        while True:
            entry = self._keyspace.peek(key)
            if entry is None:
                raise CommandError(NOT_FOUND)
            _check_cas(entry, cas)
            old = int(entry.value or b"") if _NUMBER.fullmatch(entry.value or b"") else _MAX_NUMBER + 1
            if old > _MAX_NUMBER or (old < 0 and not self._keyspace.is_counter(key)):
                raise CommandError(NOT_A_NUMBER)
            # A counter can be negative after concurrent decrements at several nodes, or a decrement over HTTP.
            new = max(old, old + amount) if old < 0 else max(0, old + amount) & _MAX_NUMBER
            marked = self._under_policy(key, entry) if self._keyspace.policy_of(key).is_by_prefix else entry
            if shows_cas and self._keyspace.is_draft and new >= 0:
                # A draft knows the next CAS ID for a write, but not for an increment.
                self._keyspace.put(key, b"%d" % new, attributes_like(marked, entry.expires_at))
                return new
            try:
                self._keyspace.add(key, new - old, condition=partial(eq, entry))
            except ConditionFailed:
                continue
            except NotAnInteger:  # the number has trailing spaces, which memcached accepts and counters don't
                try:
                    self._keyspace.put(key, b"%d" % new, attributes_like(marked, entry.expires_at), partial(eq, entry))
                except ConditionFailed:
                    continue
            if marked != entry:
                self._keyspace.apply_policy(key)
            return max(0, new)

    def touch(self, key: bytes, exptime: int) -> Entry:
        """Sets a key's expiry, and returns the new entry, whose CAS ID is unchanged. Raises CommandError for a miss.

        `exptime` is 0 for no expiry, a TTL in seconds up to 30 days, or else a Unix time.
        """
        expires_at = self.expires_at(exptime)
        policy = self._keyspace.policy_of(key)  # a draft keeps the lambda, so `self` in it would be a reference cycle
        touched = self._keyspace.change_attributes(key, lambda old: with_expiry(policy.for_memcached(old), expires_at))
        if touched is None:
            raise CommandError(NOT_FOUND)
        return touched

    def claim(self, key: bytes, seen: Entry) -> bool:
        """Tries to take the lease, the sole right to recompute a value, and returns whether this client has won it.

        `seen` is the entry that the client has read. The claim fails if the entry has changed since.
        """
        claimed = with_lease_flags(seen, seen.lease_flags | CLAIMED)
        try:
            self._keyspace.change_attributes(key, lambda _: claimed, partial(eq, seen))
        except WriteRefused:
            # The entry has changed or gone. If it has gone, no client holds the lease, so this client wins it.
            return self.find(key) is None
        return True

    def add_claimed(self, key: bytes, exptime: int) -> Entry | None:
        """Creates an empty placeholder for a missing key, and gives this client the sole right to compute its value.

        `exptime` is the placeholder's memcached expiration time, in seconds. Returns the new entry; None if the key has
        a value or the write is refused.
        """
        attributes = make_attributes(self.expires_at(exptime), evictable=True, lease_flags=CLAIMED)
        if not self._keyspace.has_room_for(key, b"", attributes):
            return None
        try:
            entry, _ = self._keyspace.put(key, b"", attributes, is_absent)
        except WriteRefused:
            return None
        return entry

    def make_stale(self, key: bytes, exptime: int | None, cas: int | None) -> None:
        """Marks a value as stale, so that the next client that reads it with `mg` is told to recompute it.

        `exptime`, if given, is its new memcached expiration time, in seconds. Raises CommandError if the key is
        missing, or if `cas` is given and is not the value's CAS ID.
        """

        def change(old: Entry | None) -> Item | None:
            if old is None or old.value_type is not STRING:
                return None
            _check_cas(old, cas)
            expires_at = old.expires_at if exptime is None else self.expires_at(exptime)
            return Item(old.value or b"", attributes_like(self._under_policy(key, old), expires_at, lease_flags=STALE))

        self._update(key, change, NOT_FOUND)

    def set_stale(self, key: bytes, value: bytes, flags: int, exptime: int, cas: int) -> Entry:
        """Replaces an existing value, for the meta command `ms` with the flag `I` (invalidate).

        If `cas` is not the old value's CAS ID, the new value may be outdated. It is stored anyway, but marked as stale,
        which tells readers to recompute it. `flags` and `exptime` are memcached's opaque client flags and its
        expiration time in seconds.
        """

        def change(old: Entry | None) -> Item | None:
            if old is None:
                return None
            expires_at, lease_flags = self.expires_at(exptime), 0 if cas_id(old) == cas else STALE
            return Item(value, make_attributes(expires_at, evictable=True, client_flags=flags, lease_flags=lease_flags))

        return self._update(key, change, NOT_FOUND)

    def delete(self, key: bytes, cas: int | None = None) -> bool:
        """Deletes a key, and returns whether it had a value. Raises CommandError if `cas` is not the value's CAS ID.

        A miss raises nothing, because an atomic command that fails is undone, and would lose its blind tombstone.
        """
        condition = None if cas is None else lambda entry: entry is None or cas_id(entry) == cas
        try:
            return self._keyspace.delete([key], condition) > 0
        except ConditionFailed:
            raise CommandError(EXISTS) from None

    def discard(self, key: bytes) -> None:
        """Deletes the value that a failed `set` was meant to replace."""
        with suppress(WriteRefused):
            self.delete(key)

    def flush(self) -> None:
        """Deletes all cache entries, the values that LRU may evict, as memcached's `flush_all` does."""
        self._keyspace.flush_cache()

    def _under_policy(self, key: bytes, entry: Entry) -> Entry:
        return self._keyspace.policy_of(key).for_memcached(entry)

    def _update(self, key: bytes, change: Callable[[Entry | None], Item | None], reply: bytes) -> Entry:
        """Writes the value and attributes that `change` computes from the key's old entry, and returns the new entry.

        If `change` returns None, writes nothing and raises CommandError with the error line `reply`.
        """
        new = self._keyspace.update(key, change).new
        if new is None:
            raise CommandError(reply)
        return new

    def expires_at(self, exptime: int) -> int:
        """Converts a memcached exptime to microseconds since the Unix epoch; 0 for no expiry."""
        if not exptime:
            return 0
        now = self._keyspace.now()
        if exptime <= MAX_RELATIVE_SECONDS:
            return max(now, now + exptime * MICROS)
        # The TTL is capped, because some clients send a Unix time in microseconds instead of seconds.
        return min(max(now, exptime * MICROS), now + MAX_TTL_SECONDS * MICROS)


def error_reply(error: WriteRefused) -> bytes:
    """Returns memcached's reply line, without CRLF, for an exception from the keyspace or a command handler."""
    row = row_for(error, REFUSALS)
    return row if isinstance(row, bytes) else row(error)
