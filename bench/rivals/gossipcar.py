"""Gossipcar with its default settings and a peer secret, through the `AsyncClient` of the same checkout."""

import asyncio
import compileall
import sys
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, closing
from pathlib import Path

from bench import servers
from bench.load import BadReply
from bench.rivals.system import NODES, System
from tests.support.cluster import cluster
from tests.support.nodes import RunningNode
from tests.support.programs import run
from tests.support.releases import import_client


class Gossipcar(System):
    """Nodes that run the code in `root`."""

    def __init__(self, name: str, root: Path, nodes: list[RunningNode]) -> None:
        package = import_client(root)
        version = run(sys.executable, str(root / "gossipcar.py"), "--version").decode().split()[-1]
        pids = [node.process.pid for node in nodes]
        super().__init__(name, f"{version}, with its AsyncClient", pids, (package.GossipcarError,))
        self._clients = [package.AsyncClient(node.url) for node in nodes]

    def close(self) -> None:
        for client in self._clients:
            client.close()

    async def get(self, node: int, key: str) -> bytes | None:
        return await self._clients[node].get(key)

    async def put(self, node: int, key: str, value: bytes) -> None:
        await self._clients[node].put(key, value)

    async def put_majority(self, node: int, key: str, value: bytes) -> None:
        written = await self._clients[node].put(key, value, wait="majority")
        if written.confirmed < NODES // 2:
            raise BadReply(f"{self.name} has reported a majority with {written.confirmed} acks")

    @asynccontextmanager
    async def watch(self, node: int, key: str) -> AsyncIterator[AsyncIterator[bytes]]:
        async with self._clients[node].watch(key) as events:
            yield (event.entry.value async for event in events if event.kind == "put")

    @asynccontextmanager
    async def follow(self, node: int, key: str) -> AsyncIterator[AsyncIterator[bytes]]:
        """Returns a watcher that gets its values from the callback of `AsyncClient.follow`."""
        queue = asyncio.Queue[bytes]()

        async def values() -> AsyncIterator[bytes]:
            while True:
                yield await queue.get()

        async with self._clients[node].follow(key, lambda _, value: queue.put_nowait(value)):
            yield values()


@asynccontextmanager
async def running(name: str, root: Path) -> AsyncIterator[System]:
    """Runs a cluster from the code in `root`."""
    compileall.compile_dir(root / "gossip", quiet=2)  # as in the image; compiling would add to a node's memory
    with ExitStack() as stack:
        flags = [f"--peer-secret-file={stack.enter_context(servers.secret_file())}", "--peer-host=127.0.0.1"]
        # Not `servers.cluster`, which also opens the Redis port.
        nodes = stack.enter_context(cluster([flags] * NODES, in_sync=False, fast_gossip=False, root=root))
        servers.Cluster(nodes).wait_until_formed(NODES)
        yield stack.enter_context(closing(Gossipcar(name, root, nodes)))
