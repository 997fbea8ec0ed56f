"""Gossip rounds and handoffs: the cases that take real time, such as timeouts."""

import logging
import threading
import time
from itertools import count

import pytest

from gossip.parsing.address import Address
from gossip.sync.wire.messages import PeerFault, PeerUnreachable
from tests.support.fakes import make_store
from tests.support.nodes import wait_until
from tests.unit.sync.gossiping import LOST, OTHER, PEER, Node, fail_with, peer_with


def test_thread_survives_unexpected_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    answer = peer_with(make_store(2))
    errors = iter((RuntimeError("one"), OSError("two"), AssertionError("three"), MemoryError(), RecursionError()))

    def fail_first(message: bytes, timeout: float) -> bytes:
        for error in errors:
            raise error
        return answer(message, timeout)

    node = Node({PEER: fail_first}, interval=0.01)
    pick, pick_errors = node.peers.pick, iter((RuntimeError("one"), KeyError("two")))

    def fail_to_pick() -> Address | None:
        for error in pick_errors:
            raise error
        return pick()

    monkeypatch.setattr(node.peers, "pick", fail_to_pick)
    node.loop.start()
    wait_until(lambda: node.metrics.syncs_started.total >= 5)
    assert node.loop.alive
    node.stop(5)
    wait_until(lambda: not node.loop.alive)


def test_handoff_gives_busy_peers_more_and_more_time() -> None:
    there = make_store(2)
    answer = peer_with(there)

    def answer_slowly(message: bytes, timeout: float) -> bytes:
        if timeout < 3:
            raise PeerUnreachable("timed out")
        return answer(message, timeout)

    Node({PEER: answer_slowly, OTHER: answer_slowly}).stop_after_write(timeout=30)
    assert there.get_stored(b"late")


def test_first_sync_tries_again_soon_however_long_the_interval_is() -> None:
    there = make_store(2)
    there.put(b"a", b"1")
    answers = [fail_with(PeerFault("no answer")), peer_with(there)]
    node = Node({PEER: lambda message, timeout: answers[min(next(calls), 1)](message, timeout)}, interval=3600)
    calls = count()
    node.loop.start()
    wait_until(lambda: node.store.get(b"a"))
    node.stop(5)


def test_failed_handoff_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    Node({PEER: fail_with(PeerFault("no answer"))}).stop_after_write(timeout=0.5)
    assert LOST in caplog.messages


def test_stop_returns_in_time_and_logs_before_that(caplog: pytest.LogCaptureFixture, monkeypatch) -> None:
    monkeypatch.setattr("gossip.sync.bootstrap.phases.REPORT_SECONDS", 3600)
    caplog.set_level(logging.INFO)
    release = threading.Event()
    answer = peer_with(make_store(2))

    def answer_late(message: bytes, timeout: float) -> bytes:
        release.wait(60)
        return answer(message, timeout)

    node = Node({PEER: answer_late})
    caplog.clear()
    started = time.monotonic()
    node.stop_after_write(timeout=1)
    assert time.monotonic() - started < 30
    assert caplog.messages == [LOST]
    release.set()
    wait_until(lambda: len(caplog.messages) > 1)
    assert caplog.messages == [LOST, "exchange failed"]
