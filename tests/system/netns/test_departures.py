"""Updates between the remaining nodes stay fast after pods have gone.

As in Kubernetes, the address of such a pod stays in DNS for a while, and drops all packets.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import quantiles

import pytest

from tests.support.margins import Stopwatch
from tests.support.netns.network import HostNode, Network, are_writes_acked, wait_for_entries
from tests.support.nodes import wait_until

WATCH_SECONDS = 4.0


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    with Network(tmp_path, hosts=8) as network:
        yield network


def start(network: Network, count: int) -> list[HostNode]:
    """Starts a cluster with the default interval, and waits until each node gets the updates of each other one."""
    network.dns.run(hosts=network.records(*range(count)))
    environ = {"GOSSIP_INTERVAL": "1"}
    nodes = [network.node(host, {**environ, "MY_POD_IP": network.address(host)}) for host in range(count)]
    for node in nodes:
        node.put(f"from-{node.host}", b"value")
    wait_for_entries(nodes, {f"from-{host}": b"value" for host in range(count)}, 30)
    return nodes


def usual_delay(nodes: Sequence[HostNode]) -> float:
    """Writes at each node in turn for some seconds. Returns how long 95 percent took to reach the others."""
    delays: list[float] = []
    with Stopwatch() as watch:
        while watch.seconds < WATCH_SECONDS or len(delays) < 20:
            key = f"update-{len(delays)}"
            nodes[len(delays) % len(nodes)].put(key, b"value")
            written = watch.seconds
            wait_for_entries(nodes, {key: b"value"})
            delays.append(watch.seconds - written)
    p95 = quantiles(delays, n=20)[-1]
    print(f"p95 {p95:.3f} s, worst {max(delays):.3f} s")
    return p95


def test_updates_are_fast_after_scaling_down(network: Network, is_full_run: bool) -> None:
    nodes = start(network, 8 if is_full_run else 5)
    for node in nodes[2:]:
        network.vanish(node, node.stop)
    assert usual_delay(nodes[:2]) < 0.6


def test_last_node_stops_before_docker_kills_it(network: Network) -> None:
    peers = ",".join(network.address(host) for host in range(4))
    for host in range(1, 4):
        network.drop(host, "-i eth0")
    last = network.node(0, {"SERVICE_DNS_NAME": "", "PEERS": peers, "MY_POD_IP": network.address(0)})
    last.put("late", b"value")
    with Stopwatch() as watch:
        last.stop()
    assert watch.seconds < 10


def test_updates_are_fast_after_a_machine_has_lost_its_power(network: Network) -> None:
    *nodes, lost = start(network, 4)
    network.vanish(lost, lost.kill)
    assert usual_delay(nodes) < 0.6
    # Writes for all nodes may wait for it for a second. But DNS lists it for minutes.
    wait_until(lambda: are_writes_acked(nodes), 20, "writes that are confirmed at once")
