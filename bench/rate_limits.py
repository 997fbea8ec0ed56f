"""Measures how many requests a shared rate limit allows when every node gets far more than that.

    python bench/rate_limits.py [--nodes 3] [--max 100] [--per 5] [--load 10] [--windows 5]

Each node has a client that sends its part of the load at a steady rate. The first window is shown, but its result
doesn't count: the whole quota is free then, and all nodes give it away before they hear of each other.
"""

import argparse
import sys
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.common import verdict
from bench.replication_lag import Cluster
from tests.support.load import allowed_by_window

MAX_OVERSHOOT = 0.05


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--max", type=int, default=100)
    parser.add_argument("--per", type=int, default=5)
    parser.add_argument("--load", type=float, default=10, help="requests, as a multiple of the limit")
    parser.add_argument("--windows", type=int, default=5)
    options = parser.parse_args()
    with ExitStack() as stack:
        clients = Cluster(stack, options.nodes).clients
        first, *others = allowed_by_window(clients, options.max, options.per, options.load, options.windows)
    overshoot = sum(others) / len(others) / options.max - 1
    print(f"allowed of {options.max}: {first} in the first window, then {', '.join(map(str, others))}")
    print(f"overshoot {overshoot:.1%}, target {MAX_OVERSHOOT:.0%}: {verdict(overshoot <= MAX_OVERSHOOT)}")


if __name__ == "__main__":
    main()
