"""Writes with `wait=` while some addresses can't be reached, though DNS lists them."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.netns.network import NAME, HostNode, Network, are_writes_acked, wait_for_entries
from tests.support.nodes import wait_until

SOON = 20
"""Nodes may wait for a peer that hangs for 5 s, and longer on a busy machine. But DNS lists a dead peer for minutes."""


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    with Network(tmp_path, hosts=4) as network:
        yield network


def start(network: Network, *more_records: str) -> list[HostNode]:
    """Start a node on each host, and wait until they know each other."""
    network.dns.run(hosts=[*network.records(*range(4)), *more_records])
    nodes = [network.node(host) for host in range(4)]
    wait_until(lambda: all(node.put_and_wait("key").peers == 3 for node in nodes), 60, "a cluster")
    return nodes


def cut_off(network: Network, alone: HostNode, others: list[HostNode]) -> None:
    network.drop(alone.host, *(f"-s {network.address(node.host)}" for node in others))
    for node in others:  # otherwise requests on open connections would arrive, and only the answers would not
        network.drop(node.host, f"-s {network.address(alone.host)}")


def test_writes_soon_stop_waiting_for_a_node_that_hangs_and_are_there_when_it_continues(
    network: Network, is_full_run: bool
) -> None:
    *others, hanging = start(network)
    hanging.process.send_signal(signal.SIGSTOP)
    wait_until(lambda: are_writes_acked(others), SOON, "writes that are confirmed at once")
    assert others[0].put_and_wait("meanwhile", timeout=5).enough
    hanging.process.send_signal(signal.SIGCONT)
    assert hanging.get("meanwhile") == b"meanwhile=value\n"
    for number in range(100):
        key = f"later-{number}"
        if others[number % 3].put_and_wait(key).enough:
            assert hanging.get(key) == f"{key}=value\n".encode()
    if is_full_run:  # the log may summarize it, once a minute
        wait_until(
            lambda: [node.last_level(hanging.host) for node in others] == ["info"] * 3, 90, "the end in the logs"
        )


def test_dual_stack_nodes_count_once_if_ipv6_is_blocked(network: Network) -> None:
    ipv6 = [f"fd00:77::{host + 11}" for host in range(4)]
    for host, address in enumerate(ipv6):
        network.add_address(host, address, 64)
        network.drop(host, f"-d {address} -p tcp", ipv6=True)
    nodes = start(network, *(f"{address} {NAME}" for address in ipv6))
    wait_until(lambda: all(node.is_ready() for node in nodes), SOON, "nodes that are ready")
    wait_until(lambda: are_writes_acked(nodes) and are_writes_acked(nodes, "majority"), SOON, "confirmed writes")


def test_both_sides_of_a_partition_go_on_but_only_one_has_a_majority(network: Network) -> None:
    *larger, alone = start(network)
    alone.put("key", b"before")
    wait_for_entries(larger, {"key": b"before"})
    cut_off(network, alone, larger)
    larger[0].put("key", b"after")
    alone.put("other", b"value")
    wait_for_entries(larger, {"key": b"after"})
    assert alone.get("key", "other") == b"key=before\nother=value\n"
    assert larger[0].get("other") is None
    wait_until(lambda: all(node.put_and_wait("third").enough for node in larger), SOON, "confirmed writes")
    wait_until(lambda: not alone.put_and_wait("third").is_slow, SOON, "writes that no longer wait")
    assert alone.put_and_wait("third")[:2] == (False, 0)
    wait_until(lambda: are_writes_acked(larger, "majority"), SOON, "a majority")
    assert not alone.put_and_wait("third", wait="majority").enough
    for host in range(4):
        network.drop(host)
    wait_for_entries([*larger, alone], {"key": b"after", "other": b"value"})


def test_only_one_side_has_a_majority_while_dns_lacks_the_new_pods(network: Network) -> None:
    network.dns.run(hosts=network.records(0))
    alone, *larger = nodes = [
        network.node(host, network.secret | {"MY_POD_IP": network.address(host)}) for host in range(3)
    ]
    wait_until(lambda: all(node.put_and_wait("key").peers == 2 for node in nodes), 60, "a cluster")
    cut_off(network, alone, larger)
    wait_until(lambda: not alone.put_and_wait("key").is_slow, SOON, "writes that no longer wait")
    assert alone.put_and_wait("key", wait="majority")[:2] == (False, 0)
    wait_until(lambda: are_writes_acked(larger, "majority"), SOON, "a majority")
    for host in range(3):
        network.drop(host)
    wait_until(lambda: alone.put_and_wait("key", wait="majority").enough, SOON, "a majority after the partition")
