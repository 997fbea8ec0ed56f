"""CACHE_PREFIXES on three nodes with a secret: writers that outrun the replication, and rollouts of the setting."""

from concurrent.futures import ThreadPoolExecutor

import pytest
import requests

from tests.support.cluster import cluster
from tests.support.eviction_policy import ALLKEYS, ask, ask_each, replace, wait_for_cache_entries, wait_for_equal_stores
from tests.support.nodes import ROOT, wait_until
from tests.support.releases import PREVIOUS_RELEASE, check_out
from tests.support.resp import connected

CACHE = "--cache-prefixes=db1:,cache/"
SESSIONS = [f"session:{number}" for number in range(500)]


@pytest.fixture
def flags(tmp_path):
    (tmp_path / "secret").write_text("the secret of these three nodes")
    return ["--redis-port=0", f"--peer-secret-file={tmp_path / 'secret'}"]


def pipeline(node, commands):
    """Returns the distinct replies."""
    with connected(node.redis_port) as client:
        return {reply for at in range(0, len(commands), 500) for reply in client.pipeline(commands[at : at + 500])}


@pytest.mark.parametrize(
    ("size", "pages", "page_bytes"),
    [
        ("2Mi", 200, 40_000),
        pytest.param("64Mi", 1400, 40_000, marks=pytest.mark.release),
        pytest.param("2Mi", 30_000, 100, marks=pytest.mark.release),
    ],
)
def test_idle_sessions_outlast_a_flood_of_fills_at_each_pod(flags, size, pages, page_bytes):
    def crawl(node):
        page = bytes(page_bytes)
        return pipeline(node, [("SELECT", 1), *(("SETEX", f"{node.peer_port}/{n}", 3600, page) for n in range(pages))])

    with cluster([[*flags, CACHE, f"--max-store-bytes={size}"]] * 3) as nodes, ThreadPoolExecutor() as threads:
        pipeline(nodes[0], [("SETEX", key, 3600, "user") for key in SESSIONS])
        assert [*threads.map(crawl, nodes)] == [{"+OK"}] * 3
        wait_for_equal_stores(nodes)
        assert ask_each(nodes, "EXISTS", *SESSIONS) == [500] * 3
        assert all(int(node.stats()["nEvictions"]) for node in nodes)


def write_each_kind(node, prefix):
    """Writes five keys, two of them with a TTL on the Redis port."""
    commands = "SETEX @session 3600 s; SET @lasting l; HSET @hash f h; INCR @limit; EXPIRE @limit 3600"
    assert pipeline(node, [each.split() for each in commands.replace("@", prefix).split(";")]) == {"+OK", 1}
    requests.put(f"{node.url}/map/{prefix}page", b"p", headers={"Content-Type": "text/csv"}, timeout=60)


def assert_has_each_kind(nodes, prefix):
    names = (prefix + name for name in ("session", "lasting", "limit", "page"))
    assert ask_each(nodes, "MGET", *names) == [[b"s", b"l", b"1", b"p"]] * 3
    assert ask_each(nodes, "HGET", f"{prefix}hash", "f") == [b"h"] * 3
    for node in nodes:
        assert ask(node, "TTL", f"{prefix}limit") > 0
        assert requests.get(f"{node.url}/map/{prefix}page", timeout=60).headers["Content-Type"] == "text/csv"


def misfits(node):
    """Returns the prefixes under which some value doesn't follow `CACHE`."""
    return {
        group["prefix"]
        for group in requests.get(f"{node.url}/usage", timeout=60).json()["prefixes"]
        if group["unevictableBytes"] != (0 if group["prefix"].startswith("cache/") else group["bytes"])
    }


@pytest.mark.parametrize(
    ("version", "setting"),
    [
        pytest.param(PREVIOUS_RELEASE, ALLKEYS, id="previous-allkeys-lru", marks=pytest.mark.release),
        pytest.param(PREVIOUS_RELEASE, "--eviction-policy=volatile-lru", marks=pytest.mark.release),
        ("this", "--cache-prefixes="),
        ("this", "--cache-prefixes=user/"),
    ],
)
def test_rollout_of_the_setting_and_its_undo_lose_no_value(flags, version, setting, tmp_path_factory):
    before, prefixes = ROOT if version == "this" else check_out(version, tmp_path_factory), []

    def write_and_check(node):
        for kind in ("cache", "user"):
            prefixes.append(f"{kind}/{len(prefixes)}/")
            write_each_kind(node, prefixes[-1])
        wait_for_equal_stores(nodes)
        for prefix in prefixes:
            assert_has_each_kind(nodes, prefix)

    with cluster([[*flags, setting]] * 3, root=before) as nodes:
        write_and_check(nodes[0])
        for index in range(3):
            replace(nodes, index, *flags, CACHE)
            write_and_check(nodes[index])
        if setting == ALLKEYS:
            # The converter makes no HTTP value evictable.
            wait_until(lambda: misfits(nodes[1]) == {"cache/0/"}, 120, "the conversion", pause=0.1)
            wait_for_cache_entries(nodes, 19)
        assert pipeline(nodes[1], [("EXPIRE", key, 3600) for key in ask(nodes[1], "KEYS", "*")]) == {1}
        wait_until(lambda: not any(map(misfits, nodes)), what="values that follow the setting")
        for index in range(3):
            replace(nodes, index, *flags, setting, root=before)
            write_and_check(nodes[index])
