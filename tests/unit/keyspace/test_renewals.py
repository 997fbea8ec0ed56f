"""Which commands are renewals, who waits for their acks, and what they do beside other pods' changes.

In these clusters, the clocks stand still, and a write reaches the peers only if its client waits for them.
"""

import pytest

from gossip.atomic import turns
from gossip.atomic.messages import Step, VoteRequest, decode_vote, encode_request
from gossip.atomic.participant import checksums
from gossip.clock import MICROS
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import last_use
from gossip.store.store import Store
from gossip.store.table import StoreLimits
from gossip.sync.push.wait_setting import ALL
from gossip.sync.wire import codec
from tests.support.fakes import NOON, exchange_between
from tests.support.scripts import needs_lupa
from tests.support.timeouts import ENDLESS
from tests.unit.keyspace.cluster import Cluster, give_up_soon
from tests.unit.keyspace.pods import SETTINGS, Pod

NAME, KEY = "cache/session:k", b"cache/session:k"
AT_900 = NOON // MICROS + 900
LONG = "v" * 50_000
STRING, LONG_STRING, ITEM = "SET @ v EX 600", f"SET @ {LONG} EX 600", "set @ 7 600 1\r\nv"
HASH, LONG_HASH = "HSET @ f v; EXPIRE @ 600", f"HSET @ f {LONG}; EXPIRE @ 600"

REWRITES = [
    (STRING, "SET @ v EX 900"),
    (STRING, f"SET @ v PXAT {AT_900}000"),
    (STRING, "SETEX @ 900 v"),
    (STRING, "PSETEX @ 900000 v"),
    (STRING, "MULTI; SETEX @ 900 v; EXEC"),
    ("SET @ v EX 700; EXPIRE @ 600", "SETEX @ 900 v"),
    (LONG_STRING, f"SETEX @ 900 {LONG}"),
]
RENEWALS = [
    *REWRITES,
    (STRING, "EXPIRE @ 900"),
    (STRING, "PEXPIRE @ 900000"),
    (STRING, f"EXPIREAT @ {AT_900}"),
    (STRING, f"PEXPIREAT @ {AT_900}000"),
    (STRING, "EXPIRE @ 900 GT"),
    (STRING, "EXPIRE @ 900 xx"),
    (STRING, "GETEX @ EX 900"),
    (STRING, f"GETEX @ exat {AT_900}"),
    (STRING, f"MULTI; EXPIREAT @ {AT_900}; EXEC"),
    (STRING, "MULTI; GET @; EXPIRE @ 900; EXEC"),
    (f"{STRING}; SET @2 v EX 600", "MULTI; EXPIRE @ 900; EXPIRE @2 900; EXEC"),
    (HASH, "EXPIRE @ 900"),
    ("SADD @ m; EXPIRE @ 600", "EXPIRE @ 900"),
    ("ZADD @ 1 m; EXPIRE @ 600", "EXPIRE @ 900"),
    ("INCR @; EXPIRE @ 600; INCR @", "EXPIRE @ 900"),
    (LONG_STRING, "EXPIRE @ 900"),
    (LONG_HASH, f"PEXPIREAT @ {AT_900}000"),
    (ITEM, "touch @ 900"),
    (ITEM, "mg @ T900"),
    (f"set @ 7 600 50000\r\n{LONG}", "touch @ 900"),
]
"""Commands that leave a key 600 s, and a command that renews it for 900 s."""

OTHER_CHANGES = [
    ("SET @ v", "EXPIRE @ 900"),
    ("SET @ v", "SETEX @ 900 v"),
    ("SET @ v EX 1000", "EXPIRE @ 900"),
    ("SET @ v EX 1000", "SETEX @ 900 v"),
    ("SET @ v EX 449", "EXPIRE @ 900"),
    ("SET @ v EX 449", "SETEX @ 900 v"),
    (f"SET @ {LONG} EX 449", "EXPIRE @ 900"),
    (STRING, "SETEX @ 900 w"),
    (STRING, "SET @ v EX 900 XX"),
    (STRING, "MULTI; SETEX @ 800 w; EXPIRE @ 900; SETEX @ 900 x; EXEC"),
    (STRING, "WATCH @; MULTI; EXPIRE @ 900; EXEC"),
    (STRING, "EXPIRE @ 900; WAIT 2 0"),
    (STRING, "POST /renew?k=@&ttl=900&wait=all"),
    (ITEM, "SETEX @ 900 v"),
    (ITEM, "set @ 7 900 1\r\nv"),
    ("SET @ 1 EX 600; INCR @; DECR @", "SETEX @ 900 1"),
]
"""The nearest commands that give a key 900 s, and whose reply waits."""


def ttls(cluster, key=KEY):
    return [entry and (entry.expires_at - NOON) // MICROS for entry in (node.store.get(key) for node in cluster.nodes)]


def heal(cluster):
    for node in cluster.nodes[1:] * 3:
        exchange_between(cluster.first.store, node.store)


def run(first, then, wait="all", **options):
    """Returns a cluster in which all nodes have the result of `first`, and the first node has then run `then`."""
    cluster = Cluster(3, **options)
    with Pod(cluster.first, wait) as pod:
        pod.run(first, NAME)
        heal(cluster)
        pod.run(then, NAME)
    return cluster


def short_id(text):
    return text.replace(LONG, "LONG")


@pytest.mark.parametrize(("first", "renewal"), RENEWALS, ids=short_id)
def test_renewal_is_answered_before_the_peers_have_it(first, renewal):
    assert ttls(run(first, renewal)) == [900, 600, 600]


@pytest.mark.slow
@pytest.mark.parametrize(("setting", "waiting"), [("cached", REWRITES), ("protected", []), ("allkeys-lru", [])])
def test_under_any_eviction_policy_only_the_rewrite_of_a_cache_key_waits(setting, waiting):
    assert [row for row in RENEWALS if ttls(run(*row, **SETTINGS[setting])) != [900, 600, 600]] == waiting


@pytest.mark.slow
@pytest.mark.parametrize("wait", ["majority", "2"])
def test_renewal_waits_under_another_wait_setting(wait):
    assert [row for row in RENEWALS if ttls(run(*row, wait)) != [900, 900, 900]] == []


@pytest.mark.parametrize(("first", "change"), OTHER_CHANGES, ids=short_id)
def test_other_change_waits(first, change):
    assert ttls(run(first, change)) == [900, 900, 900]


@pytest.mark.parametrize(
    ("left", "new", "at_peers"), [(60, 61, 60), (60, 120, 60), (60, 121, 121), (59, 60, 60), (86400, 86401, 86400)]
)
@pytest.mark.parametrize("command", ["EXPIRE @ {}", "SET @ v EX {}"])
def test_renewal_needs_a_minute_left_and_at_most_doubles_it(command, left, new, at_peers):
    assert ttls(run(f"SET @ v EX {left}", command.format(new))) == [new, at_peers, at_peers]


def with_session(**options):
    return run(STRING, "PING", **options)


def behind_a_partition(cluster, there, here, wait="all"):
    """Runs commands at the last node and, a second later, at the first. Neither hears of the other's until the end."""
    cluster.is_lost = lambda node_id, step: True
    with Pod(cluster.last, "0") as pod:
        pod.run(there, NAME)
    cluster.advance(MICROS)
    with Pod(cluster.first, wait) as pod:
        pod.run(here, NAME)
    heal(cluster)


@pytest.mark.parametrize("setting", ["unset", "protected"])
@pytest.mark.parametrize("renewal", ["EXPIRE @ 900", "SETEX @ 900 v", "touch @ 900", "EXPIRE @ 9000", "SETEX @ 9000 v"])
@pytest.mark.parametrize(
    ("change", "value"), [("DEL @", None), ("FLUSHALL", None), ("SET @ w EX 60", b"w"), ("PUT /map?k=@ w", b"w")]
)
def test_renewal_or_longer_extension_undoes_no_change_of_another_pod(setting, renewal, change, value):
    cluster = with_session(**SETTINGS[setting])
    behind_a_partition(cluster, change, renewal)
    assert cluster.values(KEY) == [value] * 3


@pytest.mark.parametrize(
    "renewal",
    [
        "MULTI; SETEX @ 900 v; SETEX other 900 v; EXEC",
        "MULTI; SETEX @ 9000 v; SETEX other 900 v; EXEC",
        pytest.param("EVAL redis.call('SETEX',KEYS[1],900,'v') 1 @", marks=needs_lupa),
    ],
)
def test_renewal_within_an_atomic_command_undoes_no_delete(renewal):
    cluster = with_session()
    behind_a_partition(cluster, "DEL @", renewal)
    assert cluster.values(KEY) == [None] * 3


REWRITE_FORMS = [
    "SETEX @ 900 v",
    "SET @ v EX 900",
    "SET @ v px 900000",
    "MULTI; SETEX @ 900 v; EXEC",
    "MULTI; SETEX @ 900 v; SETEX other 900 v; EXEC",
    pytest.param("EVAL redis.call('SETEX',KEYS[1],900,'v') 1 @", marks=needs_lupa),
]


@pytest.mark.parametrize("name", [NAME, "status"])
@pytest.mark.parametrize("rewrite", REWRITE_FORMS)
def test_rewrite_that_misses_its_majority_undoes_no_delete(rewrite, name, monkeypatch):
    give_up_soon(monkeypatch)
    cluster, key = Cluster(3), name.encode()
    cluster.write(key, b"v", encode_attributes(NOON + 600 * MICROS, flags=0))
    cluster.last.store.delete([key])
    cluster.is_lost = lambda node_id, step: True
    cluster.advance(MICROS)
    with Pod(cluster.first, "majority") as pod:
        replies = pod.redis.pipeline([command.split() for command in rewrite.replace("@", name).split("; ")])
    heal(cluster)
    assert (replies[-1].split()[0], cluster.values(key)) == ("-NOREPLICAS", [None] * 3)


@pytest.mark.parametrize("rewrite", REWRITE_FORMS)
@pytest.mark.parametrize("missed", ["SETEX @ 600 w", "DELETE /map?k=@"])
@pytest.mark.parametrize(
    ("name", "wait", "setting"),
    [("status", "all", "unset"), (NAME, "all", "cached"), ("status", "majority", "unset"), (NAME, "majority", "unset")],
)
def test_rewrite_wins_over_an_earlier_change_that_its_pod_has_missed(name, wait, setting, missed, rewrite):
    cluster = Cluster(3, **SETTINGS[setting])
    with Pod(cluster.first, wait) as first, Pod(cluster.last, "0") as last:
        first.run(STRING, name)
        heal(cluster)
        last.run(missed, name)
        cluster.advance(MICROS)
        cluster.is_lost = lambda node_id, step: wait == "majority" and node_id == 3
        first.run(rewrite, name)
    heal(cluster)
    assert cluster.values(name.encode()) == [b"v"] * 3


@pytest.mark.parametrize(
    ("write", "wait", "value"),
    [("SETEX @ 900 w", "all", b"w"), ("SETEX @ 900 v", "0", b"v"), ("SETEX @ 500 v", "all", b"v")],
)
def test_later_write_still_wins_over_a_delete(write, wait, value):
    cluster = with_session()
    behind_a_partition(cluster, "DEL @", write, wait)
    assert cluster.values(KEY) == [value] * 3


@pytest.mark.parametrize(("left", "value"), [(61, None), (60, b"v")])
def test_rewrite_in_the_last_minute_of_a_value_is_a_write(left, value):
    cluster = run(f"SET @ v EX {left}", "PING")
    behind_a_partition(cluster, "DEL @", "SETEX @ 900 v")
    assert cluster.values(KEY) == [value] * 3


def test_longer_extension_by_a_rewrite_is_pushed_even_if_its_client_leaves_before_the_reply():
    node = with_session().first
    node.store.outbox.start(wake=lambda: None)
    keyspace = node.keyspace.recording(node.services.new_write_record(ALL))
    keyspace.overwrite_or_extend(KEY, b"v", keyspace.policy_of(KEY).make_attributes(NOON + 9000 * MICROS))
    assert node.store.outbox.take() == [KEY]


def test_rewrite_during_the_bootstrap_wins_over_a_value_that_the_node_lacks():
    cluster = Cluster(3, is_bootstrapped=False)
    cluster.write(KEY, b"v", encode_attributes(NOON + 600 * MICROS, flags=0))
    cluster.last.store.put(KEY, b"w")
    cluster.advance(MICROS)
    with Pod(cluster.first) as pod:
        pod.redis.ask("SETEX", NAME, 900, "v")
    assert cluster.values(KEY) == [b"v"] * 3


def test_renewal_of_a_counter_loses_no_increment():
    cluster = run("INCR @; EXPIRE @ 600", "PING")
    behind_a_partition(cluster, "INCR @", "EXPIRE @ 899")
    assert (cluster.values(KEY), ttls(cluster)) == ([b"2"] * 3, [900] * 3)


def test_renewed_value_that_a_peer_has_evicted_returns():
    cluster = with_session()
    used = last_use(cluster.last.store.get(KEY))
    cluster.advance(MICROS)
    cluster.last.store.cache.adopt_watermarks(used, used, cluster.last.store.issue_timestamp())
    cluster.last.store.remove_expired()
    assert cluster.values(KEY) == [b"v", b"v", None]
    with Pod(cluster.first) as pod:
        pod.run("SETEX @ 899 v", NAME)
    heal(cluster)
    assert ttls(cluster) == [900] * 3


def test_atomic_command_at_another_pod_keeps_a_renewal_that_was_not_pushed():
    cluster = run(HASH, "EXPIRE @ 900")
    with Pod(cluster.last) as pod:
        pod.run("HSET @ f w", NAME)
    assert ttls(cluster) == [900] * 3


def test_renewal_fails_a_watch_at_another_pod():
    cluster = with_session()
    with Pod(cluster.last) as watcher, Pod(cluster.first) as other:
        watcher.run("WATCH @; MULTI; SET @ w", NAME)
        other.run("SETEX @ 900 v", NAME)
        assert watcher.redis.ask("EXEC") is None


def test_rewrite_of_a_reserved_key_is_answered_at_once():
    cluster = with_session()
    cluster.hold(KEY)
    with Pod(cluster.first) as pod:
        pod.run("SETEX @ 900 v", NAME)
    cluster.hold(KEY, Step.RELEASE)
    assert ttls(cluster) == [900, 600, 600]


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("command", ["SETEX @ 900 {}", "WATCH @; MULTI; SETEX @ 900 {}; EXEC"])
@pytest.mark.parametrize(
    ("name", "value", "wait", "changes"),
    [(NAME, "v", "all", 0), (NAME, "w", "all", 1), ("heartbeat", "v", "all", 1), (NAME, "v", "majority", 1)],
)
def test_watchers_see_each_set_that_is_no_renewal(name, value, wait, changes, command, size):
    node = Cluster(size).first
    with Pod(node, wait) as pod:
        pod.run(STRING, name)
        node.store.changes.start(wake=lambda: None)
        pod.run(command.format(value), name)
    assert node.store.changes.latest == changes


def test_renewal_that_does_not_wait_by_its_setting_is_pushed_like_any_write():
    cluster = with_session()
    cluster.first.store.outbox.start(wake=lambda: None)
    with Pod(cluster.first, "0") as pod:
        pod.run("EXPIRE @ 900", NAME)
    assert cluster.first.store.outbox.take() == [KEY]


@pytest.mark.slow
@pytest.mark.parametrize("wait", ["all", "0"])
def test_wait_counts_more_renewals_than_a_client_lists(wait):
    cluster, keys = Cluster(3), [f"session:{number:032}" for number in range(1000)]
    with Pod(cluster.first, wait) as pod:
        pod.redis.pipeline([*(("SETEX", key, 600, "v") for key in keys), ("WAIT", 2, 0)])
        assert pod.redis.pipeline([*(("EXPIRE", key, 900) for key in keys), ("WAIT", 2, 0)])[-1] == 2
    assert {ttl for key in keys for ttl in ttls(cluster, key.encode())} == {900}


# Eviction


def sessions_left_after_a_crawler(store):
    """Returns how many of the active and of the idle sessions are left when 14 new ones have filled the map."""
    for number in range(14):
        store.write(b"session:crawler:%d" % number, bytes(2000), encode_attributes(NOON + 600 * MICROS, flags=0))
    return [sum(bool(store.get(b"session:%b:%d" % (kind, n))) for n in range(10)) for kind in (b"active", b"idle")]


@pytest.mark.parametrize("survivor", ["a peer", "a new node"])
@pytest.mark.parametrize(
    "view", [f"SETEX @ 900 {'v' * 2000}", "EXPIRE @ 900", "touch @ 900"], ids=lambda text: text[:6]
)
def test_renewed_sessions_outlast_idle_ones_when_their_pod_is_gone(view, survivor):
    limits = StoreLimits(store_bytes=50_000)
    cluster = Cluster(3, limits)
    with Pod(cluster.first) as pod:
        for kind, command in (
            ("active", f"SETEX @ 600 {'v' * 2000}"),
            ("idle", f"SETEX @ 600 {'v' * 2000}"),
            ("active", view),
        ):
            cluster.advance(MICROS)
            for number in range(10):
                pod.run(command, f"session:{kind}:{number}")
    heal(cluster)
    store = cluster.last.store
    if survivor == "a new node":
        store.cache.promote_sessions()
        store = Store(4, store.clock, limits)
        store.merge(cluster.last.store.items())
    assert sessions_left_after_a_crawler(store) == [10, 0]


# Long values


@pytest.mark.parametrize(("first", "entries"), [(HASH, 1), (LONG_HASH, 0)], ids=["short", "long"])
def test_vote_leaves_a_long_value_out_while_its_renewal_is_on_its_way(first, entries):
    cluster = run(first, "EXPIRE @ 900")
    keys = [KEY]
    request = VoteRequest(
        Step.RESERVE, 1, cluster.last.store.issue_timestamp(), keys, checksums(cluster.last.store, keys)
    )
    vote, sent = cluster.first.atomic.participant.answer(3, encode_request(request))
    assert (len(sent), decode_vote(vote, 1).is_truncated) == (entries, not entries)


def test_sync_lets_the_renewal_of_a_long_value_go_first():
    cluster = run(LONG_STRING, "PING")
    cluster.advance(MICROS)
    with Pod(cluster.first) as pod:
        pod.run("EXPIRE @ 900", NAME)
    renewals, opening = cluster.first.sync.replicator.renewals, cluster.last.sync.protocol.opening_message()
    assert renewals.take(until=cluster.first.clock.now) == []
    cluster.first.peer_services.responder.answer(codec.encode(opening), "10.0.0.3")
    assert [[*batch.keys] for batch in renewals.take(until=cluster.first.clock.now)] == [[KEY]]


@pytest.mark.parametrize(("first", "at_peers"), [(HASH, 600), (LONG_HASH, 900)], ids=["short", "long"])
def test_renewal_of_a_long_value_reserves_a_key_on_which_pods_take_turns(first, at_peers, monkeypatch):
    monkeypatch.setattr(turns, "CONTENTION_SECONDS", ENDLESS)
    cluster = run(first, "PING")
    cluster.first.atomic.scheduler.node.turns.note_waiting([KEY], node_id=3)
    with Pod(cluster.first) as pod:
        pod.run("EXPIRE @ 900", NAME)
    assert ttls(cluster) == [900, at_peers, at_peers]


# The fast path


@pytest.mark.slow
@pytest.mark.parametrize("written_under", SETTINGS)
@pytest.mark.parametrize("setting", SETTINGS)
def test_lone_expire_stores_the_same_as_expire_in_a_transaction(written_under, setting):
    rows = [*{first: None for first, _ in RENEWALS + OTHER_CHANGES}, "PUT /map/@?ttl=600 v", "SET @ v; EXPIRE @ 600"]
    with Pod(Cluster(1, **SETTINGS[written_under]).first) as writer:
        writer.run_each(rows)
    stored = []
    for renewal in "EXPIRE @ 900", "MULTI; EXPIRE @ 900; EXEC":
        with Pod(Cluster(1, **SETTINGS[setting]).first) as pod:
            pod.api.store.merge(writer.api.store.items())
            pod.run_each([renewal] * len(rows))
        stored.append((dict(pod.api.store.items()), pod.api.store.cache.was_read(b"cache/0")))
    assert stored[0] == stored[1]
