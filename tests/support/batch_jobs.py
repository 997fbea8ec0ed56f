"""The jobs that go through a whole map, on three pods, and the clients that work beside them.

`tests/integration/limits/test_batch_jobs.py` counts their work, and `bench/delays.py` times the clients.
"""

import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import requests

from tests.support.clock import SteppedClock
from tests.support.cluster import peers_flag
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.resp import connected

VALUE = b"v" * 60
HOUR = 3600
MIN_KEYS = 14_000
"""With fewer keys, the map of some jobs would be smaller than a value may be."""


class Pods:
    """Three nodes with clocks that can be set. They list a spare port for a fourth."""

    def __init__(self, stack: ExitStack, folder: Path, keys: int, flags: Sequence[str], **options) -> None:
        """`options` are those of `RunningNode`."""
        self.keys, self.folder = keys, folder
        self.clocks = [SteppedClock(folder / f"clock-{index}") for index in range(4)]
        self._stack, self._options, self._ports = stack, options, free_ports(4)
        self._flags = ["--redis-port=0", peers_flag(self._ports), *flags]
        self.nodes = [*map(self._start, range(3))]
        self.first = self.nodes[0]
        self.all = [*self.nodes]
        """The fourth node, too."""
        self.wait(lambda: all(node.is_ready() for node in self.nodes))

    def _start(self, index: int, *flags: str) -> RunningNode:
        port, environ = self._ports[index], self.clocks[index].environ
        node = RunningNode(*self._flags, *flags, peer_port=port, environ=environ, **self._options)
        return self._stack.enter_context(node)

    def wait(self, condition: Callable[[], object], what: str = "the job") -> None:
        wait_until(condition, 300 + self.keys / 200, what, pause=0.25)

    def start_fourth(self, *flags: str) -> RunningNode:
        self.all.append(node := self._start(3, *flags))
        self.wait(node.is_ready)
        return node

    def fill(self, *options: str | int) -> None:
        """Writes the keys with these options of SET."""
        send(self.first, (("SET", f"key:{number}", VALUE, *options) for number in range(self.keys)))
        self.await_stat("entries", lambda count: count >= self.keys // 2)

    def await_stat(self, name: str, condition: Callable[[int], bool]) -> None:
        self.wait(lambda: all(condition(int(node.stats()[name])) for node in self.nodes), what=name)

    def run_command(self, *arguments: str) -> None:
        command = [sys.executable, str(ROOT / "gossipcar.py"), *arguments, f"--url={self.first.url}"]
        subprocess.run(command, check=True, capture_output=True)


def send(node: RunningNode, commands: Iterable[Sequence[bytes | str | int]]) -> None:
    source = iter(commands)
    with connected(node.redis_port, 600) as client:
        while batch := [*islice(source, 500)]:
            assert not [reply for reply in client.pipeline(batch) if str(reply).startswith("-")]


def _import_at(node: RunningNode, keys: int, wait: str) -> None:
    lines = (json.dumps({"key": f"key:{number}", "value": VALUE.decode()}) for number in range(keys))
    while batch := [*islice(lines, 1000)]:
        requests.post(f"{node.url}/import?wait={wait}", "\n".join(batch), timeout=600).raise_for_status()


def _is_small(count: int) -> bool:
    return count < 100


# Each job prepares the map, yields, and then runs to its end.


def _mass_expiry(pods: Pods) -> Iterator[None]:
    expiry = int(time.time()) + 9 + pods.keys // 5000
    send(pods.first, (("SET", f"key:{number}", VALUE, "EXAT", expiry) for number in range(pods.keys)))
    time.sleep(max(0, expiry - time.time()))
    yield
    pods.await_stat("entries", _is_small)


def _eviction(pods: Pods) -> Iterator[None]:
    pods.fill("EX", HOUR)
    before, size = int(pods.first.stats()["entries"]), min(10**6, 30 * pods.keys)
    yield
    send(pods.first, [("SET", f"page:{number}", bytes(size), "EX", HOUR) for number in range(2)])
    pods.await_stat("entries", lambda count: count < before - 2 * size // 100)


def _flush(pods: Pods) -> Iterator[None]:
    pods.fill()
    yield
    send(pods.first, [("FLUSHDB",)])
    pods.await_stat("entries", _is_small)


def _delete_by_prefix(pods: Pods, wait: str = "") -> Iterator[None]:
    pods.fill()
    yield
    assert requests.delete(f"{pods.first.url}/keys?prefix=key:{wait}", timeout=600).json()["deleted"] == pods.keys
    pods.await_stat("entries", _is_small)


def _tombstone_gc(pods: Pods) -> Iterator[None]:
    for _ in _delete_by_prefix(pods):
        pass
    yield
    pods.await_stat("tombstoneBytes", _is_small)


def _folds(pods: Pods) -> Iterator[None]:
    counters, fourth = pods.keys // 2, pods.start_fourth()
    for node in (pods.first, fourth):
        send(node, (("INCR", f"key:{number}") for number in range(counters)))
    yield
    fourth.process.terminate()
    pods.wait(lambda: all(float(node.stats()["fill"]) <= 0.5 for node in pods.nodes))


def _conversion(pods: Pods) -> Iterator[None]:
    pods.fill()
    pods.start_fourth("--eviction-policy=allkeys-lru")
    yield
    pods.await_stat("cacheEntries", lambda count: count >= pods.keys)


def _clock_repair(pods: Pods) -> Iterator[None]:
    pods.clocks[2].set(200)
    _import_at(pods.nodes[2], pods.keys, wait="0")
    yield
    pods.clocks[2].set(0)
    pods.await_stat("entries", lambda count: count >= pods.keys)


def _export(pods: Pods) -> Iterator[None]:
    pods.fill()
    yield
    pods.run_command("export", str(pods.folder / "map.jsonl"))


def _import(pods: Pods) -> Iterator[None]:
    yield
    _import_at(pods.first, pods.keys, wait="all")
    pods.await_stat("entries", lambda count: count >= pods.keys)


def _bootstrap(pods: Pods) -> Iterator[None]:
    pods.fill()
    yield
    pods.start_fourth()


class BatchJob(NamedTuple):
    steps: Callable[[Pods], Iterator[None]]
    bytes_per_key: int = 400
    """MAX_STORE_BYTES, divided by the number of keys."""
    has_short_tombstones: bool = False
    has_secret: bool = True
    flags: Sequence[str] = ()


JOBS = {
    "mass expiry": BatchJob(_mass_expiry),
    "eviction by a large value": BatchJob(_eviction, bytes_per_key=80),
    "flush": BatchJob(_flush),
    "tombstone GC": BatchJob(_tombstone_gc, has_short_tombstones=True),
    "folds": BatchJob(_folds, bytes_per_key=100),
    "conversion": BatchJob(_conversion),
    # With a secret, the peers would refuse all messages of a node whose clock is wrong.
    "clock repair": BatchJob(_clock_repair, has_secret=False),
    "delete by prefix": BatchJob(_delete_by_prefix),
    "acked delete by prefix": BatchJob(partial(_delete_by_prefix, wait="&wait=all&timeout=30")),
    "import": BatchJob(_import),
    "export": BatchJob(_export),
    "a peer's bootstrap": BatchJob(_bootstrap),
}


@contextmanager
def beside(job: str | BatchJob, folder: Path, keys: int, **options) -> Iterator[tuple[Pods, dict[str, float], int]]:
    """Runs a job, while clients of the first two pods repeat small requests. Yields the pods, the longest latency of
    each kind of request in seconds, and the number of unacked writes."""
    job = JOBS[job] if isinstance(job, str) else job
    longest, is_over = dict.fromkeys(("GET", "SET", "INCR", "/healthz"), 0.0), threading.Event()

    def repeat(node: RunningNode, kind: str) -> None:
        words = kind, f"{kind}:{node.peer_port}", *["1"] * (kind == "SET")
        with connected(node.redis_port, 600) as redis, closing(HTTPConnection("127.0.0.1", node.peer_port)) as health:
            while not is_over.wait(0.02):
                began = time.perf_counter()
                if kind == "/healthz":
                    health.request("GET", kind)
                    reply = health.getresponse().read()
                else:
                    reply = redis.ask(*words)
                longest[kind] = max(longest[kind], time.perf_counter() - began)
                assert not str(reply).startswith("-"), reply

    def unacked() -> int:
        return sum(int(node.stats()["nUnackedWrites"]) for node in pods.nodes)

    flags = [f"--max-store-bytes={keys * job.bytes_per_key}", *job.flags]
    if job.has_short_tombstones:
        flags.append(f"--tombstone-ttl={15 + keys // 4000}")  # longer than the delete takes
    if job.has_secret:
        (folder / "secret").write_text("a secret that is long enough for the peers")
        flags.append(f"--peer-secret-file={folder / 'secret'}")
    with ExitStack() as stack, ThreadPoolExecutor(8) as pool:
        pods = Pods(stack, folder, keys, flags, **options)
        steps = job.steps(pods)
        next(steps)
        before, clients = unacked(), [pool.submit(repeat, node, kind) for node in pods.nodes[:2] for kind in longest]
        try:
            next(steps, None)
        finally:
            is_over.set()
        for client in clients:
            client.result()
        yield pods, longest, unacked() - before
