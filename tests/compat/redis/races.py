"""Makes commands race at two nodes, and asks Redis what each order of them gives.

Many races run at once, each on its own key: both pods run their commands in a transaction, while a gate holds back the
traffic between the nodes.
"""

import time
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import count, cycle
from typing import NamedTuple

from tests.support.gate import Gate
from tests.support.resp import Client, Servers, connected

CONVERGENCE_SECONDS = 20.0

_rounds = count()


class Race(NamedTuple):
    """Two command templates that race on one key.

    In a template, `{key}` is the key, `{pod}` a digit that names the pod, and `{at}` the Unix time 20,000 s from now.
    """

    first: str
    second: str


class State(NamedTuple):
    value: bytes | None
    ttl: int
    """The key's TTL in seconds, rounded to thousands; -1 without a TTL, -2 for a missing key."""


class Round:
    """Races that run together, on new keys. `setup` prepares each key; its commands go to the pods in turn."""

    def __init__(self, setup: Sequence[str], races: Sequence[Race]) -> None:
        self._setup, self._races = setup, races
        self._name = f"race:{next(_rounds)}"
        self._keys = [f"{self._name}:{number}" for number in range(len(races))]
        self._at = int(time.time()) + 20_000

    def in_order(self, reference: Servers, *sides: int) -> list[State]:
        """Returns the state of each key after Redis has run these sides: 0 for the first commands, 1 for the second."""
        with connected(reference.ports[0]) as client:
            client.ask("FLUSHALL")
            for command in self._setup:
                client.pipeline(self._for_each_key(command))
            for side in sides:
                client.pipeline(self._commands(side))
            return self._states(client)

    def concurrently(self, servers: Servers, gate: Gate, pods: Sequence[int], *sides: int) -> list[list[State]]:
        """Runs the races at the first two of these pods, neither of which sees the other's writes meanwhile.

        The order of `sides` is that of the writes' timestamps. Returns the states in each pod, once they are equal or
        the time is up.
        """
        with ExitStack() as stack:
            clients = [stack.enter_context(connected(servers.ports[pod])) for pod in pods]
            for command, client in zip(self._setup, cycle(clients)):
                client.pipeline(self._for_each_key(command))
                _wait_for_peers(servers, client)
            self._converge(clients)
            with gate.closed():
                arrivals = [self._run(clients[side], side) for side in sides]
            assert servers.is_redis or arrivals == [1, 1], "a write passed the closed gate"
            for side in sides:
                _wait_for_peers(servers, clients[side])
            return self._converge(clients)

    def _run(self, client: Client, side: int) -> int:
        """Runs a side's transaction, and returns how many sides' writes its pod then has."""
        markers = [f"{self._name}:{number}" for number in (0, 1)]
        count_sides = [("SELECT", 15), ("SET", markers[side], 1, "EX", 60), ("EXISTS", *markers), ("SELECT", 0)]
        *_, replies = client.pipeline([("MULTI",), *self._commands(side), *count_sides, ("EXEC",)])
        return replies[-2]

    def _for_each_key(self, command: str) -> list[tuple[str, ...]]:
        return [self._args(command, key, 0) for key in self._keys]

    def _commands(self, side: int) -> list[tuple[str, ...]]:
        commands = (self._args(race[side], key, side + 1) for race, key in zip(self._races, self._keys, strict=True))
        return [*dict.fromkeys(commands)]  # one FLUSHDB is enough for all keys

    def _args(self, command: str, key: str, pod: int) -> tuple[str, ...]:
        return tuple(command.format(key=key, pod=pod, at=self._at).split())

    def _states(self, client: Client) -> list[State]:
        replies = client.pipeline([(name, key) for key in self._keys for name in ("GET", "TTL")])
        pairs = zip(replies[::2], replies[1::2], strict=True)
        return [State(value, ttl if ttl < 0 else round(ttl, -3)) for value, ttl in pairs]

    def _converge(self, clients: Sequence[Client]) -> list[list[State]]:
        deadline = time.monotonic() + CONVERGENCE_SECONDS
        while True:
            states = [*map(self._states, clients)]
            if all(found == states[0] for found in states) or time.monotonic() > deadline:
                return states
            time.sleep(0.02)


def _wait_for_peers(servers: Servers, client: Client) -> None:
    if not servers.is_redis:
        assert client.ask("WAIT", 2, int(CONVERGENCE_SECONDS * 1000)) == 2
