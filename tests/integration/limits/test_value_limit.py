"""Changing MAX_VALUE_BYTES on a running cluster, pod by pod."""

import itertools
import random

import requests

from gossip.config.settings import load_settings
from gossip.store.table import StoreLimits
from tests.support.cluster import BackgroundWrites, cluster, have_equal_stores, peers_flag
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import connected

MIB = 2**20


def write(node, key, value):
    """Writes a value, and returns the status and the number of peers that have acked it."""
    response = requests.put(f"{node.url}/map/{key}?wait=2&timeout=30", value, timeout=60)
    return response.status_code, response.headers.get("Gossip-Confirmed")


def read(node, key):
    return requests.get(f"{node.url}/map/{key}", timeout=60).content


def test_peers_accept_the_highest_limit_that_can_be_set():
    assert load_settings({}, {"MAX_VALUE_BYTES": "16Mi"}).max_value_bytes == StoreLimits().peer_value_bytes


def test_rollouts_raise_and_lower_the_limit_without_a_stale_value(is_full_run):
    keys = [f"options-{number}" for number in range(10 if is_full_run else 1)]
    shared = ["--max-store-bytes=256Mi", "--bootstrap-policy=strict", "--redis-port=0"]
    rng, latest = random.Random(1), {}
    with cluster([[*shared, "--max-value-bytes=1Mi"]] * 3) as nodes:
        ports, limits = [node.peer_port for node in nodes], ["1Mi"] * 3
        assert write(nodes[0], keys[0], bytes(8 * MIB)) == (413, None)
        written = 0
        for limit, at in itertools.product(("8Mi", "1Mi"), range(3 if is_full_run else 2)):
            staying = [node for node in nodes if node is not nodes[at]]
            with BackgroundWrites(staying, prefix=f"{limit}-{at}", pause=0.0 if is_full_run else 0.05) as writes:
                nodes[at].process.terminate()
                nodes[at].process.wait(60)
                nodes[at].kill()
                flags = [peers_flag(ports), "--gossip-interval=0.1", f"--max-value-bytes={limit}", *shared]
                nodes[at], limits[at] = RunningNode(*flags, peer_port=ports[at]), limit
                wait_until(lambda at=at: requests.get(f"{nodes[at].peer_url}/readyz", timeout=30).ok, 120)
                assert all(read(nodes[at], key) == value for key, value in latest.items()), "the bootstrap copies all"
                for key in keys if "8Mi" in limits else []:
                    latest[key] = rng.randbytes(8 * MIB)
                    assert write(nodes[limits.index("8Mi")], key, latest[key])[1] == "2"
                    assert [read(node, key) == latest[key] for node in nodes] == [True] * 3
                writes.wait_for_more(2)
            written += writes.count

        assert [write(node, keys[0], bytes(MIB + 1)) for node in nodes] == [(413, None)] * 3
        with connected(nodes[0].redis_port) as client:
            assert client.ask("EXPIRE", keys[0], 3600) == 1, "a value above the lowered limit stays usable"
            assert client.ask("GET", keys[0]) == latest[keys[0]]
        wait_until(have_equal_stores(nodes, written + len(keys)), 60)
        assert [line for node in nodes for line in node.log.splitlines() if 'msg="entry ' in line] == []
