"""Eight nodes keep their guarantees under overlapping faults: partitions, packet loss, delays, pauses, kills, restarts
and clock steps.

As in a Jepsen test, clients write and read while a nemesis injects faults. Then the faults are healed, the nodes must
converge, and a checker compares the recorded history with what the nodes have. They have so little room that they evict
entries of memcached clients.

`CHAOS_SECONDS` sets the duration and `CHAOS_SEED` the faults. The same seed gives the same faults, but timing depends
on the machine. A long run is split into runs of three minutes, each with the next seed, a new cluster and history.
"""

import math
import os
import time
from collections import Counter
from pathlib import Path

import pytest

from gossip.store.entries.attributes import expiry_of
from tests.support.netns.network import Network, iptables_or_skip
from tests.system.chaos.checker import Replay, check
from tests.system.chaos.cluster import Cluster
from tests.system.chaos.delay_proxy import DelayProxies
from tests.system.chaos.history import Add, CacheRead, CacheWrite, Contents, History, Read, Snapshot, Write
from tests.system.chaos.nemesis import MAX_SECONDS, QUIET_PERIOD, Nemesis, schedule
from tests.system.chaos.workload import COUNTERS, MEMCACHED_PORT, clients

pytestmark = pytest.mark.alone

HOSTS = 8
SECONDS = float(os.environ.get("CHAOS_SECONDS") or 40)
SEED = int(os.environ.get("CHAOS_SEED") or 1)
SECONDS_PER_RUN = 180.0
MAX_RUNS_PER_SEED = 4
"""Clients do less in a run on a slow machine, so the test adds runs until the checker has seen enough work."""

ROOM_PER_SECOND = 25_000
"""Bytes in the map for each second of a run: enough for all that is written over HTTP, but not for the cache."""

CONVERGENCE_SECONDS = 60.0
"""Failed peers are tried rarely for 30 s, so convergence may take that long."""
EXPIRY_SECONDS = 20.0
"""All expiring values are gone after this time, although clocks were ahead."""
MAX_VIOLATIONS_SHOWN = 20

totals: Counter[str] = Counter()
"""Statistics of all runs so far."""


@pytest.mark.parametrize("number", range(math.ceil(SECONDS / SECONDS_PER_RUN)))
def test_guarantees_hold_under_faults(tmp_path_factory: pytest.TempPathFactory, number: int) -> None:
    iptables_or_skip()
    seed, duration = SEED + number, min(SECONDS_PER_RUN, SECONDS - number * SECONDS_PER_RUN)
    work: Counter[str] = Counter()
    for _ in range(MAX_RUNS_PER_SEED):
        work += run_and_check(tmp_path_factory.mktemp("chaos"), seed, duration)
        if is_enough_work(work, duration):
            break
    assert is_enough_work(work, duration), work
    assert 0 < work["writes with unknown outcome"] < 2 * work["writes acknowledged"]


def run_and_check(folder: Path, seed: int, duration: float) -> Counter[str]:
    """Inject a seed's faults into a new cluster, and fail on any violation. Return the run's statistics."""
    history: History = []
    with Network(folder, HOSTS) as network, DelayProxies(network, range(HOSTS)) as delays:
        network.dns.run(hosts=network.records(*range(HOSTS)))
        room = int(ROOM_PER_SECOND * duration)
        settings = {"MEMCACHED_PORT": str(MEMCACHED_PORT), "MAX_STORE_BYTES": str(room)}
        cluster = Cluster(network, folder, HOSTS, history, settings)
        for host in cluster.hosts:
            cluster.start(host)
        nemesis = Nemesis(network, cluster, delays)
        try:
            with clients(network, cluster, history, seed):
                nemesis.run(schedule(seed, duration, HOSTS), duration)
            seconds = wait_for_convergence(cluster)
            cluster.read_counters(COUNTERS)
            contents, evictions = final_contents(cluster), cluster.evictions()
        finally:
            save_logs(folder, cluster, history, nemesis)
    violations = check(history, contents)
    run = statistics(history, contents) + Counter({"evictions": evictions})
    totals.update(nemesis.injected + run)
    report = [
        *nemesis.log,
        f"seed {seed}, {duration:g} s; all nodes converged {seconds:.1f} s after the last fault",
        "so far: " + ", ".join(f"{name} {count:,}" for name, count in totals.items()),
        *violations[:MAX_VIOLATIONS_SHOWN],
    ]
    print("", *report, sep="\n")
    assert not violations, "\n".join([f"{len(violations)} violations; logs and history are in {folder}", *report])
    assert not [run.log for run in cluster.runs if "Traceback" in run.log]
    assert {*nemesis.injected} == {*MAX_SECONDS, QUIET_PERIOD}
    return run


def wait_for_convergence(cluster: Cluster) -> float:
    """Wait until all nodes have the same entries. Return the number of seconds."""
    start = time.monotonic()
    while not cluster.has_converged() and time.monotonic() < start + CONVERGENCE_SECONDS:
        time.sleep(0.05)
    return time.monotonic() - start


def final_contents(cluster: Cluster) -> Contents:
    """Return what the nodes have once the last values have expired.

    The nodes are read one after the other, and may note the use of a cache entry in between. Then they are read again.
    """
    deadline = time.monotonic() + EXPIRY_SECONDS
    while not is_final(contents := cluster.contents()) and time.monotonic() < deadline:
        time.sleep(0.5)
    return contents


def is_final(contents: Contents) -> bool:
    first, *others = contents.values()
    expiring = any(expiry_of(entry.attributes) and entry.value is not None for entry in first.values())
    return not expiring and all(entries == first for entries in others)


def statistics(history: History, contents: Contents) -> Counter[str]:
    replay = Replay(history)
    requests = [event for event in history if isinstance(event, Write | Add)]
    acknowledged = [request for request in requests if request.acknowledged]
    writes = [request for request in acknowledged if isinstance(request, Write)]
    final_keys = {key for entries in contents.values() for key in entries}
    return Counter(
        {
            "writes acknowledged": len(acknowledged),
            "confirmed by one peer": sum(request.confirmed == 1 for request in acknowledged),
            "confirmed by two or more": sum(request.confirmed > 1 for request in acknowledged),
            "deletes": sum(write.value is None for write in writes),
            "expiring values": sum(write.expires for write in writes),
            "additions": len(acknowledged) - len(writes),
            "writes with unknown outcome": len(requests) - len(acknowledged),
            "cache writes": sum(isinstance(event, CacheWrite) for event in history),
            "cache hits": sum(isinstance(event, CacheRead) for event in history),
            "reads": sum(isinstance(event, Read) for event in history),
            "snapshots": sum(isinstance(event, Snapshot) for event in history),
            "processes ended": len(replay.successors),
            "with a living successor": sum(replay.living_successor(one) is not None for one in replay.successors),
            "keys that had to survive": len(replay.survivors()),
            "keys lost with the killed processes that had them": len({write.key for write in writes} - final_keys),
        }
    )


def is_enough_work(work: Counter[str], duration: float) -> bool:
    """Whether enough has happened for the checker's result to mean something."""
    acknowledged = work["writes acknowledged"]
    confirmed = work["confirmed by one peer"], work["confirmed by two or more"]
    rarest = min(*confirmed, acknowledged - sum(confirmed), work["cache hits"], work["evictions"])
    return acknowledged > 5 * duration and rarest > duration / 2 and work["keys that had to survive"] > 100


def save_logs(folder: Path, cluster: Cluster, history: History, nemesis: Nemesis) -> None:
    """Save what is needed to analyse a failure."""
    for number, run in enumerate(cluster.runs):
        (folder / f"node-{number}-at-host-{run.host}.log").write_text(run.log)
    (folder / "history").write_text("".join(f"{str(event)[:200]}\n" for event in history))
    (folder / "faults").write_text("".join(f"{line}\n" for line in nemesis.log))
