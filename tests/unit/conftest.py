"""Fixtures for all unit tests."""

import time

import pytest

from tests.support.fakes import FakeMonotonicClock


@pytest.fixture
def process_clock(monkeypatch):
    """Replaces `time.monotonic` in all modules, so that no code compares a fake time with the machine's uptime.

    Parameters that default to `time.monotonic` were bound at import, so pass this clock to them.
    """
    clock = FakeMonotonicClock()
    monkeypatch.setattr(time, "monotonic", clock)
    return clock
