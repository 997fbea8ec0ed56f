"""Makes commands race at two nodes, and asks Redis what each order of them gives.

Many races run at once, each on its own key: both pods queue their commands in a transaction, and then get `EXEC` at the
same moment.
"""

import time
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import count
from typing import NamedTuple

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
            self._prepare([client])
            for side in sides:
                client.pipeline(self._commands(side))
            return self._states(client)

    def concurrently(self, servers: Servers, pods: Sequence[int]) -> tuple[list[list[State]], bool]:
        """Runs the races at the first two of these pods.

        Returns the states in each pod, once they are equal or the time is up. Also returns whether the commands were
        concurrent: each of the two pods had finished before it saw a write of the other.
        """
        with ExitStack() as stack:
            clients = [stack.enter_context(connected(servers.ports[pod])) for pod in pods]
            self._prepare(clients)
            self._converge(clients)
            for side in (0, 1):
                begin = [("SELECT", 15), ("SET", f"{self._name}:{side}", 1, "EX", 60), ("SELECT", 0)]
                end = [("SELECT", 15), ("EXISTS", f"{self._name}:{1 - side}"), ("SELECT", 0)]
                clients[side].pipeline([("MULTI",), *begin, *self._commands(side), *end])
            for side in (0, 1):
                clients[side].send([("EXEC",)])
            saw_other = [clients[side].read()[-2] for side in (0, 1)]
            return self._converge(clients), saw_other == [0, 0]

    def _prepare(self, clients: Sequence[Client]) -> None:
        for number, command in enumerate(self._setup):
            clients[number % len(clients)].pipeline([self._args(command, key, 0) for key in self._keys])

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
