"""Compares a lone node's Redis and memcached ports with `redis-server` and with `memcached` on one thread.

A node without peers doesn't replicate, so this benchmark shows only the cost of parsing, the store and replying. It
covers requests that the headline benchmark lacks: pipelines, reads of many keys, counters and memcached. A pipeline
counts as one request. Each figure is a median of interleaved runs. Unknown options are passed to the node.
"""

import shutil
from contextlib import ExitStack
from functools import partial

from bench import servers, workloads
from bench.common import add_run_options, argument_parser, machine, print_cells, print_table_head
from bench.measurement import Load, measure_interleaved
from bench.workloads import BATCH

REFERENCE_SERVERS = {"redis-server": partial(servers.redis, replicas=0), "memcached": servers.memcached}
"""For each program that the node is compared with, the context manager that runs the program."""

ROWS = [
    ("redis-server", "Redis `GET`", workloads.redis_get),
    ("redis-server", "Redis `SETEX`", workloads.redis_setex),
    ("redis-server", "Redis `INCR`", workloads.redis_incr),
    ("redis-server", f"Redis `MGET` of {BATCH} keys", workloads.redis_mget),
    ("redis-server", f"Redis pipeline of {BATCH} `SETEX`", workloads.redis_setex_pipeline),
    ("memcached", "memcached `get`", workloads.memcached_get),
    ("memcached", "memcached `set`", workloads.memcached_set),
    ("memcached", f"memcached `get` of {BATCH} keys", partial(workloads.memcached_get, BATCH)),
]
"""Each row as (reference program, label, workload factory)."""


def main(arguments: list[str]) -> None:
    parser = argument_parser("protocols", __doc__)
    add_run_options(parser, runs=5, seconds=1)
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 8], help="closed-loop clients; default 1 8")
    options, node_flags = parser.parse_known_args(arguments)
    print(machine())
    with ExitStack() as stack:
        node = stack.enter_context(servers.cluster(1, "--memcached-port=0", *node_flags))
        references = {}
        for program, run_server in REFERENCE_SERVERS.items():
            if shutil.which(program):
                references[program] = stack.enter_context(run_server())
            else:
                print(f"{program} is not installed, so its columns are empty.")
        columns = ["requests/s", "CPU per request, µs"]
        reference_columns = [f"reference: {column}" for column in columns]
        print_table_head(["request"], ["clients", *columns, *reference_columns, "throughput ratio"])
        for program, label, make_workload in ROWS:
            services = [node, references[program]] if program in references else [node]
            subjects = [(service, make_workload()) for service in services]
            for clients in options.clients:
                own, *others = measure_interleaved(subjects, Load(clients), options.runs, options.seconds)
                cells = [f"{own.per_second:,.0f}", f"{own.cpu_micros:,.1f}"]
                for other in others:
                    cells += [f"{other.per_second:,.0f}", f"{other.cpu_micros:,.1f}"]
                    cells.append(f"{own.per_second / other.per_second:.2f}")
                print_cells(label, clients, *cells)
