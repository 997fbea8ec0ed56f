"""The rules of the keyspace hold over HTTP, Redis and memcached alike."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from gossip.address import Address
from gossip.clock import MICROS
from gossip.store.entry import encode_attributes
from gossip.store.table import StoreLimits
from gossip.sync.wire.messages import NodeMeta, SyncResult
from tests.unit.api.api import Api
from tests.unit.service.protocols import FULL, INVALID, MISSING, NO_MAJORITY, OK, PROTOCOLS, client_of

pytestmark = pytest.mark.parametrize("protocol", PROTOCOLS)

PEERS = [Address("10.0.0.2", 46747), Address("10.0.0.3", 46747)]

WRITES = {
    "set": lambda client: client.set(b"k", b"2"),
    "set with a TTL": lambda client: client.set(b"k", b"2", ttl=60),
    "longer TTL": lambda client: client.expire(b"k", 900),
    "shorter TTL": lambda client: client.expire(b"k", 60),
    "increment": lambda client: client.increment(b"k"),
    "delete": lambda client: client.delete(b"k"),
    "flush": lambda client: client.flush(b"k"),
}


def cache(api: Api, key: bytes, value: bytes, ttl: int = 600) -> None:
    """Stores a value as SETEX does."""
    api.store.write(key, value, encode_attributes(api.wall.now + ttl * MICROS, flags=0))


def node_with_peers(acks: int, is_enough: bool) -> Api:
    """Returns a bootstrapped node with two peers and a value under `k`. Each wait for peers gives this result."""
    api = Api(peers=PEERS, confirmed=(acks, is_enough))
    for _ in range(2):
        api.bootstrap.on_exchange(PEERS[0], SyncResult(NodeMeta("c", 2, 1, 1, 5, 9, leaving=False), in_sync=True))
        api.bootstrap.on_joined(api.bootstrap.peers_to_join())
    assert api.bootstrap.read_delay_reason() is None
    cache(api, b"k", b"1")
    return api


@pytest.mark.parametrize("write", WRITES)
def test_every_write_waits_once_for_peers(protocol: str, write: str) -> None:
    api = node_with_peers(acks=2, is_enough=True)
    with client_of(protocol, api, wait="all") as client:
        assert WRITES[write](client) == OK
    ((keys, wanted, seconds),) = api.waits
    assert (wanted, seconds) == ("all", 1.0)
    is_flush_without_tombstones = (protocol, write) == ("memcached", "flush")
    assert keys[:1] == [b"\0!" if is_flush_without_tombstones else b"k"]  # the announcement of the flush, or the key


def test_increment_sends_the_shard_that_it_has_changed(protocol: str) -> None:
    api = node_with_peers(acks=2, is_enough=True)
    with client_of(protocol, api, wait="all") as client:
        client.increment(b"k")
    assert api.waits == [([b"k", b"\0+0000000000000001:k"], "all", 1.0)]


def test_reads_and_writes_that_change_nothing_do_not_wait(protocol: str) -> None:
    api = node_with_peers(acks=2, is_enough=True)
    with client_of(protocol, api, wait="all") as client:
        assert (client.get(b"k"), client.delete(b"absent"), client.expire(b"absent", 60)) == (b"1", MISSING, MISSING)
    assert api.waits == []


@pytest.mark.parametrize("write", WRITES)
def test_missed_majority_is_no_success(protocol: str, write: str) -> None:
    api = node_with_peers(acks=0, is_enough=False)
    with client_of(protocol, api, wait="majority") as client:
        assert WRITES[write](client) == NO_MAJORITY
    assert api.services.metrics.unacked_writes.totals[protocol] == 1


@pytest.mark.parametrize("wait", ["all", "2"])
def test_other_missed_waits_are_counted(protocol: str, wait: str) -> None:
    api = node_with_peers(acks=1, is_enough=False)
    with client_of(protocol, api, wait=wait) as client:
        assert client.set(b"k", b"2") == (NO_MAJORITY if protocol == "http" else OK), "HTTP has 202 for any wait"
        assert client.get(b"k") == b"2"
    assert api.services.metrics.unacked_writes.totals[protocol] == 1


@pytest.mark.parametrize("read", ["get", "get_many"])
def test_value_that_is_read_is_not_evicted(protocol: str, read: str) -> None:
    api = Api(limits=StoreLimits(store_bytes=100_000))
    cache(api, b"session", b"user")
    cache(api, b"unread", b"user")
    with client_of(protocol, api) as client:
        for number in range(400):
            api.wall.now += 100_000
            cache(api, b"page%d" % number, bytes(1000))
            getattr(client, read)(b"session")
            api.store.cache.promote_read_entries()
        assert (client.get(b"session"), client.get(b"unread")) == (b"user", None)


@pytest.mark.parametrize("key", [b"cl\xe9", b"\0a"])
def test_invalid_key_is_not_written(protocol: str, key: bytes) -> None:
    api = Api()
    with client_of(protocol, api) as client:
        assert (client.set(key, b"1"), client.get(key)) == (INVALID, None)
    assert api.values() == {}


def test_internal_entries_are_out_of_reach(protocol: str) -> None:
    api = Api()
    api.store.add(b"hits", 5)
    (shard,) = api.values()
    with client_of(protocol, api) as client:
        assert (client.get(shard), client.get_many(shard, shard)) == (None, [])
        assert {client.delete(shard), client.expire(shard, 1)} <= {MISSING, INVALID}
        assert client.get(b"hits") == b"5"


def test_expired_value_is_absent_for_every_operation(protocol: str) -> None:
    api = Api()
    with client_of(protocol, api) as client:
        client.set(b"n", b"100", ttl=1)
        api.wall.now += 1_050_000  # the TTL has passed, but no expiry sweep has run
        assert (client.get(b"n"), client.get_many(b"n", b"n")) == (None, [])
        assert (client.expire(b"n", 60), client.delete(b"n")) == (MISSING, MISSING)
        client.increment(b"n")
        assert client.get(b"n") == (None if protocol == "memcached" else b"1"), "memcached's incr creates no key"


@pytest.mark.parametrize("old_ttl", [0, 30, 60, 600])
@pytest.mark.parametrize(
    ("other_write", "result"),
    [("delete", None), ("set", b"2"), ("increment", b"8")],
)
def test_ttl_change_undoes_no_write_of_another_node(protocol: str, old_ttl: int, other_write: str, result) -> None:
    one, other = Api(), Api(node_id=2)
    with client_of(protocol, one) as here, client_of(protocol, other) as there:
        here.set(b"k", b"7", ttl=old_ttl)
        other.store.merge(one.store.items())
        assert WRITES[other_write](there) == OK
        one.wall.now += 1000
        assert here.expire(b"k", 60) == OK
        for _ in range(2):
            one.store.merge([*other.store.items()])
            other.store.merge([*one.store.items()])
        assert (here.get(b"k"), there.get(b"k")) == (result, result)


def test_refused_write_changes_nothing(protocol: str) -> None:
    api = Api(limits=StoreLimits(store_bytes=1000))
    api.put("/map?k=flag", bytes(900))
    with client_of(protocol, api) as client:
        assert client.set(b"k", bytes(200)) == FULL
    assert api.values() == {b"flag": bytes(900)}


@pytest.mark.parametrize("count", [2, 101, 3000])
def test_no_reader_sees_half_of_a_write_of_many_keys(protocol: str, count: int) -> None:
    api, is_over = Api(), threading.Event()
    keys = [b"k%d" % number for number in range(count)]

    def write_all(value: int) -> None:
        api.services.keyspace.put_all(dict.fromkeys(keys, (b"%d" % value, b"")))

    def keep_writing() -> None:
        value = 0
        while not is_over.wait(0.0002):
            write_all(value := value + 1)

    write_all(0)
    seen: set[int] = set()
    with client_of(protocol, api) as client, ThreadPoolExecutor() as pool:
        writing = pool.submit(keep_writing)
        try:
            while len(seen) < 10 and not writing.done():
                first, last = client.get_many(keys[0], keys[-1])
                assert first == last
                assert int(client.get(keys[0])) <= int(client.get(keys[-1]))
                seen.add(int(first))
        finally:
            is_over.set()
        writing.result()
