"""Pauses and wrong clocks cost a pod no key, also beside earlier releases. Days pass by steps of the clocks."""

import signal
from contextlib import ExitStack

import pytest
import requests

from tests.support.clock import SteppedClock
from tests.support.cluster import have_equal_stores, peers_flag
from tests.support.gate import Gate
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.releases import check_out

pytestmark = pytest.mark.independent

HOUR, DAY = 3600, 86400
SESSIONS = [f"session-{number}" for number in range(20)]


class Pods(ExitStack):
    """Starts up to three nodes as the installs do. Each has its own clock, and a gate lies between the first two."""

    def __init__(self, folder, tmp_path_factory):
        super().__init__()
        self._secret, self._tmp_path_factory = folder / "secret", tmp_path_factory
        self._secret.write_text("a secret that all pods share")
        self._ports, self.gate = free_ports(3), self.enter_context(Gate())
        self.clocks = [SteppedClock(folder / f"clock-{number}") for number in range(3)]

    def start(self, number, release="new"):
        peers = [self.gate.proxy(self._ports[1 - number]), self._ports[2]] if number < 2 else self._ports
        node = RunningNode(
            *(f"--peer-secret-file={self._secret}", "--bootstrap-policy=strict", "--wait-for-successor=on"),
            *("--stop-seconds=120", peers_flag(peers)),
            environ=self.clocks[number].environ,
            peer_port=self._ports[number],
            root=ROOT if release == "new" else check_out(release, self._tmp_path_factory),
        )
        return self.enter_context(node)

    def start_pair(self, release, values):
        """Returns a pod of this release, and its peer, which has written the values."""
        pair = self.start(0), self.start(1, release)
        wait_until(lambda: all(pod.is_ready() for pod in pair), 120)
        write(pair[1], values)
        wait_until(have_equal_stores(pair, len(values)), 120)
        syncs = [int(pod.stats()["nInSyncs"]) for pod in pair]
        wait_until(lambda: all(int(pod.stats()["nInSyncs"]) > had + 1 for pod, had in zip(pair, syncs, strict=True)))
        return pair

    def set_clocks(self, ahead):
        for clock in self.clocks:
            clock.set(ahead)


@pytest.fixture
def pods(tmp_path, tmp_path_factory):
    with Pods(tmp_path, tmp_path_factory) as started:
        yield started


def write(node, values):
    items = [*values.items()]
    for start in range(0, len(items), 1000):
        assert requests.post(f"{node.url}/map", json=dict(items[start : start + 1000]), timeout=60).ok


def sessions(ttl):
    return {key: {"value": "v", "ttl": ttl} for key in SESSIONS}


def count_sessions(node):
    return len((node.get(*SESSIONS) or b"").splitlines())


def delete(node, key):
    assert requests.delete(f"{node.url}/map/{key}", timeout=10).status_code == 204


@pytest.mark.parametrize("release", ["new", "0.12.0"])
def test_pod_that_was_paused_over_a_weekend_ends_no_session(pods, release):
    serving, paused = pods.start_pair(release, sessions(DAY) | {"token": {"value": "v"}})
    paused.process.send_signal(signal.SIGSTOP)
    pods.gate.max_bytes = 0
    delete(serving, "token")
    for hours in (20, 40, 60):
        pods.set_clocks(hours * HOUR)
        for key in SESSIONS:
            assert requests.post(f"{serving.url}/renew?k={key}&ttl={DAY}", timeout=10).ok
    wait_until(lambda: serving.stats()["tombstoneBytes"] == "0", what="tombstone GC")
    paused.process.send_signal(signal.SIGCONT)
    pods.gate.max_bytes = 2**16
    wait_until(lambda: count_sessions(paused) == count_sessions(serving) == 20)
    if release == "new":  # a pod of 0.12 takes its expired sessions for later deletes, and prevails
        wait_until(have_equal_stores([serving, paused], 20))


@pytest.mark.parametrize("release", ["new", "0.12.0", "0.11.0"])
def test_peer_whose_clock_was_two_days_ahead_ends_no_session(pods, release):
    pod, peer = pods.start_pair(release, sessions(HOUR) | {"token": {"value": "v"}})
    delete(peer, "token")
    wait_until(lambda: pod.get("token") is None)
    pods.clocks[1].set(2 * DAY)
    wait_until(lambda: peer.stats()["entries"] == peer.stats()["tombstoneBytes"] == "0")
    pods.set_clocks(300)
    wait_until(lambda: count_sessions(peer) == count_sessions(pod) == 20, 120)


def test_rollout_keeps_the_sessions_from_after_a_clocks_correction(pods):
    pod = pods.start(0)
    pods.clocks[0].set(2 * HOUR)
    assert pod.put("ahead", b"v") == 201
    pods.set_clocks(HOUR / 2)
    write(pod, sessions(HOUR))
    successor = pods.start(2)
    wait_until(lambda: successor.get("ahead") and count_sessions(successor) == 20, 120)
