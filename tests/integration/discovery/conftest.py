"""Fixtures for tests with a DNS server."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from gossip.sync.peers import discovery
from tests.support.dns_server import Dnsmasq


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Dnsmasq]:
    """A dnsmasq that is not running yet: `run` starts it."""
    with Dnsmasq(tmp_path) as server:
        yield server


@pytest.fixture
def short_lookups(monkeypatch: pytest.MonkeyPatch) -> float:
    """Makes lookups time out early; the timeout in seconds."""
    monkeypatch.setattr(discovery, "LOOKUP_SECONDS", 0.8)
    monkeypatch.setattr(discovery, "REFRESH_SECONDS", 2.0)
    return discovery.LOOKUP_SECONDS
