"""Measures the throughput, latency and CPU time of a service under a workload.

Invariants:
- Whole cost: CPU time is summed over all processes of the measured service, and over no other process. For writes, the
  CPU time includes the work of the peers until they have caught up; the throughput does not include that wait.
- Interleaving: a machine's speed drifts, so services that are compared take turns, and each figure is a median.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import nullcontext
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


class Cost(NamedTuple):
    """The latency and the CPU time of one operation, in seconds."""

    latency: float
    cpu: float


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
    with nullcontext() if workload.tolerates_errors else service.demanding_acks():
        cpu_before = [cpu_seconds(pid) for pid in service.pids]
        run = run_closed_loop((ports if load.at_all_processes else ports[:1]) * load.clients, workload, seconds)
        if workload.is_write:
            service.wait_until_replicated()
        cpu = [cpu_seconds(pid) - before for pid, before in zip(service.pids, cpu_before, strict=True)]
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


def take_turn(service: Service, workload: Workload, operate: Callable[[], Cost], seconds: float) -> Cost:
    """Runs operations one after the other, at least one. Returns their median latency and their mean CPU time.

    A workload with `max_operations` gets its setup again first.
    `operate` returns the client's CPU time, if that is to count, and the service's CPU time is added to it.
    """
    if workload.max_operations:
        service.prepare(workload)
    before, ends_at = cpu_of(service), time.perf_counter() + seconds
    costs = [operate()]
    while time.perf_counter() < ends_at and len(costs) != workload.max_operations:
        costs.append(operate())
    if workload.is_write:
        service.wait_until_replicated()
    latencies, client_cpu = zip(*costs, strict=True)
    return Cost(median(latencies), (cpu_of(service) - before + sum(client_cpu)) / len(costs))


def medians(runs: Sequence[Figures]) -> Figures:
    """Returns the median of each figure over the runs, but the sums of `errors` and `operations_by_port`."""
    *columns, errors, operations_by_port = zip(*runs, strict=True)
    return Figures(*map(median, columns), sum(errors), tuple(map(sum, zip(*operations_by_port, strict=True))))


def measure_runs(service: Service, workload: Workload, load: Load, runs: int, seconds: float) -> Figures:
    """Returns the median figures of several runs, after an unmeasured one."""
    measure(service, workload, load, min(seconds, WARM_UP_SECONDS))
    return medians([measure(service, workload, load, seconds) for _ in range(runs)])
