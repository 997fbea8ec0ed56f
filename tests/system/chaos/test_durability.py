"""Nodes are ended under write load. SIGTERM loses no acknowledged write, and SIGKILL no write that a peer confirmed.

`DURABILITY_TRIALS=200` sets how often; a trial takes about a second.
"""

import http.client
import os
import random
import signal
import threading
import time
from collections.abc import Iterator, Sequence
from statistics import median

import pytest
import requests

from tests.support.cluster import cluster, peers_flag
from tests.support.nodes import RunningNode, wait_until

pytestmark = pytest.mark.alone

TRIALS = int(os.environ.get("DURABILITY_TRIALS") or 3)
WRITERS = 4
MAX_LOAD_SECONDS = 0.6
KEYS_PER_READ = 100


class Writer:
    """A client that writes one key after the other over one connection, until its node refuses or is gone."""

    def __init__(self, node: RunningNode, name: str, trial: int, query: str = "") -> None:
        self.durable: dict[str, str] = {}
        """What must survive: acknowledged writes, or only confirmed ones if the query asks for confirmation."""
        self.acknowledged = 0
        self._node, self._name, self._trial, self._query = node, name, trial, query
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        self.join()

    def join(self) -> None:
        self._thread.join(30)
        assert not self._thread.is_alive()

    def _run(self) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", self._node.client_port, timeout=10)
        try:
            while not self._stop.is_set() and self._write(connection):
                self.acknowledged += 1
        except OSError, http.client.HTTPException:
            pass  # the node is gone
        finally:
            connection.close()

    def _write(self, connection: http.client.HTTPConnection) -> bool:
        key, value = f"{self._name}-{self.acknowledged}", f"trial {self._trial}"
        connection.request("PUT", f"/map?k={key}{self._query}", value.encode())
        response = connection.getresponse()
        response.read()
        if response.status == 503:
            return False
        assert response.status in (201, 202, 204)
        if not self._query or int(response.headers["Gossip-Confirmed"]):
            self.durable[key] = value
        return True


def missing_at(node: RunningNode, written: dict[str, str]) -> Iterator[str]:
    keys = [*written]
    for start in range(0, len(keys), KEYS_PER_READ):
        some = keys[start : start + KEYS_PER_READ]
        response = requests.get(f"{node.url}/map", params={"k": some}, timeout=10)
        if response.status_code in (200, 404):
            yield from {f"{key}={written[key]}" for key in some} - {*response.text.splitlines()}
        else:
            yield f"{node.url} refused a read with {response.status_code}: {response.text}"


def missing_after(nodes: Sequence[RunningNode], written: dict[str, str], seconds: float = 5.0) -> list[str]:
    """Returns the missing writes and refused reads, as soon as there are none or this much time has passed."""
    deadline = time.monotonic() + seconds
    while missing := [line for node in nodes for line in missing_at(node, written)]:
        if time.monotonic() > deadline:
            break
        time.sleep(0.05)
    return missing


@pytest.mark.parametrize(
    ("signal_number", "query"),
    [(signal.SIGTERM, ""), (signal.SIGKILL, "&wait=1&timeout=5")],
    ids=["SIGTERM, acknowledged writes", "SIGKILL, confirmed writes"],
)
def test_durable_writes_survive_the_end_of_their_node(signal_number: signal.Signals, query: str) -> None:
    rng = random.Random(1)
    durations, writes, lost = [], 0, {}
    with cluster([["--gossip-interval=1"]] * 3) as (*staying, first):
        ports = [node.peer_port for node in (*staying, first)]
        first.kill()
        for trial in range(TRIALS):
            with RunningNode(peers_flag(ports), peer_port=first.peer_port) as node:
                others = Writer(staying[0], "other", trial)
                writers = [Writer(node, f"writer-{number}", trial, query) for number in range(WRITERS)]
                wait_until(lambda: all(writer.acknowledged for writer in writers), what="a write per connection")  # noqa: B023
                time.sleep(rng.uniform(0, MAX_LOAD_SECONDS))
                start = time.monotonic()
                node.process.send_signal(signal_number)
                status = node.process.wait(10)
                durations.append(time.monotonic() - start)
                for writer in writers:
                    writer.join()
                others.stop()
                assert status == (0 if signal_number == signal.SIGTERM else -signal_number), node.log
            durable = {key: value for writer in [others, *writers] for key, value in writer.durable.items()}
            writes += len(durable)
            if missing := missing_after(staying, durable):
                lost[trial] = missing
    seconds = f"median {median(durations):.2f} s, maximum {max(durations):.2f} s"
    print(f"\n{TRIALS} nodes ended by {signal_number.name}: {writes:,} durable writes; shutdown took {seconds}")
    assert lost == {}
    assert writes > 100 * TRIALS
