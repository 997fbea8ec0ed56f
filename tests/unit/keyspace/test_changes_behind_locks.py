"""A plain change waits for a long read at one node, while another node's atomic command reserves the same key."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from gossip.atomic import coordinator, reservations
from gossip.keyspace import atomic, executor
from gossip.keyspace.effect import INCREMENT
from gossip.net.blocking import blocking_allowed
from gossip.net.errors import NeedsThread
from tests.support.nodes import wait_until
from tests.support.timeouts import ENDLESS
from tests.unit.frontends.memcached.serving import Memcached
from tests.unit.keyspace.cluster import Cluster
from tests.unit.keyspace.pods import Pod


@pytest.fixture(autouse=True)
def endless_timeouts(monkeypatch):
    for module, name in (coordinator, "LEASE"), (reservations, "LEASE"), (atomic, "WAIT_FOR_KEYS"):
        monkeypatch.setattr(module, f"{name}_SECONDS", ENDLESS)
    for name in "RESERVE_SECONDS", "FALLBACK_SECONDS":
        monkeypatch.setattr(executor, name, 60)


@pytest.fixture
def cluster():
    """Two nodes, at which `c` is 10."""
    cluster = Cluster(2)
    cluster.write(b"c", b"10")
    cluster.advance(1000)
    return cluster


def calls_of(owner, name):
    """Returns an event that is set when a method is called."""
    event, method = threading.Event(), getattr(owner, name)
    setattr(owner, name, lambda *args: event.set() or method(*args))
    return event


def change_behind_a_long_read(cluster, commands, wait, read_key=b"c", reserved_key=b"c"):
    """Runs the commands at the last node. The read ends between the vote and the commit of a command that adds 100."""
    node = cluster.last
    awaits_read = calls_of(node.keyspace._locks._released, "wait")
    awaits_release = calls_of(node.atomic.scheduler.node.reservations._released, "wait")
    is_queued = calls_of(node.atomic.scheduler, "submit")
    has_voted, may_commit = threading.Event(), threading.Event()

    def add_100(draft):
        has_voted.set()
        may_commit.wait(60)
        entry = draft.get(reserved_key)
        draft.put(reserved_key, b"%d" % (int(entry.value if entry else 0) + 100))

    with Pod(node, wait) as pod, ThreadPoolExecutor(3) as pool:
        with node.keyspace.long_read([read_key]):
            change = pool.submit(pod.run, commands, "c")
            assert awaits_read.wait(30)
            commit = pool.submit(cluster.first.run_atomic, [reserved_key], add_100)
            assert has_voted.wait(30)
        wait_until(lambda: change.done() or awaits_release.is_set() or is_queued.is_set(), pause=0.001)
        has_waited = not change.done()
        assert pool.submit(node.keyspace.get, b"c").result(30), "a waiting change must not lock its key"
        may_commit.set()
        commit.result()
        change.result()
        return pod.redis.ask("GET", "c"), pod.redis.ask("TTL", "c"), has_waited


INCREMENTS = ["POST /add?k=@", "INCR @", "incr @ 1", "ma @", "MULTI; INCR @; EXEC", "MULTI; INCR @; PUBLISH a b; EXEC"]
RENEWALS = [
    "POST /renew?k=@&ttl=60",
    "EXPIRE @ 60",
    "GETEX @ EX 60",
    "touch @ 60",
    "gat 60 other @",
    pytest.param("gat 60" + f" {'k' * 250}" * 300 + " @", id="gat in batches", marks=pytest.mark.slow),
    "MULTI; EXPIRE @ 60; PUBLISH a b; EXEC",
]


@pytest.mark.parametrize("commands", INCREMENTS)
def test_increment_behind_a_long_read_is_not_lost(cluster, commands):
    assert change_behind_a_long_read(cluster, commands, "0") == (b"111", -1, True)


@pytest.mark.parametrize("wait", ["0", "all"])
@pytest.mark.parametrize("commands", RENEWALS)
def test_ttl_change_behind_a_long_read_is_not_lost(cluster, commands, wait):
    assert change_behind_a_long_read(cluster, commands, wait) == (b"110", 60, True)


def test_append_behind_a_long_read_sees_the_commit(cluster):
    assert change_behind_a_long_read(cluster, "APPEND @ 7", "0") == (b"1107", -1, True)


def test_transaction_on_all_keys_behind_a_long_read_of_another_key_loses_no_increment(cluster):
    commands = "MULTI; INCR @; DBSIZE; EXEC"
    assert change_behind_a_long_read(cluster, commands, "0", read_key=b"other") == (b"111", -1, True)


@pytest.mark.parametrize("commands", INCREMENTS)
def test_increment_does_not_wait_for_the_reservation_of_another_key(cluster, commands):
    assert change_behind_a_long_read(cluster, commands, "0", reserved_key=b"other") == (b"11", -1, False)


CHANGES = [("INCR @", b"11", -1), ("MULTI; INCR @; PUBLISH a b; EXEC", b"11", -1), ("gat 60 absent @", b"10", 60)]


@pytest.mark.parametrize(("commands", "value", "ttl"), CHANGES)
def test_change_passes_a_long_read_of_another_key(cluster, commands, value, ttl):
    with Pod(cluster.last, "0") as pod, cluster.last.keyspace.long_read([b"other"]):
        pod.run(commands, "c")
        assert (pod.redis.ask("GET", "c"), pod.redis.ask("TTL", "c")) == (value, ttl)


@pytest.mark.parametrize(("commands", "value", "ttl"), CHANGES)
def test_change_stops_waiting_for_a_reservation_that_lasts(cluster, commands, value, ttl, monkeypatch):
    monkeypatch.setattr(atomic, "WAIT_FOR_KEYS_SECONDS", 0.001)
    cluster.hold(b"c")
    with Pod(cluster.last, "0") as pod:
        pod.run(commands, "c")
        assert (pod.redis.ask("GET", "c"), pod.redis.ask("TTL", "c")) == (value, ttl)


def test_event_loop_does_not_wait_for_a_long_read_that_has_just_begun(cluster):
    client = cluster.last.executor("0")
    client.await_access = lambda *_: None  # as if the read began after this check

    def increment():
        with blocking_allowed(False):
            client.run(lambda keyspace: keyspace.add(b"c", 1), [b"c"], INCREMENT)

    with ThreadPoolExecutor(1) as pool, cluster.last.keyspace.long_read([b"c"]), pytest.raises(NeedsThread):
        pool.submit(increment).result(30)
    assert cluster.values(b"c") == [b"10", b"10"]


def test_gat_of_several_keys_stays_behind_an_atomic_command_of_its_pipeline(cluster):
    expected = b"11\r\nVALUE c 0 2\r\n11\r\nVALUE c 0 2\r\n11\r\nEND\r\n"
    with Memcached(api=cluster.last, wait="all") as port, port.connect() as client, client.makefile("rb") as replies:
        client.sendall(b"incr c 1\r\ngat 60 c absent c\r\n")
        assert replies.read(len(expected)) == expected
