"""Histories of real servers: three nodes answer as one Redis, apart from racing reads (see `checker.py`).

The nodes promise this only while each answers its peers within a second. `pytest -s` prints the totals of each test.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.atomic.linearizability.checker import Violation, check, check_strictly, racing_reads
from tests.integration.atomic.linearizability.history import History, Outcome
from tests.integration.atomic.linearizability.model import is_plain_read
from tests.integration.atomic.linearizability.pods import PODS, running_pods
from tests.integration.atomic.linearizability.recorder import record
from tests.integration.atomic.linearizability.workloads import plan
from tests.support.programs import redis_server

pytestmark = pytest.mark.alone

_PRINTED_VIOLATIONS = 3


def assert_all_pass(histories: Sequence[History], checker: Callable[[History], Violation | None]) -> None:
    """Checks the histories, whose seeds are their indexes. Fails with the first few that `checker` rejects."""
    violations = {plan(seed).name: found for seed, history in enumerate(histories) if (found := checker(history))}
    operations = [operation for history in histories for operation in history]
    outcomes = Counter(operation.outcome.value for operation in operations)
    reads = sum(is_plain_read(operation.command) for operation in operations)
    totals = (
        f"{len(violations)} of {len(histories)} histories fail; operations: {dict(outcomes)}; "
        f"{sum(len(racing_reads(history)) for history in histories)} of {reads} plain reads are racing"
    )
    print(totals)
    if violations:
        shown = [f"{name}: {violation}" for name, violation in violations.items()][:_PRINTED_VIOLATIONS]
        raise AssertionError("\n\n".join([totals, *shown, "failed: " + "; ".join(violations)]))
    # A history without replies is linearizable, too.
    assert outcomes[Outcome.ANSWERED.value] > 0.9 * len(operations), totals


def test_histories_of_redis_are_linearizable_with_all_reads(is_full_run):
    with redis_server() as port:
        histories = [record(plan(seed), lambda: [port] * PODS) for seed in range(270 if is_full_run else 54)]
    assert_all_pass(histories, check_strictly)


def test_nodes_that_replicate_late_are_caught():
    # The planted fault: a write gets its reply at once, and reaches the peers only with a gossip round.
    with running_pods("--redis-wait=0", "--gossip-fanout=0") as pods:
        assert any(check(record(plan(seed), pods.redis_ports)) for seed in range(100))


def test_histories_of_three_nodes_are_linearizable(is_full_run):
    with running_pods() as pods:
        histories = [record(plan(seed), pods.redis_ports) for seed in range(540 if is_full_run else 90)]
    assert_all_pass(histories, check)


def test_histories_are_linearizable_through_a_rollout(is_full_run):
    histories: list[History] = []
    with running_pods(has_spare_port=True) as pods, ThreadPoolExecutor(1) as pool:

        def record_next() -> None:
            histories.append(record(plan(len(histories)), pods.redis_ports))

        for index in [*range(PODS)] * (6 if is_full_run else 1):
            replacement = pool.submit(pods.replace, index)
            while not replacement.done():
                record_next()
            replacement.result()
            for _ in range(9):
                record_next()
    assert_all_pass(histories, check)
