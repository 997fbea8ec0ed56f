"""A node's settings, clocks, threads, random generator, container limits and metrics, which all layers share."""

import random
from collections.abc import Callable, Mapping
from typing import NamedTuple

from gossip.clock import HybridClock, MonotonicSeconds
from gossip.config.settings import Settings
from gossip.container.cpu_limit import CpuLimit
from gossip.container.memory_limit import MemoryLimit
from gossip.observability.ignored_input import IgnoredInput
from gossip.observability.logs import FaultReporter
from gossip.observability.metrics import Metrics
from gossip.threads import Threads


class Context(NamedTuple):
    """The first argument of each layer, which passes on to a part only what that part needs. Tests fake it."""

    settings: Settings
    environ: Mapping[str, str]
    """Only for warnings about misspelt settings."""
    node_id: int
    clock: HybridClock
    now: Callable[[], MonotonicSeconds]
    """The clock of the sweeper, the sync layer and reports. Pushes, leases and clients' waits use the system's."""
    threads: Threads
    rng: random.Random
    memory_limit: MemoryLimit
    cpu_limit: CpuLimit
    metrics: Metrics
    faults: FaultReporter
    ignored_input: IgnoredInput
