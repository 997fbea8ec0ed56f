"""Short requests that are much work, so that other clients might have to wait."""

from collections.abc import Callable
from functools import partial

import pytest

from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from tests.support.hostile import messages
from tests.support.hostile.attack import Attack, concurrently, node_cpu_seconds, send, status_of
from tests.support.hostile.ports import FLAGS, HTTP, MEMCACHED, MIB, PEERS, Port, post
from tests.support.margins import assert_below, baseline_cpu_seconds
from tests.support.nodes import RunningNode

pytestmark = pytest.mark.cpu

LARGE = b"l" * (MIB - 1000)

REQUESTS = {
    "renewals of a large value": (HTTP, post(b"", path="/renew?k=large&ttl=1000") * 500),
    "evaluations of a large flag": (FLAGS, FLAGS.ask([b"large"]) * 100),
    "touches of a large value": (MEMCACHED, b"touch large 1000\r\n" * 500),
    "touches of many values": (MEMCACHED, b"gat 1000%b\r\n" % (b" s" * 30_000)),
    "messages that ask for a large value": (PEERS, PEERS.ask([b"large"]) * 100),
}


@pytest.mark.parametrize(("port", "raw"), REQUESTS.values(), ids=REQUESTS.keys())
def test_other_clients_are_served_meanwhile(
    node: RunningNode, attack: Callable[..., Attack], port: Port, raw: bytes
) -> None:
    send(node.client_port, FLAGS.write(b"large", LARGE))
    assert (
        send(node.memcached_port, MEMCACHED.write(b"large", LARGE) + MEMCACHED.write(b"s", b"1")).count(b"STORED") == 2
    )
    with attack(port):
        answer = send(port.number(node), raw)
        assert answer
        assert not port.refusal.search(answer)


def test_flags_are_read_again_by_many_providers(
    node: RunningNode, attack: Callable[..., Attack], is_full_run: bool
) -> None:
    """Each provider in a browser does so after a change. The limit is 10,000 flags."""
    send(node.client_port, FLAGS.write(b"large", b"on") + b"".join(FLAGS.write(b"%d" % n, b"on") for n in range(9998)))
    with attack(FLAGS):
        for answer in concurrently(
            100 if is_full_run else 20, partial(send, node.client_port, FLAGS.ask([b"all", b"flags"]))
        ):
            assert answer.startswith(b"HTTP/1.1 200 ")
            assert answer.count(b'"value": true') == 9999


def test_cache_is_flushed_at_half_a_million_values_a_second(is_full_run: bool) -> None:
    """Clients often wait for a second or two. Processor time counts, because the machine may be busy."""
    count = 500_000 if is_full_run else 100_000
    with RunningNode("--memcached-port=0") as node:
        value = Entry(messages.now(), 1, b"1", encode_attributes(flags=0))
        for first in range(0, count, 20_000):
            entries = [(b"%d" % number, value) for number in range(first, first + 20_000)]
            assert status_of(node.peer_port, post(messages.opening(entries))) == 200
        assert send(node.memcached_port, b"get 99999\r\n") == b"VALUE 99999 0 1\r\n1\r\nEND\r\n"
        started = node_cpu_seconds(node)
        assert send(node.memcached_port, b"flush_all\r\nget 0 99999\r\n") == b"OK\r\nEND\r\n"
        assert_below(node_cpu_seconds(node) - started, baseline_cpu_seconds() * count / 500_000, "CPU seconds")
