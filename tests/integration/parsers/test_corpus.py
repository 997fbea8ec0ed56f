"""All inputs that a fuzzer has found are handled. In the release run, a short search finds no new failure."""

import os
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.support.nodes import ROOT
from tests.unit.fuzz_targets import TARGETS

CORPUS = Path(__file__).parent / "corpus"
SECONDS = os.environ.get("FUZZ_SECONDS", "3")
"""The duration for each target."""


@pytest.mark.parametrize("name", TARGETS)
def test_corpus_is_handled(name: str) -> None:
    inputs = sorted((CORPUS / name).iterdir())
    assert inputs
    for path in inputs:
        TARGETS[name](path.read_bytes())


def test_corpus_stays_small() -> None:
    sizes = [path.stat().st_size for path in CORPUS.rglob("*") if path.is_file()]
    assert len(sizes) <= 100
    assert sum(sizes) <= 200_000


@pytest.mark.release
@pytest.mark.skipif(find_spec("atheris") is None, reason="unavoidable: there is no atheris for this platform")
@pytest.mark.parametrize("name", TARGETS)
def test_fuzzer_finds_no_failure(name: str, tmp_path: Path) -> None:
    """A failing input is saved as `crash-*` or `timeout-*` in the folder that the message names."""
    # The timeout is for one input, because instrumenting the code alone can take a minute on a busy machine.
    options = [f"-max_total_time={SECONDS}", "-timeout=60", "-max_len=4096", f"-artifact_prefix={tmp_path}/"]
    process = subprocess.run(
        [sys.executable, "-m", "tests.integration.parsers.fuzz", name, *options],
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert process.returncode == 0, f"{[str(path) for path in tmp_path.iterdir()]}\n{process.stderr[-3000:]}"
    assert "DONE" in process.stderr
