"""Each row of the table that says how long a new node waits for a map."""

import math

import pytest

from gossip.sync.bootstrap.verdicts import Finding, Situation, Verdict, decide
from tests.support.mentions import Mentions

ALONE = Situation(
    is_strict=True,
    has_met_peer=False,
    has_entries=False,
    is_called=False,
    silent_ready_pod="",
    search_seconds=3,
    lone_search_seconds=33,
)
MET = ALONE._replace(has_met_peer=True)
LENIENT = MET._replace(is_strict=False)


@pytest.mark.parametrize(
    ("verdicts", "situation", "seconds"),
    [
        ("REFUSES NO_MAP DEAD", MET, math.inf),
        ("STUCK", MET, math.inf),
        ("HAS_MAP", MET, math.inf),
        ("DEAD", ALONE._replace(is_called=True), math.inf),
        ("SILENT NO_MAP", MET._replace(silent_ready_pod="it is silent"), math.inf),
        ("PENDING", ALONE, 33),
        ("SILENT", ALONE._replace(lone_search_seconds=0), 10),
        ("PENDING NO_MAP", MET, 40),
        ("SILENT SILENT SILENT NO_MAP", MET, 40),
        ("SILENT SILENT NO_MAP", MET, 5),
        ("DEAD DEAD NO_MAP", MET, 10),
        ("DEAD", ALONE._replace(search_seconds=0, lone_search_seconds=0), 0),
        ("DEAD NO_MAP GONE", MET, 3),
        ("", ALONE, 3),
        ("STARTING_REFUSER NO_MAP", MET, 5),
        ("STARTING_REFUSER NO_MAP", LENIENT, 40),
        ("REFUSES NO_MAP", LENIENT, 40),
        ("HAS_MAP", LENIENT, 40),
        ("STUCK", LENIENT, 3),
        ("DEAD", LENIENT._replace(is_called=True), 10),
    ],
)
def test_wait_for_the_verdicts(verdicts, situation, seconds):
    assert decide([Finding(Verdict[name]) for name in verdicts.split()], situation).seconds == seconds


def test_wait_without_a_limit_names_its_cause_and_the_policy():
    findings = [Finding(Verdict.DEAD), Finding(Verdict.REFUSES, "it says no")]
    assert decide(findings, MET).reason == "it says no (BOOTSTRAP_POLICY=strict)"


def test_copy_that_is_under_way_hides_other_causes():
    findings = [Finding(Verdict.REFUSES, "it says no"), Finding(Verdict.HAS_MAP)]
    assert decide(findings, MET).reason == Mentions("still copying the map")
