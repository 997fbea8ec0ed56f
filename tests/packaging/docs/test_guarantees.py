"""Each cell of the first table in docs/reference/guarantees.md#acks holds on three nodes with default settings.

A test is a column of the table, and its parameters are the rows. The nodes run in network namespaces. Each fault lasts
for seconds, so a fixture injects it once, makes the writes of all rows, and repairs it.
"""

import os
import re
import signal
from collections.abc import Iterator
from typing import NamedTuple

import pytest
import requests

from tests.packaging.docs.markdown import DOCS
from tests.support.cluster import cluster
from tests.support.netns.network import HostNode, Network, wait_for_entries
from tests.support.nodes import wait_until
from tests.support.resp import connected

ROWS = ["`0`", "a number", "`all`", "`majority`"]

PATIENT = 20
"""A timeout in seconds for writes that must be acked, also on a busy machine."""
BRIEF = 0.1
"""A timeout in seconds for writes that can't be acked."""


class Write(NamedTuple):
    """The outcome of an HTTP write."""

    is_acked: bool
    acks: int


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Network]:
    with Network(tmp_path_factory.mktemp("network"), hosts=3) as network:
        yield network


@pytest.fixture(scope="module")
def nodes(network: Network) -> list[HostNode]:
    network.dns.run(hosts=network.records(0, 1, 2))
    nodes = [network.node(host, {"GOSSIP_INTERVAL": "1", "REDIS_PORT": "6379"}) for host in range(3)]
    wait_for_cluster(nodes)
    return nodes


def wait_for_cluster(nodes: list[HostNode]) -> None:
    wait_until(lambda: all(node.is_ready() and node.put_and_wait("probe").peers == 2 for node in nodes), 60)


def write(node: HostNode, key: str, wait: str, timeout: float = PATIENT, value: bytes = b"value") -> Write:
    return Write(*node.put_and_wait(key, value, wait, timeout)[:2])


def test_every_row_and_column_of_the_table_is_tested() -> None:
    section = (DOCS / "reference/guarantees.md").read_text()
    table = re.search(r"^\| wait \|.*?\n\n", section, re.DOTALL | re.MULTILINE)
    assert table
    header, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table[0].strip().splitlines())
    assert header == ["wait", "normally", "beside a hung pod", "in a network partition"]
    assert [row[0] for row in rows] == ROWS


@pytest.mark.parametrize(("wait", "copies"), [("0", 1), ("1", 2), ("2", 3), ("all", 3), ("majority", 2)])
def test_normally(nodes: list[HostNode], wait: str, copies: int) -> None:
    wait_for_cluster(nodes)
    key = f"normal-{wait}"
    outcome = write(nodes[0], key, wait)
    assert outcome.is_acked
    assert outcome.acks >= copies - 1
    assert sum(node.get(key) is not None for node in nodes) >= copies
    wait_for_entries(nodes, {key: b"value"}, PATIENT)


def test_number_above_the_number_of_peers_is_never_acked(nodes: list[HostNode]) -> None:
    assert not write(nodes[0], "too-many", "3", BRIEF).is_acked


@pytest.fixture(scope="module")
def writes_beside_a_hung_pod(nodes: list[HostNode]) -> dict[str, Write]:
    """The outcomes of writes at the first node while the last node was stopped, by the name of the case."""
    wait_for_cluster(nodes)
    nodes[2].process.send_signal(signal.SIGSTOP)
    try:
        os.waitid(os.P_PID, nodes[2].process.pid, os.WSTOPPED | os.WNOWAIT)
        outcomes = {"all-at-first": write(nodes[0], "hung-all-at-first", "all", BRIEF)}
        for wait, timeout in (("2", BRIEF), ("0", PATIENT), ("1", PATIENT), ("majority", PATIENT), ("all", PATIENT)):
            outcomes[wait] = write(nodes[0], f"hung-{wait}", wait, timeout)
        return outcomes
    finally:
        nodes[2].process.send_signal(signal.SIGCONT)


@pytest.mark.parametrize(
    ("case", "is_acked", "acks"),
    [
        ("0", True, {0, 1}),
        ("1", True, {1}),
        ("2", False, {0, 1}),
        ("all-at-first", False, {0, 1}),
        ("all", True, {1}),
        ("majority", True, {1}),
    ],
)
def test_beside_a_hung_pod(nodes, writes_beside_a_hung_pod, case: str, is_acked: bool, acks: set[int]) -> None:
    assert writes_beside_a_hung_pod[case].is_acked is is_acked
    assert writes_beside_a_hung_pod[case].acks in acks
    wait_for_entries(nodes, {f"hung-{case}": b"value"}, PATIENT)


@pytest.mark.parametrize("fault", [signal.SIGSTOP, signal.SIGKILL], ids=["hung", "killed"])
def test_with_two_pods_writes_stay_unacked_after_the_peer_is_given_up(fault: signal.Signals) -> None:
    with cluster([[], []]) as (survivor, peer):
        peer.process.send_signal(fault)
        os.waitid(os.P_PID, peer.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        # The first write is patient: it ends when the node gives up on its peer.
        for wait, timeout in (("all", PATIENT), ("all", PATIENT), ("majority", BRIEF)):
            response = requests.put(f"{survivor.url}/map/key?wait={wait}&timeout={timeout}", b"value", timeout=60)
            assert (response.status_code, response.headers["Gossip-Confirmed"]) == (202, "0")
        assert survivor.get("key") == b"key=value\n"


@pytest.fixture(scope="module")
def writes_in_a_partition(network: Network, nodes: list[HostNode]) -> dict[str, tuple[Write, Write]]:
    """For each wait setting, the outcomes of two writes of one key: on the side of two pods, then in the lone pod."""
    wait_for_cluster(nodes)
    *larger, lone = nodes
    network.drop(lone.host, *(f"-s {network.address(node.host)}" for node in larger))
    for node in larger:
        network.drop(node.host, f"-s {network.address(lone.host)}")
    try:
        with network.at(lone.host), connected(6379) as redis:
            assert redis.ask("SET", "redis", "value") == "+OK", "with `all`, Redis clients aren't told of missing acks"
        outcomes = {}
        for wait in ("0", "1", "majority", "all"):
            key = f"partition-{wait}"
            outcomes[wait] = write(larger[0], key, wait, value=b"larger"), write(lone, key, wait, BRIEF, b"lone")
            assert (larger[0].get(key), lone.get(key)) == (f"{key}=larger\n".encode(), f"{key}=lone\n".encode())
        return outcomes
    finally:
        for node in nodes:
            network.drop(node.host)


@pytest.mark.parametrize(
    ("wait", "is_acked_in_lone_pod"), [("0", True), ("1", False), ("all", False), ("majority", False)]
)
def test_in_a_partition(nodes, writes_in_a_partition, wait: str, is_acked_in_lone_pod: bool) -> None:
    larger, lone = writes_in_a_partition[wait]
    assert larger.is_acked
    assert wait == "0" or larger.acks == 1
    assert lone == (is_acked_in_lone_pod, 0)
    # The later write wins, even if it was unacked and the earlier one was acked.
    wait_for_entries(nodes, {f"partition-{wait}": b"lone"}, 60)
