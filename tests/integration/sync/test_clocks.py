"""Nodes whose wall clock is wrong for a while."""

from pathlib import Path

from tests.support.clock import SteppedClock
from tests.support.cluster import peers_flag
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports


def test_peers_get_the_writes_of_a_node_whose_clock_was_two_hours_ahead(tmp_path: Path) -> None:
    clock, ports = SteppedClock(tmp_path / "clock"), free_ports(2)
    flags = peers_flag(ports), "--gossip-interval=0.1"
    with (
        RunningNode(*flags, peer_port=ports[0], environ=clock.environ) as node,
        RunningNode(*flags, peer_port=ports[1]) as peer,
    ):
        assert node.put("a", b"before") == 201
        wait_until(lambda: peer.get("a") == b"a=before\n")
        clock.set(7200)
        assert node.put("a", b"ahead") == 204
        wait_until(lambda: "entry refused, future" in peer.log)
        clock.set(0)
        assert node.put("b", b"after") == 201
        wait_until(lambda: peer.get("a", "b") == b"a=ahead\nb=after\n")
        assert peer.put("a", b"later") == 204
        wait_until(lambda: node.get("a") == b"a=later\n")
