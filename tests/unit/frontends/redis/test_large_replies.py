"""Replies that are encoded while the client reads, and commands that wait for the memory of their replies."""

import random
import socket
import threading
from collections import Counter
from contextlib import ExitStack
from itertools import pairwise

import pytest

from gossip.frontends.connection import memory, shares
from gossip.store.entries.collection import Fields
from tests.support.fakes import receive_all
from tests.support.nodes import wait_until
from tests.support.resp import encode
from tests.unit.frontends.connection.readers import MIB, SMALL_LIMIT, slow_reader
from tests.unit.frontends.redis.serving import Redis

LONG = 600
"""Seconds that no test waits out."""


def awkward_hash() -> dict[bytes, bytes]:
    """Returns short and long fields and values, full of the bytes that the stored form escapes."""
    rng = random.Random(1)
    lengths = [*rng.choices(range(40), k=2000), 16_383, 16_384, 50_000, *rng.choices(range(40), k=100)]
    strings = [bytes(rng.choices(b"\xf5\xf6\xf7012\r\n", k=length)) for length in lengths]
    return dict(pairwise(strings))


def flat(fields: dict[bytes, bytes]) -> list[bytes]:
    return [part for pair in fields.items() for part in pair]


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_large_hash_is_read_whole_and_in_step(protocol: int) -> None:
    fields = awkward_hash()
    reads = [("HGETALL", "h"), ("HKEYS", "h"), ("HVALS", "h"), ("HSCAN", "h", 0), ("PING",)]
    reads.append(("HRANDFIELD", "h", 9999, "WITHVALUES"))
    pairs = [*map(list, fields.items())] if protocol == 3 else flat(fields)
    expected = [flat(fields), [*fields], [*fields.values()], [b"0", flat(fields)], "+PONG", pairs]
    with Redis() as node, node.client() as client:
        client.pipeline([("HELLO", protocol), ("HSET", "h", *flat(fields))])
        assert client.pipeline(reads) == expected
        assert client.pipeline([("MULTI",), *reads, ("DEL", "h"), ("EXEC",)])[-1] == [*expected, 1]
        wait_until(lambda: node.memory.total == 0, what="the release of the replies")


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_large_sorted_set_is_read_in_both_directions(protocol: int) -> None:
    scores = {member: b"%d" % (7 ** (len(value) % 20)) for member, value in awkward_hash().items()}
    ordered = sorted(scores, key=lambda member: (float(scores[member]), member))

    def scored(members: list[bytes]) -> list[object]:
        spelled = {member: b"%.17g" % float(scores[member]) for member in members}
        return [[member, f",{score.decode()}"] for member, score in spelled.items()] if protocol == 3 else flat(spelled)

    reads = [("ZRANGE", "z", 0, -1, "WITHSCORES"), ("ZREVRANGE", "z", 5, -6, "WITHSCORES"), ("PING",)]
    reads.append(("ZREVRANGEBYSCORE", "z", "inf", 0, "LIMIT", 900, 1000))
    expected = [scored(ordered), scored(ordered[::-1][5:-5]), "+PONG", ordered[::-1][900:1900]]
    with Redis() as node, node.client() as client:
        client.pipeline([("HELLO", protocol), ("ZADD", "z", *flat(scores)[::-1])])
        assert client.pipeline(reads) == expected
        assert client.pipeline([("MULTI",), *reads, ("DEL", "z"), ("EXEC",)])[-1] == [*expected, 1]
        wait_until(lambda: node.memory.total == 0, what="the release of the replies")


@pytest.mark.slow
def test_large_sets_are_combined(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.store.entries.collection.MAX_COMPARED_FIELDS", 1000)
    evens, thirds = ({b"%d" % number for number in range(0, 12_000, step)} for step in (2, 3))
    with Redis() as node, node.client() as client:
        client.pipeline([("SADD", "a", *evens), ("SADD", "b", *thirds), ("SADD", "few", 3, 4, 6)])
        assert sorted(client.ask("SINTER", "a", "b")) == sorted(evens & thirds)
        assert sorted(client.ask("SDIFF", "a", "b")) == sorted(evens - thirds)
        assert sorted(client.ask("SUNION", "a", "b")) == sorted(evens | thirds)
        assert client.ask("SINTER", "a", "b", "few") == [b"6"]
        popped = client.ask("SPOP", "a", 4000)
        assert (len(popped), sorted(popped + client.ask("SMEMBERS", "a"))) == (4000, sorted(evens))


def test_long_lists_of_keys_are_read_whole() -> None:
    with Redis() as node, node.client() as client:
        client.pipeline([("SET", "a", 1), ("SADD", "s", 1)])
        keys = ["a", "s", "none"] * 900
        assert client.ask("MGET", *keys) == [b"1", None, None] * 900
        assert (client.ask("EXISTS", *keys), client.ask("TOUCH", *keys)) == (1800, 1800)


@pytest.mark.slow
def test_few_members_of_a_large_set_are_found_without_a_walk(monkeypatch: pytest.MonkeyPatch) -> None:
    decoded, strings = [], Fields.strings

    def count_strings(fields: Fields, span: tuple[int, int]) -> list[bytes]:
        decoded.extend(result := strings(fields, span))
        return result

    with Redis() as node, node.client() as client:
        client.pipeline([("SADD", "s", *range(20_000)), ("SADD", "few", 5, -1), ("HSET", "h", *range(40_000))])
        client.ask("ZADD", "z", *range(40_000))
        monkeypatch.setattr(Fields, "strings", count_strings)
        assert client.ask("SINTER", "s", "few") == [b"5"]
        assert len({*client.ask("SRANDMEMBER", "s", 3)}) == len(client.ask("SRANDMEMBER", "s", -3)) == 3
        field, value = client.ask("HRANDFIELD", "h", 1, "WITHVALUES")
        assert int(value) == int(field) + 1
        assert (client.ask("SISMEMBER", "s", client.ask("SPOP", "s")), client.ask("SCARD", "s")) == (0, 19_999)
        assert len(decoded) < 100
        reads = [("ZRANGE", "z", 15_000, 15_000), ("ZCOUNT", "z", 10, "(30000"), ("ZRANK", "z", 39_999)]
        assert client.pipeline(reads) == [[b"30001"], 14_995, 19_999]
        assert client.pipeline([("ZADD", "z", 777, "new"), ("ZREMRANGEBYSCORE", "z", 0, 20_000)]) == [1, 10_002]
        assert len(decoded) < 400


@pytest.mark.parametrize("count", [1, 150], ids=["by offset", "by walk"])
def test_long_fields_are_sampled_no_more_often_than_short_ones(count: int) -> None:
    fields = Fields.of({b"%d" % number: bytes(40 * (number % 2)) for number in range(200)})
    rng = random.Random(1)
    lengths = Counter(len(value) for _ in range(3000 // count) for _, value in fields.sample(count, rng).items())
    assert 1300 < lengths[40] < 1700  # seven standard deviations


@pytest.mark.slow
def test_readers_of_one_hash_hold_it_once() -> None:
    with Redis(**SMALL_LIMIT) as node, node.client() as writer, ExitStack() as stack:
        writer.ask("HSET", "h", *[part for number in range(1000) for part in (b"%04d" % number, bytes(1000))])
        clients = [slow_reader(node, stack) for _ in range(20)]
        for client in clients:
            client.sendall(encode("MULTI") + encode("HGETALL", "h") * 2 + encode("EXEC") + encode("QUIT"))
        assert {len(receive_all(client)) for client in clients} == {2_038_046}
        assert node.metrics.evicted_clients.total == 0


def fill_memory(node: Redis, stack: ExitStack) -> socket.socket:
    """Returns a client that has yet to read 15 MiB of replies, whatever the buffers of its socket have taken."""
    for number in range(15):
        node.store.put(b"%d" % number, bytes(MIB))
    node.store.put(b"large", bytes(MIB))
    client = slow_reader(node, stack)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    client.sendall(encode("MGET", *range(15)) + encode("QUIT"))
    wait_until(lambda: any(each.is_reading or each.is_stalled for each in [*node.memory.accounts]), what="a backlog")
    return client


SECOND_MGET = ("MGET", *["large"] * 15)


@pytest.mark.slow
def test_large_reply_waits_for_a_reader_while_small_commands_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "STALLED_SECONDS", LONG)
    monkeypatch.setattr(shares, "PATIENCE_SECONDS", LONG)
    with Redis(max_reply_bytes=16 * MIB) as node, ExitStack() as stack, node.client() as second, node.client() as third:
        first = fill_memory(node, stack)
        second.send([("PING",), SECOND_MGET])
        assert second.read() == "+PONG"
        assert (third.ask("SET", "small", 1), third.ask("GET", "small")) == ("+OK", b"1")
        assert node.metrics.cache_hits.total == 16
        assert len(receive_all(first)) == 15 * (MIB + 12) + 10
        assert second.read() == [bytes(MIB)] * 15
        assert node.metrics.evicted_clients.total == 0


@pytest.mark.slow
@pytest.mark.parametrize(("stalled", "patience"), [(0, LONG), (LONG, 0)], ids=["stopped reading", "reads too slowly"])
def test_client_that_keeps_its_replies_makes_room_for_a_reader(monkeypatch, stalled: int, patience: int) -> None:
    monkeypatch.setattr(memory, "STALLED_SECONDS", stalled)
    monkeypatch.setattr(shares, "PATIENCE_SECONDS", patience)
    with Redis(max_reply_bytes=16 * MIB) as node, ExitStack() as stack, node.client() as second:
        first = fill_memory(node, stack)
        node.memory.max_bytes = 22 * MIB  # too little for both, even if the socket has taken 6 MiB
        assert second.ask(*SECOND_MGET) == [bytes(MIB)] * 15
        assert len(receive_all(first)) < 15 * MIB


@pytest.mark.slow
@pytest.mark.parametrize(("turn_seconds", "at_once"), [(LONG, 2), (0.01, 5)], ids=["computing", "blocked"])
def test_two_slow_commands_run_at_once_unless_they_block(monkeypatch, turn_seconds: float, at_once: int) -> None:
    monkeypatch.setattr(shares, "SLOW_START_SECONDS", turn_seconds)
    running, resumed, spans = set(), threading.Event(), Fields.spans

    def held_spans(fields: Fields):
        running.add(threading.get_ident())
        resumed.wait(30)
        return spans(fields)

    with Redis() as node, node.client() as other, ExitStack() as stack:
        other.ask("SADD", "s", *range(1001))
        monkeypatch.setattr(Fields, "spans", held_spans)
        clients = [stack.enter_context(node.client()) for _ in range(5)]
        stack.callback(resumed.set)
        for client in clients:
            client.send([("PING",), ("SMEMBERS", "s")])
        assert [client.read() for client in clients] == ["+PONG"] * 5
        wait_until(lambda: len(running) >= at_once, what="the slow commands")
        assert (other.ask("SCARD", "s"), other.ask("DBSIZE"), len(running)) == (1001, 1, at_once)
        resumed.set()
        assert [len(client.read()) for client in clients] == [1001] * 5
