"""A full store: which writes it still accepts, from clients and from peers."""

import re
import signal
import time

import pytest
import requests

from tests.support.freezing import freeze
from tests.support.hostile import messages
from tests.support.hostile.attack import status_of
from tests.support.hostile.ports import post
from tests.support.margins import assert_below
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.probes import MIB, peak_memory

pytestmark = pytest.mark.cpu

SMALL = ("--max-store-bytes=100000", "--max-value-bytes=20000", "--gossip-interval=0.1")
MESSAGE_MIB = 21
"""Memory for merging one message of 40,000 tombstones."""


def write(node: RunningNode, method: str, key: str, value: bytes = b"") -> int:
    return requests.request(method, f"{node.url}/map?k={key}", data=value, timeout=10).status_code


def fill(node: RunningNode, name: str) -> None:
    for number in range(5):
        assert node.put(f"{name}{number}", bytes(19_000)) == 201


def test_nodes_that_filled_up_separately_converge() -> None:
    """Entries from peers are accepted up to twice the limit."""
    ports = free_ports(2)
    flags = (*SMALL, f"--peers=127.0.0.1:{ports[0]},127.0.0.1:{ports[1]}")
    with RunningNode(*flags, peer_port=ports[0]) as one:
        fill(one, "one")
        freeze(one)  # otherwise it may sync before the other node is full
        with RunningNode(*SMALL, peer_port=ports[1]) as two:
            fill(two, "two")
            one.process.send_signal(signal.SIGCONT)
            wait_until(lambda: one.stats()["fingerprint"] == two.stats()["fingerprint"], seconds=20)
            assert one.stats()["entries"] == two.stats()["entries"] == "10"
            assert write(one, "PUT", "new", b"") == write(two, "PUT", "new", b"") == 507
            assert "WARNING" not in two.log


def test_refused_entries_are_accepted_once_there_is_space() -> None:
    """One node stores more than twice the limit of the other, until some keys are deleted."""
    with RunningNode("--max-store-bytes=300000", "--max-value-bytes=20000") as large:
        for number in range(15):
            assert large.put(f"k{number}", bytes(19_000)) == 201
        with RunningNode(*SMALL, f"--peers=127.0.0.1:{large.peer_port}") as small:
            wait_until(lambda: int(small.stats()["nPeerFaults"]) > 15, what="the second offer of the refused entries")
            assert small.stats()["entries"] == "10"
            for number in range(6):
                assert write(large, "DELETE", f"k{number}") == 204
            wait_until(lambda: small.stats()["fingerprint"] == large.stats()["fingerprint"], seconds=20)
            assert [small.get(f"k{number}") is not None for number in range(15)] == [False] * 6 + [True] * 9


def test_flood_of_tombstones_takes_bounded_memory(is_full_run: bool) -> None:
    """The limit is one entry for each 64 bytes, and 1.5 times that with tombstones. Each takes 308 bytes of memory."""
    limit, flood = (100_000, 520_000) if is_full_run else (25_000, 160_000)
    entries_mib = round(1.5 * limit * 308 / MIB)
    started = time.monotonic()
    with RunningNode(f"--max-store-bytes={64 * limit}") as node:
        node.put("kept", b"1")
        idle_bytes = peak_memory(node.process.pid)  # depends on Python's version and build
        for first in range(0, flood, 40_000):
            assert status_of(node.peer_port, post(messages.tombstones(first, 40_000))) == 200
        metrics = requests.get(f"{node.peer_url}/metrics", timeout=10).text
        assert int(re.findall(r"^gossipcar_store_entries (\d+)$", metrics, re.MULTILINE)[0]) <= 1.5 * limit
        growth_mib = (peak_memory(node.process.pid) - idle_bytes) / MIB
        assert_below(growth_mib, entries_mib + MESSAGE_MIB, "MiB of growth of the peak memory")
        assert node.get("kept") == b"kept=1\n"
        assert write(node, "PUT", "new") == 201
        assert int(node.stats()["nPeerFaults"]) == 0
        minutes = int(time.monotonic() - started) // 60  # each may add a line about suppressed ones
        assert len(node.log.splitlines()) <= 5 + minutes
