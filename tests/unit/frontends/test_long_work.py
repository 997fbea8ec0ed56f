"""Work on many patterns or subscriptions leaves the thread that serves the port. Work on a few stays there."""

from contextlib import suppress

import pytest

from gossip.frontends.redis.commands import arguments, info
from gossip.net.blocking import blocking_allowed, may_block
from gossip.net.http.response import StreamResponse
from gossip.net.wake_ups import defer_wake_ups, defers_wake_ups, send_wake_ups
from tests.support.fakes import exchange_between, write_publications
from tests.support.nodes import wait_until
from tests.unit.frontends.http.api import Api
from tests.unit.frontends.redis.serving import serving


def gives_way(work):
    """Returns whether `work` calls `about_to_block`, which sends the thread's wake-ups."""
    defer_wake_ups()
    try:
        with suppress(StreamResponse):
            work()
        return not defers_wake_ups()
    finally:
        send_wake_ups()


@pytest.fixture
def threads_of(monkeypatch):
    """Returns a list that gets "loop" or "worker" after each call of a function."""

    def watch(owner, name):
        threads, function = [], getattr(owner, name)

        def call(*args):
            result = function(*args)
            threads.append("worker" if may_block() else "loop")
            return result

        monkeypatch.setattr(owner, name, call)
        return threads

    return watch


def subscribe_crowd(api):
    """Subscribes 1,001 times to `many*`, and once to `few*`. Returns a list with `may_block()` of each delivery."""
    deliveries = []
    for pattern in [b"many*"] * 1001 + [b"few*"]:
        api.services.broker.subscribe(pattern, lambda *_: deliveries.append(may_block()), is_pattern=True)
    return deliveries


CROWDS = pytest.mark.parametrize(("channel", "receivers", "is_slow"), [("many", 1001, True), ("few", 1, False)])


@pytest.mark.parametrize(("query", "is_slow"), [("channel=a&pattern=t1.*.user7.*", True), ("channel=a", False)])
def test_http_subscription(query, is_slow):
    api = Api()
    assert gives_way(lambda: api.get(f"/subscribe?{query}")) == is_slow


@CROWDS
def test_http_publication(channel, receivers, is_slow):
    deliveries = subscribe_crowd(api := Api())
    assert gives_way(lambda: api.request("POST", f"/publish?channel={channel}", b"x")) == is_slow
    assert len(deliveries) == receivers


@CROWDS
@pytest.mark.parametrize("is_allowed", [True, False])
def test_publication_of_a_peer(channel, receivers, is_slow, is_allowed):
    here, peer = Api(), Api(node_id=2)
    deliveries = subscribe_crowd(here)
    peer.services.broker.publish(channel.encode(), b"x")
    write_publications(peer.services.broker)
    with blocking_allowed(is_allowed):
        assert gives_way(lambda: exchange_between(peer.store, here.store)) == (is_slow and is_allowed)
    assert len(deliveries) == receivers


@CROWDS
def test_redis_publication(channel, receivers, is_slow):
    with serving() as redis, redis.client() as client:
        deliveries = subscribe_crowd(redis.api)
        assert client.ask("PUBLISH", channel, "x") == receivers
        assert deliveries == [is_slow] * receivers
        assert client.pipeline([["MULTI"], ["INCR", "n"], ["PUBLISH", channel, "x"], ["EXEC"]])[-1] == [1, receivers]


@pytest.mark.parametrize(("count", "thread"), [(201, "worker"), (200, "loop")])
@pytest.mark.parametrize("ending", ["UNSUBSCRIBE", "PUNSUBSCRIBE", "RESET", "close"])
def test_end_of_all_redis_subscriptions(ending, count, thread, threads_of):
    with serving() as redis:
        threads = threads_of(redis.api.services.broker, "unsubscribe")
        with redis.client() as client:
            client.send([["PSUBSCRIBE" if ending == "PUNSUBSCRIBE" else "SUBSCRIBE", *range(count)]])
            assert [client.read() for _ in range(count)][-1][2] == count
            wait_until(lambda: redis.server._poller.connections, pause=0.001, what="the return to the event loop")
            if ending == "RESET":
                assert client.ask(ending) == "+RESET"
            elif ending != "close":
                client.send([[ending]])
                assert [client.read()[2] for _ in range(count)] == [*reversed(range(count))]
        wait_until(lambda: len(threads) == count, pause=0.001)
        assert ({*threads}, redis.api.services.broker.subscriptions) == ({thread}, 0)


@pytest.mark.parametrize(("stars", "thread"), [(300, "worker"), (1, "loop")])
@pytest.mark.parametrize(
    ("write", "read", "reply"),
    [
        ("SADD k d", "SSCAN k 0 MATCH", [b"0", [b"d"]]),
        ("HSET k d 1", "HSCAN k 0 MATCH", [b"0", [b"d", b"1"]]),
        ("ZADD k 1 d", "ZSCAN k 0 MATCH", [b"0", [b"d", b"1"]]),
        ("PING", "CONFIG GET", [b"databases", b"16"]),
    ],
)
def test_redis_command_with_a_pattern(write, read, reply, stars, thread, threads_of):
    threads = threads_of(info if read == "CONFIG GET" else arguments, "compile_pattern")
    with serving() as redis, redis.client() as writer, redis.client() as reader:
        writer.ask(*write.split())
        assert reader.ask(*read.split(), "d" + "*" * stars) == reply
    assert threads == [thread]
