"""Crowds that read large hashes and sets stay within the memory for clients, and get their whole replies."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import requests

from tests.support.cluster import cluster
from tests.support.margins import assert_below
from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import MIB, peak_memory
from tests.support.resp import connected

pytestmark = pytest.mark.cpu

FIELDS = 30_000
VALUE = b"v" * 18
FIELD_REPLY_BYTES, MEMBER_REPLY_BYTES, FIELD_JSON_BYTES = 46, 39, 40


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[RunningNode]]:
    """Three nodes with the hash `h` and the set `s`, of 1 MB each."""
    with cluster([["--redis-port=0"]] * 3) as nodes, connected(nodes[1].redis_port) as client:
        client.ask("HSET", "h", *[part for number in range(FIELDS) for part in (b"field:%08d" % number, VALUE)])
        client.ask("SADD", "s", *[b"%032d" % number for number in range(FIELDS)])
        with connected(nodes[0].redis_port) as reader:
            wait_until(lambda: reader.ask("EXISTS", "h", "s") == 2, what="the replication")
        yield nodes


@pytest.fixture
def node(nodes: list[RunningNode]) -> Iterator[RunningNode]:
    """The node to read from. A decoded hash would take 3 MiB for each reader."""
    before = peak_memory(nodes[0].process.pid)
    yield nodes[0]
    assert_below((peak_memory(nodes[0].process.pid) - before) / MIB, 40, "MiB of growth of the peak memory")
    assert "disconnected" not in nodes[0].log


@pytest.fixture
def readers(is_full_run: bool) -> int:
    return 400 if is_full_run else 40


def test_crowd_reads_a_large_hash(node: RunningNode, readers: int) -> None:
    with ExitStack() as stack:
        clients = [stack.enter_context(connected(node.redis_port, seconds=120)) for _ in range(readers)]
        other = stack.enter_context(connected(node.redis_port))
        assert other.ask("PING") == "+PONG"
        for client in clients:
            client.send([("HGETALL", "h"), ("QUIT",)])
        assert other.ask("HGET", "h", "field:00000007") == VALUE
        # A new connection is accepted after those of the crowd, so it waits about as long as the last of them.
        with connected(node.redis_port, seconds=120) as newcomer:
            assert newcomer.ask("HGET", "h", "field:00000007") == VALUE
        assert requests.get(f"{node.peer_url}/readyz", timeout=30).status_code == 200
        assert {len(client.stream.read()) for client in clients} == {FIELDS * FIELD_REPLY_BYTES + 13}


def test_crowd_reads_a_large_hash_as_json(node: RunningNode, readers: int) -> None:
    def read(_: int) -> tuple[int, int]:
        response = requests.get(f"{node.url}/map/h", timeout=120)
        return response.status_code, len(response.content)

    with ThreadPoolExecutor(readers // 4) as pool:
        assert {*pool.map(read, range(readers))} == {(200, FIELDS * FIELD_JSON_BYTES)}


def test_atomic_transaction_reads_a_large_set_many_times(node: RunningNode, is_full_run: bool) -> None:
    count = 50 if is_full_run else 5
    with connected(node.redis_port, seconds=120) as client:
        queued = client.pipeline([("MULTI",), *[("SMEMBERS", "s")] * count, ("SADD", "other", "a")])
        assert {*queued} == {"+OK", "+QUEUED"}
        client.send([("EXEC",), ("QUIT",)])
        assert client.stream.readline() == b"*%d\r\n" % (count + 1)
        assert len(client.stream.read()) == count * (FIELDS * MEMBER_REPLY_BYTES + 8) + 9


def test_members_are_popped_once_at_all_nodes(nodes: list[RunningNode], is_full_run: bool) -> None:
    members = [b"%d" % number for number in range(30_000 if is_full_run else 3_000)]
    with ExitStack() as stack:
        clients = [stack.enter_context(connected(node.redis_port)) for node in nodes]
        clients[0].ask("SADD", "queue", *members)
        popped = [client.ask("SPOP", "queue") for client in clients * 10]
        assert sorted(popped + clients[2].ask("SMEMBERS", "queue")) == sorted(members)
