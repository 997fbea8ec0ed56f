"""EVICTION_POLICY beside nodes of release 0.6, which lack the setting."""

import pytest

from tests.support.cluster import cluster
from tests.support.eviction_policy import ALLKEYS, ask, ask_each, replace, wait_for_cache_entries, wait_for_equal_stores
from tests.support.releases import check_out
from tests.support.resp import connected


@pytest.mark.release
def test_conversion_and_its_undo_reach_earlier_nodes(tmp_path_factory: pytest.TempPathFactory) -> None:
    pages = 2000
    flags = ["--redis-port=0", f"--max-store-bytes={pages}k"]
    with cluster([flags] * 3, root=check_out("0.6.0", tmp_path_factory)) as nodes:
        assert nodes[1].put("flag", b"on") == 201
        with connected(nodes[1].redis_port) as client:
            client.pipeline([("SET", f"page:{number}", bytes(200)) for number in range(pages)])
            client.pipeline([("HSET", "hash", "f", "v"), ("SADD", "set", "m")])
        assert ask_each(nodes, "INCR", "hits") == [1, 2, 3]

        replace(nodes, 0, *flags, ALLKEYS)
        wait_for_cache_entries(nodes, pages + 3)
        assert ask(nodes[2], "SET", "late", "v") == "+OK"
        wait_for_cache_entries(nodes, pages + 4)
        assert ask_each(nodes, "INCR", "hits") == [4, 5, 6]

        replace(nodes, 0, *flags)
        wait_for_cache_entries(nodes, 0)
        assert ask_each(nodes, "INCR", "hits") == [7, 8, 9]
        assert ask_each(nodes, "HGET", "hash", "f") == [b"v"] * 3
        assert ask_each(nodes, "DBSIZE") == [pages + 5] * 3

        replace(nodes, 0, *flags, ALLKEYS)
        wait_for_cache_entries(nodes, pages + 4)
        with connected(nodes[0].redis_port) as client:
            assert client.ask("DEL", "hits") == 1  # a node of 0.6 may keep a shard of an evicted counter
            assert {*client.pipeline([("SET", f"new:{n}", bytes(1000)) for n in range(2 * pages)])} == {"+OK"}
        wait_for_equal_stores(nodes)
        assert ask_each(nodes, "EXISTS", "page:0", "hash", "set", "late") == [0, 0, 0]
        assert ask_each(nodes, "GET", "flag") == [b"on"] * 3
        assert not any("Traceback" in node.log for node in nodes)
