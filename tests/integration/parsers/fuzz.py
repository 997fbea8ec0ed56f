"""Runs the coverage-guided fuzzer on one target: `python -m tests.integration.parsers.fuzz wire -max_total_time=600`.

Arguments after the target's name are libFuzzer's. It names the file with an input that fails: copy that to the corpus,
with a few of the new inputs. libFuzzer writes those to the first folder in its arguments, or else to a temporary one.
"""

import sys
import tempfile
from pathlib import Path

import atheris

CORPUS = Path(__file__).parent / "corpus"


def main(arguments: list[str]) -> None:
    """Fuzz until the process ends."""
    name, *options = arguments
    with atheris.instrument_imports(include=["gossip"]):
        from tests.unit.fuzz_targets import TARGETS
    if all(option.startswith("-") for option in options):
        options += [tempfile.mkdtemp(), str(CORPUS / name)]
    atheris.Setup([sys.argv[0], *options], TARGETS[name])
    atheris.Fuzz()


if __name__ == "__main__":
    main(sys.argv[1:])
