"""Commands that find their keys as they go: which keys they reserve, and how they delete the others."""

import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from gossip.atomic import found_keys, late_deletes, messages
from gossip.atomic.errors import TooManyKeys, Unconfirmed
from gossip.atomic.messages import Step
from gossip.keyspace import executor
from gossip.keyspace.effect import ATOMIC, SCRIPT
from gossip.observability import near_limit
from tests.support.nodes import wait_until
from tests.support.scripts import needs_lupa
from tests.support.timeouts import ENDLESS
from tests.unit.frontends.redis.serving import serving
from tests.unit.keyspace.cluster import Cluster

KEYS = [b"a", b"b", b"c", b"d", b"e", b"f", b"g"]


@pytest.fixture
def cluster(monkeypatch):
    """Three nodes with values for `KEYS`, whose reservations hold three keys, and whose batches hold two."""
    monkeypatch.setattr(messages, "MAX_KEYS", 3)
    monkeypatch.setattr(late_deletes, "MAX_BATCH_KEYS", 2)
    cluster = Cluster(3)
    for key in KEYS:
        cluster.write(key, b"old")
    return cluster


def remaining(cluster):
    return [b" ".join(sorted(node.keyspace.all_keys())) for node in cluster.nodes]


def delete_all(draft):
    return draft.delete(sorted(draft.all_keys()))


def test_found_keys_that_fit_are_deleted_in_one_commit(cluster):
    assert cluster.first.run_atomic([], lambda draft: draft.delete([b"a", b"b"])) == 2
    assert (cluster.reserved, remaining(cluster)) == (["", "a b"], [b"c d e f g"] * 3)


def test_keys_that_do_not_fit_are_deleted_in_reserved_batches_before_the_reply(cluster):
    assert cluster.first.run_atomic([], delete_all) == 7
    assert (cluster.reserved, remaining(cluster)) == (["", "a b c", "d e", "f g"], [b""] * 3)


def test_keys_that_are_read_or_written_are_reserved_first(cluster):
    def command(draft):
        delete_all(draft)
        draft.put(b"f", b"new")
        return draft.get(b"g")

    assert cluster.first.run_atomic([], command) is None
    assert (cluster.reserved, remaining(cluster)) == (["", "a f g", "b c", "d e"], [b"f"] * 3)


def test_command_that_reads_more_keys_than_fit_deletes_nothing(cluster):
    with pytest.raises(TooManyKeys):
        cluster.first.run_atomic([], lambda draft: [draft.get(key) and draft.delete([key]) for key in KEYS])
    assert remaining(cluster) == [b"a b c d e f g"] * 3


def test_only_keys_that_must_be_reserved_count_for_the_warning_about_too_many(monkeypatch):
    monkeypatch.setattr(near_limit, "_latest", {})
    monkeypatch.setattr(near_limit, "_unlogged", {})
    node, keys = Cluster(1).first, [b"%01024d" % number for number in range(224)]
    node.run_atomic([], lambda draft: draft.delete(keys))
    assert not near_limit.ratios().get("atomic_keys")
    node.run_atomic([], lambda draft: draft.peek_many(keys))
    assert near_limit.ratios()["atomic_keys"] == pytest.approx(0.875, abs=0.01)


def test_command_that_fails_deletes_nothing(cluster):
    with pytest.raises(ZeroDivisionError):
        cluster.first.run_atomic([], lambda draft: delete_all(draft) / 0)
    assert remaining(cluster) == [b"a b c d e f g"] * 3


def test_command_that_finds_a_new_key_in_each_run_finishes(cluster):
    keys = iter(KEYS)
    assert cluster.first.run_atomic([], lambda draft: draft.delete([next(keys)])) == 1
    assert (cluster.reserved, remaining(cluster)) == (["", "a", "b", "c"], [b"a b d e f g"] * 3)


def test_late_delete_reaches_a_value_that_only_a_peer_with_a_fast_clock_has(cluster):
    cluster.last.wall.now += 10**6
    cluster.last.store.put(b"z", b"not replicated")
    cluster.first.run_atomic([], lambda draft: draft.delete([*KEYS, b"z"]))
    assert remaining(cluster) == [b""] * 3


def test_command_finishes_although_a_found_key_is_overwritten_at_each_reservation(cluster):
    values = itertools.count()

    def overwrite(node_id, step):
        if node_id == 3 and step is Step.RESERVE:
            cluster.last.wall.now += 1000
            cluster.last.store.put(b"a", b"%d" % next(values))
        return False

    cluster.is_lost = overwrite
    assert cluster.first.run_atomic([], lambda draft: draft.delete([b"a", b"b"])) == 2
    assert (cluster.reserved, remaining(cluster)) == (["", "a b", "a b", "a", "a"], [b"a c d e f g"] * 3)


@pytest.mark.slow
def test_late_deletes_that_get_no_reservation_are_made_locally_and_the_client_is_told(cluster):
    def command(draft):
        if cluster.reserved[1:]:  # the last run, which has its keys
            job.timeout_seconds = 0
        return delete_all(draft)

    cluster.hold(b"d")
    client = cluster.first.executor()
    pending = client.run(command, [], ATOMIC, is_slow=True)
    job = pending.job
    pending.start()
    with pytest.raises(Unconfirmed):
        pending.result()
    assert remaining(cluster)[0] == b""


def test_next_command_of_a_pipeline_runs_after_the_late_deletes(cluster, monkeypatch):
    monkeypatch.setattr(found_keys, "MAX_RERUNS_FOR_DELETES", 0)
    client = cluster.first.executor()
    first = client.run(lambda draft: draft.delete([b"a"]), [], ATOMIC, traits=SCRIPT)
    client.pipeline.add(first, None)
    second = client.run(lambda draft: b"a" in draft.all_keys(), [b"b"], ATOMIC)
    client.pipeline.add(second, None)
    client.pipeline.start(lambda: None)
    assert (second.result(), first.result()) == (False, 1)


def test_late_deletes_go_on_after_the_client_has_gone(cluster):
    client = cluster.first.executor()
    client.pipeline.add(client.run(delete_all, [], ATOMIC, is_slow=True), None)
    client.pipeline.start(lambda: None)
    client.close()
    wait_until(lambda: remaining(cluster) == [b""] * 3)


def test_scan_returns_reserved_keys_in_its_usual_batches():
    cluster, keys = Cluster(1), [b"%d" % number for number in range(1000)]
    cluster.first.keyspace.put_all(dict.fromkeys(keys, (b"", b"")))
    batch, _ = cluster.first.run_atomic(keys, lambda draft: draft.scan(0, 10))
    assert 10 <= len(batch) < 100


@pytest.mark.slow
def test_commands_that_find_a_busy_key_get_it_in_the_order_of_their_arrival():
    cluster = Cluster(3)
    cluster.hold(b"n")
    client, commands = cluster.first.executor(), []
    for _ in range(3):
        commands.append(client.run(lambda draft: draft.add(b"n", 1), [], ATOMIC, is_slow=True))
        commands[-1].job.timeout_seconds = 60
        commands[-1].start()
        wait_until(lambda: commands[-1].job.keys)
    wait_until(lambda: len(cluster.first.atomic.scheduler._queue.jobs) == 3)
    cluster.hold(b"n", Step.RELEASE)
    assert [command.result() for command in commands] == [1, 2, 3]


NEW_ORDER = "local id = redis.call('INCR', KEYS[1]) redis.call('HSET', 'order:' .. id, 'state', 'new') return id"


@needs_lupa
def test_script_keeps_its_counter_while_it_reserves_the_key_of_the_new_id():
    cluster, steps = Cluster(3), []
    cluster.is_lost = lambda node_id, step: node_id == 3 and steps.append(step)
    with serving(api=cluster.first) as redis, redis.client() as client:
        assert client.ask("EVAL", NEW_ORDER, 1, "id") == 1
    assert (cluster.reserved, steps) == (["id", "id order:1"], [Step.RESERVE, Step.RESERVE, Step.RELEASE])


@pytest.mark.slow
@needs_lupa
def test_each_of_many_clients_stores_under_a_new_id(monkeypatch):
    monkeypatch.setattr(executor, "RESERVE_SECONDS", ENDLESS)
    cluster = Cluster(3)
    with ExitStack() as stack, ThreadPoolExecutor(18) as pool:
        ports = [stack.enter_context(serving(api=node)) for node in cluster.nodes]
        clients = [stack.enter_context(port.client()) for port in ports * 6]
        replies = pool.map(lambda client: [client.ask("EVAL", NEW_ORDER, 1, "id") for _ in range(4)], clients)
        assert {*itertools.chain(*replies)} == {*range(1, 73)}


@pytest.mark.parametrize(
    "choice",
    [
        "redis.call('SPOP', KEYS[1])",
        "redis.call('SRANDMEMBER', KEYS[1], -3)[2]",
        "redis.call('HRANDFIELD', KEYS[2])",
        "redis.call('RANDOMKEY')",
        "math.random(1000000)",
    ],
)
@needs_lupa
def test_random_choice_repeats_in_each_run_of_a_script_but_not_in_each_call(choice):
    cluster, script = Cluster(3), f"local choice = {choice} redis.call('SET', 'taken:' .. choice, 1) return choice"
    with serving(api=cluster.first) as redis, redis.client() as client:
        client.pipeline([("SADD", "set", *range(500)), ("HSET", "hash", *range(1000)), ("MSET", *range(1000))])
        cluster.reserved.clear()
        choices = [client.ask("EVAL", script, 2, "set", "hash") for _ in range(5)]
        assert len(cluster.reserved) == 10
        assert [client.ask("GET", b"taken:%b" % str(choice).strip("b'").encode()) for choice in choices] == [b"1"] * 5
    assert len({*choices}) > 1


def test_command_whose_found_key_is_busy_elsewhere_gives_up_its_keys_while_it_waits(monkeypatch):
    monkeypatch.setattr(executor, "RESERVE_SECONDS", ENDLESS)
    cluster = Cluster(3)
    cluster.hold(b"found", nodes=[cluster.last])
    pending = cluster.first.executor().run(lambda draft: draft.add(b"found", 1), [b"own"], ATOMIC)
    pending.start()
    wait_until(lambda: "found own" in cluster.reserved)
    assert cluster.last.run_atomic([b"own"], lambda draft: draft.add(b"own", 5)) == 5
    cluster.hold(b"found", Step.RELEASE)
    assert pending.result() == 1


def test_later_command_stays_behind_one_that_has_found_a_key():
    cluster = Cluster(3)
    commands = [lambda draft: draft.put(b"%d" % draft.add(b"id", 1), b"")[0].value, lambda draft: draft.add(b"id", 1)]
    pending = [cluster.first.executor().run(command, [b"id"], ATOMIC) for command in commands]
    with cluster.first.scheduler.held():
        for each in pending:
            each.start()
    assert ([each.result() for each in pending], cluster.values(b"1")) == ([b"", 2], [b""] * 3)
