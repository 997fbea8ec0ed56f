"""Lock-free counters, histograms, and the process's memory and file descriptor metrics."""

import os
import subprocess
import sys
import threading
from collections.abc import Callable
from time import monotonic

import pytest

from gossip.clock import MICROS
from gossip.observability import metrics
from gossip.observability.metrics import Counter, LabelledCounter, ReplicationLag, RequestMetrics, method_label
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from tests.support.fakes import NOON, FakeWallClock, exchange_between, make_store
from tests.support.nodes import ROOT


def run_in_threads(count: int, work: Callable[[], None]) -> None:
    threads = [threading.Thread(target=work) for _ in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def test_counter_loses_no_count_of_any_thread() -> None:
    counter = Counter()

    def add() -> None:
        for _ in range(5000):
            counter.add()
        counter.add(5)

    run_in_threads(8, add)
    assert counter.total == 8 * 5005


def test_labelled_counter_has_a_total_per_label_and_overall() -> None:
    counter = LabelledCounter("agreed", "partial")
    counter.add("agreed")
    counter.add("agreed", 2)
    assert counter.totals == {"agreed": 3, "partial": 0}
    assert counter.total == 3


def test_requests_of_all_threads_are_counted_by_method_and_status() -> None:
    requests = RequestMetrics()

    def answer() -> None:
        for status in (200, 399, 400):
            requests.of_this_thread.count("GET", status)
        requests.of_this_thread.time(monotonic())

    run_in_threads(2, answer)
    requests.of_this_thread.count("PUT", 503)
    assert requests.counts == {("GET", 200): 2, ("GET", 399): 2, ("GET", 400): 2, ("PUT", 503): 1}
    assert (requests.succeeded, requests.failed) == (4, 3)
    assert sum(requests.durations[0]) == 6, "the last one is not timed yet"


@pytest.mark.parametrize(("seconds", "interval"), [(0.0, 0), (0.003, 5), (0.3, 11), (1.1, 13), (100.0, 16)])
def test_requests_answered_together_have_one_duration(
    seconds: float, interval: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(metrics, "monotonic", lambda: 1000 + seconds)
    requests = RequestMetrics()
    requests.of_this_thread.count("GET", 200)
    requests.of_this_thread.count("GET", 404)
    requests.of_this_thread.time(1000)
    requests.of_this_thread.time(1000)
    counts, total = requests.durations
    assert (counts[interval], sum(counts)) == (2, 2)
    assert total == pytest.approx(2 * seconds)


@pytest.mark.parametrize(("method", "label"), [("GET", "GET"), ("BREW", "other"), ("get", "other")])
def test_unusual_methods_share_one_label(method: str, label: str) -> None:
    assert method_label(method) == label


def test_replication_lag_counts_new_entries_of_peers() -> None:
    wall = FakeWallClock(NOON - MICROS)
    store = make_store(wall=wall)
    wall.now = NOON
    store.merge([(b"from before the start", Entry(NOON - 2 * MICROS, 9, b"1"))])
    store.merge([(b"a", Entry(NOON - 3_000, 9, b"1")), (b"from a clock ahead", Entry(NOON + MICROS, 9, b"1"))])
    store.merge([(b"a", Entry(NOON - 3_000, 9, b"1"))])
    store.put(b"own", b"1")
    assert store.replication_lag.counts == [1, 0, 1] + [0] * 14
    assert store.replication_lag.total_micros == 3_000


def test_replication_lag_ignores_ttl_renewals_and_seed_values() -> None:
    here, there = make_store(1), make_store(2)
    there.seed({b"flag": (b"off", b"")})
    there.write(b"session", b"ann", encode_attributes(NOON + 1))
    exchange_between(here, there)
    there.set_expiry(b"session", NOON + 2)
    exchange_between(here, there)
    assert here.replication_lag.counts == [1] + [0] * 16


@pytest.mark.parametrize(
    ("seconds", "fraction", "bound"),
    [
        ([], 0.5, 0.0),
        ([0.0015], 0.5, 0.002),
        ([0.001, 0.3, 0.3], 0.5, 0.5),
        ([0.01] * 99 + [4], 0.99, 0.01),
        ([0.01] * 98 + [4, 4], 0.99, 5.0),
        ([301], 0.99, float("inf")),
    ],
)
def test_percentile_is_the_upper_bound_of_its_bucket(seconds: list[float], fraction: float, bound: float) -> None:
    lag = ReplicationLag()
    for each in seconds:
        lag.add(round(each * MICROS))
    assert lag.percentile(fraction) == bound


@pytest.mark.skipif(sys.platform != "linux", reason="unavoidable: only Linux has /proc")
def test_memory_and_descriptors_of_the_process() -> None:
    """Measures in a subprocess, because other tests leave sockets that may close at any time."""
    program = """
import socket
from gossip.observability.metrics import open_descriptors, resident_bytes
before = open_descriptors()
with socket.socket():
    print(resident_bytes(), open_descriptors() - before)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, cwd=ROOT)
    resident, opened = done.stdout.split()
    assert 2**20 < int(resident) < 2**30
    assert opened == "1"


def test_memory_and_descriptors_are_unknown_without_proc(monkeypatch: pytest.MonkeyPatch) -> None:
    def missing(*_: object) -> None:
        raise FileNotFoundError

    monkeypatch.setattr(metrics, "open", missing, raising=False)
    monkeypatch.setattr(os, "listdir", missing)
    assert metrics.resident_bytes() is None
    assert metrics.open_descriptors() is None
