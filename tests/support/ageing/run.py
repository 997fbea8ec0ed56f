"""Runs workloads on three pods with a peer secret. Each hour, one pod is replaced; the first pod never is."""

import itertools
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.support.ageing.pod import Pod
from tests.support.ageing.workloads import Workload
from tests.support.clock import SteppedClock
from tests.support.cluster import are_in_sync
from tests.support.nodes import ROOT, wait_until
from tests.support.ports import free_ports
from tests.support.probes import resident

POLICIES = {
    "volatile-lru": {"EVICTION_POLICY": "volatile-lru"},
    "allkeys-lru": {"EVICTION_POLICY": "allkeys-lru"},
    "cache-prefixes": {"CACHE_PREFIXES": "cache:"},
}
PROBE = "probe:counter"
"""The counter whose increments are measured. Each pod increments it each hour."""
_TURN = 25
"""Number of INCRs of one key that are measured at a time."""
FOLDED_BYTES = 80
"""More than the size of a folded counter, and less than that of two shards."""


class Hour(NamedTuple):
    """The figures at the end of an hour, just after a new node has copied the map."""

    old_memory: int
    """Bytes of the oldest node, by the run's measure."""
    new_memory: int
    old_handles: int
    """Number of the oldest node's file descriptors and threads."""
    keys: int
    map_bytes: int
    """Size of the map, with its tombstones."""
    entries_per_increment: float
    """The entries that the nodes send for an INCR, which its CPU time follows."""
    cpu_per_increment: float
    """CPU time of all nodes for an INCR of a lasting counter, as a multiple of that for a new counter."""


class AgeingCluster:
    """The pods. Leaving the `with` block kills them."""

    def __init__(self, folder: Path, workloads: Sequence[Workload], policy: str, root: Path = ROOT) -> None:
        """`folder` is for temporary files, and `root` has the nodes' code."""
        self._workloads, self._root, self._ports = workloads, root, free_ports(3)
        self._folds = (root / "gossip/atomic/folding.py").exists()
        self._clock = SteppedClock(folder / "clock")
        (folder / "secret").write_text("a secret that only these three pods know")
        self._environ = {
            **self._clock.environ,
            "PEERS": ",".join(f"127.0.0.1:{port}" for port in self._ports),
            "PEER_SECRET_FILE": str(folder / "secret"),
            "GOSSIP_INTERVAL": "0.2",
            "TOMBSTONE_TTL": str(4 * 3600),  # so that the tombstones level off within the first hours
            **POLICIES[policy],
            "MAX_STORE_BYTES": str(max(workload.store_bytes for workload in workloads)),
        }
        self._names = (f"pod-{number}" for number in itertools.count())
        self.pods: list[Pod] = []

    def __enter__(self) -> AgeingCluster:
        return self

    def __exit__(self, *_: object) -> None:
        for pod in self.pods:
            pod.close()

    def age(
        self, hours: int, memory: Callable[[Pod], int] = lambda pod: resident(pod.pid), increments: int = _TURN
    ) -> Iterator[Hour]:
        """Starts the pods, and yields the figures of each hour. `increments` is the number of measured INCRs."""
        for port in self._ports:
            self.pods.append(self._start(port))
        self._settle()
        for hour in range(hours):
            for workload in self._workloads:
                workload.run_hour(hour, self.pods)
            entries, cpu = self._measure_increments(increments)
            new = self._replace(1 + hour % 2, is_killed=hour % 3 == 2)
            if self._folds and hour % 4 == 3:  # the counters now have the shards of four former pods
                self._await_folds()
            old, stats = self.pods[0], self.pods[0].node.stats()
            size = int(stats["entries"]), int(stats["bytes"])
            yield Hour(memory(old), memory(new), old.handles(), *size, entries, cpu)
            for workload in self._workloads:
                workload.check(self.pods)
            self._clock.set(ahead=3600 * (hour + 1))
            self._settle()

    def _start(self, port: int) -> Pod:
        return Pod(next(self._names), self._root, port, self._environ)

    def _replace(self, index: int, is_killed: bool) -> Pod:
        self._settle()  # a pod that is killed takes with it the writes that didn't wait
        if not is_killed:
            self.pods[index].node.process.terminate()
            self.pods[index].node.process.wait(60)
        self.pods[index].close()
        self.pods[index] = self._start(self._ports[index])
        self._settle()
        return self.pods[index]

    def _settle(self) -> None:
        nodes = [pod.node for pod in self.pods]

        def is_settled() -> bool:
            acked = self.pods[0].redis.pipeline([("SET", "probe:acks", 1), ("WAIT", 2, 1000)])[-1] == 2
            return acked and len({node.stats()["fingerprint"] for node in nodes}) == 1

        wait_until(lambda: all(node.is_ready() for node in nodes) and are_in_sync(nodes), 120, "ready pods")
        wait_until(is_settled, 120, "pods in sync")

    def _await_folds(self) -> None:
        pod = self.pods[0]
        commands = [("MEMORY", "USAGE", key) for workload in self._workloads for key in workload.counters]

        def are_folded() -> bool:
            return max([pod.probes.ask("MEMORY", "USAGE", PROBE), *pod.redis.pipeline(commands)]) <= FOLDED_BYTES

        wait_until(are_folded, 120, "folded counters", pause=0.2)
        self._settle()

    def _measure_increments(self, count: int) -> tuple[float, float]:
        """Returns the entries that an INCR of the probe sends, and its CPU time over that of a new counter's INCR."""

        def totals() -> tuple[int, float]:
            seconds = sum(pod.cpu_seconds() for pod in self.pods)
            return sum(int(pod.node.stats()["nEntriesOut"]) for pod in self.pods), seconds

        redis = self.pods[0].probes
        for pod in self.pods:
            pod.probes.ask("INCR", PROBE)
        self._settle()
        entries, seconds = Counter[str](), Counter[str]()
        for key in (PROBE, "probe:new") * (count // _TURN):  # in turns, because the machine's speed varies
            before = totals()
            for _ in range(_TURN):
                redis.ask("INCR", key)
            after = totals()
            entries[key] += after[0] - before[0]
            seconds[key] += after[1] - before[1]
        redis.ask("DEL", "probe:new")
        return entries[PROBE] / count, seconds[PROBE] / seconds["probe:new"]
