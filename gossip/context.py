"""What a node takes from its process and machine. Tests and the simulator pass in fakes."""

import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from gossip.clock import HybridClock, MonotonicSeconds
from gossip.config.settings import Settings
from gossip.container.cpu_limit import CpuLimit
from gossip.container.memory_limit import MemoryLimit
from gossip.observability.logs import FaultReporter
from gossip.observability.metrics import Metrics


@dataclass(frozen=True, kw_only=True)
class Context:
    """The first argument of each layer, which passes on to a part only what that part needs."""

    settings: Settings
    environ: Mapping[str, str]
    """Only for warnings about misspelt settings."""
    node_id: int
    clock: HybridClock
    now: Callable[[], MonotonicSeconds]
    """The clock for ages and time limits. A thread that blocks until a deadline uses the system's clock instead."""
    rng: random.Random
    memory_limit: MemoryLimit
    cpu_limit: CpuLimit
    metrics: Metrics = field(default_factory=Metrics)
    faults: FaultReporter = field(default_factory=FaultReporter)
