"""The thread that removes expired values, on the real clock."""

import logging
import time

import pytest

from gossip.clock import MICROS, wall_micros
from gossip.store.entries.attributes import encode_attributes
from gossip.store.maintenance.sweeper import Sweeper
from gossip.threads import SYSTEM_THREADS
from tests.support.fakes import make_store
from tests.support.nodes import wait_until


def test_sweeper_frees_expired_values() -> None:
    store = make_store(wall=wall_micros)
    store.write(b"k", b"v" * 1000, encode_attributes(wall_micros() + MICROS // 10))
    assert store.total_bytes > 1000
    sweeper = Sweeper(store, lambda: None, time.monotonic, SYSTEM_THREADS)
    sweeper.start()
    wait_until(lambda: store.total_bytes < 100, what="the memory to come back")
    assert sweeper.alive
    sweeper.stop()
    wait_until(lambda: not sweeper.alive, what="the end of the thread")


def test_sweeper_survives_a_failed_sweep(caplog: pytest.LogCaptureFixture) -> None:
    store = make_store(wall=wall_micros)
    store.remove_expired = lambda: 1 // 0
    sweeper = Sweeper(store, lambda: None, time.monotonic, SYSTEM_THREADS)
    with caplog.at_level(logging.ERROR):
        sweeper.start()
        wait_until(lambda: "removing expired keys failed" in caplog.text, what="a line in the log")
    assert sweeper.alive
    sweeper.stop()
