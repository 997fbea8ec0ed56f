"""A sequential model of one Redis server, for the commands that the workloads send.

A command is a tuple of strings, or a `Transaction`. An argument is a key if it is in `KEYS`. `EVAL` takes the name of
one of the `SCRIPTS`, then its keys and arguments.

No key expires during a history, so the model has no clock: a key's TTL stays at the seconds that were set. A reply is
an int, a string, None or a tuple of replies. An error is only its code, such as `-WRONGTYPE`.
"""

import re
from collections.abc import Callable
from typing import NamedTuple

KEYS = ("a", "b", "c")
OK = "+OK"

_PLAIN_READS = frozenset(("GET", "MGET", "EXISTS", "TTL", "HGETALL", "SMEMBERS"))


class Transaction(NamedTuple):
    """MULTI, the commands, and EXEC. `watched` has the keys of the client's WATCH before it."""

    commands: tuple[tuple[str, ...], ...]
    watched: tuple[str, ...] = ()


Command = tuple[str, ...] | Transaction


class Entry(NamedTuple):
    """A key's value and TTL. The value of a hash is its (field, value) pairs."""

    kind: str
    value: str | frozenset
    ttl_seconds: int | None = None


class State(NamedTuple):
    """The server's state between two commands. Hashable, so that the checker can memoize it."""

    entries: frozenset[tuple[str, Entry]] = frozenset()
    watches: frozenset[tuple[int, str]] = frozenset()
    """(client, key) for each watched key that has not been written since the WATCH."""


def keys_of(command: Command) -> set[str]:
    """Returns the keys that a command names."""
    if isinstance(command, Transaction):
        return {key for queued in command.commands for key in keys_of(queued)}
    return {argument for argument in command if argument in KEYS}


def is_plain_read(command: Command) -> bool:
    """Returns whether a node answers the command from its local replica. Scripts and transactions never count."""
    return not isinstance(command, Transaction) and command[0] in _PLAIN_READS


def may_write(command: Command) -> bool:
    """Returns whether the command can change a key."""
    if isinstance(command, Transaction):
        return any(map(may_write, command.commands))
    return not is_plain_read(command) and command[0] != "WATCH" and command[:2] != ("EVAL", "snapshot")


def apply(state: State, client: int, command: Command) -> tuple[State, object]:
    """Returns the state after a client's command, and the command's reply."""
    database, watches = _Database(dict(state.entries)), state.watches
    if isinstance(command, Transaction):
        own = {(client, key) for key in command.watched}
        reply = tuple(map(database.reply_to, command.commands)) if own <= watches else None
        watches -= own
    elif command[0] == "WATCH":
        reply = OK
        watches |= {(client, key) for key in command[1:]}
    else:
        reply = database.reply_to(command)
    intact = frozenset(watch for watch in watches if watch[1] not in database.written)
    return State(frozenset(database.entries.items()), intact), reply


class _ErrorReply(Exception):
    """A command fails with this error code."""


class _Database:
    """The entries while one command runs. Each method `do_<name>` is the Redis command of that name."""

    def __init__(self, entries: dict[str, Entry]) -> None:
        self.entries = entries
        self.written: set[str] = set()

    def reply_to(self, command: tuple[str, ...]) -> object:
        try:
            return self.call(*command)
        except _ErrorReply as error:
            return str(error)

    def call(self, name: str, *arguments: str) -> object:
        return getattr(self, f"do_{name.lower()}")(*arguments)

    def _value(self, key, kind, default=None):
        entry = self.entries.get(key)
        if entry and entry.kind != kind:
            raise _ErrorReply("-WRONGTYPE")
        return entry.value if entry else default

    def _put(self, key, entry):
        self.entries[key] = entry
        self.written.add(key)

    def _update(self, key, kind, value):
        """Replaces a value and keeps its TTL. An empty hash or set is deleted."""
        if value:
            self._put(key, Entry(kind, value, self.entries[key].ttl_seconds if key in self.entries else None))
        else:
            self.do_del(key)

    # Strings

    def do_get(self, key):
        return self._value(key, "string")

    def do_mget(self, *keys):
        return tuple(entry.value if entry and entry.kind == "string" else None for entry in map(self.entries.get, keys))

    def do_set(self, key, value, *options):
        if "NX" in options and key in self.entries:
            return None
        self._put(key, Entry("string", value, int(options[options.index("EX") + 1]) if "EX" in options else None))
        return OK

    def do_mset(self, *pairs):
        for key, value in zip(pairs[::2], pairs[1::2], strict=True):
            self.do_set(key, value)
        return OK

    def do_setex(self, key, seconds, value):
        return self.do_set(key, value, "EX", seconds)

    def do_getset(self, key, value):
        old = self.do_get(key)
        self.do_set(key, value)
        return old

    def do_getdel(self, key):
        old = self.do_get(key)
        self.do_del(key)
        return old

    def do_append(self, key, suffix):
        value = self._value(key, "string", "") + suffix
        self._update(key, "string", value)
        return len(value)

    def do_incrby(self, key, amount):
        total = _integer(self._value(key, "string", "0")) + int(amount)
        self._update(key, "string", str(total))
        return total

    def do_incr(self, key):
        return self.do_incrby(key, "1")

    def do_decr(self, key):
        return self.do_incrby(key, "-1")

    # Keys and TTLs

    def do_exists(self, key):
        return int(key in self.entries)

    def do_del(self, *keys):
        deleted = [key for key in keys if self.entries.pop(key, None)]
        self.written.update(deleted)
        return len(deleted)

    def do_rename(self, old, new):
        if not (entry := self.entries.get(old)):
            raise _ErrorReply("-ERR")
        self.do_del(old)
        self._put(new, entry)
        return OK

    def do_ttl(self, key):
        return (self.entries[key].ttl_seconds or -1) if key in self.entries else -2

    def do_expire(self, key, seconds, condition=""):
        if not (entry := self.entries.get(key)):
            return 0
        old, new = entry.ttl_seconds, int(seconds)
        holds = {"": True, "NX": not old, "XX": old, "GT": old and new > old, "LT": not old or new < old}
        if not holds[condition]:
            return 0
        self._put(key, entry._replace(ttl_seconds=new))
        return 1

    def do_pexpire(self, key, milliseconds):
        return self.do_expire(key, int(milliseconds) // 1000)

    def do_persist(self, key):
        if self.do_ttl(key) < 0:
            return 0
        self._put(key, self.entries[key]._replace(ttl_seconds=None))
        return 1

    # Hashes and sets

    def do_hgetall(self, key):
        return tuple(sorted(self._value(key, "hash", ())))

    def do_hset(self, key, field, value):
        fields = dict(self.do_hgetall(key))
        self._update(key, "hash", frozenset({**fields, field: value}.items()))
        return int(field not in fields)

    def do_hincrby(self, key, field, amount):
        total = _integer(dict(self.do_hgetall(key)).get(field, "0")) + int(amount)
        self.do_hset(key, field, str(total))
        return total

    def do_hdel(self, key, field):
        fields = dict(self.do_hgetall(key))
        if fields.pop(field, None) is None:
            return 0
        self._update(key, "hash", frozenset(fields.items()))
        return 1

    def do_smembers(self, key):
        return tuple(sorted(self._value(key, "set", ())))

    def do_sadd(self, key, member):
        if member in (members := self._value(key, "set", frozenset())):
            return 0
        self._update(key, "set", members | {member})
        return 1

    def do_srem(self, key, member):
        if member not in (members := self._value(key, "set", frozenset())):
            return 0
        self._update(key, "set", members - {member})
        return 1

    def do_eval(self, name, *arguments):
        return SCRIPTS[name].model(self.call, *arguments)


def _integer(text: str) -> int:
    if not re.fullmatch(r"0|-?[1-9]\d*", text):
        raise _ErrorReply("-ERR")
    return int(text)


class Script(NamedTuple):
    """A Lua script, and the same steps in Python. `model` gets `redis.call`, the keys and the arguments."""

    lua: str
    model: Callable[..., object]


def _limit(call, key, seconds):
    if (count := call("INCR", key)) == 1:
        call("EXPIRE", key, seconds)
    return count


SCRIPTS = {
    "limit": Script(
        "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], ARGV[1]) end return n",
        _limit,
    ),
    "unlock": Script(
        "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0",
        lambda call, key, owner: call("DEL", key) if call("GET", key) == owner else 0,
    ),
    "fill": Script(
        "if redis.call('EXISTS', KEYS[1]) == 1 then return redis.call('SET', KEYS[2], ARGV[1]) end return 0",
        lambda call, lease, cache, value: call("SET", cache, value) if call("EXISTS", lease) else 0,
    ),
    "transfer": Script(
        "return {redis.call('DECR', KEYS[1]), redis.call('INCR', KEYS[2])}",
        lambda call, source, target: (call("DECR", source), call("INCR", target)),
    ),
    "snapshot": Script("return redis.call('MGET', unpack(KEYS))", lambda call, *keys: call("MGET", *keys)),
}
