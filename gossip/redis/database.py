"""What Redis's commands do to the map.

Rule 1: there is one map. Clients of HTTP and memcached see the values under the same keys; those of the databases 1 to
        15 begin with `db1:` to `db15:`.
Rule 2: a value with an expiry is a cache entry, which may be evicted. One without is kept, because applications store
        settings so, and Redis does not evict them by default.
Rule 3: conditions such as NX decide by this node's copy, as they do over HTTP.
Rule 4: INCR and its like change counters, so that increments at several nodes add up.
"""

import re
from collections.abc import Iterator, Sequence
from functools import partial
from operator import eq, not_, truth

from gossip.api.reads import CountedReads
from gossip.api.services import Services
from gossip.clock import MICROS
from gossip.redis.replies import OK, Refused, Reply, Status
from gossip.store.batches import MAX_CHANNEL_BYTES
from gossip.store.entry import KEPT, MAX_TTL_SECONDS, Entry, encode_attributes, expiry_of, flags_of, replace_expiry
from gossip.store.errors import ConditionFailed, NotANumber
from gossip.store.parts import INTERNAL, MAX_NAME_BYTES
from gossip.store.patterns import compile_pattern
from gossip.store.store import Condition

DATABASES = 16

MAX_LISTED = 250_000
"""The most keys in one reply: they take much memory."""

KEYS_AT_ONCE = 1_000
"""Keys that `MGET` reads in one go. Its columns take more memory than the values do."""
DELETED_AT_ONCE = 100
"""Keys that FLUSHDB deletes in one go, about 1 ms."""

_INTEGER = re.compile(rb"-?[0-9]{1,19}")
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

LOCKS = (
    "ERR Gossipcar has no locks, because two pods could get the same one at the same time; use a database or a "
    "Kubernetes Lease for them"
)


class Database(CountedReads):
    """One of the numbered databases. Safe to use from any thread.

    The methods are commands: they take their words, and return the reply. If they raise WriteRefused, such as Refused,
    nothing has changed.
    """

    def __init__(self, services: Services, number: int) -> None:
        super().__init__(services)
        self.prefix = b"db%d:" % number if number else b""
        """What its keys begin with in the map."""

    def key(self, name: bytes) -> bytes:
        """Returns the key in the map. Raises Refused if there can be none."""
        if not name or name[0] == INTERNAL or len(name) > MAX_NAME_BYTES - len(self.prefix):
            raise Refused(f"ERR keys have 1 to {MAX_NAME_BYTES} bytes here, and don't begin with a zero byte")
        if not name.isascii():
            try:
                name.decode()
            except UnicodeDecodeError:
                raise Refused("ERR keys must be UTF-8 here; encode binary ones, for example with base64") from None
        return self.prefix + name if self.prefix else name

    def keys_of(self, names: Sequence[bytes]) -> Sequence[bytes]:
        """Does the same as `key` for many names."""
        joined = b"\0%b\0" % b"\0".join(names)  # two zero bytes in a row if a name is empty, or begins with one
        if self.prefix or b"\0\0" in joined or len(joined) > MAX_NAME_BYTES or not joined.isascii():
            return [*map(self.key, names)]
        return names

    # Reading

    def get(self, name: bytes) -> bytes | None:
        found = self.read_one(self.key(name))
        return found[0] if found else None

    def mget(self, *names: bytes) -> Reply:
        if len(names) > KEYS_AT_ONCE:
            slices = (names[start : start + KEYS_AT_ONCE] for start in range(0, len(names), KEYS_AT_ONCE))
            return [value for some in slices for value in self.mget(*some)]
        keys = self.keys_of(names)
        found = self.read(keys)
        if len(found.keys) == len(keys):
            return found.values
        values = dict(zip(found.keys, found.values, strict=True))
        return [*map(values.get, keys)]

    def exists(self, *names: bytes) -> int:
        return sum(map(truth, map(self._store.get, self.keys_of(names))))

    def touch(self, *names: bytes) -> int:
        return sum(self.get(name) is not None for name in names)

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
        entry = self._store.get(self.key(name))
        if entry is None:
            return -2
        expiry = expiry_of(entry.attributes)
        return max(0, expiry - self._store.clock.wall()) // _MILLIS if expiry else -1

    def ttl(self, name: bytes) -> int:
        left = self.pttl(name)
        return (left + 500) // 1000 if left >= 0 else left

    def pexpiretime(self, name: bytes) -> int:
        entry = self._store.get(self.key(name))
        return -2 if entry is None else expiry_of(entry.attributes) // _MILLIS or -1

    def expiretime(self, name: bytes) -> int:
        until = self.pexpiretime(name)
        return (until + 500) // 1000 if until >= 0 else until

    def time(self) -> Reply:
        return [b"%d" % part for part in divmod(self._store.clock.wall(), MICROS)]

    # Listing

    def keys(self, pattern: bytes) -> Reply:
        matches = compile_pattern(check_pattern(pattern)).fullmatch
        found: dict[bytes, None] = {}
        for name in self._names():
            if matches(name):
                found[name] = None
                if len(found) > MAX_LISTED:
                    raise Refused(f"ERR there are more than {MAX_LISTED} keys; use SCAN")
        return [*found]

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
        keys, following = self._store.scan(int(cursor), min(count, MAX_LISTED))
        names = [name for name in self._own_names(keys) if matches(name)] if wanted == b"string" else []
        return [b"%d" % following, names]

    def dbsize(self) -> int:
        return len({*self._names()})

    def randomkey(self) -> bytes | None:
        return next(self._names(), None)

    def _names(self) -> Iterator[bytes]:
        """Yields the names of all values. That of a counter may come twice."""
        place = 0
        while True:
            keys, place = self._store.scan(place, 1000)
            yield from self._own_names(keys)
            if not place:
                return

    def _own_names(self, keys: Sequence[bytes]) -> Iterator[bytes]:
        """Yields the names of those keys that have a value and belong to this database."""
        prefix = self.prefix
        for key in keys:
            is_own = key.startswith(prefix) if prefix else not _OTHER_DATABASES(key)
            if is_own and self._store.get(key):
                yield key[len(prefix) :]

    # Writing

    def set(self, name: bytes, value: bytes, *words: bytes) -> Reply:
        if not words:  # the common case
            self._store.write(self.key(name), value, KEPT)
            return OK
        if len(words) == 2 and (unit := words[0].upper()) in _UNITS:  # what caches send
            return self.setex(name, words[1], value, unit, "set")
        options, until = self._parse_set(words)
        condition, returns_old = options.get("condition"), "result" in options
        if condition == b"NX" and len(value) <= _MAX_OWNER_BYTES and _OWNER.fullmatch(value):
            raise Refused(LOCKS)
        key = self.key(name)
        while True:
            old = self._store.get(key)
            before = old.value if old else None
            if (condition == b"NX" and old) or (condition == b"XX" and not old):
                return before if returns_old else None
            if options.get("expiry") == b"KEEPTTL":
                until = expiry_of(old.attributes) if old else 0
            if self._write_if_seen(key, old, value, until):
                return before if returns_old else OK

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
        self._store.write(self.key(name), value, _attributes(until))
        return OK

    def setnx(self, name: bytes, value: bytes) -> int:
        return int(self.set(name, value, b"NX") is OK)

    def getset(self, name: bytes, value: bytes) -> Reply:
        return self.set(name, value, b"GET")

    def getex(self, name: bytes, *words: bytes) -> bytes | None:
        option = words[0].upper() if words else b""
        if words and not (option == b"PERSIST" and len(words) == 1) and not (option in _UNITS and len(words) == 2):
            raise Refused(_SYNTAX)
        value = self.get(name)
        if value is not None and words:
            until = 0 if option == b"PERSIST" else self._until(words[1], option, "getex")
            self._store.change_attributes(self.key(name), lambda entry: _with_expiry(entry.attributes, until))
        return value

    def mset(self, *words: bytes, condition: Condition | None = None) -> Reply:
        if len(words) % 2:
            raise Refused("ERR wrong number of arguments for 'mset' command")
        items = {self.key(name): (value, KEPT) for name, value in zip(words[::2], words[1::2], strict=True)}
        self._store.put_all(items, condition)
        return OK

    def msetnx(self, *words: bytes) -> int:
        try:
            self.mset(*words, condition=not_)
        except ConditionFailed:
            return 0
        return 1

    def append(self, name: bytes, added: bytes) -> int:
        key = self.key(name)
        while True:
            old = self._store.get(key)
            value = (old.value or b"" if old else b"") + added
            if len(value) > self._store.limits.value_bytes:
                raise Refused(f"ERR the value would be too long (limit {self._store.limits.value_bytes} bytes)")
            if self._write_if_seen(key, old, value, expiry_of(old.attributes) if old else 0):
                return len(value)

    def incrby(self, name: bytes, amount: bytes) -> int:
        return self.add(name, integer(amount))

    def decrby(self, name: bytes, amount: bytes) -> int:
        subtracted = integer(amount)
        if subtracted < -_MAX_INTEGER:
            raise Refused("ERR decrement would overflow")
        return self.add(name, -subtracted)

    def add(self, name: bytes, amount: int) -> int:
        key = self.key(name)
        try:
            total = self._store.add(key, amount, KEPT)
        except NotANumber:
            raise Refused(_NOT_INTEGER) from None
        if not _is_integer(total):
            self._store.add(key, -amount)
            raise Refused("ERR increment or decrement would overflow")
        return total

    def delete(self, *names: bytes) -> int:
        return self._store.delete([*dict.fromkeys(self.keys_of(names))])

    def expire(self, name: bytes, time: bytes, *options: bytes, unit: bytes = b"EX") -> int:
        wanted = _parse_conditions(options)
        key, until = self.key(name), self._until(time, unit, _EXPIRE_NAMES[unit], is_positive=False)

        def condition(entry: Entry | None) -> bool:
            old = expiry_of(entry.attributes) if entry else 0
            holds = {b"NX": not old, b"XX": old > 0, b"GT": 0 < old < until, b"LT": not old or until < old}
            return entry is not None and all(holds[option] for option in wanted)

        return self._renew(key, until, condition)

    def persist(self, name: bytes) -> int:
        return self._renew(self.key(name), 0, lambda entry: entry is not None and expiry_of(entry.attributes) > 0)

    def _renew(self, key: bytes, until: int, condition: Condition) -> int:
        """Gives a value another expiry if the condition holds. Returns how many values it has changed."""
        try:
            if 0 < until <= self._store.clock.wall():
                return self._store.delete([key], condition)
            self._store.change_attributes(key, lambda entry: _with_expiry(entry.attributes, until), condition)
        except ConditionFailed:
            return 0
        return 1

    def flushdb(self, *_: bytes) -> Reply:
        """Deletes what clients of Redis and memcached wrote. Values written over HTTP stay, such as feature flags."""
        self._flush([self.prefix + name for name in self._names()])
        return OK

    def flushall(self, *_: bytes) -> Reply:
        place = 0
        self._store.flush_cache()
        while True:
            keys, place = self._store.scan(place, 1000)
            self._flush(keys)
            if not place:
                return OK

    def _flush(self, keys: Sequence[bytes]) -> None:
        for at in range(0, len(keys), DELETED_AT_ONCE):
            self._store.delete([key for key in keys[at : at + DELETED_AT_ONCE] if self._store.is_flushable(key)])

    def _write_if_seen(self, key: bytes, seen: Entry | None, value: bytes, until: int) -> bool:
        """Writes a value if nobody else has since the entry was read."""
        try:
            self._store.write(key, value, _attributes(until), partial(eq, seen))
        except ConditionFailed:
            return False
        return True

    def _until(self, word: bytes, option: bytes, command: str, is_positive: bool = True) -> int:
        """Returns an expiry in microseconds since the Unix epoch. Raises Refused."""
        number, (unit, is_absolute) = integer(word), _UNITS[option]
        now = self._store.clock.wall()
        until = number * unit + (0 if is_absolute else now)
        if (
            (is_positive and number <= 0)
            or not _is_integer(number * unit // _MILLIS)
            or not _is_integer(until // _MILLIS)
        ):
            raise Refused(f"ERR invalid expire time in '{command}' command")
        return max(1, min(until, now + MAX_TTL_SECONDS * MICROS))


def _attributes(until: int) -> bytes:
    """Returns the attributes of a value that expires then (Rule 2)."""
    return encode_attributes(until, flags=0) if until else KEPT


def _with_expiry(attributes: bytes, until: int) -> bytes:
    """Returns the attributes with another expiry. Values that a client of Redis wrote change their kind (Rule 2)."""
    if attributes == KEPT or (flags_of(attributes) == 0 and not until):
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
        raise Refused(f"ERR the pattern is too long (limit {MAX_CHANNEL_BYTES} bytes)")
    return pattern


def integer(word: bytes) -> int:
    """Parses a number. Raises Refused."""
    if not _INTEGER.fullmatch(word) or not _is_integer(int(word)):
        raise Refused(_NOT_INTEGER)
    return int(word)


def _is_integer(number: int) -> bool:
    """Whether a number has 64 bits, as all of Redis have."""
    return -_MAX_INTEGER - 1 <= number <= _MAX_INTEGER
