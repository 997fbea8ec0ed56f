"""The nemesis: draws a schedule of faults from a seed, and injects and heals them, several at a time."""

import random
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from typing import NamedTuple

from tests.support.netns.network import Network
from tests.system.chaos.cluster import Cluster
from tests.system.chaos.delay_proxy import DelayProxies

PARTITION = "partition"
ONE_WAY_PARTITION = "one-way partition"
PACKET_LOSS = "packet loss"
DELAY = "delay"
PAUSE = "pause"
KILL = "kill"
ROLLING_RESTART = "rolling restart"
SIMULTANEOUS_STOPS = "simultaneous stops"
CLOCK_STEP = "clock step"
QUIET_PERIOD = "quiet period"

MAX_SECONDS = {
    PARTITION: 5.0,
    ONE_WAY_PARTITION: 5.0,
    PACKET_LOSS: 8.0,
    DELAY: 8.0,
    PAUSE: 3.0,
    KILL: 2.0,
    ROLLING_RESTART: 1.0,
    SIMULTANEOUS_STOPS: 1.0,
    CLOCK_STEP: 10.0,
}
"""The longest duration of each fault. For a kill or a stop, it is the time until the node starts again."""

FAULT_INTERVAL = 0.6
"""Average seconds between the beginnings of two faults."""
QUIET_SECONDS = 4.0
"""Everything written before a quiet period is replicated to all nodes when it ends."""
MAX_CLOCK_STEP = 10.0
LOST_PACKETS = 0.2
MAX_CONCURRENT_FAULTS = 32

Groups = tuple[tuple[int, ...], ...]
Rules = dict[int, list[str]]
"""For each host, the packets that it drops, as iptables matches."""


class Fault(NamedTuple):
    """A scheduled fault."""

    at: float
    """Seconds from the beginning of the run."""
    seconds: float
    kind: str
    groups: Groups
    """The hosts: the two sides of a partition; for a one-way partition, the receivers and the senders that they don't
    hear; none for a quiet period; one group for all others."""
    clock_step: float = 0.0
    """Seconds that the clock is ahead while the fault lasts."""

    def __str__(self) -> str:
        groups = " | ".join(" ".join(map(str, group)) for group in self.groups)
        step = f" by {self.clock_step:+.1f} s" if self.clock_step else ""
        hosts = f" of {groups}" if groups else ""
        return f"{self.kind}{hosts}{step} for {self.seconds:.1f} s"


def schedule(seed: int, seconds: float, hosts: int) -> list[Fault]:
    """Draw the faults of a run, in order.

    Each turn has all kinds of faults in random order. A quiet period precedes every third turn, and a kill follows it.
    """
    rng = random.Random(seed)
    faults: list[Fault] = []
    kinds: list[str] = []
    turns = 0
    at = rng.uniform(0, 2 * FAULT_INTERVAL)
    while at < seconds:
        if not kinds:
            kinds = rng.sample([*MAX_SECONDS], len(MAX_SECONDS))
            turns += 1
            if turns % 3 == 0:
                faults.append(Fault(at, QUIET_SECONDS, QUIET_PERIOD, ()))
                at += QUIET_SECONDS
                kinds.append(KILL)
        kind = kinds.pop()
        clock_step = rng.uniform(-MAX_CLOCK_STEP, MAX_CLOCK_STEP) if kind == CLOCK_STEP else 0.0
        duration = rng.uniform(0.1, 1) * MAX_SECONDS[kind]
        faults.append(Fault(at, duration, kind, _draw_groups(kind, hosts, rng), clock_step))
        at += rng.uniform(0, 2 * FAULT_INTERVAL)
    return faults


def _draw_groups(kind: str, hosts: int, rng: random.Random) -> Groups:
    order = rng.sample(range(hosts), hosts)
    if kind in (PARTITION, ONE_WAY_PARTITION):
        middle = rng.randint(1, hosts - 1)
        end = rng.randint(middle + 1, hosts) if kind == ONE_WAY_PARTITION else hosts
        return tuple(order[:middle]), tuple(order[middle:end])
    most = {PACKET_LOSS: hosts, DELAY: hosts, ROLLING_RESTART: hosts, SIMULTANEOUS_STOPS: 4}.get(kind, 1)
    return (tuple(order[: rng.randint(1, most)]),)


class Nemesis:
    """Injects the faults of a schedule, and heals them."""

    def __init__(self, network: Network, cluster: Cluster, delays: DelayProxies) -> None:
        self.log: list[str] = []
        self.injected: Counter[str] = Counter()
        self._network = network
        self._cluster = cluster
        self._delays = delays
        self._start = time.monotonic()
        self._heal = threading.Event()
        self._lock = threading.Lock()
        self._rules: list[Rules] = []
        """The packet filters that are in force, under the lock."""
        self._injectors = {
            PARTITION: self._partition,
            ONE_WAY_PARTITION: self._partition_one_way,
            PACKET_LOSS: self._lose_packets,
            DELAY: self._delay,
            PAUSE: self._pause,
            KILL: self._kill,
            ROLLING_RESTART: self._restart_in_turn,
            SIMULTANEOUS_STOPS: self._restart_together,
            CLOCK_STEP: self._step_clock,
        }

    def run(self, faults: list[Fault], seconds: float) -> None:
        """Inject the faults on time. After this many seconds, heal those that are left."""
        with ThreadPoolExecutor(MAX_CONCURRENT_FAULTS, "fault") as pool:
            running: list[Future[None]] = []
            for fault in faults:
                self._sleep_until(fault.at)
                if fault.kind == QUIET_PERIOD:
                    self._heal_all(running)
                    self._note(str(fault))
                    self._cluster.stay_quiet(fault.seconds)
                    self.injected[QUIET_PERIOD] += 1
                else:
                    running.append(pool.submit(self._inject, fault))
            self._sleep_until(seconds)
            for host in self._cluster.hosts:
                self._cluster.take_snapshot(host)
            self._heal_all(running)

    def _heal_all(self, running: list[Future[None]]) -> None:
        self._heal.set()
        for fault in running:
            fault.result()
        running.clear()
        self._heal.clear()
        self._note("all faults are healed")

    def _sleep_until(self, seconds: float) -> None:
        time.sleep(max(0.0, self._start + seconds - time.monotonic()))

    def _note(self, text: str) -> None:
        self.log.append(f"{time.monotonic() - self._start:6.1f} s: {text}")

    def _inject(self, fault: Fault) -> None:
        self._injectors[fault.kind](fault)
        self.injected[fault.kind] += 1

    def _wait(self, fault: Fault) -> None:
        """Wait while the fault is in force."""
        self._note(str(fault))
        self._heal.wait(fault.seconds)

    def _partition(self, fault: Fault) -> None:
        one, other = fault.groups
        with self._dropping({**self._packets(other, to=one), **self._packets(one, to=other)}):
            self._wait(fault)

    def _partition_one_way(self, fault: Fault) -> None:
        receivers, senders = fault.groups
        with self._dropping(self._packets(senders, to=receivers)):
            self._wait(fault)

    def _lose_packets(self, fault: Fault) -> None:
        (hosts,) = fault.groups
        at_random = f"-m statistic --mode random --probability {LOST_PACKETS}"
        with self._dropping(self._packets(tuple(self._cluster.hosts), to=hosts, match=at_random)):
            self._wait(fault)

    def _delay(self, fault: Fault) -> None:
        (hosts,) = fault.groups
        with self._delays.delay(hosts):
            self._wait(fault)

    def _pause(self, fault: Fault) -> None:
        ((host,),) = fault.groups
        with self._cluster.locks[host]:
            self._cluster.pause(host)
            self._wait(fault)
            self._cluster.resume(host)

    def _kill(self, fault: Fault) -> None:
        ((host,),) = fault.groups
        with self._cluster.locks[host]:
            self._cluster.kill(host)
            self._wait(fault)
            self._cluster.start(host)

    def _restart_in_turn(self, fault: Fault) -> None:
        (hosts,) = fault.groups
        for host in hosts:
            if not self._heal.is_set():
                self._restart(host, fault)

    def _restart_together(self, fault: Fault) -> None:
        (hosts,) = fault.groups
        with ThreadPoolExecutor(len(hosts), "stop") as pool:
            for restart in [pool.submit(self._restart, host, fault) for host in hosts]:
                restart.result()

    def _restart(self, host: int, fault: Fault) -> None:
        with self._cluster.locks[host]:
            self._note(f"{fault.kind}: {self._cluster.stop(host)}")
            self._heal.wait(fault.seconds)
            self._cluster.start(host)

    def _step_clock(self, fault: Fault) -> None:
        """When steps of one clock overlap, the last one counts, and the end of the first one ends them all."""
        ((host,),) = fault.groups
        self._cluster.set_clock(host, fault.clock_step)
        self._wait(fault)
        self._cluster.set_clock(host, 0.0)

    def _packets(self, senders: tuple[int, ...], to: tuple[int, ...], match: str = "") -> Rules:
        """Match packets between hosts. A host's own loopback traffic has other addresses."""
        return {host: [f"-s {self._network.address(sender)} {match}" for sender in senders] for host in to}

    @contextmanager
    def _dropping(self, rules: Rules) -> Iterator[None]:
        """Drop these packets until the end of the `with` block, besides those of other faults."""
        with self._lock:
            self._rules.append(rules)
            self._apply_filters(rules)
        try:
            yield
        finally:
            with self._lock:
                self._rules.remove(rules)
                self._apply_filters(rules)

    def _apply_filters(self, changed: Rules) -> None:
        for host in changed:
            self._network.drop(host, *(rule for rules in self._rules for rule in rules.get(host, [])))
