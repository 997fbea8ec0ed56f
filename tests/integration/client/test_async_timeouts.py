"""The Python client: the cases that take real time, such as timeouts."""

import asyncio
import socket
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from gossip.client import AsyncClient, NotReachable
from tests.support.fakes import TinyServer
from tests.unit.client.calls import run


def open_sockets() -> set[str]:
    """Returns the IDs of this process's sockets. Their number says less: the GC may close those of earlier tests."""
    found = set()
    for path in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            found.add(str(path.readlink()))
    return {name for name in found if name.startswith("socket:")}


def test_timed_out_write_frees_its_connection() -> None:
    accepted = threading.Event()

    def stay_silent(_: socket.socket) -> None:
        accepted.set()
        server.over.wait()

    async def call(client: AsyncClient) -> None:
        before = open_sockets()
        with pytest.raises(NotReachable, match="timed out"):
            await client.put("a", bytes(20_000_000))
        await asyncio.sleep(0)
        assert accepted.wait(30)
        assert len(open_sockets() - before) == 1  # that of the server

    with TinyServer(stay_silent) as server:
        run(call, f"http://{server.address}", timeout=0.2)


def test_requests_that_wait_for_a_connection_fail_together_if_the_node_hangs() -> None:
    async def call(client: AsyncClient) -> None:
        errors = await asyncio.gather(*(client.get("a") for _ in range(1000)), return_exceptions=True)
        assert {(type(error), str(error).rpartition(": ")[2]) for error in errors} == {(NotReachable, "timed out")}

    with socket.create_server(("127.0.0.1", 0), backlog=1000) as listener:
        run(call, f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=0.2)
        listener.setblocking(False)
        connections = 0
        with suppress(BlockingIOError):
            while True:
                listener.accept()[0].close()
                connections += 1
    assert connections <= 32
