"""Histories stay linearizable while the packets of one pod are late by less than 0.75 s, also on idle links."""

import itertools
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from gossip.sync.push.links import IDLE_SECONDS
from tests.integration.atomic.linearizability.checker import check
from tests.integration.atomic.linearizability.history import History
from tests.integration.atomic.linearizability.recorder import record
from tests.integration.atomic.linearizability.verdict import assert_all_pass
from tests.integration.atomic.linearizability.workloads import WORKLOADS, plan, seeds_of
from tests.support.authority import Authority
from tests.support.netns.network import Network
from tests.support.nodes import wait_until
from tests.support.resp import Client, connected

pytestmark = pytest.mark.alone

HOSTS, LATE_HOST, REDIS_PORT = range(3), 2, 6379


class Pods:
    """Three nodes with default settings, of which one can have late packets."""

    def __init__(self, network: Network, environ: dict[str, str]) -> None:
        self._network = network
        network.add_latency(LATE_HOST, 0)
        network.dns.run(hosts=network.records(*HOSTS))
        environ = {"REDIS_PORT": str(REDIS_PORT), "GOSSIP_INTERVAL": "1", "CLUSTER_NAME": "one", **environ}
        self.nodes = [network.node(host, {**environ, "MY_POD_IP": network.address(host)}) for host in HOSTS]
        self.idle_since = 0.0

    def await_cluster(self) -> None:
        wait_until(lambda: [node.put_everywhere("key", b"v") for node in self.nodes] == [2, 2, 2], what="a cluster")
        self.idle_since = time.monotonic()

    def record_late(self, seed: int, late_seconds: float) -> History:
        """Records a history that begins as the packets begin to queue up."""
        hold = self._network.hold_packets(LATE_HOST, late_seconds)
        history = record(plan(seed), lambda: HOSTS, self._connect)
        hold.join()
        self.idle_since = time.monotonic()
        return history

    @contextmanager
    def _connect(self, host: int) -> Iterator[Client]:
        with self._network.at(host), connected(REDIS_PORT) as client:
            yield client


def test_histories_are_linearizable_with_a_secret_and_with_tls(tmp_path: Path, is_full_run: bool) -> None:
    """Both clusters run in one test, so that they share the time in which their links close."""
    (tmp_path / "secret").write_text("a secret that is long enough for the peers")
    authority = Authority(tmp_path / "authority")
    cert, key = authority.issue()
    settings = {
        "secret": {"PEER_SECRET_FILE": str(tmp_path / "secret")},
        "tls": {"PEER_TLS_CERT": cert, "PEER_TLS_KEY": key, "PEER_TLS_CA": authority.path("ca.crt")},
    }
    delays = (0.5, 0.35, 0.15, 0.1, 0.45) * 4 if is_full_run else (0.5, 0.35, 0.1)
    histories: dict[int, History] = {}
    # A plain write would keep its client waiting for the late pod, so the idle links get only atomic commands.
    idle_seeds, other_seeds = seeds_of("locks"), seeds_of(*WORKLOADS.keys() - {"locks"})
    with ExitStack() as stack:
        clusters = []
        for name, environ in settings.items():
            (tmp_path / name).with_suffix(".dns").mkdir()
            clusters.append(Pods(stack.enter_context(Network((tmp_path / name).with_suffix(".dns"), 3)), environ))
        for pods in clusters:
            pods.await_cluster()
        for late_seconds, pods in itertools.product(delays, clusters):
            time.sleep(max(0.0, pods.idle_since + IDLE_SECONDS + 0.2 - time.monotonic()))
            for seed, seconds in (next(idle_seeds), late_seconds), (next(other_seeds), 0.6 - late_seconds):
                histories[seed] = pods.record_late(seed, seconds)
        assert_all_pass(histories, check)
        for node in itertools.chain(*(pods.nodes for pods in clusters)):
            assert "went on without a pod" not in node.log
