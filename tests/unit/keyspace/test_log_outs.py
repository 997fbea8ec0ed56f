"""The delete of a session wins over each change by a pod that hadn't seen the delete."""

import pytest

from gossip.clock import MICROS
from gossip.store.table import StoreLimits
from tests.support.fakes import make_store
from tests.unit.keyspace.sides import Sides

KEY = "session:1"
ORDERS = pytest.mark.parametrize("first_sync", ["ac", "ca"])


@pytest.fixture
def sides():
    with Sides() as sides:
        yield sides


def after_partition(sides, before, during, key=KEY, first_sync="ac", is_noticed=True):
    """Returns the key's value once `c` is no longer cut off."""
    sides.play(before, key)
    sides.heal()
    sides.split("ab", "c", is_noticed=is_noticed)
    sides.play(during, key)
    sides.heal(first_sync)
    return sides.cluster.values(key.encode())[0]


@pytest.mark.parametrize("is_noticed", [True, False], ids=["noticed", "unnoticed"])
@pytest.mark.parametrize(
    ("log_in", "log_out", "change"),
    [
        ("SETEX @ 900 ann", "DEL @", "SETEX @ 900 cart"),
        ("SETEX @ 900 ann", "UNLINK @", "SET @ cart XX KEEPTTL; SET @ more"),
        ("SETEX @ 900 ann", "GETDEL @", "APPEND @ cart; EXPIRE @ 60"),
        ("SETEX @ 900 ann", "EXPIRE @ 0", "SET @ cart; EXPIRE @ 900; SET @ more; EXPIRE @ 900"),
        ("SETEX @ 900 ann", "FLUSHDB", "MSET @ cart other 1"),
        ("SETEX @ 900 ann", "EVAL redis.call('DEL',KEYS[1]) 1 @", "EVAL redis.call('SETEX',KEYS[1],60,1) 1 @"),
        ("HSET @ user ann; EXPIRE @ 900", "DEL @", "HSET @ seen 1; EXPIRE @ 950"),
        ("HSET @ user ann; EXPIRE @ 900", "RENAME @ session:2", "MULTI; HSET @ seen 1; EXPIRE @ 800; EXEC"),
        ("set @ 0 900 3\r\nann", "delete @", "set @ 0 900 4\r\ncart"),
        ("PUT /map/@?ttl=900 ann", "DELETE /map/@", "PUT /map/@?ttl=900 cart"),
        ("PUT /map/@?ttl=900 ann", "DELETE /keys?prefix=session:", "PUT /map/@ cart"),
    ],
)
def test_log_out_wins_over_a_later_change(sides, log_in, log_out, change, is_noticed):
    assert after_partition(sides, f"a: {log_in}", f"a: {log_out} | c: {change}", is_noticed=is_noticed) is None


@pytest.mark.parametrize("wait", ["0", "1", "all"])
@pytest.mark.parametrize("options", [{}, {"cache_prefixes": (b"cache:",)}, {"eviction_policy": "allkeys-lru"}], ids=str)
def test_log_out_wins_with_each_setting(wait, options):
    with Sides(wait, **options) as sides:
        assert after_partition(sides, "a: SETEX @ 900 ann", "a: DEL @ | c: SETEX @ 900 cart") is None


@ORDERS
@pytest.mark.parametrize(
    ("during", "result"),
    [
        ("a: SETEX @ 900 one | c: SETEX @ 900 two", b"two"),
        ("a: DEL @; SETEX @ 900 bob | c: SETEX @ 900 cart", b"bob"),
        ("a: DEL @; SET @ bob; SET @ bob2; EXPIRE @ 900 | c: SETEX @ 900 cart", b"bob2"),
        ("a: DEL @ | c: DEL @; SETEX @ 900 bob", b"bob"),
        ("a: DEL @; SETEX @ 900 bob | c: DEL @", None),
        ("c: DEL @; SETEX @ 900 bob | a: DEL @ | c: SETEX @ 900 cart", None),
        ("a: DEL @; SETEX @ 1 bob | c: SETEX @ 900 cart", None),
        ("a: PEXPIRE @ 1 | c: SETEX @ 900 cart", b"cart"),
        ("a: SETEX @ 1 brief | c: SETEX @ 900 cart", b"cart"),
    ],
)
def test_session_id_can_be_used_again_and_expiry_is_no_log_out(sides, during, result, first_sync):
    assert after_partition(sides, "a: SETEX @ 900 ann", during, first_sync=first_sync) == result


@pytest.mark.parametrize(
    ("key", "before", "change"),
    [
        ("cart:1", "SETEX @ 900 ann", "SETEX @ 900 again"),
        ("user:7:session:current", "SET @ ann", "SET @ again"),
        ("session:1:hits", "INCR @; EXPIRE @ 900", "SETEX @ 900 again"),
    ],
)
def test_later_write_wins_for_other_keys(sides, key, before, change):
    assert after_partition(sides, f"a: {before}", f"a: DEL @ | c: {change}", key) == b"again"


@pytest.mark.parametrize("is_noticed", [True, False], ids=["noticed", "unnoticed"])
def test_log_out_wins_at_a_pod_that_lacks_the_session(sides, is_noticed):
    during = "c: SETEX @ 900 ann | a: DEL @ | c: SETEX @ 900 cart"
    assert after_partition(sides, "a: PING", during, is_noticed=is_noticed) is None


@pytest.mark.parametrize("first_syncs", ["ab bc", "ac cb", "bc ca", "ac ab"])
def test_three_sides_keep_the_latest_change_of_a_new_session(sides, first_syncs):
    sides.play("a: SETEX @ 900 ann", KEY)
    sides.split("ab", "c")
    sides.play("a: DEL @; SETEX @ 900 bob", KEY)
    sides.split("a", "b", "c")
    sides.play("b: SETEX @ 900 bob2 | c: SETEX @ 900 stolen", KEY)
    sides.heal(*first_syncs.split())
    assert sides.cluster.values(b"session:1") == [b"bob2"] * 3


def test_new_session_learns_of_the_delete_from_a_pod_on_its_way(sides):
    sides.split("ab", "c")
    sides.play("a: SETEX @ 900 ann", KEY)
    sides.split("a", "b", "c")
    sides.play("a: DEL @ | c: SETEX @ 900 bob | b: SETEX @ 900 stolen", KEY)
    sides.heal("ac")
    assert sides.cluster.values(b"session:1") == [b"bob"] * 3


def test_session_is_written_again_after_its_change_was_voided(sides):
    assert after_partition(sides, "a: SETEX @ 900 ann", "a: DEL @ | c: SETEX @ 900 cart") is None
    sides.play("c: SETEX @ 900 bob | a: SETEX @ 900 bob2", KEY, seconds=0)
    assert sides.cluster.values(b"session:1") == [b"bob2"] * 3
    assert sum(sides.metric(name, 'gossipcar_lifts_total{rule="session"}') for name in "abc") == 1


def race(sides, *steps):
    """Returns the session after steps that wait for no acks, and whose pushes take 0.2 s."""
    sides.play(" | ".join(steps), KEY, seconds=0.01)
    sides.wait(0.2)
    sides.heal()
    return sides.cluster.values(b"session:1")[0]


def test_write_right_after_a_delete_wins_among_healthy_pods(sides):
    sides.play("a: SETEX @ 900 ann", KEY)
    assert race(sides, "a: DELETE /map/@", "b: PUT /map/@?ttl=900 bob") == b"bob"


def test_write_right_after_a_delete_wins_beside_a_dead_pod(sides):
    sides.play("a: SETEX @ 900 ann", KEY)
    sides.split("ab", "c")
    for node in sides.nodes.values():
        node.sync.tick()
    assert race(sides, "a: DELETE /map/@", "b: PUT /map/@?ttl=900 bob") == b"bob"


def test_log_out_wins_in_the_last_moment_of_a_partition(sides):
    sides.play("a: SETEX @ 900 ann", KEY)
    sides.split("ab", "c")
    for node in sides.nodes.values():
        node.sync.tick()
    assert race(sides, "a: DEL @", "c: SETEX @ 900 cart") is None


def test_repeated_log_out_is_no_race(sides):
    sides.play("a: SETEX @ 900 ann", KEY)
    sides.split("ab", "c")
    sides.play("a: DEL @ | b: PING", KEY)
    assert race(sides, "a: DEL @", "c: SETEX @ 900 cart") is None


def test_new_pod_copies_the_births(sides):
    sides.play("a: SETEX @ 900 ann", KEY)
    sides.split("ab", "c")
    sides.play("a: DEL @ | c: SETEX @ 900 cart; EXPIRE @ 500; PERSIST @; EXPIRE @ 600", KEY)
    successor = make_store(9, StoreLimits(), sides.nodes["c"].wall)
    successor.merge(sides.nodes["c"].store.items())
    sides.nodes["a"].store.merge(successor.items())
    assert sides.ask("a", "EXISTS", KEY) == 0


def test_birth_moves_with_a_clock_repair(sides):
    sides.split("ab", "c")
    ahead = sides.nodes["c"]
    ahead.store.clock.monotonic = sides.nodes["a"].wall
    ahead.wall.now += 3600 * MICROS
    sides.play("c: SETEX @ 900 ann | a: DEL @ | c: SETEX @ 900 cart", KEY)
    ahead.store.remove_expired()
    ahead.wall.now -= 3600 * MICROS
    sides.wait(10)
    ahead.store.clock_repair.repair(ahead.wall.now)
    assert sides.ask("c", "GET", KEY) == b"cart"
    sides.heal()
    assert sides.cluster.values(b"session:1") == [None] * 3


def test_log_out_holds_although_the_other_side_has_dropped_tombstones_of_its_age(sides):
    sides.play("a: SETEX @ 9000 ann", KEY)
    sides.split("ab", "c")
    sides.play("c: DEL @ | a: SETEX @ 9000 cart", KEY)
    sides.wait(600)
    deleter = sides.nodes["c"].store
    deleter.expiry.adopt_gc_watermark(deleter.clock.wall() - 300 * MICROS)
    sides.nodes["a"].store.merge(deleter.items())
    assert sides.ask("a", "EXISTS", KEY) == 0


def test_export_has_no_lineage(sides):
    def exported_after(commands):
        sides.play(f"a: {commands}", KEY, seconds=0)
        return [line for line in b"".join(sides.nodes["a"].post("/export", b"").body).splitlines() if b"ann" in line]

    (record,) = exported_after("SETEX @ 900 ann")
    assert exported_after("DEL @; SETEX @ 900 bob; SETEX @ 900 ann") == [record]
