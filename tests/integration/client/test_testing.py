"""`gossip.client.testing`, which gives other projects a node for their tests."""

import pytest
import redis

from gossip.client import NotReachable
from gossip.client.testing import running_cluster, running_node
from tests.support.nodes import wait_until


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


def test_cluster_shares_one_map_over_redis_and_http() -> None:
    with running_cluster() as (first, second, third), redis.from_url(first.redis_url) as database:
        database.set("colour", "blue")
        wait_until(lambda: third.client.get("colour"))
        url, client = third
        assert (third[0], third[1]) == (url, client)
        assert (url, client.get("colour")) == (third.url, b"blue")
        assert second.client.put("shape", "round", wait="all", wait_timeout=30).confirmed == 2


def test_private_node_is_the_named_tuple_of_url_and_client() -> None:
    with running_node() as node:
        assert (len(node), node._fields) == (2, ("url", "client"))
        assert node == (node.url, node.client)
        assert node._replace(url="other")._asdict() == {"url": "other", "client": node.client}
