"""Responses for a scripted node, and a way to call the asynchronous client from a test."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from gossip.client import AsyncClient

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n"
FIRST = b'id: 1\nevent: put\ndata: {"key": "a", "value": "1", "stamp": 17, "origin": "ab", "expiry": null}\n\n'

ETAG = 'ETag: "17-ab"'

Call = Callable[[AsyncClient], Coroutine[Any, Any, object]]


def run(call: Call, url: str, timeout: float = 5.0) -> None:
    async def with_client() -> None:
        async with AsyncClient(url, timeout) as client:
            await call(client)

    asyncio.run(with_client())
