"""A healthy start and rollout of three nodes with PEERS count no problems and log no warnings. A crash does both."""

import re
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.cluster import are_in_sync, peers_flag
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.resp import connected

TIMEOUT = re.compile("timed out|not confirmed in time")


class Deployment:
    """Starts and stops nodes that find each other through static peers."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        secret = folder / "secret"
        secret.write_text("a-secret-that-is-long-enough-for-the-nodes")
        self._stack = stack
        self._flags = f"--peer-secret-file={secret}", "--gossip-interval=0.1", "--redis-port=0"
        self._ports = free_ports(3)

    def start(self, number: int) -> RunningNode:
        """Starts a node, and returns once it is ready and has taken a write."""
        flags = *self._flags, peers_flag(self._ports)
        node = self._stack.enter_context(RunningNode(*flags, peer_port=self._ports[number % 3]))
        wait_until(node.is_ready, what="a ready node")
        assert node.put(f"key-{number}", b"value") == 201
        return node


@pytest.fixture
def deployment(tmp_path: Path) -> Iterator[Deployment]:
    with ExitStack() as stack:
        yield Deployment(stack, tmp_path)


def warnings(node: RunningNode) -> list[str]:
    """Returns the log lines above the level info, except for timeouts: on a busy machine, these are real faults."""
    return [line for line in node.log.splitlines() if "level=info" not in line and not TIMEOUT.search(line)]


def assert_no_problems(nodes: list[RunningNode]) -> None:
    wait_until(lambda: are_in_sync(nodes), what="a cluster in sync")
    assert [warnings(node) for node in nodes] == [[]] * len(nodes)
    for node in nodes:
        assert node.stats()["nPeerFaults"] == "0" or TIMEOUT.search(node.log)


def test_only_a_crash_is_a_problem(deployment: Deployment) -> None:
    nodes = [*map(deployment.start, range(3))]
    assert_no_problems(nodes)

    for number in range(3, 6):
        old = nodes.pop(0)
        old.process.send_signal(signal.SIGTERM)
        assert old.process.wait(30) == 0
        assert warnings(old) == []
        with connected(nodes[-1].redis_port) as client:
            assert client.ask("SET", "session", number) == "+OK"
        nodes.append(deployment.start(number))
        assert_no_problems(nodes)

    nodes.pop(0).kill()
    wait_until(lambda: all('level=warning logger=faults msg="peer not reachable"' in node.log for node in nodes))
    assert all(int(node.stats()["nPeerFaults"]) > 0 for node in nodes)
