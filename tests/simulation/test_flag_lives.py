"""The flags follow the operator's orders. `python -m tests.simulation.flag_lives SEED` replays a seed."""

import gc

import pytest

from tests.simulation.flag_lives.checks import Excuse
from tests.simulation.flag_lives.planted import FAULTS
from tests.simulation.flag_lives.random_life import RandomFlagLife
from tests.simulation.flag_lives.scripts import SCRIPTS, ScriptedFlagLife
from tests.simulation.lives.command import replay_command

PACKAGE = "tests.simulation.flag_lives"
BATCHES = 2


@pytest.mark.parametrize("is_generated", [False, True], ids=["one ConfigMap", "generated"])
@pytest.mark.parametrize("batch", range(BATCHES))
def test_no_life_fails_a_check(batch, is_generated, is_full_run):
    failures = []
    for seed in range(batch, 50 if is_full_run else 20, BATCHES):
        if violation := RandomFlagLife(seed, is_generated).run():
            failures.append(f"{replay_command(PACKAGE, seed, generated=is_generated)}  # {violation}")
        gc.collect()  # tests/conftest.py makes a full GC rare
    assert not failures, "\n".join(["these lives fail:", *failures])


@pytest.mark.parametrize("script", SCRIPTS)
def test_script_passes_with_exactly_its_excuses(script, seed):
    assert not ScriptedFlagLife(SCRIPTS[script], seed).run(), replay_command(PACKAGE, seed, script=script)


@pytest.mark.parametrize(("fault", "script"), FAULTS.with_scripts())
def test_script_finds_a_planted_fault(fault, script, seed, monkeypatch):
    FAULTS[fault].plant(monkeypatch.setattr)
    violation = ScriptedFlagLife(SCRIPTS[script], seed).run()
    replay = replay_command(PACKAGE, seed, script=script, fault=fault)
    assert (violation and violation.check) == FAULTS[fault].check, replay


def test_each_excuse_has_a_script_that_needs_it():
    assert {excuse for script in SCRIPTS.values() for excuse in script.excuses} == {*Excuse}
