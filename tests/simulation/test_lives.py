"""No life of a Deployment loses the map. `python -m tests.simulation.lives SEED` replays a seed."""

import gc
import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.simulation.lives.excuses import Excuse, report
from tests.simulation.lives.life import Life
from tests.simulation.lives.planted import FAULTS
from tests.support.nodes import ROOT

BATCHES = 5

FOUND_BY = {
    "no_blind_deletes": (3, "undone delete"),
    "no_remembered_deletes": (0, "undone delete"),
    "rewrite_is_a_write": (37, "undone delete"),
    "no_staleness": (745, "resurrection"),
    "any_map_makes_stale": (1150, "needless verdict"),
    "wrong_pod_is_stale": (1179, "needless verdict"),
    "own_writes_are_doubted": (1246, "lost write"),
    "idle_pod_makes_peers_stale": (7, "lost write"),
    "ready_after_a_verdict": (1246, "stale reads"),
    "incoming_syncs_are_overlooked": (1000, "needless verdict"),
    "wrong_clock_makes_peers_stale": (1251, "lost write"),
    "clock_repair_shortens_all_ttls": (15, "lost write"),
    "tombstones_last_a_tenth": (873, "resurrection"),
    "starting_peer_ends_the_copy": (1378, "empty start"),
    "strict_gives_up": (1359, "empty start"),
    "ready_list_is_ignored": (2, "empty start"),
    "ready_list_keeps_dead_pods": (62, "no recovery"),
    "no_rename_guard": (0, "rename"),
    "endless_rename_guard": (845, "no recovery"),
    "no_wait_for_a_successor": (1044, "lost write"),
    "handover_to_a_leaving_peer": (3656, "lost write"),
    "handover_sends_nothing": (1044, "false handover"),
}
"""For each planted fault: a seed that finds it, and the check that fails."""

NEEDS_ROAMING = {"no_blind_deletes", "no_remembered_deletes", "rewrite_is_a_write"}

RARE_LIVES = {
    766: "empty start",  # a pod copies an incomplete map in the 20 ms in which a peer turns ready; the maps then merge
    901: "needless verdict",  # a stale pod turns stale once more within the same sync, and removes nothing more
    1161: "needless verdict",  # as 901, after a pause of 1,000 s
    1281: "resurrection",  # a clock that was set back has made the map look like another one to two paused pods
    1491: "resurrection",  # two pods turn stale together, and get the value back from a new pod that has copied it
    1798: "resurrection",  # the writer is paused just after its write, and before a sync counts again
}
"""The lives that meet a race, or a limit in Mechanisms, in a way that the checks can't follow. Those with a
resurrection have TOMBSTONE_TTL=10."""


@pytest.mark.parametrize("batch", range(BATCHES))
def test_no_life_fails_a_check(batch, is_full_run):
    excuses, failures = Counter(), []
    for seed in range(batch, 3000 if is_full_run else 50, BATCHES):
        life = Life(seed)
        violation = life.run()
        if (violation and violation.check) != RARE_LIVES.get(seed):
            failures.append(f"python -m tests.simulation.lives {seed}  # {violation}")
        excuses.update(life.excuses)
        gc.collect()  # earlier lives would hold gigabytes, because tests/conftest.py makes a full GC rare
    print(report(excuses))
    assert not failures, "\n".join(["these lives fail, or no longer belong in RARE_LIVES:", *failures])


@pytest.mark.parametrize("fault", FAULTS)
def test_life_passes_but_not_with_a_planted_fault(fault, monkeypatch):
    seed, check = FOUND_BY[fault]
    users_roam = fault in NEEDS_ROAMING
    assert not Life(seed, users_roam).run()
    FAULTS[fault](monkeypatch.setattr)
    violation = Life(seed, users_roam).run()
    options = f"--fault={fault}" if users_roam else f"--fault={fault} --no-roaming"
    assert violation, f"find another seed: python -m tests.simulation.lives 0-999 {options}"
    assert violation.check == check


def test_value_that_a_successor_expires_by_its_wrong_clock_is_no_failed_handover():
    life = Life(3599, users_roam=False)  # the clock jumps between the handover and the exit
    assert not life.run()
    assert Excuse.EXPIRY_BY_OWN_CLOCK in life.excuses


def test_verdict_for_deletes_that_have_passed_two_syncs_is_not_needless():
    life = Life(20319, users_roam=False)  # the pod in between has only answered both syncs
    assert (life.run(), life.excuses) == (None, set())


def test_sync_with_refused_entries_joins_a_pod_to_the_side_of_a_wrong_clock():
    life = Life(20931, users_roam=False)
    assert not life.run()
    assert Excuse.GROUP_WITH_WRONG_CLOCK in life.excuses


def test_repair_by_a_shared_wrong_clock_excuses_a_shortened_ttl():
    life = Life(32782, users_roam=False)  # the clock is ahead twice, and has no witness in between
    assert not life.run()
    assert Excuse.GROUP_WITH_WRONG_CLOCK in life.excuses


def test_renewal_survives_at_a_peer_that_has_renewed_the_value_for_longer():
    assert not Life(31176, users_roam=False).run()


def test_copy_that_outlasts_the_tombstones_brings_no_deleted_key_back():
    assert not Life(3409, users_roam=False).run()


def test_crash_after_two_handovers_is_a_crash_of_the_last_holder():
    life = Life(31805, users_roam=False)
    assert not life.run()
    assert Excuse.CRASH_OF_LAST_HOLDER in life.excuses


def test_earlier_wrong_clock_does_not_excuse_a_returning_key(monkeypatch):
    FAULTS["no_staleness"](monkeypatch.setattr)
    life = Life(539, users_roam=False)
    assert life.run().check == "resurrection"
    assert any("has its clock moved" in line for line in life.history)


@pytest.mark.parametrize("excuse", Excuse)
def test_manual_names_each_excuse(excuse):
    page, words = excuse.value
    assert words in " ".join((ROOT / page).read_text().split())


def test_seed_replays_exactly_in_another_process():
    life = Life(5)
    life.run()
    command, environ = [sys.executable, "-m", "tests.simulation.lives", "5"], os.environ | {"PYTHONHASHSEED": "7"}
    replay = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, check=True)
    assert replay.stdout.splitlines() == life.history
    assert len(life.history) > 50
