"""Checks many histories, and reports the first ones that fail. `pytest -s` prints the totals."""

from collections import Counter
from collections.abc import Callable, Mapping

from tests.integration.atomic.linearizability.checker import Violation, racing_reads
from tests.integration.atomic.linearizability.history import History, Outcome
from tests.integration.atomic.linearizability.model import is_plain_read
from tests.integration.atomic.linearizability.workloads import Plan, Tour, plan

_PRINTED_VIOLATIONS = 3


def assert_all_pass(
    histories: Mapping[int, History],
    checker: Callable[[History], Violation | None],
    source: Callable[[int], Plan | Tour] = plan,
) -> None:
    """Checks the histories, given by their seeds for `source`. Fails with the first few that `checker` rejects."""
    violations = {source(seed).name: found for seed, history in histories.items() if (found := checker(history))}
    operations = [operation for history in histories.values() for operation in history]
    outcomes = Counter(operation.outcome.value for operation in operations)
    reads = sum(is_plain_read(operation.command) for operation in operations)
    totals = (
        f"{len(violations)} of {len(histories)} histories fail; operations: {dict(outcomes)}; "
        f"{sum(len(racing_reads(history)) for history in histories.values())} of {reads} plain reads are racing"
    )
    print(totals)
    if violations:
        shown = [f"{name}: {violation}" for name, violation in violations.items()][:_PRINTED_VIOLATIONS]
        raise AssertionError("\n\n".join([totals, *shown, "failed: " + "; ".join(violations)]))
    # A history without replies is linearizable, too.
    assert outcomes[Outcome.ANSWERED.value] > 0.9 * len(operations), totals
