"""The Redis commands that read and write keys, implemented on the keyspace.

Invariants:

- One map: HTTP and memcached clients see database 0 under the same keys. The keys of databases 1 to 15 are stored with
  the prefixes `db1:` to `db15:`, so database 0 refuses keys with these prefixes.
- Volatile LRU: a value with a TTL is a cache entry, which may be evicted. A value without a TTL is never evicted,
  because applications store settings that way, and Redis does not evict them by default.
- Local conditions: conditions such as NX are checked against this node's replica only, as they are over HTTP.
- Counters: INCR, DECR, INCRBY and DECRBY change a PN-counter CRDT, so that increments at several nodes add up.

In this module, a `name` is a key as the client sends it, and a `key` includes the database's prefix.
"""

import random
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from gossip.clock import MICROS
from gossip.metrics import Metrics
from gossip.pubsub.batches import MAX_CHANNEL_BYTES
from gossip.redis.replies import OK, CommandError, OverLimit, Reply, SimpleString, Unsupported
from gossip.service.keyspace import SCAN_CURSORS, Item, Keyspace, is_absent, is_present
from gossip.store.entry import MAX_TTL_SECONDS, NO_EVICT, Entry, encode_attributes, expiry_of, flags_of, replace_expiry
from gossip.store.errors import ConditionFailed, NotAnInteger, OutOfRange
from gossip.store.patterns import compile_pattern
from gossip.store.store import Condition

DATABASES = 16

MAX_LISTED = 250_000
"""The most keys that KEYS returns. A longer listing is refused, because it would take too much memory."""
_MAX_SCANNED = 1_000
"""The most keys that one SCAN examines, even with a higher COUNT, which Redis defines as only a hint."""

_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_SHORT_TTL = re.compile(rb"[1-9][0-9]{0,7}")
"""A positive TTL of at most 8 digits. Even in seconds it is below the longest allowed TTL, so needs no range check."""
_MAX_INT64 = 2**63 - 1
_SYNTAX = "ERR syntax error"
_NOT_INTEGER = "ERR value is not an integer or out of range"

_MILLIS = 1000
_UNITS = {b"EX": (MICROS, False), b"PX": (_MILLIS, False), b"EXAT": (MICROS, True), b"PXAT": (_MILLIS, True)}
"""For each expiry option of SET: (microseconds per unit, whether the number is a Unix time rather than a TTL)."""
_SET_OPTIONS = {b"NX": "condition", b"XX": "condition", b"GET": "result", b"KEEPTTL": "expiry"}
_SET_OPTIONS |= dict.fromkeys(_UNITS, "expiry")
"""For each option of Redis' SET, its group: condition, result or expiry. Different options of one group, such as NX and
XX, exclude each other."""
_EXPIRE_NAMES = {b"EX": "expire", b"PX": "pexpire", b"EXAT": "expireat", b"PXAT": "pexpireat"}
"""The name of the EXPIRE variant that takes its time in the unit of each SET option, for error messages."""

_LOCK_TOKEN = re.compile(
    rb"""
    (?=[a-z]*[0-9]) (?=[0-9]*[a-z]) [0-9a-z]{16,64} (-[0-9a-f-]+)?  # hex, or other random letters and digits
    | [0-9a-f]{8} - [0-9a-f]{4} - [0-9a-f-]{18,40}  # a UUID
    | [^|\s]+ \| [0-9]+  # host and process
    | (?-i: (?=[\w+/-]*[0-9+/=]) (?=([\w+/-]*?[a-z][A-Z0-9]){2}) [\w+/-]{16,88} ={0,2} )  # base64
    """,
    re.IGNORECASE | re.VERBOSE,
)
"""Matches the owner tokens that lock libraries write with SET NX. Caches write serialized values, which differ."""
_MAX_LOCK_TOKEN_BYTES = 300

_OTHER_DATABASES = re.compile(rb"db(?:[1-9]|1[0-5]):").match

_NO_LOCKS = (
    "Gossipcar has no locks, because two pods could get the same one at the same time; use a database or a Kubernetes "
    "Lease for them"
)


class Database:
    """One of Redis' 16 numbered databases, as one client sees it.

    The command handlers are named after their commands: they take the command's arguments, and return its reply. A
    handler that raises WriteRefused, such as CommandError, has changed nothing.
    """

    def __init__(self, keyspace: Keyspace, metrics: Metrics, number: int = 0) -> None:
        self._keyspace = keyspace
        self._metrics = metrics
        self._number = number
        self.prefix = b"db%d:" % number if number else b""
        """The prefix of this database's keys in the map, such as `db1:`; empty for database 0."""

    def select(self, number: bytes) -> "Database":
        """Returns the database that the argument of SELECT names. Raises CommandError unless that is 0 to 15."""
        if not 0 <= parse_integer(number) < DATABASES:
            raise CommandError("ERR DB index is out of range")
        return Database(self._keyspace, self._metrics, int(number))

    def on(self, keyspace: Keyspace) -> "Database":
        """Returns the database with the same number on another keyspace, such as the draft of an atomic command."""
        return Database(keyspace, self._metrics, self._number)

    def stored_bytes(self, key: bytes) -> int:
        """Returns the length of the value under a key, which includes the database's prefix; 0 without a value."""
        return len(_value(self._keyspace.peek(key)))

    def key(self, name: bytes) -> bytes:
        """Returns the map's key for a client's key, by adding the database's prefix.

        Raises Unsupported if a key of database 0 begins with the prefix of another database.
        """
        if self.prefix:
            return self.prefix + name
        if name[:2] == b"db" and (other := _OTHER_DATABASES(name)):
            prefix = other[0].decode()
            raise Unsupported(
                f"keys that begin with '{prefix}' are those of database {prefix[2:-1]} here; use SELECT, or another "
                "prefix"
            )
        return name

    # Reading

    def get(self, name: bytes) -> bytes | None:
        """GET: returns the value, or None, and counts a cache hit or miss."""
        entry = self._keyspace.get(self.key(name))
        if entry is None:
            self._metrics.cache_misses.add()
            return None
        self._metrics.cache_hits.add()
        return entry.value

    def mget(self, *names: bytes) -> Reply:
        """MGET: returns the value of each key, with None for each missing key."""
        keys = [*map(self.key, names)]
        found = self._get_many(keys)
        if len(found) == len(keys):
            return [entry.value for _, entry in found]
        values = {key: entry.value for key, entry in found}
        return [*map(values.get, keys)]

    def _get_many(self, keys: Sequence[bytes]) -> list[tuple[bytes, Entry]]:
        found = self._keyspace.get_many(keys)
        self._metrics.cache_hits.add(len(found))
        self._metrics.cache_misses.add(len(keys) - len(found))
        return found

    def exists(self, *names: bytes) -> int:
        """EXISTS: returns how many of the keys have a value; a repeated key counts each time."""
        return len(self._keyspace.peek_many([*map(self.key, names)]))

    def touch(self, *names: bytes) -> int:
        """TOUCH: delays the LRU eviction of the keys, and returns how many have a value."""
        return len(self._get_many([*map(self.key, names)]))

    def strlen(self, name: bytes) -> int:
        """STRLEN: returns the value's length in bytes; 0 for a missing key."""
        return len(self.get(name) or b"")

    def getrange(self, name: bytes, first: bytes, last: bytes) -> bytes:
        """GETRANGE: returns the value's bytes from `first` to `last` inclusive. Negative offsets count from the end."""
        start, end = parse_integer(first), parse_integer(last)
        value = self.get(name) or b""
        if start < 0 and start > end:
            return b""
        start, end = (max(0, offset + len(value)) if offset < 0 else offset for offset in (start, end))
        return value[start : end + 1]

    def type(self, name: bytes) -> SimpleString:
        """TYPE: returns `string`, the only supported type, or `none` for a missing key."""
        return SimpleString(b"string" if self.exists(name) else b"none")

    def pttl(self, name: bytes) -> int:
        """PTTL: returns the remaining TTL in milliseconds; -1 for a key without a TTL, -2 for a missing key."""
        entry = self._keyspace.peek(self.key(name))
        if entry is None:
            return -2
        expiry = expiry_of(entry.attributes)
        return max(0, expiry - self._keyspace.now()) // _MILLIS if expiry else -1

    def ttl(self, name: bytes) -> int:
        """TTL: returns the remaining TTL in rounded seconds; -1 for a key without a TTL, -2 for a missing key."""
        left = self.pttl(name)
        return (left + 500) // 1000 if left >= 0 else left

    def pexpiretime(self, name: bytes) -> int:
        """PEXPIRETIME: returns the expiry in Unix milliseconds; -1 for a key without a TTL, -2 for a missing key."""
        entry = self._keyspace.peek(self.key(name))
        if entry is None:
            return -2
        return expiry_of(entry.attributes) // _MILLIS or -1

    def expiretime(self, name: bytes) -> int:
        """EXPIRETIME: returns the expiry in Unix seconds; -1 for a key without a TTL, -2 for a missing key."""
        expires_at = self.pexpiretime(name)
        return (expires_at + 500) // 1000 if expires_at >= 0 else expires_at

    def time(self) -> Reply:
        """TIME: returns the wall clock as Unix seconds, and the microseconds within the current second."""
        return [b"%d" % part for part in divmod(self._keyspace.now(), MICROS)]

    # Listing

    def keys(self, pattern: bytes) -> Reply:
        """KEYS: returns the keys that match a glob pattern. Raises OverLimit for more than `MAX_LISTED` keys."""
        matches = compile_pattern(check_pattern(pattern)).fullmatch
        start = len(self.prefix)
        found = self._keyspace.find_keys(lambda key: self._includes(key) and matches(key, start), MAX_LISTED + 1)
        if len(found) > MAX_LISTED:
            raise OverLimit(f"there are more than {MAX_LISTED} keys; use SCAN")
        return [key[start:] for key in found]

    def scan(self, cursor: bytes, *options: bytes) -> Reply:
        """SCAN: returns the next cursor and a batch of keys.

        The cursor encodes the position in the map, so the node keeps no state between calls.
        """
        if len(options) % 2:
            raise CommandError(_SYNTAX)
        named = dict(zip(map(bytes.upper, options[::2]), options[1::2], strict=True))
        matches = compile_pattern(check_pattern(named.pop(b"MATCH", b"*"))).fullmatch
        count = parse_integer(named.pop(b"COUNT", b"10"))
        wanted = named.pop(b"TYPE", b"string").lower()
        if named or count < 1:
            raise CommandError(_SYNTAX)
        if not cursor.isdigit() or len(cursor) > 20:
            raise CommandError("ERR invalid cursor")
        keys, next_cursor = self._keyspace.scan(int(cursor), min(count, _MAX_SCANNED))
        return [b"%d" % next_cursor, [*filter(matches, self._names(keys))] if wanted == b"string" else []]

    def dbsize(self) -> int:
        """DBSIZE: returns the number of keys in this database, by iterating over the whole map."""
        return sum(1 for _ in self._names(self._keyspace.all_keys()))

    def randomkey(self) -> bytes | None:
        """RANDOMKEY: returns one of the 10 keys that follow a random scan cursor; None if the database is empty."""
        for start in (random.randrange(SCAN_CURSORS), 0):
            if names := [*islice(self._names(self._keyspace.keys_from(start)), 10)]:
                return random.choice(names)
        return None

    def _names(self, keys: Iterable[bytes]) -> Iterator[bytes]:
        """Yields the map's keys that belong to this database, without the database's prefix."""
        return (key[len(self.prefix) :] for key in keys if self._includes(key))

    def _includes(self, key: bytes) -> bool:
        return key.startswith(self.prefix) if self.prefix else not _OTHER_DATABASES(key)

    # Writing

    def set(self, name: bytes, value: bytes, *args: bytes) -> Reply:
        """SET: stores a value. Returns OK, None if NX or XX prevented the write, or with GET the old value.

        Raises Unsupported for NX with a value that looks like a lock token, because two nodes could both grant the
        lock.
        """
        options, expires_at = self._parse_set(args) if args else ({}, 0)
        condition, returns_old = options.get("condition"), "result" in options
        keeps_ttl = options.get("expiry") == b"KEEPTTL"
        if not (condition or returns_old or keeps_ttl):
            self._keyspace.put(self.key(name), value, _attributes(expires_at))
            return OK
        if condition == b"NX" and len(value) <= _MAX_LOCK_TOKEN_BYTES and _LOCK_TOKEN.fullmatch(value):
            raise Unsupported(_NO_LOCKS)

        def change(old: Entry | None) -> Item | None:
            if (condition == b"NX" and old) or (condition == b"XX" and not old):
                return None
            return Item(value, _attributes(_expiry(old) if keeps_ttl else expires_at))

        old, new = self._keyspace.update(self.key(name), change)
        if returns_old:
            return old.value if old else None
        return OK if new else None

    def _parse_set(self, args: Sequence[bytes]) -> tuple[dict[str, bytes], int]:
        """Returns the options of SET by their group (condition, result, expiry), and the value's expiry.

        The expiry is in microseconds since the Unix epoch; 0 for none.
        """
        options: dict[str, bytes] = {}
        rest, number = iter(args), b""
        for arg in map(bytes.upper, rest):
            group = _SET_OPTIONS.get(arg)
            if group is None or options.setdefault(group, arg) != arg:
                raise CommandError(_SYNTAX)
            if arg in _UNITS and not (number := next(rest, b"")):
                raise CommandError(_SYNTAX)
        return options, self._parse_expiry(number, options["expiry"], "set") if number else 0

    def setex(self, name: bytes, ttl: bytes, value: bytes, unit: bytes = b"EX", command: str = "setex") -> Reply:
        """SETEX, or with the unit `PX` PSETEX: stores a value with a TTL. `command` is the name for error messages."""
        expires_at = self._parse_expiry(ttl, unit, command)
        self._keyspace.put(self.key(name), value, _attributes(expires_at))
        return OK

    def setnx(self, name: bytes, value: bytes) -> int:
        """SETNX: stores a value if the key has none. Returns 1 if the value was stored, or else 0."""
        return int(self.set(name, value, b"NX") is OK)

    def getset(self, name: bytes, value: bytes) -> Reply:
        """GETSET: stores a value without a TTL, and returns the old value or None."""
        return self.set(name, value, b"GET")

    def getex(self, name: bytes, *args: bytes) -> bytes | None:
        """GETEX: returns the value or None, and sets or removes the key's TTL as the options say."""
        option = args[0].upper() if args else b""
        if args and not (option == b"PERSIST" and len(args) == 1) and not (option in _UNITS and len(args) == 2):
            raise CommandError(_SYNTAX)
        key = self.key(name)
        with self._keyspace.transaction(keys=(key,), sizes={}, is_long=False):
            value = self.get(name)
            if value is not None and args:
                expires_at = 0 if option == b"PERSIST" else self._parse_expiry(args[1], option, "getex")
                self._set_expiry(key, expires_at, is_present)
        return value

    def mset(self, *args: bytes) -> Reply:
        """MSET: atomically stores the values of alternating keys and values, without a TTL."""
        self._keyspace.put_all(self._items(args, "mset"))
        return OK

    def msetnx(self, *args: bytes) -> int:
        """MSETNX: stores all the key-value pairs and returns 1 if none of the keys has a value; or else returns 0."""
        try:
            self._keyspace.put_all(self._items(args, "msetnx"), condition=is_absent)
        except ConditionFailed:
            return 0
        return 1

    def _items(self, args: Sequence[bytes], command: str) -> dict[bytes, tuple[bytes, bytes]]:
        if len(args) % 2:
            raise CommandError(f"ERR wrong number of arguments for '{command}' command")
        return {self.key(name): (value, NO_EVICT) for name, value in zip(args[::2], args[1::2], strict=True)}

    def append(self, name: bytes, added: bytes) -> int:
        """APPEND: appends to a value, or creates it, and keeps its TTL. Returns the new length in bytes."""
        limit = self._keyspace.max_value_bytes

        def change(old: Entry | None) -> Item:
            value = _value(old) + added
            if len(value) > limit:
                raise OverLimit(f"the value would be too long (limit {limit} bytes)")
            return Item(value, _attributes(_expiry(old)))

        old, _ = self._keyspace.update(self.key(name), change)
        return len(_value(old)) + len(added)

    def incrby(self, name: bytes, amount: bytes) -> int:
        """INCRBY: adds to a counter, and returns the new total."""
        return self.add(name, parse_integer(amount))

    def decrby(self, name: bytes, amount: bytes) -> int:
        """DECRBY: subtracts from a counter, and returns the new total."""
        subtracted = parse_integer(amount)
        if subtracted < -_MAX_INT64:
            raise CommandError("ERR decrement would overflow")
        return self.add(name, -subtracted)

    def add(self, name: bytes, amount: int) -> int:
        """Adds to a counter for INCR, DECR, INCRBY and DECRBY, and returns the new total. A missing key counts as 0."""
        key = self.key(name)
        condition = None if self._keyspace.is_counter(key) else _is_absent_or_integer
        try:
            return self._keyspace.add(key, amount, NO_EVICT, condition, accepts=_is_int64)
        except (NotAnInteger, ConditionFailed):
            raise CommandError(_NOT_INTEGER) from None
        except OutOfRange:
            raise CommandError("ERR increment or decrement would overflow") from None

    def delete(self, *names: bytes) -> int:
        """DEL and UNLINK: deletes the keys, and returns how many had a value."""
        return self._keyspace.delete([*map(self.key, names)])

    def expire(self, name: bytes, time: bytes, *options: bytes, unit: bytes = b"EX") -> int:
        """EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT, depending on `unit`: sets a key's expiry.

        Returns 1, or 0 if the key is missing or one of the options NX, XX, GT and LT prevented the change.
        """
        wanted = _parse_conditions(options)
        key, expires_at = self.key(name), self._parse_expiry(time, unit, _EXPIRE_NAMES[unit], is_positive=False)

        def condition(entry: Entry | None) -> bool:
            old = _expiry(entry)
            holds = {b"NX": not old, b"XX": old > 0, b"GT": 0 < old < expires_at, b"LT": not old or expires_at < old}
            return entry is not None and all(holds[option] for option in wanted)

        return self._set_expiry(key, expires_at, condition)

    def persist(self, name: bytes) -> int:
        """PERSIST: removes a key's TTL. Returns 1, or 0 if the key is missing or has no TTL."""
        return self._set_expiry(self.key(name), 0, lambda entry: _expiry(entry) > 0)

    def _set_expiry(self, key: bytes, expires_at: int, condition: Condition) -> int:
        """Sets a key's expiry if `condition` accepts its entry. Returns 1 if the key was changed, or else 0.

        `expires_at` is in microseconds since the Unix epoch; 0 removes the TTL, and a past time deletes the key.
        """
        try:
            if 0 < expires_at <= self._keyspace.now():
                return self._keyspace.delete([key], condition)
            entry = self._keyspace.change_attributes(
                key, lambda old: _with_expiry(old.attributes, expires_at), condition
            )
        except ConditionFailed:
            return 0
        return int(entry is not None)

    def flushdb(self, *options: bytes) -> Reply:
        """FLUSHDB: deletes the values that Redis and memcached clients wrote to this database.

        Values written over HTTP, such as feature flags, are kept.
        """
        _check_flush(options)
        self._keyspace.flush(self._includes)
        return OK

    def flushall(self, *options: bytes) -> Reply:
        """FLUSHALL: deletes the values that Redis and memcached clients wrote, in all databases."""
        _check_flush(options)
        self._keyspace.flush_cache()
        self._keyspace.flush(lambda _: True)
        return OK

    def _parse_expiry(self, arg: bytes, option: bytes, command: str, is_positive: bool = True) -> int:
        """Parses a TTL or Unix time in the unit of `option` (EX, PX, EXAT or PXAT). Raises CommandError.

        Returns the expiry in microseconds since the Unix epoch, capped at about 31 years from now. With `is_positive`,
        zero and negative numbers are errors. `command` is the name for error messages.
        """
        unit, is_absolute = _UNITS[option]
        now = self._keyspace.now()
        if not is_absolute and _SHORT_TTL.fullmatch(arg):
            return now + int(arg) * unit
        number = parse_integer(arg)
        expires_at = number * unit + (0 if is_absolute else now)
        if (
            (is_positive and number <= 0)
            or not _is_int64(number * unit // _MILLIS)
            or not _is_int64(expires_at // _MILLIS)
        ):
            raise CommandError(f"ERR invalid expire time in '{command}' command")
        return max(1, min(expires_at, now + MAX_TTL_SECONDS * MICROS))


def _check_flush(options: Sequence[bytes]) -> None:
    if [option.upper() for option in options] not in ([], [b"SYNC"], [b"ASYNC"]):
        raise CommandError(_SYNTAX)


def _value(entry: Entry | None) -> bytes:
    """Returns an entry's value; empty for a missing key."""
    return (entry.value or b"") if entry else b""


def _expiry(entry: Entry | None) -> int:
    """Returns an entry's expiry in microseconds since the Unix epoch; 0 for a missing key or one without a TTL."""
    return expiry_of(entry.attributes) if entry else 0


def _attributes(expires_at: int) -> bytes:
    """Returns the encoded metadata for a new value that expires at `expires_at`, in Unix microseconds.

    LRU may evict a value with an expiry. With 0, the value never expires and is never evicted.
    """
    return encode_attributes(expires_at, flags=0) if expires_at else NO_EVICT


def _with_expiry(attributes: bytes, expires_at: int) -> bytes:
    """Returns a value's encoded metadata with the expiry `expires_at`, in Unix microseconds; 0 removes the TTL.

    A value that a Redis client wrote becomes evictable when it gains a TTL, and is never evicted once it loses its TTL.
    """
    if attributes == NO_EVICT or (flags_of(attributes) == 0 and not expires_at):
        return _attributes(expires_at)
    return replace_expiry(attributes, expires_at)


def _parse_conditions(options: Sequence[bytes]) -> set[bytes]:
    """Returns the options of EXPIRE (NX, XX, GT, LT) in upper case. Raises CommandError for an invalid combination."""
    wanted = {*map(bytes.upper, options)}
    for option in options:
        if option.upper() not in (b"NX", b"XX", b"GT", b"LT"):
            raise CommandError(f"ERR Unsupported option {option[:50].decode(errors='replace')}")
    if b"NX" in wanted and len(wanted) > 1:
        raise CommandError("ERR NX and XX, GT or LT options at the same time are not compatible")
    if {b"GT", b"LT"} <= wanted:
        raise CommandError("ERR GT and LT options at the same time are not compatible")
    return wanted


def check_pattern(pattern: bytes) -> bytes:
    """Returns a glob pattern unchanged. Raises OverLimit if it is too long to match with little CPU and memory."""
    if len(pattern) > MAX_CHANNEL_BYTES:
        raise OverLimit(f"the pattern is too long (limit {MAX_CHANNEL_BYTES} bytes)")
    return pattern


def parse_integer(arg: bytes) -> int:
    """Parses a signed 64-bit integer as strictly as Redis does. Raises CommandError."""
    if not _INTEGER.fullmatch(arg) or not _is_int64(number := int(arg)):
        raise CommandError(_NOT_INTEGER)
    return number


def _is_absent_or_integer(entry: Entry | None) -> bool:
    """Whether Redis would let INCR change this entry. The store alone is more lenient: it accepts `007`, too."""
    value = _value(entry) if entry else b"0"
    return _INTEGER.fullmatch(value) is not None and _is_int64(int(value))


def _is_int64(number: int) -> bool:
    """Whether a number fits a signed 64-bit integer, the range of Redis' integers."""
    return -_MAX_INT64 - 1 <= number <= _MAX_INT64
