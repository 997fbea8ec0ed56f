"""Behaviour specific to `AsyncClient`. `test_connections.py` covers the connection logic that both clients share."""

import asyncio
import select
import socket
from contextlib import closing

import pytest

from gossip.client import AsyncClient, NotReachable, RequestRefused
from gossip.client.async_client import within
from tests.support.fakes import TinyServer
from tests.support.nodes import wait_until
from tests.support.scripted_node import response, scripted_node
from tests.unit.client.calls import run

OK = response(200, b"1", 'ETag: "17-ab"')


def test_requests_reuse_the_connection_until_the_node_closes_it() -> None:
    async def call(client: AsyncClient) -> None:
        assert await client.get("a") == b"1"
        assert await client.add("n", 2) == 1
        wait_until(lambda: node.closed_connections == 1)  # blocks the event loop, which so can't see the close
        assert await client.add("n") == 1

    with scripted_node([OK, OK], [OK]) as node:
        run(call, node.url)
    assert node.lines == ["GET /map/a", "POST /add?k=n&n=2", "POST /add?k=n&n=1"]
    assert node.connections == 2


@pytest.mark.parametrize(
    "answer", [b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf", b"x" * 100_000 + b"\r\n", b"", b"x"]
)
def test_malformed_response_is_reported(answer: bytes) -> None:
    async def call(client: AsyncClient) -> None:
        with pytest.raises(NotReachable, match="no node answers at http://127"):
            await client.get("a")

    with scripted_node([answer]) as node:
        run(call, node.url)


def test_early_refusal_of_a_large_value_is_reported() -> None:
    def refuse(connection: socket.socket) -> None:
        connection.recv(1000)
        connection.sendall(response(413, b"too large\n", "Connection: close"))
        server.over.wait()

    async def call(client: AsyncClient) -> None:
        with pytest.raises(RequestRefused, match="too large"):
            await client.put("a", b"x" * 20_000_000)

    with TinyServer(refuse) as server:
        run(call, f"http://{server.address}")


def test_cancellation_is_not_lost_when_the_response_arrives_at_the_same_moment() -> None:
    async def main() -> None:
        arriving: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        waiting = asyncio.create_task(within(5, arriving))
        await asyncio.sleep(0)
        arriving.set_result(1)
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting

    asyncio.run(main())


def test_response_that_came_while_the_event_loop_was_blocked_is_no_timeout() -> None:
    async def main() -> bytes:
        reader, writer = await asyncio.open_connection(sock=ours)
        theirs.sendall(b"1")
        assert select.select([ours], [], [], 30)[0]
        with closing(writer):
            return await within(0, reader.read(1))

    ours, theirs = socket.socketpair()
    with theirs:
        assert asyncio.run(main()) == b"1"
