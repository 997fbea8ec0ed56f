"""What memcached's commands do to the map.

Rule 1: there is one map. A value written here is an entry like any other, with the client's flags as an attribute. That
        makes it a cache entry, which may be evicted.
Rule 2: `add`, `replace`, `cas`, `append` and `prepend` decide by this node's copy, as conditions do over HTTP.
Rule 3: `incr` and `decr` change counters, so that increments at several nodes add up.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from operator import eq, not_

from gossip.clock import MICROS
from gossip.memcached.arguments import Refused
from gossip.metrics import LabelledCounter
from gossip.service.keyspace import Item, Keyspace
from gossip.service.services import Services
from gossip.store.entry import (
    MAX_TTL_SECONDS,
    Entry,
    content_type_of,
    encode_attributes,
    expiry_of,
    flags_of,
    last_use,
    lease_flags_of,
    replace_expiry,
    replace_lease_flags,
    version_of,
)
from gossip.store.errors import ConditionFailed, NotANumber, StoreDraining, WriteRefused
from gossip.store.store import Condition

MAX_RELATIVE_SECONDS = 30 * 24 * 3600
"""A later expiry is a Unix time."""

STORED, NOT_STORED, EXISTS, NOT_FOUND = b"STORED", b"NOT_STORED", b"EXISTS", b"NOT_FOUND"
TOO_LARGE = b"SERVER_ERROR object too large for cache"
NOT_A_NUMBER = b"CLIENT_ERROR cannot increment or decrement non-numeric value"
_FULL = b"SERVER_ERROR out of memory storing object"
_REFUSALS = {
    ConditionFailed: NOT_STORED,
    StoreDraining: b"SERVER_ERROR this node is stopping and accepts no more writes",
}
"""What memcached answers if the store refuses a write."""

CLAIMED, STALE = 1, 2
"""Marks of a value. Claimed: a client has the task to compute a new one. Stale: it is outdated, and can still be read.
A claim on a stale value is the greatest of them, so that it wins at all nodes."""

_NUMBER = re.compile(rb"-?[0-9]{1,100} *")
_MAX_NUMBER = 2**64 - 1
_MAX_CAS_ID = 2**63 - 1
"""Some clients read a cas ID as a signed number of 64 bits."""

Answer = Sequence[bytes]
"""The bytes to send, in pieces."""
Found = list[tuple[bytes, Entry]]
"""The keys of a read that have a value, each with it."""

_OUTCOMES = [f"{name}_{end}" for name in ("cas", "delete", "incr", "decr", "touch") for end in ("hits", "misses")]


def cas_id(entry: Entry) -> int:
    """A number that changes with each write of the value."""
    return version_of(entry) & _MAX_CAS_ID


def _check_cas(entry: Entry, cas: int | None) -> None:
    """Raises Refused if a client demands another cas ID."""
    if cas is not None and cas_id(entry) != cas:
        raise Refused(EXISTS)


class Outcomes:
    """Hits and misses of the commands of all clients, for `stats`."""

    def __init__(self) -> None:
        self.counts = LabelledCounter(*_OUTCOMES, "cas_badval")
        """By memcached's names."""
        self.at_reset: Mapping[str, int] = {}
        """The counts at the last `stats reset`. Metrics go on counting."""


class Items:
    """The map as one client sees it, with the operations that memcached has.

    An expiry is a number of seconds: 0 for never, and above `MAX_RELATIVE_SECONDS` a Unix time. A value whose expiry
    has passed is gone at once. Writes return the new entry, and raise WriteRefused (see `answer_to`).
    """

    def __init__(self, services: Services, keyspace: Keyspace, outcomes: Outcomes) -> None:
        self.services = services
        self.outcomes = outcomes
        self._keyspace = keyspace
        self._count_hits = services.metrics.cache_hits.add
        self.count_miss = services.metrics.cache_misses.add
        self.find = keyspace.peek
        """Returns the entry of a key if it has a value."""

    def read(self, keys: Sequence[bytes]) -> Found:
        """Returns the keys that have a value, in this order, and counts hits and misses."""
        found = self._keyspace.get_many(keys)
        if found:
            self._count_hits(len(found))
        if len(found) < len(keys):
            self.count_miss(len(keys) - len(found))
        return found

    def read_and_touch(self, keys: Sequence[bytes], expiry: int) -> Found:
        """Returns what `read` does, and gives each value another expiry afterwards."""
        found: Found = []
        for key in keys:
            found += self.read((key,))
            with suppress(WriteRefused):  # it has no value
                self.touch(key, expiry)
        return found

    def note_read(self, key: bytes, is_hit: bool) -> None:
        """Counts a value that a client has read by `find`. A value that the read has created counts as a miss."""
        self._keyspace.touch(key)
        (self._count_hits if is_hit else self.count_miss)()

    def was_read(self, key: bytes, entry: Entry) -> bool:
        """Whether clients have read this cache entry since it was written."""
        return self._keyspace.was_used(key) or last_use(entry) > entry.stamp

    def seconds_unused(self, entry: Entry) -> int:
        """Returns how long ago a value was written. If the cache is nearly full, later reads count as well."""
        # as the difference of whole seconds, like memcached: otherwise, a second ago is 0 if clocks differ a little
        return max(0, self._keyspace.now() // MICROS - max(entry.stamp, last_use(entry)) // MICROS)

    def all(self) -> Iterator[tuple[bytes, Entry]]:
        """Yields all keys that have a value, in no order."""
        return ((key, entry) for key in self._keyspace.all_keys() if (entry := self.find(key)))

    def seconds_left(self, entry: Entry) -> int:
        """Returns the time until a value expires, rounded up; -1 if it never does."""
        expiry = expiry_of(entry.attributes)
        return -(min(0, self._keyspace.now() - expiry) // MICROS) if expiry else -1

    def write(self, key: bytes, value: bytes, flags: int, expiry: int, condition: Condition | None = None) -> Entry:
        """Writes a value if the condition holds.

        If an unconditional write finds no room, the old value is deleted, because it is outdated.
        """
        try:
            return self._keyspace.put(key, value, encode_attributes(self._until(expiry), flags=flags), condition)[0]
        except WriteRefused:
            if condition is None:
                self.discard(key)
            raise

    def cas(self, key: bytes, value: bytes, flags: int, expiry: int, cas: int) -> Entry:
        """Writes a value if the current one has this cas ID."""
        try:
            return self.write(key, value, flags, expiry, lambda entry: entry is not None and cas_id(entry) == cas)
        except ConditionFailed:
            raise Refused(EXISTS if self.find(key) else NOT_FOUND) from None

    def extend(self, key: bytes, added: bytes, at_end: bool, cas: int | None = None) -> Entry:
        """Adds bytes to the end of a value, or to its beginning; with `cas`, only if it has this cas ID."""

        def change(old: Entry | None) -> Item | None:
            if old is None:
                return None
            _check_cas(old, cas)
            value = (old.value or b"") + added if at_end else added + (old.value or b"")
            fits = len(value) < self._keyspace.max_value_bytes
            return _like(old, value, expiry_of(old.attributes)) if fits else None

        return self._update(key, change, NOT_STORED)

    def add(self, key: bytes, amount: int, cas: int | None = None) -> int:
        """Adds to a number. Above 64 bits it begins again at 0; below 0 it is 0.

        Returns the result. With `cas`, only if the number has this cas ID.
        """
        while True:
            entry = self.find(key)
            if entry is None:
                raise Refused(NOT_FOUND)
            _check_cas(entry, cas)
            old = int(entry.value or b"") if _NUMBER.fullmatch(entry.value or b"") else _MAX_NUMBER + 1
            if old > _MAX_NUMBER or (old < 0 and not self._keyspace.is_counter(key)):
                raise Refused(NOT_A_NUMBER)
            # Counters may be below 0 if nodes subtract at the same time, or if clients do over HTTP.
            new = max(old, old + amount) if old < 0 else max(0, old + amount) & _MAX_NUMBER
            try:
                self._keyspace.add(key, new - old, condition=partial(eq, entry))
            except ConditionFailed:
                continue
            except NotANumber:  # it has spaces, as memcached leaves them behind a number that became shorter
                try:
                    self._keyspace.put(key, *_like(entry, b"%d" % new, expiry_of(entry.attributes)), partial(eq, entry))
                except ConditionFailed:
                    continue
            return max(0, new)

    def touch(self, key: bytes, expiry: int) -> Entry:
        """Gives a value another expiry, and returns the new entry. The cas ID stays the same."""
        until = self._until(expiry)
        touched = self._keyspace.change_attributes(key, lambda entry: replace_expiry(entry.attributes, until))
        if touched is None:
            raise Refused(NOT_FOUND)
        return touched

    def claim(self, key: bytes, seen: Entry) -> bool:
        """Gives this client the task to compute a new value, if no other one has it. `seen` is the current entry."""
        claimed = replace_lease_flags(seen.attributes, lease_flags_of(seen.attributes) | CLAIMED)
        try:
            self._keyspace.change_attributes(key, lambda _: claimed, partial(eq, seen))
        except WriteRefused:
            return self.find(key) is None  # the value has expired, so nobody else has the task
        return True

    def add_claimed(self, key: bytes, expiry: int) -> Entry | None:
        """Writes an empty value if the key has none, and gives this client the task to compute it."""
        attributes = replace_lease_flags(encode_attributes(self._until(expiry), flags=0), CLAIMED)
        try:
            return self._keyspace.put(key, b"", attributes, not_)[0]
        except WriteRefused:
            return None

    def make_stale(self, key: bytes, expiry: int | None, cas: int | None) -> None:
        """Marks a value as stale, so that the next client that reads it by `mg` gets the task to compute a new one."""

        def change(old: Entry | None) -> Item | None:
            if old is None:
                return None
            _check_cas(old, cas)
            until = expiry_of(old.attributes) if expiry is None else self._until(expiry)
            return _like(old, old.value or b"", until, STALE)

        self._update(key, change, NOT_FOUND)

    def set_stale(self, key: bytes, value: bytes, flags: int, expiry: int, cas: int) -> Entry:
        """Writes a value if there is one. It is stale if the current one no longer has this cas ID."""
        attributes = encode_attributes(self._until(expiry), flags=flags)

        def change(old: Entry | None) -> Item | None:
            return Item(value, replace_lease_flags(attributes, 0 if cas_id(old) == cas else STALE)) if old else None

        return self._update(key, change, NOT_FOUND)

    def delete(self, key: bytes, cas: int | None = None) -> None:
        """Deletes a value; with `cas`, only if it has this cas ID."""
        condition = None if cas is None else lambda entry: entry is None or cas_id(entry) == cas
        try:
            if not self._keyspace.delete([key], condition):
                raise Refused(NOT_FOUND)
        except ConditionFailed:
            raise Refused(EXISTS) from None

    def discard(self, key: bytes) -> None:
        """Deletes the value that a failed `set` was meant to replace."""
        with suppress(WriteRefused):
            self.delete(key)

    def flush(self) -> None:
        """Deletes all cache entries."""
        self._keyspace.flush_cache()

    def _update(self, key: bytes, change: Callable[[Entry | None], Item | None], answer: bytes) -> Entry:
        """Returns the entry that `change` makes. Raises Refused with `answer` if it makes none."""
        new = self._keyspace.update(key, change).new
        if new is None:
            raise Refused(answer)
        return new

    def _until(self, expiry: int) -> int:
        """Returns the expiry in microseconds since the Unix epoch."""
        if not expiry:
            return 0
        now = self._keyspace.now()
        if expiry <= MAX_RELATIVE_SECONDS:
            return max(now, now + expiry * MICROS)
        return min(max(now, expiry * MICROS), now + MAX_TTL_SECONDS * MICROS)  # some clients send microseconds


def _like(old: Entry, value: bytes, until: int, marks: int = 0) -> Item:
    """Returns another value with the flags and the content type of the old one."""
    attributes = encode_attributes(until, content_type_of(old.attributes), flags_of(old.attributes))
    return Item(value, replace_lease_flags(attributes, marks) if marks else attributes)


def answer_to(error: WriteRefused) -> bytes:
    """Returns what memcached answers to a command that changed nothing."""
    return error.answer if isinstance(error, Refused) else _REFUSALS.get(type(error), _FULL)
