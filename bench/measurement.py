"""Measures the throughput, latency and CPU time of a service under a workload.

Invariants:
- Whole cost: CPU time is summed over all processes of the measured service, and over no other process. For writes, the
  CPU time includes the work of the peers until they have caught up; the throughput does not include that wait.
- Interleaving: a machine's speed drifts, so services that are compared take turns, and each figure is a median.
"""

import time
from collections.abc import Sequence
from statistics import median
from typing import NamedTuple

from bench.common import percentile_99
from bench.load import BadReply, Workload, run_closed_loop, run_paced
from bench.servers import Service

WARM_UP_SECONDS = 0.3
"""Duration of the unmeasured first run, in which nodes open their connections and start their threads."""

MIN_RATE_FRACTION = 0.95
"""A paced run counts only if the client has sent at least this fraction of the requests that were due."""


class Figures(NamedTuple):
    """The result of one run, or the medians of several runs."""

    per_second: float
    median_ms: float
    p99_ms: float
    cpu_micros: float
    """Microseconds of CPU time per operation, summed over all processes of the service."""
    first_cpu_micros: float
    """Microseconds of CPU time per operation in the first process, to which closed-loop clients connect."""
    operations: float
    errors: int
    """Number of tolerated errors, which are not operations. Summed over the runs."""
    operations_by_port: tuple[int, ...]
    """Number of operations at each of the service's ports. Summed over the runs."""


class Load(NamedTuple):
    """How hard the load generator drives a service."""

    clients: int = 1
    """Number of closed-loop clients at the service's first process."""
    at_all_processes: bool = False
    """Whether each other process has as many closed-loop clients as the first."""
    per_second: int | None = None
    """If set, replaces the closed loop by this many requests per second, spread over all processes."""

    def __str__(self) -> str:
        if self.per_second:
            return f"{self.per_second:,}/s"
        clients = "1 client" if self.clients == 1 else f"{self.clients} clients"
        return f"{clients} at each node" if self.at_all_processes else clients


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process and all its threads, ended ones included, with nanosecond resolution.

    The times in /proc come in ticks of 10 ms. Python lacks `clock_getcpuclockid`, so this builds the clock's ID as that
    function does on Linux: the complement of the process ID, followed by three bits that select the scheduler's clock.
    """
    scheduler_clock = 2
    return time.clock_gettime(~pid << 3 | scheduler_clock)


def cpu_of(service: Service) -> float:
    """Returns the CPU time in seconds of all processes of a service."""
    return sum(map(cpu_seconds, service.pids))


def measure(service: Service, workload: Workload, load: Load, seconds: float) -> Figures:
    """Returns the figures of one run. Raises `BadReply` if a request failed or a waiting write got too few acks.

    A workload that tolerates errors needs only one successful request. The CPU time of its errors counts.
    """
    ports = service.ports[workload.protocol]
    if workload.deletable_keys:
        service.preload(workload.protocol, again=True)
    unacked_before = service.unacked_writes()
    cpu_before = [cpu_seconds(pid) for pid in service.pids]
    if load.per_second:
        run = run_paced(ports, workload, load.per_second, seconds)
    else:
        run = run_closed_loop((ports if load.at_all_processes else ports[:1]) * load.clients, workload, seconds)
    if workload.is_write:
        service.wait_until_replicated()
    cpu = [cpu_seconds(pid) - before for pid, before in zip(service.pids, cpu_before, strict=True)]
    if not workload.tolerates_errors and (unacked := service.unacked_writes() - unacked_before):
        raise BadReply(f"{unacked:.0f} writes got too few acks in time")
    operations = len(run.latencies)
    if not operations:
        raise BadReply(f"all {run.errors} requests failed")
    return Figures(
        per_second=operations / run.seconds,
        median_ms=median(run.latencies) * 1e3,
        p99_ms=percentile_99(run.latencies) * 1e3,
        cpu_micros=sum(cpu) / operations * 1e6,
        first_cpu_micros=cpu[0] / operations * 1e6,
        operations=operations,
        errors=run.errors,
        operations_by_port=tuple(run.successes_by_port[port] for port in ports),
    )


def cores_at_rate(service: Service, workload: Workload, per_second: int, seconds: float) -> float | None:
    """Returns the cores that a service uses under a steady load, which may be 0; None if the client fell behind."""
    start, cpu_before = time.perf_counter(), cpu_of(service)
    if not per_second:
        time.sleep(seconds)
    else:
        run = run_paced(service.ports[workload.protocol], workload, per_second, seconds)
        if len(run.latencies) < MIN_RATE_FRACTION * per_second * seconds:
            return None
    return (cpu_of(service) - cpu_before) / (time.perf_counter() - start)


def warm_up(service: Service, workload: Workload, load: Load, seconds: float) -> None:
    """Preloads the keys and runs the workload unmeasured, for `WARM_UP_SECONDS` but at most for `seconds`."""
    service.preload(workload.protocol)
    measure(service, workload, load, min(seconds, WARM_UP_SECONDS))


def medians(runs: Sequence[Figures]) -> Figures:
    """Returns the median of each figure over the runs, but the sums of `errors` and `operations_by_port`."""
    *columns, errors, operations_by_port = zip(*runs, strict=True)
    return Figures(*map(median, columns), sum(errors), tuple(map(sum, zip(*operations_by_port, strict=True))))


def measure_interleaved(
    subjects: Sequence[tuple[Service, Workload]], load: Load, runs: int, seconds: float
) -> list[Figures]:
    """Returns the median figures of each (service, workload) pair. The pairs take turns, in alternating order."""
    for service, workload in subjects:
        warm_up(service, workload, load, seconds)
    results: list[list[Figures]] = [[] for _ in subjects]
    turns = list(zip(subjects, results, strict=True))
    for _ in range(runs):
        for (service, workload), figures in turns:
            figures.append(measure(service, workload, load, seconds))
        turns.reverse()
    return [medians(figures) for figures in results]
