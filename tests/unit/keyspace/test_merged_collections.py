"""When pods have changed a collection without each other, each member ends as its latest command left it."""

import logging
import random
import threading
from itertools import permutations

import pytest

from gossip.atomic.log_sweep import CALM_TICKS
from gossip.clock import MICROS
from gossip.observability import near_limit
from gossip.store import member_logs
from gossip.store.table import StoreLimits
from tests.support.fakes import make_store
from tests.support.nodes import wait_until
from tests.unit.keyspace.sides import Sides

KEY = "k"
OVERFLOWS = "gossipcar_member_log_overflows_total"
REDISSON_LOCK = "EVAL if(redis.call('EXISTS',KEYS[1])==0)then(redis.call)('HINCRBY',KEYS[1],ARGV[1],1)end 1 @"


@pytest.fixture
def sides():
    with Sides() as sides:
        yield sides


def shown(sides, name="a", key=KEY):
    """Returns a collection as text, such as `a b` or `a=1 b=2`, sorted by member."""
    kind = str(sides.ask(name, "TYPE", key)).lstrip("+")
    if kind == "set":
        return b" ".join(sorted(sides.ask(name, "SMEMBERS", key))).decode()
    pairs = sides.ask(name, *(("ZRANGE", key, 0, -1, "WITHSCORES") if kind == "zset" else ("HGETALL", key)))
    return b" ".join(sorted(map(b"=".join, zip(pairs[::2], pairs[1::2], strict=True)))).decode()


def after_partition(sides, before, during, key=KEY, is_noticed=True, first_sync="ac"):
    sides.play(f"a: {before}", key)
    sides.split("ab", "c", is_noticed=is_noticed)
    sides.play(during, key)
    sides.heal(first_sync)
    return shown(sides, key=key)


@pytest.mark.parametrize(
    ("before", "during", "result"),
    [
        ("SADD @ a", "a: SADD @ b | c: SADD @ c; SREM @ a", "b c"),
        ("PING", "a: SADD @ a | c: SADD @ c | b: SADD @ b", "a b c"),
        ("SADD @ a", "a: SPOP @ | c: SADD @ c", "c"),
        ("SADD @ a", "c: SADD @ c | a: SMOVE @ other a", "c"),
        ("SADD @ a b", "a: SREM @ a | c: SREM @ b", ""),
        ("SADD @ a", "a: SREM @ a | c: SADD @ a", "a"),
        ("SADD @ a", "a: SADD @ b | c: SREM @ b", "a"),
        ("PING", "a: SADD @ a b | c: SREM @ b", "a"),
        ("SADD @ a", "c: SADD @ b | a: DEL @ | c: SADD @ c", "c"),
        ("SADD @ a", "c: SADD @ c | a: DEL @", ""),
        ("SADD @ a", "c: SADD @ b | a: DEL @; SADD @ new | c: SADD @ c", "c new"),
        ("SADD @ a; SADD other a", "c: SADD @ b | a: SUNIONSTORE @ other | c: SADD @ c", "a c"),
        ("HSET @ a 1", "a: HSET @ a 2 b 2 | c: HSET @ a 1 b 3; HSETNX @ c 3", "a=1 b=3 c=3"),
        ("HSET @ a 1 b 1", "a: HDEL @ a | c: HINCRBYFLOAT @ b 0.5; HSETNX @ a 9", "b=1.5"),
        ("HSET @ n 10", "a: HINCRBY @ n 1; HINCRBY @ a 1 | c: HINCRBY @ n 5", "a=1 n=15"),
        ("ZADD @ 1 a 2 b", "a: ZADD @ 5 a 3 c | c: ZINCRBY @ 2 b; ZADD @ NX 9 a", "a=5 b=4 c=3"),
        ("ZADD @ 1 a 2 b 3 c", "a: ZREMRANGEBYSCORE @ 0 1 | c: ZREMRANGEBYRANK @ -1 -1; ZREM @ d", "b=2"),
        ("SADD @ a", "a: MULTI; SADD @ b; EXPIRE @ 900; EXEC | c: MULTI; SADD @ c; EXPIRE @ 800; EXEC", "a b c"),
        ("SADD @ a", "a: SADD @ b | c: SADD @ c; EXPIRE @ 900; EXPIRE @ 800; PERSIST @", "a b c"),
        ("SADD @ a", "a: SADD @ b | c: WATCH @; MULTI; SADD @ c; EXEC", "a b c"),
        ("SADD @ a", "a: SADD @ b | c: EVAL redis.call('SADD',KEYS[1],'c') 1 @ | a: SADD @ d", "a b c d"),
        ("PING", "a: ZADD @ 1 a | c: EVAL redis.call('ZADD',KEYS[1],2,'c') 1 @", "a=1 c=2"),
        ("PING", f"a: {REDISSON_LOCK} ann | c: {REDISSON_LOCK} bob", "bob=1"),
        ("PING", "a: WATCH @; MULTI; HSET @ ann 1; EXEC | c: WATCH @; MULTI; HSET @ bob 1; EXEC", "bob=1"),
        ("SADD @ a; EXPIRE @ 5", "c: EXPIRE @ 900 | a: PING | a: SADD @ b", "a b"),
        ("PING", "a: HSET @ a 1 | c: SADD @ c", "c"),
        ("PING", "a: SET @ text | c: SADD @ c", "c"),
    ],
)
def test_each_member_ends_as_its_latest_command_left_it(sides, before, during, result):
    assert after_partition(sides, before, during) == result


@pytest.mark.parametrize("first_sync", ["ac", "ca"])
@pytest.mark.parametrize(
    ("ttl", "during", "members", "ttl_left"),
    [
        (100, "a: SADD @ c | c: EXPIRE @ 900", "a b c", 900),
        (100, "a: SADD @ c; EXPIRE @ 900 | c: SADD @ d", "a b c d", 898),
        (100, "a: SADD @ c; EXPIRE @ 900 | c: SADD @ d; EXPIRE @ 500", "a b c d", 898),
        (900, "a: SADD @ c; EXPIRE @ 100 | c: PING", "a b c", 98),
        (900, "a: EXPIRE @ 100; SADD @ c | c: PING", "a b c", 98),
        (900, "a: EXPIRE @ 1000; SADD @ c; MULTI; SADD @ d; EXPIRE @ 100; EXEC", "a b c d", 100),
        (900, "a: SADD @ c; EXPIRE @ 1 | c: PING", "", -2),
        (5, "a: SADD @ c; EXPIRE @ 900 | c: SREM @ a | c: PING", "b c", 896),
        (5, "c: SREM @ a | a: SADD @ c; EXPIRE @ 900 | c: PING", "b c", 898),
        (5, "a: SREM @ a | c: EXPIRE @ 900 | c: PING", "b", 898),
        (5, "a: SREM @ a | c: EXPIRE @ 900 | a: SADD @ c; EXPIRE @ 60", "b c", 898),
    ],
)
def test_renewal_on_either_side_keeps_the_collection(sides, ttl, during, members, ttl_left, first_sync):
    assert after_partition(sides, f"SADD @ a b; EXPIRE @ {ttl}", during, first_sync=first_sync) == members
    assert sides.ask("b", "TTL", KEY) == ttl_left


@pytest.mark.parametrize("first_sync", ["ac", "ca"])
def test_collections_merge_before_a_pod_has_noticed_the_fault(sides, first_sync):
    during = "a: SADD @ b | c: SADD @ c; SREM @ a"
    assert after_partition(sides, "SADD @ a", during, is_noticed=False, first_sync=first_sync) == "b c"
    assert sum(sides.metric(name, 'gossipcar_lifts_total{rule="collection"}') for name in "abc") == 1


@pytest.mark.parametrize("wait", ["0", "1"])
def test_collections_merge_with_each_wait_setting_that_takes_writes_on_both_sides(wait):
    with Sides(wait, cache_prefixes=(b"k",)) as sides:
        assert after_partition(sides, "SADD @ a", "a: SADD @ b | c: SADD @ c") == "a b c"


@pytest.mark.parametrize(
    ("during", "result"),
    [
        ("a: HSET @ cart tea | c: HSET @ seen 2", "cart=tea seen=2 user=ann"),
        ("a: DEL @ | c: HSET @ seen 2", ""),
        ("a: DEL @; HSET @ user bob; EXPIRE @ 900 | c: HSET @ seen 2", "user=bob"),
        ("c: HSET @ seen 2 | a: DEL @; HSET @ user bob; EXPIRE @ 900", "user=bob"),
        ("a: HDEL @ user | c: HSET @ seen 2", "seen=2"),
    ],
)
def test_session_in_a_hash_merges_unless_it_was_deleted(sides, during, result):
    assert after_partition(sides, "HSET @ user ann; EXPIRE @ 900", during, "session:1") == result


@pytest.mark.parametrize("first_sync", ["ab", "ac", "bc"])
def test_new_session_merges_beside_a_side_that_still_changes_the_old_one(sides, first_sync):
    sides.play("a: HSET @ user ann; EXPIRE @ 900", "session:1")
    sides.split("ac", "b")
    sides.play("a: DEL @ | a: HSET @ user bob; EXPIRE @ 900", "session:1")
    sides.split("a", "b", "c")
    sides.play("a: HSET @ cart tea | c: HSET @ theme dark | b: HSET @ stolen 1", "session:1")
    sides.heal(first_sync, "ac")
    assert shown(sides, key="session:1") == "cart=tea theme=dark user=bob"


def test_deleted_index_of_sessions_keeps_later_members(sides):
    assert after_partition(sides, "SADD @ a; EXPIRE @ 900", "a: DEL @ | c: SADD @ c", "sessions:ann") == "c"


def test_long_transaction_merges(sides):
    sides.ask("a", "HSET", KEY, *(part for number in range(2000) for part in (f"field {number}", "old")))
    sides.split("ab", "c")
    sides.play("a: HSET @ mine 1", KEY)
    sides.wait(1)
    commands = [["HSET", KEY, f"field {number}", "new"] for number in range(100)]
    sides.pod("c").redis.pipeline([["MULTI"], *commands, ["HDEL", KEY, "field 100"], ["EXEC"]])
    sides.heal()
    values = sides.ask("b", "HMGET", KEY, "mine", "field 99", "field 100", "field 101")
    assert values == [b"1", b"new", None, b"old"]


@pytest.mark.parametrize("seed", range(3))
def test_random_commands_on_three_sides_end_as_on_one_server(seed):
    rng, keys = random.Random(seed), [f"{kind}{number}" for kind in "shz" for number in range(4)]
    commands = {
        "s": ["SADD @ {0}", "SADD @ {0} {1}", "SREM @ {0} {1}", "EVAL redis.call('SADD',KEYS[1],ARGV[1]) 1 @ {0}"],
        "h": ["HSET @ {0} {2}", "HSET @ {0} {2} {1} {2}", "HDEL @ {0} {1}"],
        "z": ["ZADD @ {2} {0}", "ZADD @ {2} {0} 1 {1}", "ZREM @ {0} {1}"],
    }
    with Sides() as sides, Sides() as server:
        server.split("a", "bc")
        for _ in range(4):
            sides.split(*rng.choice([("ab", "c"), ("a", "bc"), ("ac", "b"), ("a", "b", "c")]))
            for _ in range(40):
                key = rng.choice(keys)
                command = rng.choice([*commands[key[0]] * 4, "DEL @"]).format(*rng.sample("wxyz", 2), rng.randrange(9))
                sides.play(f"{rng.choice('abc')}: {command}", key)
                server.play(f"b: {command}", key)
                if rng.random() < 0.1:
                    sides.sync(rng.sample("abc", 2))
            sides.heal(*rng.sample([*permutations("abc", 2)], 2))
            assert [shown(sides, key=key) for key in keys] == [shown(server, "b", key) for key in keys]


# Healthy pods, and the end of a fault


def size_of_set(sides, name="a"):
    return sides.ask(name, "MEMORY", "USAGE", KEY)


def sweep_logs(sides, name="a"):
    sweeper = sides.nodes[name].atomic.scheduler.log_sweeper
    sides.pod(name)
    for _ in range(CALM_TICKS + 1):
        sweeper.tick()
    wait_until(lambda: all(job.is_done for job in sweeper._jobs))


@pytest.mark.parametrize("wait", ["all", "majority"])
def test_healthy_pods_and_a_majority_store_no_log(wait):
    with Sides(wait) as sides:
        if wait == "majority":
            sides.split("ab", "c")
        sides.play("a: SADD @ a | b: SADD @ b; SADD @ b; SREM other a", KEY)
        assert (size_of_set(sides), sides.nodes["a"].store.entries) == (49, 1)


def test_next_change_among_healthy_pods_drops_the_log(sides):
    sides.play("a: SADD @ a", KEY)
    sides.split("ab", "c")
    sides.play("a: SREM @ a; SADD @ b | c: SADD @ c", KEY)
    sides.split("abc")
    sides.play("b: SADD @ d; SREM @ d", KEY)
    assert [(shown(sides, name), size_of_set(sides, name)) for name in "abc"] == [("b c", 49)] * 3


def test_log_of_an_idle_collection_goes_once_no_pod_misses_a_peer(sides):
    after_partition(sides, "PING", "a: SADD @ b | c: SADD @ c; EXPIRE @ 900")
    etag = dict(sides.nodes["a"].get("/map/k").headers)["ETag"]
    sides.cluster.nodes[1].sync.blind_deletes.follow(
        lambda: sides.nodes["a"].sync._situation()._replace(has_fault=True)
    )
    sweep_logs(sides)
    assert sides.metric("a", "gossipcar_member_logs") == 1
    sides.cluster.nodes[1].sync.blind_deletes.follow(sides.nodes["b"].sync._situation)
    sweep_logs(sides)
    sides.nodes["a"].atomic.scheduler.log_sweeper.tick()
    sweep_logs(sides)
    assert [sides.metric(name, "gossipcar_member_logs") for name in "abc"] == [0, 0, 0]
    assert (shown(sides, "c"), sides.ask("c", "TTL", KEY)) == ("b c", 900)
    assert dict(sides.nodes["c"].get("/map/k").headers)["ETag"] == etag


def test_new_pod_learns_of_the_fault_from_the_votes(sides):
    sides.play("a: SADD @ a", KEY)
    sides.split("ab", "c")
    sides.forget("b", "c")
    sides.play("c: SADD @ c | b: SADD @ b", KEY)
    sides.nodes["c"].store.merge(sides.nodes["b"].store.items())
    assert shown(sides, "c") == "a b c"


def test_new_pod_copies_the_logs(sides):
    sides.split("ab", "c")
    sides.play("a: SADD @ a | c: SADD @ c", KEY)
    successor = make_store(9, wall=sides.nodes["c"].wall)
    successor.merge(sides.nodes["c"].store.items())
    sides.nodes["a"].store.merge(successor.items())
    assert shown(sides) == "a c"


def test_log_moves_with_a_clock_repair(sides):
    sides.split("ab", "c")
    ahead = sides.nodes["c"]
    ahead.store.clock.monotonic = sides.nodes["a"].wall
    ahead.wall.now += 3600 * MICROS
    sides.play("c: SADD @ x y | a: SADD @ a; SREM @ x | c: SADD @ c", KEY)
    ahead.store.remove_expired()
    ahead.wall.now -= 3600 * MICROS
    sides.wait(10)
    ahead.store.clock_repair.repair(ahead.wall.now)
    sides.heal()
    assert shown(sides) == "a c y"


def test_export_has_no_log(sides):
    def exported():
        return [line for line in b"".join(sides.nodes["a"].post("/export", b"").body).splitlines() if b'"k"' in line]

    sides.play("a: SADD @ a", KEY)
    (record,) = exported()
    sides.split("ab", "c")
    sides.play("a: SADD @ b; SREM @ b", KEY)
    assert exported() == [record]


# Limits


def uuids(prefix, count):
    return [f"{prefix}{number:035}" for number in range(count)]


def test_log_has_room_for_the_members_that_the_manual_states(sides):
    sides.split("ab", "c")
    sides.ask("a", "SADD", KEY, *uuids("a", 1250))
    assert sides.metric("a", OVERFLOWS) == 0


@pytest.mark.parametrize("at_once", [500, 7000])
def test_full_log_warns_and_keeps_the_additions_of_both_sides(sides, at_once, caplog):
    near_limit.log_new_uses()
    sides.play("a: SADD @ old", KEY)
    sides.split("ab", "c")
    for name in "ac":
        members = uuids(name, 7000)
        for start in range(0, len(members), at_once):
            sides.wait(1)
            sides.ask(name, "SADD", KEY, *members[start : start + at_once])
    sides.heal()
    assert sides.ask("b", "SCARD", KEY) == 14_001
    assert sides.metric("a", OVERFLOWS) > 0
    assert sides.metric("a", 'gossipcar_near_limit_ratio{limit="member_log"}') == 1
    with caplog.at_level(logging.WARNING):
        near_limit.log_new_uses()
    assert [record.limit for record in caplog.records if record.msg == "near a limit"] == ["member_log"]


def test_full_map_takes_changes_and_their_merge_but_no_growth():
    with Sides(limits=StoreLimits(store_bytes=20_000)) as sides:
        sides.split("ab", "c")
        counts = []
        for name in "ac":
            sides.wait(1)
            replies = [sides.ask(name, "HSET", KEY, f"{name}{number}", "v" * 500) for number in range(45)]
            counts.append(replies.count(1))
            assert str(replies[-1]).startswith("-OOM")
            for number in range(30):  # these only make the log grow
                assert sides.ask(name, "HDEL", KEY, f"{name} absent {number}".ljust(400, ".")) == 0
            assert str(sides.ask(name, "HSET", KEY, "more", "v" * 500)).startswith("-OOM")
            assert sides.nodes[name].store.total_bytes < 1.3 * 20_000
        sides.heal()
        assert counts[0] > 30
        assert sides.ask("b", "HLEN", KEY) >= counts[1]


def test_full_map_takes_a_merge_that_doubles_a_set():
    with Sides(limits=StoreLimits(store_bytes=20_000)) as sides:
        sides.split("ab", "c")
        for name in "ac":
            sides.wait(1)
            assert sides.ask(name, "SADD", KEY, *uuids(name, 300)) == 300
        sides.heal()
        assert sides.ask("b", "SCARD", KEY) == 600


def test_removals_from_absent_collections_leave_a_bounded_number_of_tombstones():
    with Sides(limits=StoreLimits(store_bytes=200_000)) as sides:
        sides.split("ab", "c")
        assert {*sides.pod("a").redis.pipeline([["SREM", f"tag {number}", "a"] for number in range(300)])} == {0}
        assert 0 < sides.metric("a", "gossipcar_store_tombstones") < 20


@pytest.mark.parametrize("brought_by", ["sync", "vote"])
def test_collections_are_compared_outside_the_locks_and_off_the_replicator(sides, brought_by, monkeypatch):
    sides.split("ab", "c")
    sides.play("c: SADD @ c | a: SADD @ a", KEY)
    places, join = [], member_logs.join_members

    def observed_join(*entries):
        tables = [node.store.table for node in sides.nodes.values()]
        is_locked = any(table.lock.locked() or table.read_mutex.locked() for table in tables)
        places.append((is_locked, threading.current_thread().name))
        return join(*entries)

    monkeypatch.setattr(member_logs, "join_members", observed_join)
    sides.split("abc")
    if brought_by == "sync":
        sides.sync("ca")
    else:
        sides.ask("c", "SADD", KEY, "b")
    assert places[0] == (False, "MainThread" if brought_by == "sync" else "atomic")
    assert not any(is_locked for is_locked, _ in places)
