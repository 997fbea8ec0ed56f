"""The row about idle nodes, which have a client but no requests."""

import asyncio
from collections.abc import Sequence
from statistics import mean

from bench.measurement import cpu_seconds
from bench.rivals.system import System
from tests.support.probes import MIB, resident

SETTLE_SECONDS = 10
IDLE_SECONDS = 20


async def memory_and_cpu(systems: Sequence[System]) -> list[str]:
    """Returns the resident memory and the CPU of each system's average node. A median would leave out the leader."""
    await asyncio.sleep(SETTLE_SECONDS)
    before = {pid: cpu_seconds(pid) for system in systems for pid in system.pids}
    await asyncio.sleep(IDLE_SECONDS)

    def cell(system: System) -> str:
        cores = mean(cpu_seconds(pid) - before[pid] for pid in system.pids) / IDLE_SECONDS
        return f"{mean(map(resident, system.pids)) / MIB:.0f} MiB, {100 * cores:.2f}"

    return [cell(system) for system in systems]
