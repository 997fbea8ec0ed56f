"""Compares the port for memcached's clients with memcached on one thread, as blocking clients see them.

    python bench/memcached.py [--clients 1 8 64] [--runs 5] [--seconds 1] [--beside FOLDER] [FLAGS OF THE NODE]

`--beside` names a folder with another version, which is measured in turn with this one. Needs memcached. The clients
are those of `bench/closed_loop.py`, and every figure is a median of interleaved runs.
"""

import argparse
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from bench.closed_loop import VALUE, Load, Result, measure
from bench.common import verdict
from gossip.commands.demo.nodes import free_ports
from tests.support.nodes import ROOT, RunningNode, wait_until

TARGETS = {"get": 0.8, "set": 0.7, "get of 100 keys": 0.3}
"""The least ratio of a node's rate to that of memcached."""

KEYS = [b"key%02d" % number for number in range(100)]


class Server(NamedTuple):
    """A server that speaks memcached's protocol."""

    pid: int
    port: int


LoadsOf = Callable[[Server], dict[str, Load]]


def loads(server: Server) -> dict[str, Load]:
    """Returns what clients send, by name."""
    values = b"".join(b"VALUE %b 0 %d\r\n%b\r\n" % (key, len(VALUE), VALUE) for key in KEYS) + b"END\r\n"
    get_all = b"get %b\r\n" % b" ".join(KEYS)
    found = [
        Load("get", *server, (b"get key01\r\n",), b"VALUE key01 0 100\r\n"),
        Load("set", *server, (b"set key01 0 0 100\r\n%b\r\n" % VALUE,), b"STORED\r\n"),
        Load("get of 100 keys", *server, (get_all,), b"VALUE key00 0 100\r\n", len(values)),
    ]
    return {load.name: load for load in found}


def fill(server: Server) -> None:
    with socket.create_connection(("127.0.0.1", server.port)) as client:
        for key in KEYS:
            client.sendall(b"set %b 0 0 %d\r\n%b\r\n" % (key, len(VALUE), VALUE))
            assert client.recv(100) == b"STORED\r\n"


@contextmanager
def memcached() -> Iterator[Server]:
    """Runs memcached on one thread."""
    (port,) = free_ports(1)
    server = subprocess.Popen(["memcached", "-t", "1", "-l", "127.0.0.1", "-p", str(port), "-u", "nobody"])
    try:
        wait_until(lambda: not socket.socket().connect_ex(("127.0.0.1", port)), what="memcached")
        yield Server(server.pid, port)
    finally:
        server.terminate()
        server.wait()


def options_of(description: str | None) -> tuple[argparse.Namespace, list[str]]:
    """Parses the command line. Returns the options, and further flags for the nodes."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 8, 64], help="default 1 8 64")
    parser.add_argument("--runs", type=int, default=5, help="interleaved runs of each load; default 5")
    parser.add_argument("--seconds", type=float, default=1, help="duration of a run; default 1")
    parser.add_argument("--beside", type=Path, help="folder of another version to compare with")
    return parser.parse_known_args()


def compare(servers: dict[str, Server], loads: LoadsOf, targets: dict[str, float], options: argparse.Namespace) -> None:
    """Prints a table. The first server is the node, and the last one what its target refers to."""
    print("| clients | load | " + " | ".join(f"{name}, requests/s | processor us" for name in servers), end="")
    print(" | ratio | target | |\n| ---: | --- |" + " ---: | ---: |" * (len(servers) + 1) + " --- |")
    for clients in options.clients:
        for name, target in targets.items():
            runs: dict[str, list[Result]] = {server: [] for server in servers}
            for _ in range(options.runs):
                for server, address in servers.items():
                    runs[server].append(measure(loads(address)[name], clients, options.seconds))
            rates = [median(result.rate for result in results) for results in runs.values()]
            times = [median(result.processor for result in results) for results in runs.values()]
            figures = " | ".join(f"{rate:,.0f} | {time:.1f}" for rate, time in zip(rates, times, strict=True))
            ratio = rates[0] / rates[-1]
            print(
                f"| {clients} | {name} | {figures} | {ratio:.2f} | {target} | {verdict(ratio >= target)} |", flush=True
            )


def main() -> None:
    options, flags = options_of(__doc__)
    if not shutil.which("memcached"):
        raise SystemExit("memcached is needed: apt-get install memcached")
    with ExitStack() as stack:
        servers = {}
        for name, root in {"node": ROOT, **({"other": options.beside.resolve()} if options.beside else {})}.items():
            node = stack.enter_context(RunningNode("--memcached-port=0", *flags, root=root))
            servers[name] = Server(node.process.pid, node.memcached_port)
        servers["memcached"] = stack.enter_context(memcached())
        for server in servers.values():
            fill(server)
        compare(servers, loads, TARGETS, options)


if __name__ == "__main__":
    main()
