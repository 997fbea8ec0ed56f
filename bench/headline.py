"""Measures three nodes with a peer secret, beside a Redis primary with two replicas.

The workload is that of a session store: 10,000 keys in random order, and 300-byte values with a TTL. HTTP requests have
a client library's usual headers and a new `traceparent` each. All clients connect to one node, and each sends its next
request when it has the previous reply.

CPU per operation is summed over all three processes, and includes replication. Each figure is a median of the runs.
"""

import shutil
from contextlib import ExitStack
from functools import partial
from importlib.util import find_spec

from bench import servers, workloads
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head
from bench.measurement import Load, measure_interleaved

NODES = 3
REPLICAS = NODES - 1

SETEX = "`SETEX`, waits for all pods", workloads.redis_setex
ROWS = [
    {"Gossipcar": ("`GET`", workloads.redis_get), "Redis": ("`GET`", workloads.redis_get)},
    {
        "Gossipcar": SETEX,
        "Gossipcar with TLS": SETEX,
        "Redis": (f"`SETEX` and `WAIT {REPLICAS}`", partial(workloads.redis_setex_and_wait, REPLICAS)),
    },
    {
        "Gossipcar": ("`SET NX EX`, atomic across pods", workloads.redis_set_nx),
        "Redis": (f"`SET NX EX` and `WAIT {REPLICAS}`", partial(workloads.redis_set_nx_and_wait, REPLICAS)),
    },
    {"Gossipcar": ("HTTP `GET`", workloads.http_get)},
    {"Gossipcar": ("HTTP `GET` that accepts JSON", workloads.http_json_get)},
    {"Gossipcar": ("HTTP `PUT`", workloads.http_put)},
    {"Gossipcar": ("HTTP `PUT` with `wait=all`", workloads.http_waiting_put)},
]
"""For each operation, by server: the label and the workload factory. The servers of an operation take turns."""


def main(arguments: list[str]) -> None:
    parser = argument_parser("headline", __doc__)
    add_run_options(parser, runs=5, seconds=1)
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 8], help="closed-loop clients; default 1 8")
    options = parser.parse_args(arguments)
    print(machine())
    with ExitStack() as stack:
        services: dict[str, servers.Service] = {"Gossipcar": stack.enter_context(servers.cluster(NODES))}
        if shutil.which("redis-server"):
            services["Redis"] = stack.enter_context(servers.redis(REPLICAS))
        else:
            print("redis-server is not installed, so the table has no rows for Redis.")
        if find_spec("trustme"):
            services["Gossipcar with TLS"] = stack.enter_context(servers.cluster(NODES, has_tls=True))
        else:
            print("The package trustme is not installed, so the table has no rows with TLS.")
        print_table_head(
            ["server", "operation"], ["clients", "operations/s", "median, ms", "p99, ms", "CPU per operation, µs"]
        )
        for operations in ROWS:
            labels, subjects = [], []
            for name, (label, make_workload) in operations.items():
                if name in services:
                    labels.append((name, label))
                    subjects.append((services[name], make_workload()))
            for clients in options.clients:
                results = measure_interleaved(subjects, Load(clients), options.runs, options.seconds)
                for (name, label), figures in zip(labels, results, strict=True):
                    latencies = f"{figures.median_ms:.3f}", f"{figures.p99_ms:.3f}"
                    print_cells(
                        name, label, clients, f"{figures.per_second:,.0f}", *latencies, f"{figures.cpu_micros:,.0f}"
                    )
