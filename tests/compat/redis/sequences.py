"""Generates command sequences for three pods. The same seed gives the same sequence.

No reply may depend on timing, other than through `SHORT`. So a relative TTL is compared (`GT`, `LT`) only with TTLs
that differ from it by minutes. Equal TTLs come from absolute times.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from typing import NamedTuple

from tests.compat.redis import forms, sorted_set_forms

PODS = range(3)
DATABASES = ("0", "1", "15")


class Key(str):
    """The name of a key. Each run appends its own suffix, so that it inherits no tombstones from earlier runs."""


SHORT = "<short>"
"""Placeholder for a TTL in milliseconds that expires during the sequence's next `Wait` step, and not before."""
LARGE = "<70kB>"
OVERSIZED = "<over-8MiB-of-commands>"
"""Placeholder for a value that nodes refuse as too long. Its lines are commands, which would change keys if run."""


class Command(NamedTuple):
    pod: int
    pipeline: int
    """The pipeline's number: consecutive commands with one number are all sent before the first reply is read."""
    args: tuple[str, ...]
    quotes: tuple[str, ...] = ()
    """For an inline command, the preferred quote of each argument: none, single or double. Empty for RESP."""
    cuts: tuple[float, ...] = ()
    """The offsets at which the command is split into packets, as fractions of its length."""
    pause: float = 0.0
    """Seconds to pause between the packets of a command that is split."""


class Wait(NamedTuple):
    """A step that waits until all `SHORT` TTLs have expired, and then for `seconds` more."""

    seconds: float = 0.0


Step = Command | Wait
Args = tuple[str, ...]

STATE_READS = [("GET",), ("HGETALL",), ("SMEMBERS",), ("ZRANGE", "0", "-1", "WITHSCORES"), ("PTTL",)]
"""The commands that together show a key's type, value and TTL, each without the key."""

_KEYS = [*map(Key, ["a", "a", "a", "b", "n", "é", "k" * 240])]
_NUMBERS = ["1", "25", "-3", "100"]
_TEXTS = ["x", "", "two\r\nlines", " 7", "1.5", "007", "+5", "App\\Models\\User", '{"a":"it\'s"}', "é\t\0", "*1\r\n$4"]
_TEXTS += ["9e107d9d-372b-4b56-8c3a-0b1c2d3e4f50"]  # as lock libraries write with NX
_AMOUNTS = ["0", "1", "60", "-1", "x", "9223372036854775807", "-9223372036854775808"]
_SECONDS = ["10000", "20000", "30000"]
_BAD_SECONDS = ["0", "-1", "x", "9223372036854775807"]
UNIX_TIMES = ["2500000000", "2500050000"]
_SET_OPTIONS = [
    "NX",
    "XX",
    "GET",
    "KEEPTTL",
    "EX 10000",
    "px 20000000",
    "EXAT 2500000000",
    "EXAT 1",
    "EX",
    "EX 0",
    "BAD",
]
_OFFSETS = ["0", "1", "-1", "-3", "100", "x"]


class Generator:
    """Generates random command sequences. Each method named in `KINDS` yields the steps of one kind of sequence."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._pick = self._random.choice
        self._pipelines = count()
        self._keys = _KEYS
        self._unused_seconds = [*range(5_500, 500_000, 1000)]

    def mixed(self) -> Iterator[Step]:
        """Yields any commands, some with wrong arguments. A transaction may stay open while other pods write."""
        yield from self._handshakes()
        for _ in range(2):
            for _ in range(8):
                yield from self._at_random_pod(self._group(self._any_command))
            yield Wait()

    def collections(self) -> Iterator[Step]:
        """Yields commands on few keys that change between strings and collections, and expire."""
        yield from self._handshakes()
        self._keys = [Key("a"), Key("a"), Key("b")]
        makers = [self._typed_command, self._change_ttl]
        for _ in range(2):
            for _ in range(8):
                yield from self._at_random_pod(self._group(lambda: self._random.choices(makers, [6, 1])[0]()))
            yield Wait()

    def sorted_sets(self) -> Iterator[Step]:
        """Yields valid and invalid commands for sorted sets, some of them in scripts."""
        yield from self._handshakes()
        for _ in range(60):
            yield from self._at_random_pod(self._group(self._sorted_set_command))

    def every_form(self, setup: Sequence[str]) -> Iterator[Step]:
        """Yields each form of `forms.py` on a key that `setup` has just written, then reads what the form has left."""
        a, b = Key("a"), Key("b")
        for form in [*forms.COMPOSABLE, *forms.EXTREMES]:
            keys = [a, b] if "B" in form.split() else [a]
            prepared = [*setup, "SADD B x z"] if b in keys and self._random.random() < 0.7 else setup
            group = [("HELLO", self._pick("23")), ("MULTI",), ("DEL", *keys)]
            group += [*(_fill(line, a, b) for line in prepared), ("EXEC",), _fill(form, a, b)]
            yield from self._at_random_pod(group)
            yield from self._at_random_pod([(name, key, *rest) for key in keys for name, *rest in STATE_READS])
        yield from self._at_random_pod([("DEL", a), ("SADD", a, "only"), ("SPOP", a), ("SPOP", a)])

    def counters(self) -> Iterator[Step]:
        """Yields steps that increment keys, give them every form of TTL, and let them expire twice."""
        yield from self._count([Key("n"), Key("m")], [Wait(), Wait()])

    def long_expired(self) -> Iterator[Step]:
        """Yields increments of keys that expired so long ago that the nodes have replaced them with tombstones."""
        yield from self._count([Key(f"n{number}") for number in range(40)], [Wait(1.5)])

    def _count(self, keys: Sequence[Key], waits: Sequence[Wait]) -> Iterator[Step]:
        for wait in [*waits, None]:
            for key in keys:
                if wait and self._random.random() < 0.4:
                    continue  # a key without a history expires differently
                self._keys = [key]
                groups = (
                    [[("INCR", key)], [self._change_ttl()]] if self._random.random() < 0.6 else []
                )  # as a rate limiter does
                groups += [self._group(self._counter_command) for _ in range(self._random.randint(1, 3))]
                for group in groups:
                    yield from self._at_random_pod(group)
                    yield from self._at_random_pod([("GET", key), ("PTTL", key)])
            for key in keys:
                endings = [[("SET", key, "100", "PX", SHORT)], [("INCR", key), ("PEXPIRE", key, SHORT)], []]
                yield from self._at_random_pod(self._pick(endings) if wait else [])
            yield wait or Wait()

    def packets(self) -> Iterator[Step]:
        """Yields inline commands and large values, split into packets at random offsets."""
        yield from self._handshakes()
        for _ in range(8):
            group = self._group(lambda: self._pick([self._any_command, self._write, self._large_write])())
            for command in self._at_random_pod(group):
                if self._random.random() < 0.4 and LARGE not in command.args:
                    command = command._replace(quotes=tuple(self._pick(["", "", "'", '"']) for _ in command.args))
                yield self._cut(command)
        yield Wait()

    def oversized(self) -> Iterator[Step]:
        """Yields values that are too long, between other commands of a pipeline or transaction."""
        yield from self._at_random_pod([("MSET", Key("a"), "1", Key("b"), "2")])
        for _ in range(2):
            key = self._key()
            forms = [("SET", key, OVERSIZED), ("SETEX", key, "10000", OVERSIZED), ("MSET", key, OVERSIZED, key, "1")]
            group = [self._pick([("SET", Key("n"), "1"), ("INCR", Key("n")), ("GET", key)]) for _ in range(3)]
            group.insert(self._random.randrange(4), self._pick([*forms, ("GET", OVERSIZED)]))
            if self._random.random() < 0.3:
                group = [("MULTI",), *group, ("EXEC",)]
            yield from map(self._cut, self._at_random_pod(group))

    # How commands are sent

    def _handshakes(self) -> Iterator[Command]:
        for pod in PODS:
            yield Command(pod, next(self._pipelines), ("HELLO", self._pick("23")))

    def _at_random_pod(self, group: Sequence[Args]) -> list[Command]:
        pod, pipeline = self._pick(PODS), next(self._pipelines)
        return [Command(pod, pipeline, args) for args in group]

    def _group(self, command: Callable[[], Args]) -> list[Args]:
        """Returns a single command, a pipeline or a transaction."""
        kind = self._random.choices(["single", "pipeline", "transaction"], [6, 2, 2])[0]
        if kind == "single":
            return [command()]
        commands = [command() for _ in range(110 if self._random.random() < 0.02 else self._random.randint(2, 5))]
        if kind == "pipeline":
            return commands
        if self._random.random() < 0.15:
            commands.insert(self._random.randrange(len(commands)), ("INCR",))  # aborts the transaction
        return [("MULTI",), *commands, self._pick([("EXEC",)] * 9 + [("DISCARD",)])]

    def _cut(self, command: Command) -> Command:
        cuts = sorted(self._random.random() for _ in range(self._pick([0, 0, 1, 1, 3, 30])))
        return command._replace(cuts=tuple(cuts), pause=self._pick([0, 0.001, 0.01]) if len(cuts) <= 3 else 0)

    # Commands

    def _any_command(self) -> Args:
        makers = [self._read, self._write, self._change_ttl, self._counter_command, self._odd_command, self._control]
        return self._random.choices([*makers, self._typed_command], [5, 5, 2, 2, 4, 2, 4])[0]()

    def _typed_command(self) -> Args:
        creating = [line for setup in forms.SETUPS.values() for line in setup]
        return _fill(self._pick(self._pick([creating, *[forms.COMPOSABLE] * 3])), self._key(), self._key())

    def _sorted_set_command(self) -> Args:
        name, *args = sorted_set_forms.command(self._random)
        key = self._pick([Key("a")] * 4 + [Key("b")])
        if self._random.random() < 0.2:
            return ("EVAL", sorted_set_forms.SCRIPT, "1", key, self._pick("23"), name, *args)
        return (name, key, *args)

    def _read(self) -> Args:
        names = ["GET", "get", "STRLEN", "TYPE", "TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "GETEX"]
        return self._pick(
            [
                *((name, self._key()) for name in names),
                *((name, *self._some_keys()) for name in ("MGET", "EXISTS", "TOUCH")),
                ("GETRANGE", self._key(), self._pick(_OFFSETS), self._pick(_OFFSETS)),
                ("KEYS", self._pick(["*", "[ab]*", "?:*"])),
                ("DBSIZE",),
                ("RANDOMKEY",),
            ]
        )

    def _write(self) -> Args:
        key, value = self._key(), self._value()
        pairs = [arg for _ in range(self._pick([1, 2, 2, 60])) for arg in (self._key(), self._value())]
        return self._pick(
            [
                *((name, key, value) for name in ("SET", "SET", "SETNX", "GETSET", "APPEND")),
                *(("SET", key, value, *self._options(_SET_OPTIONS, 3)) for _ in range(4)),
                ("SETEX", key, self._pick(_SECONDS), value),
                ("PSETEX", key, self._pick([SHORT, "20000000"]), value),
                *((name, *pairs) for name in ("MSET", "MSETNX")),
                *((name, *self._some_keys()) for name in ("DEL", "UNLINK")),
            ]
        )

    def _large_write(self) -> Args:
        return self._pick([("SET", self._key(), LARGE), ("GETSET", self._key(), LARGE), ("GET", self._key())])

    def _counter_command(self) -> Args:
        key, number = self._key(), self._pick(_NUMBERS)
        additions = [("INCR", key), ("INCR", key), ("DECR", key), ("INCRBY", key, number), ("DECRBY", key, number)]
        options = self._pick([(), ("PX", SHORT), ("PX", SHORT), ("EX", "20000"), ("KEEPTTL",), ("NX", "PX", SHORT)])
        others = [("SET", key, number, *options)] * 2 + [("DEL", key), ("GET", key), ("TTL", key)]
        return self._pick([self._pick(additions), self._change_ttl(), self._pick(others)])

    def _change_ttl(self) -> Args:
        key, seconds, unix_time = self._key(), self._pick(_SECONDS), self._pick(UNIX_TIMES)
        presence = self._pick([(), (), (), ("NX",), ("XX",)])
        comparison = self._pick([("GT",), ("LT",), ("XX", "GT"), ("xx", "lt")])
        unused = self._pick(self._unused_seconds[:30])
        changes = [
            ("EXPIRE", key, seconds, *presence),
            ("EXPIRE", key, seconds),
            ("EXPIRE", key, str(unused), *comparison),
            ("PEXPIRE", key, SHORT, *presence),
            ("PEXPIRE", key, SHORT),
            ("EXPIREAT", key, unix_time, *presence),
            ("PEXPIREAT", key, unix_time + "000", *self._pick([(), comparison])),
            ("PERSIST", key),
            ("GETEX", key, *self._pick([("EX", seconds), ("PX", SHORT), ("EXAT", unix_time), ("PERSIST",)])),
            self._pick(
                [("EXPIRE", key, "-1", *presence), ("EXPIREAT", key, "1", *comparison), ("GETEX", key, "EXAT", "1")]
            ),
        ]
        change = self._pick(changes)
        if str(unused) in change:
            self._unused_seconds.remove(unused)
        return change

    def _odd_command(self) -> Args:
        """Returns a command whose arguments are probably wrong, or at a limit."""
        key, seconds = self._key(), self._pick(_BAD_SECONDS)
        conditions = self._options(["NX", "XX", "GT", "lt", "BAD"], 2)
        return self._pick(
            [
                *((name, key, self._pick(_AMOUNTS)) for name in ("INCRBY", "DECRBY") * 2),
                *((name, key, seconds, self._value()) for name in ("SETEX", "PSETEX")),
                *((name, key, seconds, *conditions) for name in ("EXPIRE", "PEXPIRE")),
                ("EXPIREAT", key, self._pick([*UNIX_TIMES, "1"]), *conditions),
                ("GETEX", key, *self._pick([("EX",), ("PX", "0"), ("BAD",), ("PERSIST", "1")])),
                (self._pick(["GET", "MGET", "EXISTS", "TOUCH", "DEL", "UNLINK", "MSET", "MSETNX", "SET", "TTL"]),),
                (self._pick(["GET", "INCR", "PERSIST", "MSET", "MSETNX"]), key, "1", self._key()),
                ("SELECT", self._pick(["16", "x", "-1"])),
                ("FLUSHDB", "1"),
            ]
        )

    def _control(self) -> Args:
        return self._pick(
            [
                *((name,) for name in ("MULTI", "EXEC", "EXEC", "DISCARD", "RESET", "PING", "FLUSHDB", "FLUSHALL")),
                ("FLUSHDB", self._pick(["ASYNC", "sync"])),
                *(("SELECT", database) for database in ("0", *DATABASES)),
                *((name, self._value()) for name in ("PING", "ECHO")),
            ]
        )

    # Arguments

    def _key(self) -> Key:
        return self._pick(self._keys)

    def _some_keys(self) -> list[Key]:
        return [self._key() for _ in range(self._random.randint(1, 3))]

    def _value(self) -> str:
        return self._pick(self._pick([_NUMBERS, _TEXTS]))

    def _options(self, options: Sequence[str], most: int) -> list[str]:
        return " ".join(self._random.choices(options, k=self._random.randint(0, most))).split()


def _fill(form: str, a: Key, b: Key) -> Args:
    """Returns the arguments of a line of `forms.py`, with these keys."""
    return tuple({"A": a, "B": b, "''": ""}.get(word, word) for word in form.split())


KINDS: dict[str, tuple[Callable[[Generator], Iterator[Step]], int]] = {
    "mixed": (Generator.mixed, 45),
    "collections": (Generator.collections, 8),
    "sorted_sets": (Generator.sorted_sets, 6),
    "counters": (Generator.counters, 20),
    "long_expired": (Generator.long_expired, 1),
    "packets": (Generator.packets, 20),
    "oversized": (Generator.oversized, 15),
}
"""Each kind of sequence, and how many of them a run with `--full` has."""
