"""Nodes work without the system calls that Windows lacks."""

from pathlib import Path

import requests

from tests.support.cluster import peers_flag
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports

LIKE_WINDOWS = """
import select, sys

for name in dir(select):
    if name.lower().startswith(("poll", "epoll", "devpoll", "kqueue")):
        delattr(select, name)
sys.modules.pop("selectors", None)
sys.modules["resource"] = sys.modules["fcntl"] = None
print("like Windows", file=sys.stderr)
"""


def test_nodes_replicate_without_poll_and_epoll(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(LIKE_WINDOWS)
    ports, environ = free_ports(2), {"PYTHONPATH": str(tmp_path)}
    flags = peers_flag(ports), "--gossip-interval=0.1"
    with RunningNode(*flags, environ=environ, peer_port=ports[0]) as first:
        assert first.put("copied", b"1") == 201
        with RunningNode(*flags, environ=environ, peer_port=ports[1]) as second:
            wait_until(lambda: second.get("copied") == b"copied=1\n", what="the bootstrap")
            large = bytes(range(256)) * 4000
            acked = requests.put(f"{second.url}/map/large?wait=1&timeout=20", large, timeout=30)
            assert (acked.status_code, acked.headers["Gossip-Confirmed"]) == (201, "1")
            assert requests.get(f"{first.url}/map/large", timeout=10).content == large
            assert second.put("pushed", b"2") == 201
            wait_until(lambda: second.stats()["nNewsOut"] != "0", what="a push")
            for node in (first, second):
                assert "like Windows" in node.log
                assert "level=error" not in node.log
