"""`gossip.client.testing`, which gives other projects a node for their tests."""

import pytest

from gossip.client import NotReachable
from gossip.client.testing import running_node


def test_private_node_is_empty_and_ends_with_the_block(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CLIENT_PORT", "9")
    with running_node() as node, running_node() as other:
        assert node.client.put("colour", "blue").created
        assert other.client.get("colour") is None
        assert node.url != other.url
    with pytest.raises(NotReachable):
        node.client.get("colour")


def test_node_that_cannot_start_is_an_error() -> None:
    with (
        pytest.raises(RuntimeError, match=r"the node did not start: gossipcar: --max-watchers"),
        running_node("--max-watchers=x"),
    ):
        pass
