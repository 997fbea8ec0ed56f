"""`python -m bench` runs and prints its tables. No test asserts a figure, because figures depend on the machine."""

import re
import subprocess
import sys

import pytest

from bench import atomic, compare, servers
from bench.__main__ import SUBCOMMANDS, main
from bench.rivals.installation import missing_packages
from tests.support.nodes import ROOT

TINY = ("--runs=1", "--seconds=0.02")
TINY_RUNS = {
    "features": [*TINY, "--only=read", "--only=view"],
    "page-views": ["--views=express", "--round-trips=1", "--seconds=0.02"],
    "rivals": [f"--beside={ROOT}", "--samples=1"],
    "atomic": ["--only=hot-key", *TINY],
    "compare": [str(ROOT), "--samples=1", "--only=SET NX", "--only=django", "--only=renewal"],
    "scale": ["--nodes=2", *TINY],
    "cpu": ["--nodes=2", "--waits=0", "--rates", "0", "10", *TINY],
    "delays": ["--keys=2000", "export", "GET"],
    "bootstrap": ["--entries=1000", "--setex"],
    "memory": ["--max-entries=1000"],
    "full-map": ["--mebibytes=1"],
    "kinds": [f"--beside={ROOT}", "--only=shifting", "--mebibytes=1", "--reads=800", "--settle-seconds=0"],
    "pictures": ["--folder={scratch}"],
}
"""The options with which the release run tries each subcommand."""


def bench(*arguments):
    """Returns the output of `python -m bench`, which must succeed."""
    command = [sys.executable, "-m", "bench", *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def table(output):
    """Returns the headings and the rows of the Markdown table in the output, each as a list of cells."""
    headings, _, *rows = (line[2:-2].split(" | ") for line in output.splitlines() if line.startswith("|"))
    return headings, rows


def test_compare_measures_a_command_in_each_form(monkeypatch, capsys):
    monkeypatch.setattr(compare, "MAX_RATIO", 0)
    with pytest.raises(SystemExit, match="1"):
        compare.main([str(ROOT), "--commands", "--only=zcard", "--members=20", "--samples=1"])
    _, rows = table(capsys.readouterr().out)
    assert [row[0] for row in rows] == [
        f"ZCARD zset, {form}, 20 members" for form in ("plain", "transaction", "script")
    ]
    assert len(rows[0]) == 5


def test_help_lists_each_subcommand():
    assert re.findall(r"^  (\S+) +\S", bench("--help"), re.MULTILINE) == [*SUBCOMMANDS]


@pytest.mark.parametrize("subcommand", SUBCOMMANDS)
def test_subcommand_has_help(subcommand, capsys):
    with pytest.raises(SystemExit, match="0"):
        main([subcommand, "--help"])
    assert capsys.readouterr().out.startswith(f"usage: python -m bench {subcommand} ")


def test_each_subcommand_has_a_tiny_run():
    assert TINY_RUNS.keys() == SUBCOMMANDS.keys()


def pytest_generate_tests(metafunc):
    if "tried_subcommand" in metafunc.fixturenames:
        metafunc.parametrize("tried_subcommand", TINY_RUNS if metafunc.config.getoption("--full") else ["cpu"])


def test_subcommand_runs_at_a_tiny_size(tried_subcommand, tmp_path):
    if tried_subcommand == "rivals" and (missing := missing_packages()):
        pytest.skip(f"unavoidable: CI doesn't install the rivals; {missing[0]}")
    options = [option.replace("{scratch}", str(tmp_path)) for option in TINY_RUNS[tried_subcommand]]
    assert bench(tried_subcommand, *options) or [*tmp_path.iterdir()]


@pytest.mark.release  # a benchmark fails if a busy machine delays an ack
@pytest.mark.cpu
@pytest.mark.parametrize("part", [part for part in atomic.PARTS if part != "hot-key"])
def test_other_parts_of_atomic_print_a_table(part):
    _, rows = table(bench("atomic", f"--only={part}", *TINY))
    assert rows


@pytest.mark.parametrize("name", ["0.16.0", "v0.16.0"])
def test_release_is_found_without_a_tag(name, tmp_path):
    assert '__version__ = "0.16.0"' in (servers.find_code(name, tmp_path) / "gossip" / "__init__.py").read_text()
