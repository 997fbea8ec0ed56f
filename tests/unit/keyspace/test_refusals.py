"""With `all`, a command that a value or a TTL of the local replica refuses is a read, over each protocol."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from gossip.atomic.messages import Step
from gossip.clock import MICROS
from gossip.keyspace.executor import Executor
from gossip.store.entries.attributes import encode_attributes
from gossip.sync import read_gate
from tests.support.fakes import NOON, exchange_between
from tests.unit.frontends.http.api import Api
from tests.unit.frontends.memcached.serving import replies_to
from tests.unit.frontends.redis.serving import Redis
from tests.unit.keyspace.cluster import Cluster, give_up_soon

ACQUIRES = {"SET lock me NX": (None, "+OK"), "add lock 0 0 2|me": ("NOT_STORED", "STORED"), "PUT /map/lock": (412, 201)}
"""For each protocol, the command that takes the lock, with its replies if it is refused and if it wins."""

REFUSALS = {
    **{command: refusal for command, (refusal, _) in ACQUIRES.items()},
    "SET lock me px 500 nx": None,
    "SETNX lock me": 0,
    "MSETNX free me lock me": 0,
    **{f"{name} lock 4000000000000 NX": 0 for name in ("PEXPIRE", "PEXPIREAT")},
    **{f"{name} lock 0 nx": 0 for name in ("EXPIRE", "EXPIREAT")},
    "ms lock 2 ME q Oa|me": "NS Oa",
    "POST /map": 412,
}

each_protocol = pytest.mark.parametrize("command", ACQUIRES)


@contextmanager
def redis_client(node: Api, wait: str = "all") -> Iterator:
    with Redis(api=node, wait=wait) as port, port.client() as client:
        yield client


def ask(node: Api, command: str, wait: str = "all") -> object:
    """Returns the reply: of memcached to a command in lower case, of HTTP with `If-None-Match: *`, or else of Redis."""
    name, *args = command.split()
    if name in ("PUT", "POST"):
        body = b"me" if name == "PUT" else b'{"free": {"value": "me"}, "lock": {"value": "me"}}'
        return node.request(name, f"{args[0]}?wait={wait}", body, If_None_Match="*").status
    if name.islower():
        return replies_to([f"{command}|".replace("|", "\r\n").encode()], api=node, wait=wait).decode().rstrip()
    with redis_client(node, wait) as client:
        return client.ask(name, *args)


@pytest.fixture
def cluster() -> Cluster:
    """Three nodes at which the lock is taken."""
    cluster = Cluster(3)
    cluster.write(b"lock", b"other", encode_attributes(NOON + 600 * MICROS))
    return cluster


def release_unnoticed(cluster: Cluster) -> None:
    """Releases the lock at the last node, and leaves the first node unaware."""
    assert cluster.last.request("DELETE", "/map/lock").status == 204


@pytest.mark.parametrize("command", REFUSALS)
def test_refusal_asks_no_peer(cluster: Cluster, command: str) -> None:
    assert ask(cluster.first, command) == REFUSALS[command]
    assert (cluster.reserved, cluster.first.waits) == ([], [])
    assert (cluster.values(b"lock"), cluster.values(b"free")) == ([b"other"] * 3, [None] * 3)


@each_protocol
@pytest.mark.parametrize(("wait", "reserved"), [("0", []), ("2", []), ("majority", ["lock"])])
def test_refusal_under_other_wait_settings(cluster: Cluster, command: str, wait: str, reserved: list[str]) -> None:
    assert (ask(cluster.first, command, wait), cluster.reserved) == (REFUSALS[command], reserved)


@each_protocol
@pytest.mark.parametrize("wait", ["all", "majority"])
def test_lock_that_another_pod_has_released_is_free_and_has_one_winner(cluster: Cluster, command: str, wait) -> None:
    refusal, win = ACQUIRES[command]
    assert ask(cluster.first, command, wait) == refusal
    # A majority needs no ack of the first node.
    cluster.is_lost = lambda node_id, step: wait == "majority" and node_id == 1
    assert ask(cluster.last, "DEL lock", wait) == 1
    cluster.is_lost = lambda node_id, step: False
    assert [ask(node, command, wait) for node in cluster.nodes] == [win, refusal, refusal]


@each_protocol
def test_pod_that_lacks_the_lock_asks_its_peers(command: str) -> None:
    cluster = Cluster(3)
    cluster.last.store.put(b"lock", b"other")
    assert ask(cluster.first, command) == REFUSALS[command]


@each_protocol
def test_lock_is_refused_until_a_delete_without_acks_arrives(cluster: Cluster, command: str) -> None:
    release_unnoticed(cluster)
    refusal = ask(cluster.first, command)
    exchange_between(cluster.first.store, cluster.last.store)
    assert (refusal, ask(cluster.first, command)) == ACQUIRES[command]


@each_protocol
def test_delete_that_arrives_during_a_refusal_lets_no_write_skip_the_peers(cluster, command: str, monkeypatch) -> None:
    is_refused_here = Executor._is_refused_here

    def then_change_holder(*args) -> bool:
        is_refused = is_refused_here(*args)
        cluster.first.store.delete([b"lock"])
        cluster.last.store.observe_time(cluster.first.store.clock.latest)
        cluster.last.store.put(b"lock", b"next")
        return is_refused

    monkeypatch.setattr(Executor, "_is_refused_here", then_change_holder)
    assert (ask(cluster.first, command), cluster.first.store.get(b"lock").value) == (REFUSALS[command], b"next")


def test_pod_that_knows_of_a_fault_asks_its_peers(cluster: Cluster) -> None:
    assert cluster.nodes[1].request("DELETE", "/map/lock").status == 204
    cluster.notice_fault()
    assert ask(cluster.first, "SET lock me NX") == "+OK"


def test_pod_that_is_catching_up_after_a_pause_asks_its_peers(cluster: Cluster, monkeypatch) -> None:
    monkeypatch.setattr(read_gate, "COMMAND_WAIT_SECONDS", 0)
    release_unnoticed(cluster)
    cluster.first.bootstrap.reads.hold_after_pause()
    assert ask(cluster.first, "SET lock me NX") == "+OK"


def test_reserved_lock_is_not_refused_because_its_release_may_be_under_way(cluster: Cluster, monkeypatch) -> None:
    give_up_soon(monkeypatch)
    cluster.hold(b"lock")
    assert str(ask(cluster.first, "SET lock me NX")).startswith("-TRYAGAIN")
    cluster.hold(b"lock", Step.RELEASE)
    assert ask(cluster.first, "SET lock me NX") is None


@pytest.mark.parametrize(
    ("missed", "command", "reply"),
    [
        ("SET free 1", "SET free me XX", "+OK"),
        ("SET free 1", "EXPIRE free 60 NX", 1),
        ("SET free 1", "replace free 0 0 2|me", "STORED"),
        ("DEL lock", "SET lock me NX GET", None),
        ("SET lock NX", "SET lock me IFEQ NX", "+OK"),
        ("EXPIRE lock 9000", "EXPIRE lock 900 LT", 1),
        ("EXPIRE lock 60", "EXPIRE lock 300 GT", 1),
        ("SREM set a", "SADD set a", 1),
        ("SADD set b", "SREM set b", 1),
    ],
)
def test_command_that_only_seems_idle_sees_the_write_that_its_pod_has_missed(cluster, missed, command, reply) -> None:
    assert ask(cluster.last, "SADD set a z") == 2
    cluster.is_lost = lambda node_id, step: node_id == 1
    ask(cluster.last, missed)
    cluster.is_lost = lambda node_id, step: False
    assert ask(cluster.first, command) == reply


def test_add_without_a_reply_is_not_refused_by_a_lagging_replica(cluster: Cluster) -> None:
    release_unnoticed(cluster)
    assert ask(cluster.first, "add lock 0 0 2 noreply|me|mn") == "MN"
    assert cluster.values(b"lock") == [b"me"] * 3


def test_refusal_follows_the_earlier_commands_of_its_pipeline(cluster: Cluster) -> None:
    assert ask(cluster.first, "delete lock|add lock 0 0 2|me|add lock 0 0 3|you").split() == [
        "DELETED",
        "STORED",
        "NOT_STORED",
    ]
