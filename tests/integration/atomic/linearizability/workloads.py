"""Workloads: random plans for short histories, each a mix of commands that applications use on the same keys.

A workload is a function that returns the choices for a client's next command, with new random arguments.
"""

import random
from collections.abc import Callable, Iterator
from itertools import cycle
from typing import NamedTuple

from tests.integration.atomic.linearizability.model import KEYS, Command, Transaction
from tests.integration.atomic.linearizability.pods import PODS

CLIENTS = 6
COMMANDS_PER_CLIENT = 5
_TTLS = [2**exponent for exponent in range(8, 30)]
"""Seconds. No key expires, and a reply to TTL rounds to the TTL that was set. A longer TTL is at least twice as long,
so no command is a renewal, which Guarantees exempts: other pods may report the older TTL for a quarter of a second."""

_REPEATED_VALUES, _REPEATED_TTL = ("on", "off"), "4096"
"""A SET with one of these values often has the bytes that its key has, or has just had, and a later expiry."""

_PIPELINE_SHARE = 0.2
_THINK_SECONDS = (0.0, 0.0, 0.001, 0.003, 0.01)
"""Pauses before a request. Without them, each read would overlap a write."""


class Request(NamedTuple):
    """The commands that a client sends together, after a pause. Several commands are a pipeline."""

    think_seconds: float
    commands: list[Command]


class Plan(NamedTuple):
    """What the clients of one history send."""

    name: str
    requests_by_client: list[list[Request]]
    final_reads: list[Command]
    """The reads that each node gets after the clients have ended."""
    key_prefix: str = ""


class _Arguments:
    """Random arguments for one history. Values and TTLs are unique, so that a reply shows which write it has seen.

    With equal TTLs, the reply to EXPIRE GT or LT would also depend on the clock.
    """

    def __init__(self, rng: random.Random, keys: tuple[str, ...]) -> None:
        self.choice = rng.choice
        self._rng = rng
        self._keys = keys
        self._numbers = rng.sample(range(1, 1000), 999)
        self._ttls = rng.sample(_TTLS, len(_TTLS))
        self.owners = ["nobody"]
        """The values of the SET NX commands so far."""

    def key(self) -> str:
        return self.choice(self._keys)

    def two_keys(self) -> list[str]:
        return self._rng.sample(self._keys, 2)

    def value(self) -> str:
        return str(self._numbers.pop() * 1000)

    def ttl(self) -> str:
        return str(self._ttls[-1])

    def draw(self, choices: Callable[[_Arguments], list[Command]]) -> Command:
        """Returns one of the choices. There are few TTLs, so only the chosen command uses one up."""
        command = self.choice(choices(self))
        if self.ttl() in str(command):
            if len(self._ttls) == 1:
                return self.draw(choices)
            self._ttls.pop()
        return command


def _strings(new: _Arguments) -> list[Command]:
    key, value = new.key(), new.value()
    return [
        ("SET", key, value),
        ("SETEX", key, new.ttl(), value),
        ("SET", key, value, "NX"),
        ("GETSET", key, value),
        ("GETDEL", key),
        ("APPEND", key, f"x{value}"),
        ("DEL", key),
        ("GET", key),
        ("EXISTS", key),
    ]


def _locks(new: _Arguments) -> list[Command]:
    key, owner = new.key(), new.value()
    unlock = ("EVAL", "unlock", key, new.choice(new.owners[-4:]))
    new.owners.append(owner)
    return [*[("SET", key, owner, "NX", "EX", new.ttl())] * 3, unlock, unlock, ("DEL", key), ("GET", key)]


def _counters(new: _Arguments) -> list[Command]:
    key, value, ttl = new.key(), new.value(), new.ttl()
    return [
        ("INCR", key),
        ("INCRBY", key, new.choice(("7", "50"))),
        ("DECR", key),
        ("EVAL", "limit", key, ttl),
        Transaction((("INCRBY", key, "3"), ("PEXPIRE", key, f"{ttl}000"))),
        new.choice((("SET", key, value), ("SETEX", key, ttl, value))),
        new.choice((("GETSET", key, value), ("DEL", key), ("EXPIRE", key, ttl))),
        new.choice((("GET", key), ("TTL", key))),
    ]


def _ttls(new: _Arguments) -> list[Command]:
    key, value, ttl = new.key(), new.value(), new.ttl()
    return [
        ("SET", key, value),
        ("SETEX", key, ttl, value),
        ("EXPIRE", key, ttl),
        *(("EXPIRE", key, ttl, condition) for condition in ("NX", "XX", "GT", "LT")),
        ("PERSIST", key),
        new.choice((("DEL", key), ("INCR", key))),
        ("TTL", key),
    ]


def _renames(new: _Arguments) -> list[Command]:
    (key, other), value = new.two_keys(), new.value()
    return [
        ("SET", key, value),
        ("SETEX", key, new.ttl(), value),
        ("RENAME", key, other),
        ("RENAME", other, key),
        ("DEL", key, other),
        ("EVAL", "fill", key, other, value),
        ("MSET", key, value, other, value),
        ("MGET", key, other),
    ]


def _pairs(new: _Arguments) -> list[Command]:
    (key, other), value = new.two_keys(), new.value()
    return [
        *[("MSET", key, value, other, new.value())] * 2,
        Transaction((("INCR", key), ("PEXPIRE", key, f"{new.ttl()}000"), ("DECR", other))),
        new.choice((("DEL", key, other), ("EVAL", "transfer", key, other))),
        *[("MGET", key, other)] * 3,
    ]


def _hashes(new: _Arguments) -> list[Command]:
    key, field, value, ttl = new.key(), new.choice("fg"), new.value(), new.ttl()
    return [
        ("HSET", key, field, value),
        ("HINCRBY", key, field, "1"),
        ("HDEL", key, field),
        Transaction((("HSET", key, field, value), ("EXPIRE", key, ttl))),
        new.choice((("DEL", key), ("EXPIRE", key, ttl), ("PERSIST", key))),
        ("HGETALL", key),
    ]


def _sets(new: _Arguments) -> list[Command]:
    key, member = new.key(), new.choice("xyz")
    return [
        *[("SADD", key, member)] * 2,
        ("SREM", key, member),
        new.choice((("DEL", key), ("EXPIRE", key, new.ttl(), "NX"))),
        ("SMEMBERS", key),
    ]


def _transactions(new: _Arguments) -> list[Command]:
    (key, other), value = new.two_keys(), new.value()
    return [
        Transaction((("DECR", key), ("INCR", other))),
        Transaction((("SET", key, value), ("SET", other, value))),
        Transaction((("GET", key), ("DEL", key))),
        ("EVAL", "transfer", key, other),
        ("EVAL", "snapshot", key, other),
        ("INCR", key),
        ("MGET", key, other),
    ]


def _watches(new: _Arguments) -> list[Command]:
    key, value = new.key(), new.value()
    return [
        Transaction((("SET", key, value),), watched=(key,)),
        Transaction((("INCR", new.key()),), watched=(key,)),
        new.choice((("SET", key, value), ("INCR", key), ("DEL", key))),
    ]


def _repeats(new: _Arguments) -> list[Command]:
    key, value = new.key(), new.choice(_REPEATED_VALUES)
    return [
        *[("SET", key, value, "EX", _REPEATED_TTL), ("SETEX", key, _REPEATED_TTL, value)] * 2,
        ("DEL", key),
        ("EVAL", "snapshot", key),
        ("GET", key),
    ]


class _Workload(NamedTuple):
    choices: Callable[[_Arguments], list[Command]]
    key_counts: tuple[int, ...]
    read: str = "GET"
    """The command that reads a key's whole value."""
    key_prefix: str = ""


WORKLOADS = {
    "strings": _Workload(_strings, (1, 2)),
    "locks": _Workload(_locks, (1,)),
    "counters": _Workload(_counters, (1, 2)),
    "ttls": _Workload(_ttls, (1, 2)),
    "renames": _Workload(_renames, (2, 3)),
    "pairs": _Workload(_pairs, (2,)),
    "hashes": _Workload(_hashes, (1, 2), "HGETALL"),
    "sets": _Workload(_sets, (1, 2), "SMEMBERS"),
    "transactions": _Workload(_transactions, (2, 3)),
    "watches": _Workload(_watches, (1, 2)),
    "repeats": _Workload(_repeats, (1, 2)),
    "sessions": _Workload(_repeats, (1, 2), key_prefix="session:"),
}


def seeds_of(*workloads: str) -> Iterator[int]:
    """Yields the seeds of these workloads' plans, without end."""
    return (seed for seed, name in enumerate(cycle(WORKLOADS)) if name in workloads)


def plan(seed: int) -> Plan:
    """Returns the plan for a seed. Consecutive seeds take the workloads in turn."""
    rng, name = random.Random(seed), [*WORKLOADS][seed % len(WORKLOADS)]
    workload = WORKLOADS[name]
    keys = KEYS[: rng.choice(workload.key_counts)]
    arguments = _Arguments(rng, keys)
    requests = [_requests(rng, lambda: arguments.draw(workload.choices)) for _ in range(CLIENTS)]
    final_reads = [(read, key) for key in keys for read in (workload.read, "TTL")]
    return Plan(f"{name}, seed {seed}", requests, final_reads, workload.key_prefix)


class Tour(NamedTuple):
    """What one user sends to several nodes, each command after the previous reply."""

    name: str
    steps: list[tuple[int, Command]]
    """Each command, with the index of its node."""
    key_prefix: str


def tour(seed: int) -> Tour:
    """Returns the tour for a seed: a value, another value, and the first again, on keys that begin absent.

    A node that lags gets the last SET while it still has the same bytes. Concurrent clients would hide its loss behind
    their own writes. Consecutive seeds take the kinds of keys in turn.
    """
    rng, prefix = random.Random(seed), ("status:", "session:", "cache/", "cache/session:")[seed % 4]
    steps: list[tuple[int, Command]] = []
    for key in KEYS * 2:
        (one, other), (value, other_value) = rng.sample(range(PODS), 2), rng.sample(_REPEATED_VALUES, 2)
        writes = (one, value), (other, other_value), (one, value)
        steps += [(node, ("SET", key, each, "EX", _REPEATED_TTL)) for node, each in writes]
        steps.append((rng.randrange(PODS), ("EVAL", "snapshot", key)))  # a script sees each node's writes
    return Tour(f"tour of {prefix}, seed {seed}", steps, prefix)


def _requests(rng: random.Random, next_command: Callable[[], Command]) -> list[Request]:
    """Returns the requests of one client. A transaction with watched keys gets its WATCH and a read before it."""
    requests: list[Request] = []
    while sum(len(request.commands) for request in requests) < COMMANDS_PER_CLIENT:
        command, think_seconds = next_command(), rng.choice(_THINK_SECONDS)
        if isinstance(command, Transaction) and command.watched:
            requests.append(Request(think_seconds, [("WATCH", *command.watched)]))
            requests += [Request(0.0, [("MGET", *command.watched)]), Request(0.0, [command])]
        elif requests and rng.random() < _PIPELINE_SHARE:
            requests[-1].commands.append(command)
        else:
            requests.append(Request(think_seconds, [command]))
    return requests
