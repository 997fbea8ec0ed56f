"""Measures the processor time that writes cost a whole cluster, and how soon they arrive.

    python bench/write_cost.py [--nodes 8] [--rates 0 80 1000] [--beside FOLDER] [FLAGS OF THE NODES]

Each node gets its part of the writes, evenly spread over time. The time is that of all nodes together, without the
clients. `--beside` names a folder with another version, which is measured in turn with this one.
"""

import argparse
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from gossip.commands.demo.nodes import free_ports
from tests.support.load import Client
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.probes import cpu_seconds

PROBE_SECONDS = 0.25
"""The time between two writes whose arrival is measured."""


class Cluster:
    """Nodes that are each other's peers."""

    def __init__(self, stack: ExitStack, size: int, root: Path, flags: list[str]) -> None:
        ports = free_ports(size)
        peers = "--peers=" + ",".join(f"127.0.0.1:{port}" for port in ports)
        nodes = [stack.enter_context(RunningNode(peers, *flags, peer_port=port, root=root)) for port in ports]
        self.pids = [node.process.pid for node in nodes]
        self.clients = [Client(node) for node in nodes]
        self.written = 0
        """Writes so far."""
        self.clients[0].put("first", "v")
        wait_until(lambda: all(client.get("first") for client in self.clients), what="the cluster")

    def cores(self, rate: float, seconds: float) -> tuple[float, float]:
        """Returns how many cores the nodes keep busy with so many writes per second, and how many there really were."""
        before, start, written = sum(map(cpu_seconds, self.pids)), time.perf_counter(), self.written
        for _ in self._write(rate, seconds):
            pass
        passed = time.perf_counter() - start
        return (sum(map(cpu_seconds, self.pids)) - before) / passed, (self.written - written) / passed

    def lags(self, rate: float, seconds: float) -> list[float]:
        """Returns how many ms it took until all nodes had a write, for some writes among the others."""
        found: list[float] = []
        missing: list[Client] = []
        value, sent = b"", 0.0
        for now in self._write(rate, seconds):
            if missing:
                missing = [client for client in missing if client.get("probe") != value]
                if not missing:
                    found.append(1000 * (time.perf_counter() - sent))
            elif now >= len(found) * PROBE_SECONDS:
                missing, value, sent = self.clients[1:], b"%d" % len(found), time.perf_counter()
                self.clients[0].put("probe", value.decode())
        return found

    def _write(self, rate: float, seconds: float) -> Iterator[float]:
        """Writes in turn at all nodes. Yields the seconds since the beginning each millisecond."""
        first, start = self.written, time.perf_counter()
        while (now := time.perf_counter() - start) < seconds:
            while self.written - first < now * rate:
                self.clients[self.written % len(self.clients)].put(f"key{self.written % 1000}", "v" * 100)
                self.written += 1
            yield now
            time.sleep(0.001)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=8, help="default 8")
    parser.add_argument("--rates", type=float, nargs="+", default=[0, 80, 1000], help="writes per second in all")
    parser.add_argument("--runs", type=int, default=5, help="interleaved runs of each rate; default 5")
    parser.add_argument("--seconds", type=float, default=5, help="duration of a run; default 5")
    parser.add_argument("--beside", type=Path, help="folder of another version to compare with")
    options, flags = parser.parse_known_args()
    roots = {"this": ROOT, **({"other": options.beside.resolve()} if options.beside else {})}
    print("| version | writes/s | reached | cores | median ms until all nodes have a write | maximum |")
    print("| --- | ---: | ---: | ---: | ---: | ---: |")
    for rate in options.rates:
        results: dict[str, list[tuple[float, float, list[float]]]] = {name: [] for name in roots}
        for _ in range(options.runs):
            for name, root in roots.items():
                with ExitStack() as stack:
                    cluster = Cluster(stack, options.nodes, root, flags)
                    cores, written = cluster.cores(rate, options.seconds)
                    results[name].append((cores, written, cluster.lags(rate, options.seconds) if rate else []))
        for name, runs in results.items():
            cores, written = (median(run[column] for run in runs) for column in (0, 1))
            lags = [lag for *_, lags in runs for lag in lags]
            shown = f"{median(lags):.0f} | {max(lags):.0f}" if lags else " | "
            print(f"| {name} | {rate:g} | {written:.0f} | {cores:.2f} | {shown} |", flush=True)


if __name__ == "__main__":
    main()
