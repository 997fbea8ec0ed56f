"""The Python client: the cases that take real time, such as timeouts."""

from gossip.client import Client
from tests.support.nodes import wait_until
from tests.support.scripted_node import response, scripted_node


def test_kept_key_leaves_another_value_alone_after_a_timeout() -> None:
    taken = [response(412, b"the value has changed\n")] * 2
    with (
        scripted_node([response(201, b"", 'ETag: "17-ab"'), *taken], [], [], taken) as node,
        Client(node.url).keep("a", "1", ttl=0.3),
    ):
        wait_until(lambda: len(node.lines) >= 5)
    first, *later = [headers for headers, line in zip(node.headers, node.lines, strict=True) if line.startswith("PUT")]
    assert "if-none-match" not in first
    assert [headers.get("if-none-match") for headers in later] == ["*"] * len(later)
