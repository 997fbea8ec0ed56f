"""The flags follow the operator's orders. `python -m tests.simulation.flag_lives SEED` replays a seed."""

import gc

import pytest

from gossip.seeds.receipts import Receipt
from tests.simulation.flag_lives.checks import Excuse
from tests.simulation.flag_lives.life import FlagLife
from tests.support.nodes import ROOT

BATCHES = 2


def rule_of_0_14(patch):
    patch(Receipt, "is_outdated_by", lambda receipt, content: content.written_at > receipt.written_at)
    patch(Receipt, "rivals_of", lambda receipt, *_: frozenset([receipt.digest]))
    patch(Receipt, "may_yet_replace", lambda *_: False)


def rollback_cuts_no_ancestor(patch, replaced_by=Receipt.replaced_by):
    def keeping_all(receipt, *arguments):
        return replaced_by(receipt, *arguments)._replace(ancestors=(receipt.digest, *receipt.ancestors))

    patch(Receipt, "replaced_by", keeping_all)


def older_file_never_wins(patch):
    patch(Receipt, "rivals_of", lambda *_: None)


@pytest.mark.parametrize("is_generated", [False, True], ids=["one ConfigMap", "generated"])
@pytest.mark.parametrize("batch", range(BATCHES))
def test_no_life_fails_a_check(batch, is_generated, is_full_run):
    failures = []
    for seed in range(batch, 1000 if is_full_run else 20, BATCHES):
        if violation := FlagLife(seed, is_generated).run():
            failures.append(
                f"python -m tests.simulation.flag_lives {seed}{' --generated' * is_generated}  # {violation}"
            )
        gc.collect()  # tests/conftest.py makes a full GC rare
    assert not failures, "\n".join(["these lives fail:", *failures])


@pytest.mark.parametrize(
    ("plant", "seed_of_life", "is_generated", "check"),
    [
        (rule_of_0_14, 30, False, "unordered file"),
        (rule_of_0_14, 14, True, "unordered file"),
        (rollback_cuts_no_ancestor, 33, True, "start without flags"),
        (older_file_never_wins, 2, True, "wrong flags"),
    ],
)
def test_life_passes_but_not_with_a_planted_fault(plant, seed_of_life, is_generated, check, monkeypatch):
    assert not FlagLife(seed_of_life, is_generated).run()
    plant(monkeypatch.setattr)
    assert FlagLife(seed_of_life, is_generated).run().check == check


@pytest.mark.parametrize(
    ("seed_of_life", "excuse"),
    [(616, Excuse.SAME_FILE_AT_ONCE), (56, Excuse.FILE_WITHOUT_POD), (55, Excuse.UNSEEN_ROLLBACK)],
)
def test_manual_names_each_excuse_and_a_life_needs_it(seed_of_life, excuse):
    assert excuse.value in " ".join((ROOT / "docs/internals/mechanisms.md").read_text().split())
    life = FlagLife(seed_of_life, is_generated=True)
    assert (life.run(), excuse in life.excuses) == (None, True)
