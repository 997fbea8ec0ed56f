"""No life of a Deployment loses the map. `python -m tests.simulation.lives SEED` replays a seed."""

import gc
import os
import subprocess
import sys

import pytest

from gossip.sync.bootstrap.renames import RenameGuard
from gossip.sync.histories import HistoryRules
from gossip.sync.round.protocol import PeerProtocol
from tests.simulation.lives.life import Life
from tests.support.nodes import ROOT

BATCHES = 10


def sync_without_handover(protocol, result, leaving=False, sync_requests=PeerProtocol.sync_requests):
    if not leaving:
        yield from sync_requests(protocol, result)
    answer = yield protocol.ping_message()
    result.peer, result.complete = answer.sender, True
    yield None


@pytest.mark.parametrize("batch", range(BATCHES))
def test_no_life_fails_a_check(batch, is_full_run):
    for seed in range(batch, 3000 if is_full_run else 50, BATCHES):
        life = Life(seed)
        assert not life.run(), "\n".join(life.history)
        gc.collect()  # earlier lives would hold gigabytes, because tests/conftest.py makes a full GC rare


@pytest.mark.ordinary_cases("no rename guard", "an endless guard")
@pytest.mark.parametrize(
    ("guard", "name", "replacement", "check"),
    [
        (HistoryRules, "is_stale", lambda *_, **__: False, "resurrection"),
        (RenameGuard, "wait_reason", lambda _: None, "rename"),
        (RenameGuard, "wait_reason", lambda _: "it waits for ever", "no recovery"),
        (PeerProtocol, "sync_requests", sync_without_handover, "false handover"),
    ],
    ids=["no staleness", "no rename guard", "an endless guard", "a careless handover"],
)
def test_random_lives_find_a_broken_rule(guard, name, replacement, check, monkeypatch):
    monkeypatch.setattr(guard, name, replacement)
    violations = (Life(seed).run() for seed in range(1, 200, 4))  # these have long faults
    assert any(violation and violation.check == check for violation in violations)


@pytest.mark.release
def test_seed_replays_exactly_in_another_process():
    life = Life(5)
    life.run()
    command, environ = [sys.executable, "-m", "tests.simulation.lives", "5"], os.environ | {"PYTHONHASHSEED": "7"}
    replay = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, check=True)
    assert replay.stdout.splitlines() == life.history
    assert len(life.history) > 50
