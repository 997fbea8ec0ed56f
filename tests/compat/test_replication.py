"""Writes that wait and atomic commands, in a cluster with nodes of an earlier release."""

from contextlib import ExitStack

import pytest
import requests

from tests.support.authority import Authority
from tests.support.cluster import authentication_failures, peers_flag
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.releases import PREVIOUS_RELEASE, check_out
from tests.support.resp import connected


def acks_of_write(node, key):
    response = requests.put(f"{node.url}/map?k={key}&wait=all&timeout=10", b"v", timeout=20)
    return response.headers["Gossip-Confirmed"]


@pytest.mark.parametrize("security", ["open", "secret", "TLS"])
def test_acked_writes_are_at_an_old_and_a_new_peer_at_once(security, tmp_path, tmp_path_factory):
    (tmp_path / "secret").write_text("a secret of 25 bytes here")
    authority = Authority(tmp_path / "authority")
    authority.issue()
    flags = {
        "open": [],
        "secret": [f"--peer-secret-file={tmp_path}/secret"],
        "TLS": [*authority.flags(), "--health-port=0"],
    }[security]
    ports, roots = free_ports(3), (ROOT, ROOT, check_out(PREVIOUS_RELEASE, tmp_path_factory))
    with ExitStack() as stack:
        writer, new, old = nodes = [
            stack.enter_context(RunningNode(peers_flag(ports), *flags, "--redis-port=0", root=root, peer_port=port))
            for port, root in zip(ports, roots, strict=True)
        ]
        wait_until(lambda: [acks_of_write(node, "first") for node in nodes] == ["2"] * 3, 60)
        client = stack.enter_context(connected(writer.redis_port))
        for burst in range(20):  # the pushes of a pipeline follow each other on a link without waiting for acks
            keys = [f"k{burst}-{number}" for number in range(200)]
            assert {*client.pipeline([("SET", key, "v") for key in keys])} == {"+OK"}
            expected = "".join(f"{key}=v\n" for key in keys).encode()
            assert (old.get(*keys), new.get(*keys)) == (expected, expected)
        for number in range(20):
            key = f"lock-{number}"
            assert [client.ask("SET", key, "v", "NX") for _ in range(2)] == ["+OK", None]
            assert (old.get(key), new.get(key)) == (f"{key}=v\n".encode(),) * 2
        assert authentication_failures(nodes) == []
        assert "peer refused" not in writer.log
