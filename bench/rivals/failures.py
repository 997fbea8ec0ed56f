"""The rows about failed nodes. Clients write at the healthy nodes, and retry each write that fails."""

import asyncio
import math
import os
import signal
from collections.abc import Sequence
from functools import partial
from time import perf_counter

from bench.rivals.latency import PAUSE_SECONDS
from bench.rivals.system import NODES, TIMEOUT_SECONDS, System, new_entry

WRITES_PER_HANG = 20
SURVIVOR_SECONDS = 15
"""Time that the last node gets to accept a write: longer than an election of either rival."""


async def hung_node(systems: Sequence[System]) -> list[str]:
    """Returns each system's longest wait for a majority's write. Each node hangs once, so a leader is among them."""
    rounds = [[await _longest_wait(system, node) for system in systems] for node in range(NODES)]
    longest = map(max, zip(*rounds, strict=True))
    return [f"{seconds:.2f} s" if seconds < math.inf else f"over {TIMEOUT_SECONDS} s" for seconds in longest]


async def _longest_wait(system: System, hung: int) -> float:
    """Returns the seconds of the slowest write while one node hangs, or infinity if a write has timed out."""
    writers, longest, written = [node for node in range(NODES) if node != hung], 0.0, []
    _halt(system.pids[hung], signal.SIGSTOP)
    for number in range(WRITES_PER_HANG):
        entry, started = new_entry(), perf_counter()
        if not await system.retry(partial(system.put_majority, writers[number % len(writers)], *entry)):
            longest = math.inf
            break
        longest = max(longest, perf_counter() - started)
        written.append(entry)
        await asyncio.sleep(PAUSE_SECONDS)
    os.kill(system.pids[hung], signal.SIGCONT)
    await system.wait_until_healthy()
    for entry in written:
        await system.wait_for_value(hung, *entry)
    return longest


async def killed_nodes(systems: Sequence[System]) -> list[str]:
    """Kills all nodes but the first, and returns for each system whether that node accepts a plain write."""

    async def cell(system: System) -> str:
        for pid in system.pids[1:]:
            _halt(pid, signal.SIGKILL)
        entry = new_entry()
        if not await system.retry(partial(system.put, 0, *entry), SURVIVOR_SECONDS):
            return "no"
        await system.wait_for_value(0, *entry)
        return "yes"

    return await asyncio.gather(*map(cell, systems))


def _halt(pid: int, how: signal.Signals) -> None:
    """Stops or kills a node, and waits for all its threads. On a busy machine, they could still ack a write."""
    os.kill(pid, how)
    os.waitid(os.P_PID, pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
