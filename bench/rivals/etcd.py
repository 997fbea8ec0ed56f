"""etcd through aetcd, with its best settings for a map in memory.

- The data is on tmpfs, so that an fsync waits for no disk.
- Reads are serializable: a node replies from its own copy without asking the leader, as Gossipcar does.
- The election timeout is five heartbeats, the least that etcd allows, which halves the wait for a hung leader. The
  heartbeat keeps its 100 ms, because a shorter one would cost idle CPU.
- Pre-vote keeps a node that resumes from forcing another election.
- There is no TLS and no authentication, although Gossipcar signs its messages.
"""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from importlib.metadata import version
from tempfile import TemporaryDirectory

import aetcd

from bench.rivals.system import NODES, TMPFS, System
from tests.support.ports import free_ports
from tests.support.programs import run, server_process


class Etcd(System):
    """The members of an etcd cluster."""

    def __init__(self, pids: list[int], clients: list[aetcd.Client]) -> None:
        server = run("etcd", "--version").decode().splitlines()[0].split()[-1]
        versions = f"{server}, with aetcd {version('aetcd')} and grpcio {version('grpcio')}"
        super().__init__("etcd", versions, pids, (aetcd.ClientError,))
        self._clients = clients

    async def get(self, node: int, key: str) -> bytes | None:
        found = await self._clients[node].get(key.encode(), serializable=True)
        return found.value if found else None

    async def put_majority(self, node: int, key: str, value: bytes) -> None:
        await self._clients[node].put(key.encode(), value)

    @asynccontextmanager
    async def watch(self, node: int, key: str) -> AsyncIterator[AsyncIterator[bytes]]:
        events = await self._clients[node].watch(key.encode())
        try:
            yield (event.kv.value async for event in events)
        finally:
            await events.cancel()


@asynccontextmanager
async def running() -> AsyncIterator[System]:
    """Runs a cluster of etcd."""
    ports, peers = free_ports(NODES), [f"http://127.0.0.1:{port}" for port in free_ports(NODES)]
    members = ",".join(f"node{node}={peer}" for node, peer in enumerate(peers))
    async with AsyncExitStack() as stack:
        folder, pids = stack.enter_context(TemporaryDirectory(dir=TMPFS)), []
        for node, (port, peer) in enumerate(zip(ports, peers, strict=True)):
            url = f"http://127.0.0.1:{port}"
            command = ["etcd", f"--name=node{node}", f"--data-dir={folder}/{node}", f"--initial-cluster={members}"]
            command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
            command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
            command += ["--election-timeout=500", "--pre-vote", "--logger=zap", "--log-level=fatal"]
            pids.append(stack.enter_context(server_process(command, port)))
        clients = [aetcd.Client("127.0.0.1", port) for port in ports]
        yield Etcd(pids, [await stack.enter_async_context(client) for client in clients])
