"""Watches and subscriptions of `AsyncClient` without `async with`. The table of faults has those with a block."""

import asyncio
from contextlib import suppress

import pytest

from gossip.client import AsyncClient
from tests.support.nodes import wait_until
from tests.support.sockets import sockets_to


@pytest.mark.parametrize("method", ["watch", "subscribe"])
def test_cancelled_loop_frees_its_task_and_connection(node, method):
    async def listen(client):
        async for _ in getattr(client, method)("quiet"):
            pass

    async def main():
        client = AsyncClient(node.url, 60)
        loops = [asyncio.create_task(listen(client)) for _ in range(10)]
        await asyncio.to_thread(wait_until, lambda: sockets_to(node.client_port) == 10)
        for loop in loops:
            loop.cancel()
        await asyncio.to_thread(wait_until, lambda: sockets_to(node.client_port) == 0)
        _, pending = await asyncio.wait({*loops, *asyncio.all_tasks()} - {asyncio.current_task()}, timeout=30)
        assert pending == set()

    asyncio.run(main())


@pytest.mark.parametrize(("method", "send"), [("watch", "put"), ("subscribe", "publish")])
def test_read_that_times_out_loses_nothing(node, method, send):
    async def main():
        client, items = AsyncClient(node.url, 60), []
        stream = getattr(client, method)("polled")
        while not stream.connected:
            with suppress(TimeoutError):
                await asyncio.wait_for(anext(stream), 0.01)
        for text in "123":
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(stream), 0.01)
            await getattr(client, send)("polled", text)
            items.append(await anext(stream))
        assert not stream.closed
        return [item.entry.value if method == "watch" else item.data for item in items]

    assert asyncio.run(asyncio.wait_for(main(), 60)) == [b"1", b"2", b"3"]
