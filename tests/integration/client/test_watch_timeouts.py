"""The Python client: the cases that take real time, such as timeouts."""

import pytest

from gossip.client import Client, background
from tests.support.scripted_node import scripted_node
from tests.unit.client.calls import FIRST, HEAD


def test_watch_reconnects_to_a_silent_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background, "SILENCE_SECONDS", 0.05)
    with scripted_node([HEAD, HEAD], [HEAD + FIRST]) as node, Client(node.url) as client, client.watch() as events:
        assert next(events).id == "1"
        assert node.connections == 2
