import socket
import threading

import pytest

from gossip.client import Client, Event, RequestRefused, background
from tests.support.fakes import TinyServer
from tests.support.nodes import wait_until
from tests.support.scripted_node import response, scripted_node
from tests.unit.client.calls import FIRST, HEAD

SECOND = b'id: 2\nevent: delete\ndata: {"key": "a", "stamp": 18, "origin": "ab"}\n\n'
RESET = b"id: 9\nevent: reset\ndata: {}\n\n"


@pytest.fixture(autouse=True)
def _reconnect_quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background, "PAUSES", (0.01,))


def test_watch_iterates_over_events() -> None:
    with scripted_node([HEAD + b": here\n\n" + FIRST + SECOND + RESET]) as node, Client(node.url) as client:
        with client.watch("a", "b", prefix="c/") as events:
            put, delete, reset = next(events), next(events), next(events)
        assert (put.kind, put.id, put.key) == ("put", "1", "a")
        assert put.entry
        assert (put.entry.value, put.entry.stamp) == (b"1", 17)
        assert delete == Event("delete", "2", {"key": "a", "stamp": 18, "origin": "ab"})
        assert delete.entry is None
        assert (reset.kind, reset.key, reset.entry) == ("reset", None, None)
        assert node.lines == ["GET /watch?k=a&k=b&prefix=c%2F"]
        assert "last-event-id" not in node.headers[0]


def test_watch_reads_chunked_streams() -> None:
    head = HEAD.replace(b"\r\n\r\n", b"\r\nTransfer-Encoding: chunked\r\n\r\n")
    chunks = b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in (FIRST[:20], FIRST[20:] + SECOND))
    with scripted_node([head + chunks]) as node, Client(node.url) as client, client.watch() as events:
        assert [next(events).id, next(events).id] == ["1", "2"]


def test_watch_resumes_after_the_last_complete_event() -> None:
    truncated = SECOND[:-10]
    scripts = [HEAD + FIRST + truncated], [response(503)], [HEAD + SECOND]
    with scripted_node(*scripts) as node, Client(node.url) as client:
        with client.watch(prefix=["a", "b"], since="0") as events:
            assert [next(events).id, next(events).id] == ["1", "2"]
        assert node.lines == ["GET /watch?prefix=a&prefix=b"] * 3
        assert [headers["last-event-id"] for headers in node.headers] == ["0", "1", "1"]


def test_id_without_data_counts_as_the_last_event() -> None:
    with scripted_node([HEAD + b"id: 5\n\n"], [HEAD + RESET]) as node, Client(node.url) as client:
        with client.watch() as events:
            next(events)
        assert node.headers[1]["last-event-id"] == "5"


def test_refused_watch_raises_at_the_start_and_when_it_resumes() -> None:
    with scripted_node([response(503, b"too many watch\n")], [HEAD], [response(422, b"no\n")]) as node:
        client = Client(node.url)
        with pytest.raises(RequestRefused, match="too many watch"):
            client.watch()
        with client.watch() as events, pytest.raises(RequestRefused, match="no"):
            next(events)


def test_close_ends_a_watch_that_another_thread_reads() -> None:
    def serve(connection: socket.socket) -> None:
        connection.sendall(HEAD + FIRST)
        server.over.wait()

    with TinyServer(serve) as server:
        events = Client(f"http://{server.address}").watch()
        assert next(events).id == "1"
        later: list[Event] = []
        reader = threading.Thread(target=lambda: later.extend(events))
        reader.start()
        events.close()
        reader.join(5)
        assert not reader.is_alive()
    assert later == []


def test_close_ends_a_watch_that_waits_to_reconnect(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background, "PAUSES", (20.0,))
    with scripted_node([HEAD + FIRST], [HEAD]) as node:
        events = Client(node.url).watch()
        assert next(events).id == "1"
        reader = threading.Thread(target=lambda: [*events])
        reader.start()
        wait_until(lambda: not events.connected)
        events.close()
        reader.join(5)
        assert not reader.is_alive()
