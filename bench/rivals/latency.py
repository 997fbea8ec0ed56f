"""The rows about latency. Each public function takes `count` samples of each system, and returns the medians as cells.

Invariants:
- Interleaving: a machine's speed drifts, so the systems take turns after each sample.
- A pause precedes each sample, so that no system pays for the replication that another has left to do.
- Each value is checked: that of a read or an event at once, and that of a write at another node after the row.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from statistics import median
from time import perf_counter

from bench.load import BadReply
from bench.rivals.gossipcar import Gossipcar
from bench.rivals.system import NODES, TIMEOUT_SECONDS, System, Watcher, new_entry, new_value

PAUSE_SECONDS = 0.05
QUIET_SECONDS = 6
"""Long enough for Gossipcar to close its idle links."""
SAMPLES_PER_WATCHER = 6
"""NATS serves each watcher from a random replica. With few watchers, that choice would decide the median."""

Put = Callable[[int, str, bytes], Awaitable[None]]


class _Samples:
    """The latencies of one row."""

    def __init__(self, systems: Sequence[System]) -> None:
        self._seconds: dict[System, list[float]] = {system: [] for system in systems}

    async def take(self, system: System, request: Callable[[], Awaitable[float | None]], pause: float) -> None:
        """Pauses, and times a request: until the `perf_counter()` that it returns, or else until it ends."""

        async def timed() -> float:
            started = perf_counter()
            return (await request() or perf_counter()) - started

        await asyncio.sleep(pause)
        try:
            self._seconds[system].append(await asyncio.wait_for(timed(), TIMEOUT_SECONDS))
        except TimeoutError:
            raise BadReply(f"a reply or an event of {system.name} has timed out") from None

    def cells(self) -> list[str]:
        return [f"{median(seconds) * 1000:.2f} ms" if seconds else "" for seconds in self._seconds.values()]


def _shuffled(systems: Sequence[System]) -> list[System]:
    """Returns the order of one round. In a fixed order, a system's requests could keep in step with its timers."""
    return random.sample(systems, len(systems))


async def read(count: int, systems: Sequence[System]) -> list[str]:
    """Times reads of a value that all nodes have."""
    samples, (key, value) = _Samples(systems), new_entry()
    for system in systems:
        await system.put_majority(0, key, value)
        for node in range(NODES):
            await system.wait_for_value(node, key, value)
    for number in range(count):
        for system in _shuffled(systems):
            await samples.take(system, partial(system.check_read, number % NODES, key, value), PAUSE_SECONDS)
    return samples.cells()


async def plain_write(count: int, systems: Sequence[System]) -> list[str]:
    """Times writes with each client's defaults."""
    return await _writes(count, {system: system.put for system in systems}, _shuffled, PAUSE_SECONDS)


async def majority_write(count: int, systems: Sequence[System]) -> list[str]:
    """Times writes that wait for a majority."""
    return await _writes(count, {system: system.put_majority for system in systems}, _shuffled, PAUSE_SECONDS)


async def quiet_write(count: int, systems: Sequence[System]) -> list[str]:
    """Times writes that wait for a majority, each after `QUIET_SECONDS` without a request to its system."""
    pause = QUIET_SECONDS / len(systems)  # in a fixed order, the pauses of a round add up for each system
    await asyncio.sleep(QUIET_SECONDS - pause)
    return await _writes(count, {system: system.put_majority for system in systems}, list, pause)


async def _writes(
    count: int, puts: dict[System, Put], order: Callable[[list[System]], list[System]], pause: float
) -> list[str]:
    samples, entries = _Samples([*puts]), [new_entry() for _ in range(count)]
    for number, entry in enumerate(entries):
        for system in order([*puts]):
            await samples.take(system, partial(puts[system], number % NODES, *entry), pause)
    for number, entry in enumerate(entries):
        for system in puts:
            await system.wait_for_value((number + 1) % NODES, *entry)
    return samples.cells()


async def to_watcher(count: int, systems: Sequence[System]) -> list[str]:
    """Times the way from the start of a plain write to a watcher at another node."""
    return await _events(count, systems, {system: system.watch for system in systems})


async def to_follow(count: int, systems: Sequence[System]) -> list[str]:
    """Times the way from the start of a plain write to `follow` at another node. The rivals' cells are empty."""
    return await _events(count, systems, {system: system.follow for system in systems if isinstance(system, Gossipcar)})


async def _events(
    count: int, systems: Sequence[System], watches: dict[System, Callable[[int, str], Watcher]]
) -> list[str]:
    samples, warm_up = _Samples(systems), _Samples(systems)
    for first in range(0, count, SAMPLES_PER_WATCHER):
        node, (key, _) = first // SAMPLES_PER_WATCHER % NODES, new_entry()
        writers = [other for other in range(NODES) if other != node]
        async with AsyncExitStack() as stack:
            values = {system: await stack.enter_async_context(watch(node, key)) for system, watch in watches.items()}
            # A watcher's first event may wait for the watcher's setup, so it doesn't count.
            for number in range(1 + min(SAMPLES_PER_WATCHER, count - first)):
                writer = writers[number % len(writers)]
                for system in _shuffled([*watches]):
                    value = new_value()
                    arrival = asyncio.create_task(_arrival(system, values[system], value))  # waits before the write
                    request = partial(_write_and_await, system, writer, key, value, arrival)
                    await (samples if number else warm_up).take(system, request, PAUSE_SECONDS)
    return samples.cells()


async def _arrival(system: System, values: AsyncIterator[bytes], expected: bytes) -> float:
    """Returns the `perf_counter()` at a watcher's next value, which may come before the reply to the write."""
    if await anext(values, None) != expected:
        raise BadReply(f"a watcher of {system.name} has got another value")
    return perf_counter()


async def _write_and_await(system: System, node: int, key: str, value: bytes, arrival: Awaitable[float]) -> float:
    await system.put(node, key, value)
    return await arrival
