"""Compares a node with Redis, as blocking clients see them: each sends its next request when it has the response.

    python bench/closed_loop.py [--clients 1 8 64] [--runs 5] [--seconds 1] [--cores 0.2]

`--cores` limits each server, as Kubernetes limits a container. It needs root.

Needs redis-server. Each client is a process, because threads of one Python process would wait for each other. Every
figure is a median of interleaved runs, so compare ratios: the machine's speed changes over time. The processor time is
that of the server. It changes least if other programs run.
"""

import argparse
import multiprocessing
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.common import percentile_99
from gossip.commands.demo.nodes import free_ports
from tests.support.nodes import RunningNode, wait_until
from tests.support.probes import cpu_seconds

VALUE = b"v" * 100
FORK = multiprocessing.get_context("fork")


class Load(NamedTuple):
    """What a client sends again and again, and how the response begins."""

    name: str
    pid: int
    """The server's process."""
    port: int
    request: tuple[bytes, ...]
    """Sent in these pieces, one after the other."""
    response: bytes
    length: int = 0
    """Bytes of the whole response, if it may not arrive at once."""


class Result(NamedTuple):
    """The requests of all clients in one run."""

    rate: float
    """Requests a second."""
    p99: float
    """Milliseconds."""
    processor: float
    """Microseconds that the server's process ran for each request."""


def http_loads(pid: int, port: int) -> list[Load]:
    get = b"GET /map?k=key HTTP/1.1\r\nHost: localhost\r\n\r\n"
    put = b"PUT /map?k=key HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % len(VALUE)
    return [
        Load("GET", pid, port, (get,), b"HTTP/1.1 200 "),
        Load("PUT", pid, port, (put + VALUE,), b"HTTP/1.1 20"),
        Load("PUT, head and body apart", pid, port, (put, VALUE), b"HTTP/1.1 20"),
    ]


def redis_loads(pid: int, port: int) -> list[Load]:
    return [
        Load("Redis GET", pid, port, (b"GET key\r\n",), b"$%d\r\n" % len(VALUE)),
        Load("Redis SET", pid, port, (b"SET key %b\r\n" % VALUE,), b"+OK\r\n"),
    ]


def run_client(load: Load, seconds: float, results: Connection) -> None:
    """Sends requests until the time is up, then sends the time that each took to the parent."""
    with socket.create_connection(("127.0.0.1", load.port)) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        send, receive, now = connection.sendall, connection.recv, time.perf_counter
        times, size = [], max(4096, load.length)
        results.send(None)  # ready
        results.recv()
        before = now()
        end = before + seconds
        while before < end:
            for piece in load.request:
                send(piece)
            response = receive(size)
            while len(response) < load.length:
                response += receive(size)
            after = now()
            times.append(after - before)
            before = after
            if not response.startswith(load.response):
                raise SystemExit(f"{load.name} got {response[:80]!r}")
    results.send(times)


def measure(load: Load, clients: int, seconds: float) -> Result:
    pipes = [FORK.Pipe() for _ in range(clients)]
    processes = [FORK.Process(target=run_client, args=(load, seconds, child)) for _, child in pipes]
    for process in processes:
        process.start()
    for parent, _ in pipes:
        parent.recv()
    before = cpu_seconds(load.pid)
    for parent, _ in pipes:
        parent.send(None)
    times = [taken for parent, _ in pipes for taken in parent.recv()]
    for process in processes:
        process.join()
    processor = 1_000_000 * (cpu_seconds(load.pid) - before) / len(times)
    return Result(len(times) / seconds, 1000 * percentile_99(times), processor)


@contextmanager
def limited(pid: int, cores: float) -> Iterator[None]:
    """Limits a process to so many cores by a control group of its own."""
    root = Path("/sys/fs/cgroup")
    parent = root / "cpu" if (root / "cpu").is_dir() else root  # version 1 has a folder for each kind of limit
    group, period = parent / f"gossipcar-{pid}", 100_000
    group.mkdir()
    try:
        if parent == root:
            (group / "cpu.max").write_text(f"{cores * period:.0f} {period}")
        else:
            (group / "cpu.cfs_quota_us").write_text(f"{cores * period:.0f}")
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        (parent / "cgroup.procs").write_text(str(pid))  # only an empty group can be removed
        group.rmdir()


@contextmanager
def redis() -> Iterator[tuple[int, int]]:
    """Runs Redis as a cache, without files, and yields its process ID and port."""
    (port,) = free_ports(1)
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"]
    server = subprocess.Popen(command, stdout=subprocess.DEVNULL)
    try:
        wait_until(lambda: not socket.socket().connect_ex(("127.0.0.1", port)), what="redis-server")
        yield server.pid, port
    finally:
        server.terminate()
        server.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 8, 64], help="default 1 8 64")
    parser.add_argument("--runs", type=int, default=5, help="interleaved runs of each load; default 5")
    parser.add_argument("--seconds", type=float, default=1, help="duration of a run; default 1")
    parser.add_argument("--cores", type=float, help="what each server may use; by default all")
    options = parser.parse_args()
    if not shutil.which("redis-server"):
        raise SystemExit("redis-server is needed: apt-get install redis-server")
    with RunningNode() as node, redis() as redis_server, ExitStack() as limits:
        loads = [*http_loads(node.process.pid, node.client_port), *redis_loads(*redis_server)]
        for pid in {load.pid for load in loads} if options.cores else ():
            limits.enter_context(limited(pid, options.cores))
        for load in (loads[1], loads[4]):  # so that the key exists
            measure(load, 1, 0.1)
        print("| clients | load | requests/s | p99 ms | processor us |\n| ---: | --- | ---: | ---: | ---: |")
        for clients in options.clients:
            runs: dict[str, list[Result]] = {load.name: [] for load in loads}
            for _ in range(options.runs):
                for load in loads:
                    runs[load.name].append(measure(load, clients, options.seconds))
            for name, results in runs.items():
                rate, p99, processor = (median(column) for column in zip(*results, strict=True))
                print(f"| {clients} | {name} | {rate:,.0f} | {p99:.2f} | {processor:.1f} |", flush=True)


if __name__ == "__main__":
    main()
