"""No life of a Deployment loses the map. `python -m tests.simulation.lives SEED` replays a seed."""

import gc
from collections import Counter

import pytest

from tests.packaging.docs.markdown import DOCS, anchors
from tests.simulation.flag_lives.checks import Excuse as FlagExcuse
from tests.simulation.lives.command import replay_command, report
from tests.simulation.lives.excuses import Excuse
from tests.simulation.lives.planted import FAULTS
from tests.simulation.lives.random_life import RandomLife
from tests.simulation.lives.scripted_life import ScriptedLife
from tests.simulation.lives.scripts import SCRIPTS

PACKAGE = "tests.simulation.lives"
BATCHES = 5


@pytest.mark.parametrize("batch", range(BATCHES))
def test_no_life_fails_a_check(batch, is_full_run):
    excuses, failures = Counter(), []
    for seed in range(batch, 200 if is_full_run else 50, BATCHES):
        life = RandomLife(seed)
        if violation := life.run():
            failures.append(f"{replay_command(PACKAGE, seed)}  # {violation}")
        excuses.update(life.excuses)
        gc.collect()  # earlier lives would hold gigabytes, because tests/conftest.py makes a full GC rare
    print(report(excuses, Excuse))
    assert not failures, "\n".join(["these lives fail:", *failures])


@pytest.mark.parametrize("script", SCRIPTS)
def test_script_passes_with_exactly_its_excuses(script, seed):
    assert not ScriptedLife(SCRIPTS[script], seed).run(), replay_command(PACKAGE, seed, script=script)


@pytest.mark.parametrize(("fault", "script"), FAULTS.with_scripts())
def test_script_finds_a_planted_fault(fault, script, seed, monkeypatch):
    FAULTS[fault].plant(monkeypatch.setattr)
    violation = ScriptedLife(SCRIPTS[script], seed).run()
    replay = replay_command(PACKAGE, seed, script=script, fault=fault)
    assert (violation and violation.check) == FAULTS[fault].check, replay


@pytest.mark.parametrize("excuse", [*Excuse, *FlagExcuse], ids=lambda excuse: excuse.name)
def test_manual_has_the_section_of_each_excuse(excuse):
    page, anchor = excuse.section.split("#")
    assert anchor in anchors((DOCS / f"{page}.md").read_text())
