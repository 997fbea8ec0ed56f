"""Helpers that the benchmarks share: command-line options, Markdown tables and percentiles."""

import argparse
import math
import os
import platform
import re
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.support.nodes import ROOT


def argument_parser(subcommand: str, description: str | None) -> argparse.ArgumentParser:
    """Returns the parser for a subcommand's options. Its `--help` shows the description with its line breaks."""
    return argparse.ArgumentParser(
        prog=f"python -m bench {subcommand}",
        description=description,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )


def add_run_options(parser: argparse.ArgumentParser, runs: int, seconds: float) -> None:
    """Adds the options `--runs` and `--seconds` to a parser, with the given defaults."""

    def positive_integer(text: str) -> int:
        if int(text) < 1:
            raise ValueError(text)
        return int(text)

    parser.add_argument("--runs", type=positive_integer, default=runs, help=f"runs for each row; default {runs}")
    parser.add_argument("--seconds", type=float, default=seconds, help=f"duration of a run; default {seconds:g}")


def machine() -> str:
    """Returns a line with the CPU model, the number of usable cores, and the Python version beside the image's."""
    model = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    cores = len(os.sched_getaffinity(0))
    python, image = platform.python_version(), re.findall(r"python:(3\.\d+)", (ROOT / "Dockerfile").read_text())[0]
    remark = "" if python.startswith(f"{image}.") else f" (the image has {image}; use that for published figures)"
    return f"{model[1] if model else platform.machine()}, {cores} cores, Python {python}{remark}"


def print_cells(*cells: object) -> None:
    """Prints one row of a Markdown table."""
    print("|" + "".join(f" {cell} |" if cell != "" else " |" for cell in cells), flush=True)


def print_table_head(text_columns: Sequence[str], number_columns: Sequence[str]) -> None:
    """Prints a blank line and the head of a Markdown table: left-aligned text columns, then right-aligned numbers."""
    print()
    print_cells(*text_columns, *number_columns)
    print_cells(*["---"] * len(text_columns), *["---:"] * len(number_columns))


def verdict(met: bool) -> str:
    """Returns the word that tables show for a target that was met or missed."""
    return "met" if met else "MISSED"


def print_target_head() -> None:
    """Prints the head of a table of figures and targets, whose rows `print_target_row` prints."""
    print("| measurement | figure | target | |\n| --- | ---: | ---: | --- |")


def print_target_row(label: str, figure: float, unit: str, at_most: float | None = None, digits: int = 1) -> None:
    """Prints a table row with a figure and, if `at_most` is given, whether the figure meets that target."""
    target = ("", "") if at_most is None else (f"<= {at_most:g} {unit}", verdict(figure <= at_most))
    print_cells(label, f"{figure:,.{digits}f} {unit}", *target)


def percentile_99(figures: Sequence[float]) -> float:
    """Returns the figure that 99 percent of the figures don't exceed."""
    return sorted(figures)[int(len(figures) * 0.99)]


def rounded(figure: float) -> str:
    """Returns a figure with two significant digits, or as a whole number from 100 on."""
    return f"{figure:.{max(0, 1 - math.floor(math.log10(float(f'{figure:.2g}'))))}f}"


def milliseconds(function: Callable[..., object], *arguments: object) -> float:
    """Calls a function, and returns how long it took."""
    start = time.perf_counter()
    function(*arguments)
    return (time.perf_counter() - start) * 1000


def child_command(subcommand: str, *arguments: object) -> list[str]:
    """Returns the command line that runs a subcommand of `python -m bench` in a child process."""
    return [sys.executable, "-m", "bench", subcommand, *map(str, arguments)]
