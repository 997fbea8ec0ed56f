"""Pauses and wrong clocks cost a pod no key, also beside the previous release. Days pass by clock steps."""

import json
import signal
from contextlib import ExitStack

import pytest
import requests

from tests.support.clock import SteppedClock
from tests.support.cluster import have_equal_stores, peers_flag
from tests.support.gate import Gate
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.releases import PREVIOUS_RELEASE, check_out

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

    def start(self, number, release="new", *flags):
        peers = [self.gate.proxy(self._ports[1 - number]), self._ports[2]] if number < 2 else self._ports
        node = RunningNode(
            *(f"--peer-secret-file={self._secret}", "--bootstrap-policy=strict", "--wait-for-successor=on"),
            *("--stop-seconds=120", peers_flag(peers), *flags),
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
        await_syncs(pair)
        return pair

    def set_clocks(self, ahead):
        for clock in self.clocks:
            clock.set(ahead)


@pytest.fixture
def pods(tmp_path, tmp_path_factory):
    with Pods(tmp_path, tmp_path_factory) as started:
        yield started


def await_syncs(nodes):
    syncs = [int(node.stats()["nInSyncs"]) for node in nodes]
    wait_until(lambda: all(int(node.stats()["nInSyncs"]) > had + 1 for node, had in zip(nodes, syncs, strict=True)))


def renew(node, keys, ttl):
    for key in keys:
        assert requests.post(f"{node.url}/renew?k={key}&ttl={ttl}", timeout=10).ok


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


@pytest.mark.parametrize("release", ["new", PREVIOUS_RELEASE])
def test_pod_that_was_paused_over_a_weekend_ends_no_session(pods, release):
    serving, paused = pods.start_pair(release, sessions(DAY) | {"token": {"value": "v"}})
    paused.process.send_signal(signal.SIGSTOP)
    pods.gate.max_bytes = 0
    delete(serving, "token")
    for hours in (20, 40, 60):
        pods.set_clocks(hours * HOUR)
        renew(serving, SESSIONS, DAY)
    wait_until(lambda: serving.stats()["tombstoneBytes"] == "0", what="tombstone GC")
    paused.process.send_signal(signal.SIGCONT)
    pods.gate.max_bytes = 2**16
    wait_until(lambda: count_sessions(paused) == count_sessions(serving) == 20)
    wait_until(have_equal_stores([serving, paused], 20))


@pytest.mark.parametrize("release", ["new", PREVIOUS_RELEASE])
def test_pod_without_clients_ends_no_session_and_undoes_no_delete(pods, release, tmp_path):
    small, keys = "--max-store-bytes=64000", [f"session-{number}" for number in range(100)]  # the quotas are 62
    managed = seed_flag(tmp_path / "flags.json", "flags/kept", "flags/old"), "--managed-prefixes=flags/"
    serving, idle = pair = pods.start(0, release, small), pods.start(1, "new", small, *managed)
    wait_until(lambda: all(pod.is_ready() for pod in pair), 120)
    write(serving, {key: {"value": "v"} for key in [*keys, "token"]})
    renew(serving, keys, 600)
    wait_until(have_equal_stores(pair, 103))
    await_syncs(pair)
    pods.gate.max_bytes = 0
    delete(serving, "token")
    renew(serving, keys, DAY)
    seed_flag(tmp_path / "flags.json", "flags/kept", "flags/newer")  # a changed file is no client
    wait_until(lambda: idle.get("flags/old", "flags/newer") == b"flags/newer=on\n")
    pods.set_clocks(2400)
    wait_until(lambda: idle.stats()["entries"] == "3", what="the sessions' expiry")
    pods.gate.max_bytes = 2**16
    wait_until(have_equal_stores(pair, 102))
    assert [(len(pod.get(*keys).splitlines()), pod.get("token", "flags/old")) for pod in pair] == [(100, None)] * 2


def seed_flag(path, *keys):
    path.write_text(json.dumps(dict.fromkeys(keys, "on")))
    return f"--seed-file={path}"


def part_and_delete(pods, pair, key):
    """Makes the second pod of a pair stale: the first deletes a key, and drops its tombstone."""
    wait_until(lambda: all(pod.get(key) for pod in pair), 120)
    await_syncs(pair)
    pods.gate.max_bytes = 0
    delete(pair[0], key)
    pods.set_clocks(26 * HOUR)
    wait_until(lambda: pair[0].stats()["tombstoneBytes"] == "0", what="tombstone GC")


def test_stale_pod_does_not_add_a_deleted_key_again_from_its_seeds(pods, tmp_path):
    pair = pods.start(0), pods.start(1, "new", seed_flag(tmp_path / "old.json", "flags/kept", "flags/pruned"))
    part_and_delete(pods, pair, "flags/pruned")
    pods.gate.max_bytes = 2**16
    wait_until(lambda: "removed keys that its peers lack" in pair[1].log and pair[1].is_ready(), 120)
    assert [pod.get("flags/kept", "flags/pruned") for pod in pair] == [b"flags/kept=on\n"] * 2


def test_successor_of_a_stale_pod_keeps_its_new_seeds(pods, tmp_path):
    peer, stale = pods.start(0), pods.start(1)
    peer.put("deleted", b"v")
    part_and_delete(pods, (peer, stale), "deleted")
    peer.process.send_signal(signal.SIGSTOP)
    successor = pods.start(2, "new", seed_flag(tmp_path / "new.json", "flags/new"))
    wait_until(lambda: successor.stats()["entries"] == "2", what="the copy and the seed")
    stale.kill()
    peer.process.send_signal(signal.SIGCONT)
    wait_until(lambda: "removed keys that its peers lack" in successor.log and successor.is_ready())
    assert successor.get("flags/new", "deleted") == b"flags/new=on\n"


@pytest.mark.parametrize("release", ["new", PREVIOUS_RELEASE])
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
