"""No event loop, nor the replicator, nor a holder of the keyspace's mutex, does work that grows with the map."""

import re

import pytest

from tests.support.batch_jobs import JOBS, MIN_KEYS, beside
from tests.support.nodes import ROOT

LIMITS = {"loop": 2_500, "replicator": 2_500, "mutex": 1_500}
"""The most keys that a thread may touch between two polls, or while it holds the mutex."""


@pytest.mark.ordinary_cases("mass expiry")
@pytest.mark.independent
@pytest.mark.parametrize("job", JOBS)
def test_job_is_done_in_short_stretches(job, tmp_path):
    with beside(job, tmp_path, MIN_KEYS, python_flags=[str(ROOT / "tests/support/counted_node.py")]) as (pods, _, _):
        log = "".join(node.log for node in pods.all)
    stretches = re.findall(r"^stretch (\w+) (\d+) (.*)", log, re.MULTILINE)
    assert {kind for kind, _, _ in stretches} == LIMITS.keys()
    assert [stretch for stretch in stretches if int(stretch[1]) > LIMITS[stretch[0]]] == []
    assert "Traceback" not in log
