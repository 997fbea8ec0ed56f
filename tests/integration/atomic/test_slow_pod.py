"""A node that runs for only 20 of each 100 ms causes no errors and no duplicate numbers on a hot key.

No test asserts a latency, which depends on the machine. `python -m bench atomic --only=slow-pod` measures latencies.
"""

from collections import Counter

import pytest
import requests

from tests.support.cluster import cluster
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import connected, encode
from tests.support.slow_pod import rate_limit_request, run_beside_slow_pod

pytestmark = pytest.mark.alone


def is_acked_by_both_peers(node: RunningNode) -> bool:
    return requests.put(f"{node.url}/map/probe?wait=all", b"v", timeout=30).headers.get("Gossip-Confirmed") == "2"


@pytest.mark.ordinary_cases("INCR")
@pytest.mark.parametrize("increment", [rate_limit_request("hot"), encode("INCR", "hot")], ids=["script", "INCR"])
def test_increments_beside_a_slow_pod_succeed_and_return_each_number_once(increment: bytes) -> None:
    with cluster([["--redis-port=0"]] * 3, fast_gossip=False) as nodes:
        wait_until(lambda: all(map(is_acked_by_both_peers, nodes)), what="acks of all peers")
        replies = run_beside_slow_pod(nodes, increment, seconds=4)
        assert Counter(reply.line for reply in replies if reply.is_error) == {}
        assert sorted(int(reply.line.removeprefix(":")) for reply in replies) == [*range(1, 241)]
        for node in nodes:
            with connected(node.redis_port) as client:
                assert client.ask("GET", "hot") == b"240"
