"""What Redis's commands do to the map.

Rule 1: there is one map. Clients of HTTP and memcached see the values under the same keys; those of the databases 1 to
        15 begin with `db1:` to `db15:`. So database 0 refuses such keys.
Rule 2: a value with an expiry is a cache entry, which may be evicted. One without is kept, because applications store
        settings so, and Redis does not evict them by default.
Rule 3: conditions such as NX decide by this node's copy, as they do over HTTP.
Rule 4: INCR and its like change counters, so that increments at several nodes add up.
"""

import random
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from operator import not_, truth

from gossip.clock import MICROS
from gossip.metrics import Metrics
from gossip.pubsub.batches import MAX_CHANNEL_BYTES
from gossip.redis.replies import OK, OverLimit, Refused, Reply, Status, Unsupported
from gossip.service.keyspace import SCAN_CURSORS, Item, Keyspace
from gossip.store.entry import MAX_TTL_SECONDS, NO_EVICT, Entry, encode_attributes, expiry_of, flags_of, replace_expiry
from gossip.store.errors import ConditionFailed, NotANumber, OutOfRange
from gossip.store.patterns import compile_pattern
from gossip.store.store import Condition

DATABASES = 16

MAX_LISTED = 250_000
"""The most keys in one reply: they take much memory."""
_MAX_SCANNED = 1_000
"""The most keys that one SCAN looks at. COUNT is only a hint."""

_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_MAX_INTEGER = 2**63 - 1
_SYNTAX = "ERR syntax error"
_NOT_INTEGER = "ERR value is not an integer or out of range"

_MILLIS = 1000
_UNITS = {b"EX": (MICROS, False), b"PX": (_MILLIS, False), b"EXAT": (MICROS, True), b"PXAT": (_MILLIS, True)}
"""The options that name an expiry: their unit in microseconds, and whether they count from the Unix epoch."""
_SET_OPTIONS = {b"NX": "condition", b"XX": "condition", b"GET": "result", b"KEEPTTL": "expiry"}
_SET_OPTIONS |= dict.fromkeys(_UNITS, "expiry")
"""The options of SET, and what each decides. Two that decide the same must be equal."""
_EXPIRE_NAMES = {b"EX": "expire", b"PX": "pexpire", b"EXAT": "expireat", b"PXAT": "pexpireat"}
"""The commands that have such an option in their name."""

_OWNER = re.compile(
    rb"""
    (?=[a-z]*[0-9]) (?=[0-9]*[a-z]) [0-9a-z]{16,64} (-[0-9a-f-]+)?  # hex, or other random letters and digits
    | [0-9a-f]{8} - [0-9a-f]{4} - [0-9a-f-]{18,40}  # a UUID
    | [^|\s]+ \| [0-9]+  # host and process
    | (?-i: (?=[\w+/-]*[0-9+/=]) (?=([\w+/-]*?[a-z][A-Z0-9]){2}) [\w+/-]{16,88} ={0,2} )  # base64
    """,
    re.IGNORECASE | re.VERBOSE,
)
"""What libraries write with NX to take a lock. Caches write serialised values."""
_MAX_OWNER_BYTES = 300

_OTHER_DATABASES = re.compile(rb"db(?:[1-9]|1[0-5]):").match

_NO_LOCKS = (
    "Gossipcar has no locks, because two pods could get the same one at the same time; use a database or a Kubernetes "
    "Lease for them"
)


class Database:
    """One of the numbered databases, as one client sees it.

    The public methods are commands: they take their arguments, and return the reply. If they raise WriteRefused, such
    as Refused, nothing has changed.
    """

    def __init__(self, keyspace: Keyspace, metrics: Metrics, number: int = 0) -> None:
        self._keyspace = keyspace
        self._metrics = metrics
        self.prefix = b"db%d:" % number if number else b""
        """What its keys begin with in the map."""

    def select(self, number: bytes) -> "Database":
        """Returns the database with this number. Raises Refused."""
        if not 0 <= integer(number) < DATABASES:
            raise Refused("ERR DB index is out of range")
        return Database(self._keyspace, self._metrics, int(number))

    def stored_bytes(self, key: bytes) -> int:
        """Returns the length of the value under a key of the map."""
        entry = self._keyspace.peek(key)
        return len(entry.value or b"") if entry else 0

    def key(self, name: bytes) -> bytes:
        """Returns the key in the map. Raises Unsupported if that belongs to another database."""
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
        entry = self._keyspace.get(self.key(name))
        if entry is None:
            self._metrics.cache_misses.add()
            return None
        self._metrics.cache_hits.add()
        return entry.value

    def mget(self, *names: bytes) -> Reply:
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
        return len(self._keyspace.peek_many([*map(self.key, names)]))

    def touch(self, *names: bytes) -> int:
        return len(self._get_many([*map(self.key, names)]))

    def strlen(self, name: bytes) -> int:
        return len(self.get(name) or b"")

    def getrange(self, name: bytes, first: bytes, last: bytes) -> bytes:
        start, end = integer(first), integer(last)
        value = self.get(name) or b""
        if start < 0 and start > end:
            return b""
        start, end = (max(0, place + len(value)) if place < 0 else place for place in (start, end))
        return value[start : end + 1]

    def type(self, name: bytes) -> Status:
        return Status(b"string" if self.exists(name) else b"none")

    def pttl(self, name: bytes) -> int:
        entry = self._keyspace.peek(self.key(name))
        if entry is None:
            return -2
        expiry = expiry_of(entry.attributes)
        return max(0, expiry - self._keyspace.now()) // _MILLIS if expiry else -1

    def ttl(self, name: bytes) -> int:
        left = self.pttl(name)
        return (left + 500) // 1000 if left >= 0 else left

    def pexpiretime(self, name: bytes) -> int:
        entry = self._keyspace.peek(self.key(name))
        return -2 if entry is None else expiry_of(entry.attributes) // _MILLIS or -1

    def expiretime(self, name: bytes) -> int:
        until = self.pexpiretime(name)
        return (until + 500) // 1000 if until >= 0 else until

    def time(self) -> Reply:
        return [b"%d" % part for part in divmod(self._keyspace.now(), MICROS)]

    # Listing

    def keys(self, pattern: bytes) -> Reply:
        matches = compile_pattern(check_pattern(pattern)).fullmatch
        start = len(self.prefix)
        found = self._keyspace.find_keys(lambda key: self._includes(key) and matches(key, start), MAX_LISTED + 1)
        if len(found) > MAX_LISTED:
            raise OverLimit(f"there are more than {MAX_LISTED} keys; use SCAN")
        return [key[start:] for key in found]

    def scan(self, cursor: bytes, *options: bytes) -> Reply:
        """The cursor is the place in the map where the next call goes on. So nobody has to keep it."""
        if len(options) % 2:
            raise Refused(_SYNTAX)
        named = dict(zip(map(bytes.upper, options[::2]), options[1::2], strict=True))
        matches = compile_pattern(check_pattern(named.pop(b"MATCH", b"*"))).fullmatch
        count = integer(named.pop(b"COUNT", b"10"))
        wanted = named.pop(b"TYPE", b"string").lower()
        if named or count < 1:
            raise Refused(_SYNTAX)
        if not cursor.isdigit() or len(cursor) > 20:
            raise Refused("ERR invalid cursor")
        keys, following = self._keyspace.scan(int(cursor), min(count, _MAX_SCANNED))
        return [b"%d" % following, [*filter(matches, self._names(keys))] if wanted == b"string" else []]

    def dbsize(self) -> int:
        return sum(1 for _ in self._names(self._keyspace.all_keys()))

    def randomkey(self) -> bytes | None:
        """Takes one of the first keys from a random place in the map on."""
        for start in (random.randrange(SCAN_CURSORS), 0):
            if names := [*islice(self._names(self._keyspace.keys_from(start)), 10)]:
                return random.choice(names)
        return None

    def _names(self, keys: Iterable[bytes]) -> Iterator[bytes]:
        """Yields the names of those keys that belong to this database."""
        return (key[len(self.prefix) :] for key in keys if self._includes(key))

    def _includes(self, key: bytes) -> bool:
        return key.startswith(self.prefix) if self.prefix else not _OTHER_DATABASES(key)

    # Writing

    def set(self, name: bytes, value: bytes, *words: bytes) -> Reply:
        options, until = self._parse_set(words) if words else ({}, 0)
        condition, returns_old = options.get("condition"), "result" in options
        keeps_ttl = options.get("expiry") == b"KEEPTTL"
        if not (condition or returns_old or keeps_ttl):
            self._keyspace.put(self.key(name), value, _attributes(until))
            return OK
        if condition == b"NX" and len(value) <= _MAX_OWNER_BYTES and _OWNER.fullmatch(value):
            raise Unsupported(_NO_LOCKS)

        def change(old: Entry | None) -> Item | None:
            if (condition == b"NX" and old) or (condition == b"XX" and not old):
                return None
            return Item(value, _attributes(_expiry(old) if keeps_ttl else until))

        old, new = self._keyspace.update(self.key(name), change)
        if returns_old:
            return old.value if old else None
        return OK if new else None

    def _parse_set(self, words: Sequence[bytes]) -> tuple[dict[str, bytes], int]:
        """Returns the options of SET by what they decide, and when the value expires; 0 for never."""
        options: dict[str, bytes] = {}
        rest, number = iter(words), b""
        for word in map(bytes.upper, rest):
            decided = _SET_OPTIONS.get(word)
            if decided is None or options.setdefault(decided, word) != word:
                raise Refused(_SYNTAX)
            if word in _UNITS and not (number := next(rest, b"")):
                raise Refused(_SYNTAX)
        return options, self._until(number, options["expiry"], "set") if number else 0

    def setex(self, name: bytes, seconds: bytes, value: bytes, unit: bytes = b"EX", command: str = "setex") -> Reply:
        until = self._until(seconds, unit, command)
        self._keyspace.put(self.key(name), value, _attributes(until))
        return OK

    def setnx(self, name: bytes, value: bytes) -> int:
        return int(self.set(name, value, b"NX") is OK)

    def getset(self, name: bytes, value: bytes) -> Reply:
        return self.set(name, value, b"GET")

    def getex(self, name: bytes, *words: bytes) -> bytes | None:
        option = words[0].upper() if words else b""
        if words and not (option == b"PERSIST" and len(words) == 1) and not (option in _UNITS and len(words) == 2):
            raise Refused(_SYNTAX)
        key = self.key(name)
        with self._keyspace.transaction((key,), {}, is_long=False):
            value = self.get(name)
            if value is not None and words:
                until = 0 if option == b"PERSIST" else self._until(words[1], option, "getex")
                self._set_expiry(key, until, truth)
        return value

    def mset(self, *words: bytes) -> Reply:
        self._keyspace.put_all(self._items(words, "mset"))
        return OK

    def msetnx(self, *words: bytes) -> int:
        try:
            self._keyspace.put_all(self._items(words, "msetnx"), not_)
        except ConditionFailed:
            return 0
        return 1

    def _items(self, words: Sequence[bytes], command: str) -> dict[bytes, tuple[bytes, bytes]]:
        if len(words) % 2:
            raise Refused(f"ERR wrong number of arguments for '{command}' command")
        return {self.key(name): (value, NO_EVICT) for name, value in zip(words[::2], words[1::2], strict=True)}

    def append(self, name: bytes, added: bytes) -> int:
        limit = self._keyspace.max_value_bytes

        def change(old: Entry | None) -> Item:
            value = (old.value or b"" if old else b"") + added
            if len(value) > limit:
                raise OverLimit(f"the value would be too long (limit {limit} bytes)")
            return Item(value, _attributes(_expiry(old)))

        old, _ = self._keyspace.update(self.key(name), change)
        return len(old.value or b"" if old else b"") + len(added)

    def incrby(self, name: bytes, amount: bytes) -> int:
        return self.add(name, integer(amount))

    def decrby(self, name: bytes, amount: bytes) -> int:
        subtracted = integer(amount)
        if subtracted < -_MAX_INTEGER:
            raise Refused("ERR decrement would overflow")
        return self.add(name, -subtracted)

    def add(self, name: bytes, amount: int) -> int:
        key = self.key(name)
        is_number = None if self._keyspace.is_counter(key) else _is_absent_or_integer
        try:
            return self._keyspace.add(key, amount, NO_EVICT, is_number, accepts=_is_integer)
        except (NotANumber, ConditionFailed):
            raise Refused(_NOT_INTEGER) from None
        except OutOfRange:
            raise Refused("ERR increment or decrement would overflow") from None

    def delete(self, *names: bytes) -> int:
        return self._keyspace.delete([*map(self.key, names)])

    def expire(self, name: bytes, time: bytes, *options: bytes, unit: bytes = b"EX") -> int:
        wanted = _parse_conditions(options)
        key, until = self.key(name), self._until(time, unit, _EXPIRE_NAMES[unit], is_positive=False)

        def condition(entry: Entry | None) -> bool:
            old = _expiry(entry)
            holds = {b"NX": not old, b"XX": old > 0, b"GT": 0 < old < until, b"LT": not old or until < old}
            return entry is not None and all(holds[option] for option in wanted)

        return self._set_expiry(key, until, condition)

    def persist(self, name: bytes) -> int:
        return self._set_expiry(self.key(name), 0, lambda entry: _expiry(entry) > 0)

    def _set_expiry(self, key: bytes, until: int, condition: Condition) -> int:
        """Gives a value another expiry if the condition holds. Returns how many values it has changed."""
        try:
            if 0 < until <= self._keyspace.now():
                return self._keyspace.delete([key], condition)
            entry = self._keyspace.change_attributes(key, lambda old: _with_expiry(old.attributes, until), condition)
        except ConditionFailed:
            return 0
        return int(entry is not None)

    def flushdb(self, *options: bytes) -> Reply:
        """Deletes what clients of Redis and memcached wrote. Values written over HTTP stay, such as feature flags."""
        _check_flush(options)
        self._keyspace.flush(self._includes)
        return OK

    def flushall(self, *options: bytes) -> Reply:
        _check_flush(options)
        self._keyspace.flush_cache()
        self._keyspace.flush(lambda _: True)
        return OK

    def _until(self, word: bytes, option: bytes, command: str, is_positive: bool = True) -> int:
        """Returns an expiry in microseconds since the Unix epoch. Raises Refused."""
        number, (unit, is_absolute) = integer(word), _UNITS[option]
        now = self._keyspace.now()
        until = number * unit + (0 if is_absolute else now)
        if (
            (is_positive and number <= 0)
            or not _is_integer(number * unit // _MILLIS)
            or not _is_integer(until // _MILLIS)
        ):
            raise Refused(f"ERR invalid expire time in '{command}' command")
        return max(1, min(until, now + MAX_TTL_SECONDS * MICROS))


def _check_flush(options: Sequence[bytes]) -> None:
    if [option.upper() for option in options] not in ([], [b"SYNC"], [b"ASYNC"]):
        raise Refused(_SYNTAX)


def _expiry(entry: Entry | None) -> int:
    """Returns when a value expires; 0 for never, and if there is no value."""
    return expiry_of(entry.attributes) if entry else 0


def _attributes(until: int) -> bytes:
    """Returns the attributes of a value that expires then (Rule 2)."""
    return encode_attributes(until, flags=0) if until else NO_EVICT


def _with_expiry(attributes: bytes, until: int) -> bytes:
    """Returns the attributes with another expiry. Values that a client of Redis wrote change their kind (Rule 2)."""
    if attributes == NO_EVICT or (flags_of(attributes) == 0 and not until):
        return _attributes(until)
    return replace_expiry(attributes, until)


def _parse_conditions(options: Sequence[bytes]) -> set[bytes]:
    """Returns the conditions of EXPIRE and its like."""
    wanted = {*map(bytes.upper, options)}
    for option in options:
        if option.upper() not in (b"NX", b"XX", b"GT", b"LT"):
            raise Refused(f"ERR Unsupported option {option[:50].decode(errors='replace')}")
    if b"NX" in wanted and len(wanted) > 1:
        raise Refused("ERR NX and XX, GT or LT options at the same time are not compatible")
    if {b"GT", b"LT"} <= wanted:
        raise Refused("ERR GT and LT options at the same time are not compatible")
    return wanted


def check_pattern(pattern: bytes) -> bytes:
    """Returns the pattern itself. Raises Refused if it is too long: it would take much time and memory."""
    if len(pattern) > MAX_CHANNEL_BYTES:
        raise OverLimit(f"the pattern is too long (limit {MAX_CHANNEL_BYTES} bytes)")
    return pattern


def integer(word: bytes) -> int:
    """Parses a number. Raises Refused."""
    if not _INTEGER.fullmatch(word) or not _is_integer(number := int(word)):
        raise Refused(_NOT_INTEGER)
    return number


def _is_absent_or_integer(entry: Entry | None) -> bool:
    """Whether INCR takes a value. The store would take more, such as `007`."""
    value = entry.value or b"" if entry else b"0"
    return _INTEGER.fullmatch(value) is not None and _is_integer(int(value))


def _is_integer(number: int) -> bool:
    """Whether a number has 64 bits, as all of Redis have."""
    return -_MAX_INTEGER - 1 <= number <= _MAX_INTEGER
