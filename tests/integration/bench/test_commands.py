"""`python -m bench` runs and prints its tables. No test asserts a figure, because figures depend on the machine."""

import re
import shutil
import subprocess
import sys

import pytest

from bench.__main__ import SUBCOMMANDS
from tests.support.nodes import ROOT

TINY = ("--runs=1", "--seconds=0.02")
GOSSIPCAR_OPERATIONS = [
    "`SETEX`, waits for all pods",
    "`SET NX EX`, atomic across pods",
    "`GET`",
    "HTTP `PUT /map/<key>?ttl=…&wait=all`",
    "HTTP `PUT /map/<key>?ttl=…`",
    "HTTP `GET /map/<key>`",
]


def bench(*arguments):
    """Returns the output of `python -m bench`, which must succeed."""
    command = [sys.executable, "-m", "bench", *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def table(output):
    """Returns the headings and the rows of the Markdown table in the output, each as a list of cells."""
    headings, _, *rows = (line[2:-2].split(" | ") for line in output.splitlines() if line.startswith("|"))
    return headings, rows


def test_default_run_prints_the_headline_table():
    output = bench(*TINY)
    assert re.fullmatch(r".+, \d+ cores, Python 3\.\S+", output.splitlines()[0])
    headings, rows = table(output)
    assert headings[3:] == ["operations/s", "median, ms", "p99, ms", "CPU per operation, µs"]
    expected = [["Gossipcar", operation] for operation in GOSSIPCAR_OPERATIONS]
    if shutil.which("redis-server"):
        expected += [["Redis", "`SETEX` + `WAIT 2`"], ["Redis", "`SET NX EX` + `WAIT 2`"], ["Redis", "`GET`"]]
    else:
        assert "redis-server is not installed" in output
    assert sorted(row[:3] for row in rows) == sorted([*row, clients] for row in expected for clients in ("1", "8"))
    assert {len(row) for row in rows} == {7}


def test_compare_measures_only_the_chosen_rows():
    _, rows = table(bench("compare", str(ROOT), "--only=lone node", *TINY))
    assert [row[0] for row in rows] == ["SETEX, lone node, 1 client", "SETEX, lone node, 8 clients"]


def test_help_lists_each_subcommand():
    assert re.findall(r"^  (\S+) +\S", bench("--help"), re.MULTILINE) == [*SUBCOMMANDS]


@pytest.mark.parametrize("subcommand", SUBCOMMANDS)
def test_subcommand_has_help(subcommand):
    assert bench(subcommand, "--help").startswith(f"usage: python -m bench {subcommand} ")


def test_atomic_commands_are_compared_with_a_waiting_write():
    headings, rows = table(bench("atomic", "--only=uncontended", *TINY))
    assert [row[0] for row in rows[:3]] == ["`SETEX`, waits for all pods", "`SET NX EX`", "`HSET`"]
    assert rows[0][headings.index("CPU ratio")] == "1.00"
