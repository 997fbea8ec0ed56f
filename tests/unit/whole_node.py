"""A whole node in the process of the test."""

from collections.abc import Iterator
from contextlib import contextmanager

import requests

from gossip.config.settings import load_settings
from gossip.node import Node, open_node


def make_node(**environ: str) -> Node:
    loopback = {"CLIENT_HOST": "127.0.0.1", "CLIENT_PORT": "0", "PEER_HOST": "127.0.0.1", "PEER_PORT": "0"}
    return open_node(load_settings({}, {**loopback, "GOSSIP_INTERVAL": "0.05", **environ}), {})


@contextmanager
def running(**environ: str) -> Iterator[Node]:
    node = make_node(**environ)
    node.start()
    try:
        yield node
    finally:
        node.stop()


def get_from_client_port(node: Node, path: str) -> tuple[int, str]:
    response = requests.get(f"http://127.0.0.1:{node.ports.servers['clients'][0].port}{path}", timeout=10)
    return response.status_code, response.text
