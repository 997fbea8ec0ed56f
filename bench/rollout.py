"""Measures what logged-in users notice of a rolling update.

    python bench/rollout.py [--seconds 5]

Three pods are replaced one by one, in network namespaces, so it needs root. Meanwhile, sessions are written with
`wait=all`, each at one pod, and read at another one at once. The targets are for a machine that does nothing else.
"""

import argparse
import sys
import tempfile
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.common import percentile_99, print_header, print_row
from tests.support.netns.network import Network
from tests.support.netns.rollout import PODS, roll_out

MAX_WRITE_MS = 100.0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=5.0, help="time before and after each start; default 5")
    seconds = parser.parse_args().seconds
    with tempfile.TemporaryDirectory() as folder, Network(Path(folder), hosts=2 * PODS) as network:
        visits = roll_out(network, seconds)
    times = [write.seconds * 1000 for write in visits.writes]
    print_header()
    print_row("written with `wait=all`", len(times), "sessions", digits=0)
    print_row("median of a write", median(times), "ms")
    print_row("p99", percentile_99(times), "ms")
    print_row("worst", max(times), "ms", MAX_WRITE_MS)
    print_row("missing at the next pod", len(visits.missing), "sessions", at_most=0, digits=0)


if __name__ == "__main__":
    main()
