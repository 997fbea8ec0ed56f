"""A pod that was alone for longer than tombstones last keeps its map, also beside the previous release."""

import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from threading import Event

import pytest
import requests

from tests.support.cluster import have_equal_stores, peers_flag
from tests.support.commands import doctor
from tests.support.gate import Gate
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.releases import PREVIOUS_RELEASE, check_out

pytestmark = pytest.mark.independent

KEYS = 300
TOMBSTONE_SECONDS = 10
GRACE_SECONDS = 7.5
VERDICT = "it was out of sync for"


class Pods(ExitStack):
    """Starts nodes as the installs do, but with short-lived tombstones."""

    def __init__(self, folder, tmp_path_factory):
        super().__init__()
        (folder / "secret").write_text("a secret that all pods share")
        self.flags = [f"--peer-secret-file={folder}/secret", f"--tombstone-ttl={TOMBSTONE_SECONDS}"]
        self.ports = free_ports(6)
        self._roots = {"new": ROOT, "old": check_out(PREVIOUS_RELEASE, tmp_path_factory)}

    def start(self, number, release="new", peers=None):
        flags = *self.flags, "--bootstrap-policy=strict", "--wait-for-successor=on", peers_flag(peers or self.ports)
        return self.enter_context(RunningNode(*flags, peer_port=self.ports[number], root=self._roots[release]))

    def start_lone_pod(self, release, peers=None):
        """Returns the pod 0, with the map. Its only peer stopped longer ago than tombstones last."""
        lone, former = self.start(0, release, peers), self.start(1, release)
        wait_until(lambda: lone.is_ready() and former.is_ready())
        write_keys(lone)
        wait_until(lambda: have_equal_stores([lone, former], KEYS)() and former.stats()["nInSyncs"] != "0")
        stop(former)
        assert lone.put("deleted", b"1") == 201
        assert requests.delete(f"{lone.url}/map/deleted", timeout=10).status_code == 204
        wait_until(lambda: lone.stats()["tombstoneBytes"] == "0", what="tombstone GC")
        return lone


@pytest.fixture
def pods(tmp_path, tmp_path_factory):
    with Pods(tmp_path, tmp_path_factory) as started:
        yield started


def write_keys(node, count=KEYS):
    for start in range(0, count, 1000):
        numbers = range(start, min(count, start + 1000))
        values = {f"key-{number}": {"value": random.Random(number).randbytes(20).hex()} for number in numbers}
        assert requests.post(f"{node.url}/map", json=values, timeout=60).ok


@contextmanager
def busy(node):
    """Overwrites a key all the time, so that the node's fingerprint seldom equals a peer's."""
    is_over = Event()

    def overwrite():
        while not is_over.wait(0.005):
            assert node.put("key-0", b"1") == 204

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(overwrite)
        try:
            yield
        finally:
            is_over.set()
        writer.result()


def stop(node):
    node.process.terminate()
    assert node.process.wait(60) == 0


def watch(nodes, seconds, keys=KEYS):
    """Checks for this long that the nodes stay ready with all keys."""
    end = time.monotonic() + seconds

    def has_ended():
        assert [(stats["entries"], stats["notReadyBecause"]) for stats in map(RunningNode.stats, nodes)] == [
            (str(keys), "")
        ] * len(nodes)
        return time.monotonic() > end

    wait_until(has_ended, seconds + 30, pause=0.2)


@pytest.mark.parametrize("release", ["new", "old"])
def test_new_pods_that_cannot_copy_the_map_leave_it_alone(pods, release):
    gate = pods.enter_context(Gate())
    routes = [gate.proxy(port) for port in pods.ports]
    lone = pods.start_lone_pod(release, peers=routes[1:])
    gate.max_bytes = 1400
    new = [pods.start(number, peers=[routes[0], *pods.ports[2:]]) for number in (2, 3)]
    watch([lone], GRACE_SECONDS + 2)
    new.append(pods.start(4, peers=[routes[0], *pods.ports[2:]]))  # it syncs with the others, which have stopped that
    watch([lone], GRACE_SECONDS)
    assert [pod.is_ready() for pod in new] == [False, False, False]
    gate.max_bytes = 2**16
    wait_until(lambda: all(pod.is_ready() for pod in new))
    watch([lone, *new], 2)


@pytest.mark.parametrize(("before", "after"), [("new", "new"), ("old", "new"), ("new", "old")])
def test_no_pod_turns_stale_after_a_scale_up(pods, before, after):
    lone, new = pods.start_lone_pod(before), []
    with busy(lone):
        for number in (2, 3, 4):
            new.append(pods.start(number, after))
            wait_until(new[-1].is_ready)
    wait_until(have_equal_stores([lone, *new], KEYS))
    watch([lone, *new], 2)
    received = [pod.stats()["nEntriesIn"] for pod in (lone, *new)]
    watch([lone, *new], 2 * GRACE_SECONDS + 3)
    assert [pod.stats()["nEntriesIn"] for pod in (lone, *new)] == received
    assert [pod.log for pod in (lone, *new) if VERDICT in pod.log] == []


def test_each_successor_of_a_lone_pod_copies_the_map_once(pods):
    pod = pods.start_lone_pod("old")
    for number, release in enumerate(["new", "new", "old", "new"], 2):
        pod.process.terminate()
        successor = pods.start(number, release)
        assert (pod.process.wait(60), "handed over" in pod.log) == (0, True)
        wait_until(successor.is_ready)
        received = successor.stats()["nEntriesIn"]
        watch([successor], TOMBSTONE_SECONDS)
        assert (successor.stats()["nEntriesIn"], VERDICT in successor.log) == (received, False)
        pod = successor


@pytest.mark.parametrize(("cut_off", "other"), [("new", "new"), ("old", "new"), ("new", "old")])
def test_paused_pod_brings_no_deleted_key_back(pods, cut_off, other):
    paused, active = pods.start(0, cut_off), pods.start(1, other)
    wait_until(lambda: paused.is_ready() and active.is_ready())
    write_keys(active)
    wait_until(have_equal_stores([paused, active], KEYS))
    watch([paused, active], GRACE_SECONDS + 2)
    paused.process.send_signal(signal.SIGSTOP)
    wait_until(lambda: requests.put(f"{active.url}/map/key-1?wait=all", b"1", timeout=10).status_code == 202)
    assert requests.delete(f"{active.url}/map/key-0", timeout=10).status_code == 204
    wait_until(lambda: active.stats()["tombstoneBytes"] == "0", what="tombstone GC")
    paused.process.send_signal(signal.SIGCONT)
    wait_until(have_equal_stores([paused, active], KEYS - 1))
    wait_until(lambda: "removed keys" in paused.log)
    assert paused.log.count('msg="removed keys that its peers lack" keys=1 because="it was out of sync for') == 1
    report = doctor(*pods.flags, f"--client-port={paused.client_port}", f"--peer-port={paused.peer_port}")
    assert ["it has removed 1 key that its peers lack" in line for line in report.about("replica")] == [True]


def test_busy_pod_does_not_turn_stale_beside_a_job_that_it_cannot_call(pods):
    lone = pods.start_lone_pod("new", peers=pods.ports[:2])
    with busy(lone):
        wait_until(pods.start(2).is_ready)
        watch([lone], 2 * GRACE_SECONDS + 5)
    assert VERDICT not in lone.log


@pytest.mark.parametrize(("release", "then"), [("new", "serves"), ("new", "stops"), ("old", "gets a peer")])
def test_pod_keeps_its_map_if_its_peer_dies_after_a_needless_verdict(pods, release, then, is_full_run):
    gate, keys = pods.enter_context(Gate()), 20_000 if is_full_run else KEYS
    pods.flags.append("--stop-seconds=120")
    pod = pods.start(0, peers=[gate.proxy(pods.ports[1]), pods.ports[2]])
    peer = pods.start(1, release, peers=[gate.proxy(pods.ports[0])])
    wait_until(lambda: pod.is_ready() and peer.is_ready(), 120)
    write_keys(peer, keys)
    wait_until(have_equal_stores([pod, peer], keys), 120)
    watch([pod, peer], GRACE_SECONDS + 2, keys)
    gate.max_bytes = 0
    write_keys(peer)
    assert peer.put("temporary", b"1") == 201
    assert requests.delete(f"{peer.url}/map/temporary", timeout=10).status_code == 204
    wait_until(lambda: peer.stats()["tombstoneBytes"] == "0", what="tombstone GC")
    gate.max_bytes = 1400  # lets the verdict pass, but no comparison end
    wait_until(lambda: VERDICT in pod.log)
    peer.kill()
    if then == "stops":
        pod.process.terminate()
        wait_until(lambda: "waiting for a successor" in pod.log, 120)
    holder = pod if then == "serves" else pods.start(2)
    wait_until(holder.is_ready, 120)
    assert holder.stats()["entries"] == str(keys)


@pytest.mark.alone  # the pods must meet within the grace period
@pytest.mark.parametrize("others", ["new", pytest.param("old", marks=pytest.mark.release)])
def test_cut_off_pod_brings_no_deleted_key_back_through_a_new_pod(pods, others):
    gate = pods.enter_context(Gate())
    here, there = pods.ports[:2], pods.ports[2:4]
    from_here, from_there = [*here, *map(gate.proxy, there)], [*there, *map(gate.proxy, here)]
    cut_off, *rest = pods.start(0, peers=from_here), *(pods.start(number, others, from_there) for number in (2, 3))
    wait_until(lambda: all(pod.is_ready() for pod in (cut_off, *rest)))
    write_keys(rest[0])
    wait_until(have_equal_stores([cut_off, *rest], KEYS))
    watch([cut_off, *rest], GRACE_SECONDS + 2)
    gate.max_bytes = 0
    assert requests.delete(f"{rest[0].url}/map/key-0", timeout=10).status_code == 204
    wait_until(lambda: rest[0].stats()["tombstoneBytes"] == "0", what="tombstone GC")
    new = pods.start(1, peers=from_here)
    wait_until(have_equal_stores([cut_off, new], KEYS))
    gate.max_bytes = 2**16
    wait_until(have_equal_stores([cut_off, new, *rest], KEYS - 1))
