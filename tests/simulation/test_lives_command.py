"""The commands that run ranges of lives, and replay one."""

import os
import subprocess
import sys

import pytest

from tests.simulation.lives.random_life import EVENTS, RandomLife
from tests.support.nodes import ROOT

LIVES, FLAG_LIVES = "tests.simulation.lives", "tests.simulation.flag_lives"


def run(package, *arguments):
    """Returns the exit status and the lines of the output."""
    command, environ = [sys.executable, "-m", package, *arguments], os.environ | {"PYTHONHASHSEED": "7"}
    result = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, timeout=600)
    return result.returncode, result.stdout.splitlines()


def test_seed_replays_exactly_in_another_process():
    life = RandomLife(5)
    status = 1 if life.run() else 0
    assert run(LIVES, "5") == (status, life.history)
    assert len(life.history) > EVENTS


@pytest.mark.parametrize("command", [[LIVES], [FLAG_LIVES, "--generated"]], ids=["lives", "flags"])
def test_range_runs_in_worker_processes(command):
    status, lines = run(*command, "0-1", "--jobs=1")
    assert (status, lines[-1]) == (0, "2 passed, 0 failed")


@pytest.mark.parametrize(
    ("package", "script", "fault"),
    [
        (LIVES, "rename", "no_rename_guard"),
        (FLAG_LIVES, "old_pod_is_replaced_beside_a_failed_release", "only_dates_decide"),
    ],
)
def test_range_fails_and_prints_the_commands_that_replay_its_failures(package, script, fault):
    options = f"--script={script}", f"--fault={fault}"
    status, lines = run(package, "3-4", "--jobs=1", *options)
    replay, failure = lines[1].split("  # ")
    assert (status, lines[-1]) == (1, "0 passed, 2 failed")
    assert replay.split() == ["PYTHONHASHSEED=7", "python", "-m", package, "4", *options]
    status, history = run(package, "4", *options)
    assert (status, history[-1].endswith(f"FAILED {failure}")) == (1, True)


def test_empty_range_is_refused():
    assert run(LIVES, "9-3") == (2, [])
