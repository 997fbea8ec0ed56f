"""Measures the memory of nodes that store a Redis client's sessions.

The client writes at one of three nodes with default settings. Each figure is the resident memory of the largest node.
"""

from bench import servers
from bench.common import argument_parser, machine, print_cells, print_table_head
from tests.support.probes import MIB, resident
from tests.support.resp import connected

NODES = 3
KEY = b"session:%032x"
BATCH = 1_000
TTL_SECONDS = 86_400


def main(arguments: list[str]) -> None:
    parser = argument_parser("sessions", __doc__)
    parser.add_argument(
        "--counts", type=int, nargs="+", default=[0, 10_000, 50_000, 100_000, 200_000], help="numbers of sessions"
    )
    parser.add_argument("--bytes", type=int, default=300, help="size of key and value; default 300")
    options = parser.parse_args(arguments)
    value = b"v" * (options.bytes - len(KEY % 0))
    print(machine())
    print_table_head([], [f"sessions of {options.bytes} bytes", "memory of a node"])
    with servers.cluster(NODES) as cluster, connected(cluster.nodes[0].redis_port) as client:
        written = 0
        for count in sorted(options.counts):
            while written < count:
                keys = [KEY % number for number in range(written, written + BATCH)]
                assert set(client.pipeline([("SET", key, value, "EX", TTL_SECONDS) for key in keys])) == {"+OK"}
                written += BATCH
            cluster.wait_until_replicated()
            assert all(node.stats()["nEvictions"] == "0" for node in cluster.nodes)
            print_cells(f"{count:,}", f"{max(map(resident, cluster.pids)) / MIB:,.0f} MiB")
