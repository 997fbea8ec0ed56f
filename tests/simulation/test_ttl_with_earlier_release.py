"""Nodes of release 0.5.0 know no revisions. They still follow each TTL change, and show the same counter totals."""

import itertools
import random
from pathlib import Path

import pytest

from gossip.clock import MICROS
from gossip.store.table import StoreLimits
from tests.simulation.earlier_release import NodeOf050
from tests.support.fakes import FakeWallClock, make_protocol, make_store, over_the_wire
from tests.support.releases import check_out
from tests.unit.store.retention.ttl_cluster import DEL, INCR, PERSIST, Command, State, at, in_redis, run, state


@pytest.fixture(scope="module")
def release_0_5(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return check_out("0.5.0", tmp_path_factory)


class MixedCluster:
    """Two nodes of this version and one of 0.5.0, with one clock."""

    def __init__(self, release: Path, seed: int) -> None:
        self.rng, self.wall = random.Random(seed), FakeWallClock()
        self.new = [make_store(self.rng.getrandbits(64), wall=self.wall) for _ in range(2)]
        old = NodeOf050(release, self.rng.getrandbits(64), self.wall, StoreLimits(), self.rng)
        self.old, self.stores = old.store, [*self.new, old.store]
        self._nodes = [*(make_protocol(store) for store in self.new), old]
        for store in self.new:
            store.outbox.start(lambda: None)

    def push(self) -> None:
        """Delivers only the entries that the current nodes push, without anti-entropy."""
        for source in self.new:
            items = source.get_all_stored(source.outbox.take())
            for target in self.stores:
                if target is not source:
                    target.merge(items)

    def converge(self) -> None:
        pairs = [*itertools.permutations(self._nodes, 2)]
        for here, there in self.rng.sample(pairs, len(pairs)) * 2:
            here.sync_with(over_the_wire(there))
        assert len({store.fingerprint() for store in self.stores}) == 1

    def move_to(self, seconds: int) -> None:
        self.wall.now = at(seconds)
        for store in self.stores:
            store.remove_expired()

    def states(self) -> set[State]:
        return {*map(state, self.stores)}


def test_one_push_shows_an_old_node_the_total_with_its_new_ttl(release_0_5: Path) -> None:
    cluster = MixedCluster(release_0_5, 1)
    for total, change in enumerate([("EXPIRE", 60), ("EXPIRE", 90), ("EXPIRE", 30), PERSIST, ("EXPIRE", 20)], 1):
        for store in cluster.stores:
            run(store, INCR)
        cluster.converge()
        run(cluster.new[0], change)
        cluster.push()
        assert cluster.states() == {(b"%d" % (3 * total), change[1])}
    cluster.move_to(20)
    assert cluster.states() == {None}


@pytest.mark.release
def test_all_nodes_follow_ttl_changes_of_new_nodes(release_0_5: Path) -> None:
    """Old nodes write, delete and increment, but only their writes and deletes race with a TTL change."""
    for seed in range(10):
        cluster, expected, now = MixedCluster(release_0_5, seed), None, 0
        rng = cluster.rng
        for _ in range(40):
            now += rng.choice([0, 0, 1, 3, 40])
            cluster.move_to(now)
            if expected and 0 < expected[1] <= now:
                expected = None
            change = rng.choice([("EXPIRE", now + rng.choice([1, 2, 5, 60]))] * 4 + [PERSIST])
            other = rng.choice([INCR] * 6 + [DEL, ("SET", 7), ("SETEX", now + 5), ("PUT", now + 5)])
            store = rng.choice([cluster.new[1], cluster.old])
            commands: list[Command] = [other]
            run(store, other)
            if other == INCR and store is cluster.old:
                cluster.converge()
            if rng.random() < 0.6:
                run(cluster.new[0], change)
                commands.append(change)
            cluster.converge()
            (after,) = cluster.states()
            assert after in (in_redis(expected, *commands), in_redis(expected, *commands[::-1])), (seed, commands)
            expected = after


def test_nodes_converge_whatever_old_nodes_do_at_the_same_time(release_0_5: Path) -> None:
    for seed in range(10):
        cluster, now = MixedCluster(release_0_5, seed), 0
        rng = cluster.rng
        for _ in range(30):
            now += rng.choice([0, 0, 1, 3, 40])
            cluster.move_to(now)
            for _ in range(4):
                expiry = now + rng.choice([1, 2, 5, 60])
                commands = [INCR, ("EXPIRE", expiry)] * 4 + [
                    PERSIST,
                    DEL,
                    ("SET", 7),
                    ("SETEX", expiry),
                    ("PUT", expiry),
                ]
                run(rng.choice(cluster.stores), rng.choice(commands))
            rng.choice([cluster.push, cluster.converge])()
        cluster.converge()


@pytest.mark.parametrize("beginning", [[], [("EXPIRE", 90)]], ids=["first", "shorter"])
def test_old_node_loses_only_the_increment_that_races_with_a_ttl_change(
    release_0_5: Path, beginning: list[Command]
) -> None:
    cluster = MixedCluster(release_0_5, 1)
    run(cluster.new[0], INCR, *beginning)
    cluster.converge()
    run(cluster.old, ("INCRBY", 500))
    cluster.converge()
    cluster.move_to(1)
    run(cluster.new[0], ("EXPIRE", 60))
    cluster.wall.now += MICROS // 100
    run(cluster.old, INCR)
    run(cluster.new[1], ("INCRBY", 20))
    cluster.push()
    run(cluster.old, ("INCRBY", 3000))
    cluster.converge()
    assert cluster.states() == {(b"3521", 60)}


def test_old_node_keeps_the_increment_after_an_expired_value_was_flushed(release_0_5: Path) -> None:
    cluster = MixedCluster(release_0_5, 1)
    run(cluster.new[0], ("SETEX", -5))
    cluster.push()
    cluster.new[0].flush_cache()
    run(cluster.new[0], INCR)
    cluster.converge()
    assert cluster.states() == {(b"1", 0)}


@pytest.mark.release
def test_nodes_converge_when_counters_restart_after_flushes(release_0_5: Path) -> None:
    for seed in range(10):
        cluster, now = MixedCluster(release_0_5, seed), 0
        rng = cluster.rng
        for _ in range(30):
            for _ in range(4):
                now += rng.choice([0, 0, 1, 3, 40])
                cluster.wall.now = at(now)
                store, expiry = rng.choice(cluster.stores), now + rng.choice([-1, 1, 2, 60])
                if rng.random() < 0.3:
                    store.flush_cache()
                run(store, rng.choice([INCR, INCR, ("SETEX", expiry), ("EXPIRE", expiry)]))
            rng.choice([cluster.push, cluster.converge])()
            if rng.random() < 0.2:  # after two days without writes, the key starts again without any tombstone
                cluster.converge()
                for _ in range(4):
                    now += 43_200
                    cluster.move_to(now)
                    cluster.converge()
        cluster.converge()
