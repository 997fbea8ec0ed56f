"""Measures how many requests a shared rate limit allows when the nodes get far more requests than the limit.

Each node has a client that sends an equal share of the load at a steady rate. The first window is shown but doesn't
count: the whole quota is free then, and each node hands it out before the counts of its peers arrive.
"""

from bench.common import argument_parser, verdict
from bench.servers import cluster
from tests.support.load import Client, allowed_by_window

MAX_OVERSHOOT = 0.05
"""Target for the requests that are allowed beyond the limit, as a fraction of the limit."""


def main(arguments: list[str]) -> None:
    parser = argument_parser("rate-limits", __doc__)
    parser.add_argument("--nodes", type=int, default=3, help="default 3")
    parser.add_argument("--max", type=int, default=100, help="requests allowed in a window; default 100")
    parser.add_argument("--per", type=int, default=5, help="seconds in a window; default 5")
    parser.add_argument("--load", type=float, default=10, help="requests, as a multiple of the limit")
    parser.add_argument("--windows", type=int, default=5, help="windows to measure; default 5")
    options = parser.parse_args(arguments)
    with cluster(options.nodes) as running:
        clients = [Client(node) for node in running.nodes]
        first, *others = allowed_by_window(clients, options.max, options.per, options.load, options.windows)
    overshoot = sum(others) / len(others) / options.max - 1
    print(f"allowed of {options.max}: {first} in the first window, then {', '.join(map(str, others))}")
    print(f"overshoot {overshoot:.1%}, target {MAX_OVERSHOOT:.0%}: {verdict(overshoot <= MAX_OVERSHOOT)}")
