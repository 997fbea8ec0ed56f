"""Measures the write latency and the lost sessions during a rolling update.

Three pods are replaced one by one. They run in network namespaces, so this benchmark needs root. Meanwhile, each
session is written with `wait=all` at one pod, and read at once at another pod. The targets are for an idle machine.
"""

from statistics import median

from bench.common import argument_parser, percentile_99, print_target_head, print_target_row
from bench.servers import secret_file
from tests.support.netns.network import Network
from tests.support.netns.rollout import PODS, roll_out

MAX_WRITE_MS = 100.0


def main(arguments: list[str]) -> None:
    parser = argument_parser("rollout", __doc__)
    parser.add_argument("--seconds", type=float, default=5.0, help="time before and after each start; default 5")
    seconds = parser.parse_args(arguments).seconds
    with secret_file() as secret, Network(secret.parent, hosts=2 * PODS) as network:
        visits = roll_out(network, seconds, PEER_SECRET_FILE=str(secret))
    times = [write.seconds * 1000 for write in visits.writes]
    print_target_head()
    print_target_row("written with `wait=all`", len(times), "sessions", digits=0)
    print_target_row("median of a write", median(times), "ms")
    print_target_row("p99", percentile_99(times), "ms")
    print_target_row("worst", max(times), "ms", MAX_WRITE_MS)
    print_target_row("missing at the next pod", len(visits.missing), "sessions", at_most=0, digits=0)
