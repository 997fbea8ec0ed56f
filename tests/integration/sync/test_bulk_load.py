"""A bulk load through one node: the others get it soon, and stopping the loaded node loses nothing.

`BULK_ENTRIES=600000 python -m pytest -s tests/integration/sync/test_bulk_load.py` prints figures for a larger
load.
"""

import json
import os
import threading
import time
from signal import SIGTERM
from statistics import quantiles

import pytest
import requests

from tests.support.cluster import cluster, have_equal_stores
from tests.support.nodes import RunningNode, wait_until

pytestmark = pytest.mark.cpu

ENTRIES = int(os.environ.get("BULK_ENTRIES", "30000"))
BATCH = 1_000
DEFAULT_INTERVAL = ["--gossip-interval=1"]


def load(node: RunningNode, count: int) -> None:
    """Writes this many keys as fast as the node accepts them."""
    with requests.Session() as session:
        for first in range(0, count, BATCH):
            items = {f"key-{number}": {"value": "x" * 100} for number in range(first, first + BATCH)}
            session.post(f"{node.url}/map", data=json.dumps(items), timeout=30).raise_for_status()


class TimedReads:
    """Reads a key again and again, until the end of the `with` block."""

    def __init__(self, node: RunningNode) -> None:
        self._node = node
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.seconds: list[float] = []

    def _run(self) -> None:
        with requests.Session() as session:
            while not self._stop.wait(0.005):
                start = time.monotonic()
                session.get(f"{self._node.url}/map?k=probe", timeout=10)
                self.seconds.append(time.monotonic() - start)

    def __enter__(self) -> TimedReads:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(20)


def test_bulk_load_reaches_all_nodes_soon() -> None:
    with cluster([DEFAULT_INTERVAL] * 3) as nodes:
        nodes[1].put("probe", b"value")
        with TimedReads(nodes[1]) as reads:
            start = time.monotonic()
            load(nodes[0], ENTRIES)
            loaded = time.monotonic()
            wait_until(have_equal_stores(nodes, ENTRIES + 1), 30, "all nodes in sync")
            lag = time.monotonic() - loaded
        p99 = quantiles(reads.seconds, n=100)[98]
        print(
            f"{ENTRIES} entries loaded in {loaded - start:.1f} s, in sync {lag:.1f} s later; GET p99 {p99 * 1e3:.1f} ms"
        )


def test_stopping_a_node_after_a_bulk_load_loses_nothing() -> None:
    with cluster([DEFAULT_INTERVAL] * 3) as nodes:
        load(nodes[0], ENTRIES)
        start = time.monotonic()
        nodes[0].process.send_signal(SIGTERM)
        nodes[0].process.wait(30)
        print(f"stopped within {time.monotonic() - start:.1f} s")
        wait_until(have_equal_stores(nodes[1:], ENTRIES), 30, "all entries at the other nodes")
