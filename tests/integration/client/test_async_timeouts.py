"""The Python client: the cases that take real time, such as timeouts."""

import asyncio
import os
import socket

import pytest

from gossip.client import AsyncClient, NotReachable
from tests.support.fakes import TinyServer
from tests.unit.client.calls import run


def test_timed_out_write_frees_its_connection() -> None:
    def stay_silent(_: socket.socket) -> None:
        server.over.wait()

    async def call(client: AsyncClient) -> None:
        before = len(os.listdir("/proc/self/fd"))
        with pytest.raises(NotReachable, match="timed out"):
            await client.put("a", bytes(20_000_000))
        await asyncio.sleep(0)
        assert len(os.listdir("/proc/self/fd")) == before + 1  # that of the server

    with TinyServer(stay_silent) as server:
        run(call, f"http://{server.address}", timeout=0.2)
