"""Histories of real servers: three nodes answer as one Redis, apart from racing reads (see `checker.py`).

The nodes promise this only while none of them is silent.
`tests/system/netns/test_late_packets.py` checks histories with late packets.
"""

from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest

from tests.integration.atomic.linearizability.checker import check, check_strictly, check_without_plain_reads
from tests.integration.atomic.linearizability.history import History
from tests.integration.atomic.linearizability.pods import PODS, running_pods
from tests.integration.atomic.linearizability.recorder import record, record_tour
from tests.integration.atomic.linearizability.verdict import assert_all_pass
from tests.integration.atomic.linearizability.workloads import plan, seeds_of, tour
from tests.support.nodes import ROOT
from tests.support.programs import redis_server
from tests.support.releases import PREVIOUS_RELEASE, check_out

pytestmark = pytest.mark.alone


def test_histories_of_redis_are_linearizable_with_all_reads(is_full_run):
    with redis_server() as port:
        histories = {seed: record(plan(seed), lambda: [port] * PODS) for seed in range(270 if is_full_run else 54)}
    assert_all_pass(histories, check_strictly)


def test_nodes_that_replicate_late_are_caught():
    # The planted fault: a write gets its reply at once, and reaches the peers only with a gossip round.
    with running_pods("--redis-wait=0", "--gossip-fanout=0") as pods:
        assert any(check(record(plan(seed), pods.redis_ports)) for seed in range(100))


@pytest.mark.parametrize("cache_prefixes", ["", "cache/"])
def test_histories_of_three_nodes_are_linearizable(is_full_run, cache_prefixes):
    """The histories have no cache keys, so the two cases of an ordinary run divide the seeds between them."""
    seeds = range(540) if is_full_run else range(45, 90) if cache_prefixes else range(45)
    with running_pods(f"--cache-prefixes={cache_prefixes}") as pods:
        histories = {seed: record(plan(seed), pods.redis_ports) for seed in seeds}
    assert_all_pass(histories, check)


def test_writes_and_scripts_are_linearizable_with_a_majority(is_full_run):
    """The other workloads have commands whose reply comes from the local replica, such as EXPIRE and WATCH."""
    seeds = islice(seeds_of("strings", "locks", "repeats", "sessions"), 200 if is_full_run else 24)
    with running_pods("--redis-wait=majority") as pods:
        histories = {seed: record(plan(seed), pods.redis_ports) for seed in seeds}
    assert_all_pass(histories, check_without_plain_reads)


@pytest.mark.parametrize(("wait", "tours"), [("all", 20), ("majority", 80)])
def test_last_answered_set_wins_if_values_repeat(is_full_run, wait, tours):
    """With `all`, a node lags after nearly each fill. With `majority`, it lags after a few writes in a hundred."""
    seeds = range(5 * tours if is_full_run else tours)
    with running_pods(f"--redis-wait={wait}", "--cache-prefixes=cache/") as pods:
        histories = {seed: record_tour(tour(seed), pods.redis_ports()) for seed in seeds}
    assert_all_pass(histories, check_strictly, tour)


@pytest.mark.parametrize("version", ["this", pytest.param(PREVIOUS_RELEASE, marks=pytest.mark.release)])
def test_histories_are_linearizable_through_a_rollout(is_full_run, version, tmp_path_factory):
    histories: dict[int, History] = {}
    root = ROOT if version == "this" else check_out(version, tmp_path_factory)
    with running_pods(has_spare_port=True, root=root) as pods, ThreadPoolExecutor(1) as pool:

        def record_next() -> None:
            seed = len(histories)
            histories[seed] = record(plan(seed), pods.redis_ports)

        for index in [*range(PODS)] * (6 if is_full_run else 1):
            replacement = pool.submit(pods.replace, index)
            while not replacement.done():
                record_next()
            replacement.result()
            for _ in range(9):
                record_next()
    assert_all_pass(histories, check)
