"""The healthy pods answer as one Redis while another pod fails with their key reserved. No fallback is excused."""

import random
import signal
import time
from contextlib import contextmanager

import pytest

from tests.integration.atomic.linearizability.checker import check_strictly
from tests.integration.atomic.linearizability.history import Outcome
from tests.integration.atomic.linearizability.recorder import record
from tests.integration.atomic.linearizability.workloads import Plan, Request
from tests.support.netns.network import Network
from tests.support.nodes import wait_until
from tests.support.resp import connected

pytestmark = pytest.mark.alone

REDIS_PORT = 6379
HOLD_THE_KEY = "redis.call('GET', KEYS[1]) for _ = 1, 1e9 do end"


def cut_off(node, others) -> None:
    node.network.drop(node.host, "-i eth0")
    for other in others:
        node.network.drop(other.host, f"-s {node.network.address(node.host)}")


FAULTS = {
    "frozen": lambda node, _: node.process.send_signal(signal.SIGSTOP),
    "killed": lambda node, _: node.kill(),
    "cut off": cut_off,
}


def increments_and_deletes(clients: int) -> Plan:
    """Has no plain write, which would find the failed pod before the atomic commands do."""
    rng, commands = random.Random(1), [("INCR", "a")] * 4 + [("DEL", "a")]
    requests = [[Request(rng.uniform(0, 0.1), [rng.choice(commands)]) for _ in range(8)] for _ in range(clients)]
    return Plan("increments and deletes", requests, [("GET", "a")])


@pytest.mark.ordinary_cases("frozen-3", "cut off-5", "killed-3")
@pytest.mark.parametrize("pods", [3, 5])
@pytest.mark.parametrize("fault", FAULTS)
def test_healthy_pods_are_linearizable_while_one_pod_fails(fault, pods, tmp_path, is_full_run):
    @contextmanager
    def connect(host):
        with network.at(host), connected(REDIS_PORT) as client:
            yield client

    (tmp_path / "secret").write_text("a secret that is long enough for the peers")
    environ = {"REDIS_PORT": str(REDIS_PORT), "GOSSIP_INTERVAL": "1", "PEER_SECRET_FILE": str(tmp_path / "secret")}
    with Network(tmp_path, pods) as network:
        network.dns.run(hosts=network.records(*range(pods)))
        nodes = [network.node(host, environ) for host in range(pods)]
        wait_until(lambda: all(node.is_ready() and node.put_everywhere("key", b"v") == pods - 1 for node in nodes))
        *healthy, failing = nodes
        with connect(failing.host) as client:
            assert client.ask("EVAL", "return 1", 0) == 1  # starts the interpreter
            client.send([("EVAL", HOLD_THE_KEY, 1, "test:a")])
            time.sleep(0.1)
            FAULTS[fault](failing, healthy)
            hosts = [node.host for node in healthy]
            history = record(increments_and_deletes(2 * len(hosts)), lambda: hosts, connect, prefix="test:")
        logs = "".join(node.log for node in healthy)
    assert (violation := check_strictly(history)) is None, str(violation)
    assert {operation.outcome for operation in history} == {Outcome.ANSWERED}
    assert "ran without reserving" not in logs
    longest = max(operation.end - operation.start for operation in history)
    print(f"the longest reply took {longest:.0f} ms")
    assert longest <= 2500 or not is_full_run
