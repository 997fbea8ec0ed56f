"""A node's `Warning` headers reach the application's log, or its callback."""

import asyncio
import pickle
from contextlib import suppress

import pytest

from gossip.client import AsyncClient, Client, GossipcarError, node_warnings
from tests.support.scripted_node import response, scripted_node
from tests.unit.client.calls import ETAG, FIRST, HEAD

pytestmark = pytest.mark.filterwarnings("error::UserWarning", "error::RuntimeWarning")

NO_PATTERN = 'Warning: 299 - "a prefix is no pattern; leave the * out"'
LOGGED = ["a prefix is no pattern; leave the * out"]
STREAM = HEAD.replace(b"\r\n\r\n", f"\r\n{NO_PATTERN}\r\n\r\n".encode()) + FIRST


@pytest.fixture(autouse=True)
def _new_process(monkeypatch) -> None:
    monkeypatch.setattr(node_warnings, "_logged", set())


def test_warning_is_logged_once_for_all_clients_of_a_process(caplog) -> None:
    nothing = response(200, b'{"deleted": 0, "next": null}', NO_PATTERN)
    with scripted_node([nothing] * 2, [nothing] * 2) as node:
        for _ in range(2):
            with pickle.loads(pickle.dumps(Client(node.url, 30))) as client:
                assert client.delete_prefix("user:*") == client.delete_prefix("user:*") == 0
    assert caplog.record_tuples == [("gossip.client", 30, "Gossipcar warns: a prefix is no pattern; leave the * out")]


def test_ever_new_warnings_do_not_flood_the_log(caplog) -> None:
    answers = [response(200, b"1", ETAG, f'Warning: 299 - "number {number}"') for number in range(60)]
    with scripted_node(answers) as node, Client(node.url, 30) as client:
        for _ in answers:
            client.get("a")
    assert len(caplog.records) == 50


@pytest.mark.parametrize(
    ("headers", "texts"),
    [
        (['Warning: 299 - "one"', 'warning: 299 - "write "two", or 2"'], ["one", 'write "two", or 2']),
        (['Warning: 299 - "one", 299 - "two"'], ["one", "two"]),
        (['Warning: 214 proxy "Transformation applied"', 'Warning: 299 - "\x1b[2J"'], []),
    ],
    ids=["several", "joined by a proxy", "not from a node"],
)
def test_callback_gets_each_warning_in_place_of_the_log(headers, texts, caplog) -> None:
    seen = []
    with scripted_node([response(200, b"1", ETAG, *headers)]) as node:
        with Client(node.url, 30, on_warning=seen.append) as client:
            assert client.get("a") == b"1"
        assert (seen, caplog.messages) == (texts, [])


@pytest.mark.parametrize("status", [202, 412, 422])
def test_warning_of_a_failed_call_is_not_lost(status) -> None:
    seen = []
    with scripted_node([response(status, b"no", NO_PATTERN)]) as node:
        with Client(node.url, 30, on_warning=seen.append) as client, suppress(GossipcarError):
            client.put("a", "1")
        assert seen == LOGGED


def test_streams_and_the_async_client_report_warnings() -> None:
    async def use(url: str) -> None:
        async with AsyncClient(url, 30, on_warning=seen.append) as client, client.watch():
            await client.publish("news", "1")

    seen = []
    with scripted_node([STREAM], [STREAM], [response(204, b"", NO_PATTERN)]) as node:
        Client(node.url, 30, on_warning=seen.append).watch().close()
        asyncio.run(use(node.url))
    assert seen == LOGGED * 3
