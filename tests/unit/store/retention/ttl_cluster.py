"""Stores with one fake clock, the commands that Redis clients send to them, and a sequential model of Redis."""

import random
from collections.abc import Iterable
from contextlib import suppress

from gossip.clock import MICROS
from gossip.store.entries.attributes import PERSISTENT, encode_attributes, expiry_of, flags_of, replace_expiry
from gossip.store.errors import NotAnInteger
from gossip.store.store import Store
from tests.support.fakes import NOON, FakeWallClock, make_store

KEY = b"k"

Command = tuple[str, int]
"""A command's name and its argument: a value, an amount, or for SETEX and EXPIRE the expiry in seconds after noon."""

State = tuple[bytes, int] | None
"""A key's value and its expiry in seconds after noon, which is 0 for never; None if the key is absent."""

DEL, INCR, PERSIST = ("DEL", 0), ("INCRBY", 1), ("PERSIST", 0)


def at(seconds: float) -> int:
    return NOON + round(seconds * MICROS)


def expire_at(store: Store, expiry: int) -> None:
    """Changes the TTL as the Redis port does: only values with a TTL are cache entries. 0 removes the TTL."""

    def with_expiry(attributes: bytes) -> bytes:
        if attributes == PERSISTENT or (flags_of(attributes) == 0 and not expiry):
            return encode_attributes(expiry, flags=0) if expiry else PERSISTENT
        return replace_expiry(attributes, expiry)

    store.change_attributes(KEY, lambda entry: with_expiry(entry.attributes))


def run(store: Store, *commands: Command) -> None:
    """Runs the commands on one store. SETEX writes the value 100; PUT writes as an HTTP client does."""
    for name, number in commands:
        if name == "SET":
            store.write(KEY, b"%d" % number, PERSISTENT)
        elif name in ("SETEX", "PUT"):
            store.write(KEY, b"100", encode_attributes(at(number), flags=0 if name == "SETEX" else None))
        elif name == "DEL":
            store.delete([KEY])
        elif name == "INCRBY":
            with suppress(NotAnInteger):
                store.counters.add(KEY, number, PERSISTENT)
        else:
            expire_at(store, at(number) if name == "EXPIRE" else 0)


def in_redis(before: State, *commands: Command) -> State:
    """Returns the state that a key would have in Redis after these commands."""
    for name, number in commands:
        if name == "SET":
            before = b"%d" % number, 0
        elif name in ("SETEX", "PUT"):
            before = b"100", number
        elif name == "DEL":
            before = None
        elif name == "INCRBY":
            value, expiry = before or (b"0", 0)
            before = b"%d" % (int(value) + number), expiry
        elif before:
            before = before[0], number
    return before


def state(store: Store) -> State:
    entry = store.get(KEY)
    if entry is None:
        return None
    expiry = expiry_of(entry.attributes)
    return entry.value or b"", (expiry - NOON) // MICROS if expiry else 0


class Stores:
    """Three stores with random node IDs. Entries travel only when a test delivers them."""

    def __init__(self, seed: int = 0) -> None:
        self.rng, self.wall = random.Random(seed), FakeWallClock()
        self.all = self.a, self.b, self.c = [make_store(self.rng.getrandbits(64), wall=self.wall) for _ in range(3)]

    def deliver(self, source: Store, targets: Iterable[Store]) -> None:
        """Merges the entries of a store into others, one by one in random order."""
        items = [*source.items()]
        for target in targets:
            for item in self.rng.sample(items, len(items)):
                target.merge([item])

    def converge(self) -> None:
        for _ in range(4):
            for source in self.rng.sample(self.all, len(self.all)):
                self.deliver(source, (store for store in self.all if store is not source))
            if len({store.fingerprint() for store in self.all}) == 1:
                return
        raise AssertionError("the stores don't converge")

    def run_in_turn(self, *commands: Command) -> None:
        """Runs each command on a random store, after the previous command has reached all stores."""
        for command in commands:
            run(self.rng.choice(self.all), command)
            self.converge()

    def move_to(self, seconds: float, sweep: bool = True) -> None:
        self.wall.now = at(seconds)
        for store in self.all if sweep else ():
            store.remove_expired()

    def states(self) -> set[State]:
        return {*map(state, self.all)}


BEGINNINGS: dict[str, list[Command]] = {
    "value": [("SET", 7)],
    "value with a TTL": [("SETEX", 600)],
    "HTTP value with a TTL": [("PUT", 600)],
    "counter": [INCR, INCR, INCR],
    "counter with a TTL": [INCR, INCR, ("EXPIRE", 600), INCR],
    "counter on a value": [("SET", 7), INCR, INCR],
    "counter on a value with a TTL": [("SETEX", 600), INCR, INCR],
    "counter on an HTTP value with a TTL": [("PUT", 600), INCR, INCR],
    "counter after a delete": [("SET", 7), DEL, INCR, INCR],
    "counter that lost its TTL": [INCR, ("EXPIRE", 600), INCR, PERSIST],
}
TTL_CHANGES: list[Command] = [("EXPIRE", 300), ("EXPIRE", 600), ("EXPIRE", 900), PERSIST]
WRITES: list[Command] = [DEL, INCR, ("SET", 50), ("SETEX", 450)]


def assert_lasts_until_its_expiry(stores: Stores, expected: State) -> None:
    expiry = expected[1] if expected else 0
    stores.move_to((expiry or 2000) - 0.001)
    assert stores.states() == {expected}
    stores.move_to(expiry or 2000)
    stores.converge()
    assert stores.states() == {None if expiry else expected}
