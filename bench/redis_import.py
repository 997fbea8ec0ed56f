"""Measures how long `gossipcar.py import` takes to copy sessions from a Redis server to three new nodes."""

import os
import shutil
import subprocess
import sys
import time
from statistics import median

from bench import servers
from bench.common import argument_parser, machine, print_cells, print_table_head
from tests.support.nodes import ROOT
from tests.support.resp import connected

NODES = 3
KEY = b":1:django.contrib.sessions.cache%032x"
VALUE_BYTES = 200
TTL_SECONDS = 86_400


def import_seconds(redis_port: int, sessions: int) -> float:
    """Returns the time of one import into new nodes. Fails unless each node has all sessions afterwards."""
    with servers.cluster(NODES) as cluster:
        command = [sys.executable, "gossipcar.py", "import", f"redis://127.0.0.1:{redis_port}"]
        started = time.monotonic()
        done = subprocess.run([*command, "--url", cluster.nodes[0].url], cwd=ROOT, capture_output=True, check=False)
        seconds = time.monotonic() - started
        assert done.returncode == 0, done.stderr.decode()
        cluster.wait_until_replicated()
        for node in cluster.nodes:
            with connected(node.redis_port) as client:
                assert len(client.ask("KEYS", ":1:*")) == sessions
    return seconds


def main(arguments: list[str]) -> None:
    parser = argument_parser("redis-import", __doc__)
    parser.add_argument("--sessions", type=int, default=50_000, help="default 50,000")
    parser.add_argument("--runs", type=int, default=3, help="default 3")
    options = parser.parse_args(arguments)
    if not shutil.which("redis-server"):
        raise SystemExit("this benchmark needs redis-server")
    print(machine())
    with servers.redis() as source:
        (port,) = source.ports["redis"]
        with connected(port) as client:
            for number in range(options.sessions):
                client.ask("SETEX", KEY % number, TTL_SECONDS, os.urandom(VALUE_BYTES))
        seconds = median(import_seconds(port, options.sessions) for _ in range(options.runs))
    print_table_head([], [f"sessions of {VALUE_BYTES} bytes", "median time"])
    print_cells(f"{options.sessions:,}", f"{seconds:.1f} s")
