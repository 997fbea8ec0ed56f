"""NATS KV through nats-py, with its best settings for a map in memory.

- The bucket is in memory and keeps one value per key. JetStream's own files are on tmpfs.
- Each node has a replica, as with Gossipcar.
- Gets are direct: any replica replies, not only the leader, and without the JSON of the JetStream API.
- There is no TLS and no authentication, although Gossipcar signs its messages.

The server has no setting for its election timeout.
"""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from importlib.metadata import version
from tempfile import TemporaryDirectory

import nats
from nats.js import JetStreamContext
from nats.js.api import KeyValueConfig, StorageType
from nats.js.errors import KeyNotFoundError
from nats.js.kv import KeyValue

from bench.load import BadReply
from bench.rivals.system import NODES, TMPFS, System
from tests.support.ports import free_ports
from tests.support.programs import run, server_process

_BUCKET = KeyValueConfig("bench", history=1, storage=StorageType.MEMORY, replicas=NODES, direct=True)


class NatsKv(System):
    """A bucket in a JetStream cluster."""

    def __init__(self, pids: list[int]) -> None:
        server = run("nats-server", "--version").decode().split()[-1].removeprefix("v")
        super().__init__("NATS KV", f"{server}, with nats-py {version('nats-py')}", pids, (nats.errors.Error,))
        self._buckets: dict[int, KeyValue] = {}

    async def open_bucket(self, node: int, jetstream: JetStreamContext) -> None:
        """Opens the bucket at a node; the first node creates it. Fails until the cluster has elected a leader."""
        opening = jetstream.key_value(_BUCKET.bucket) if node else jetstream.create_key_value(_BUCKET)
        self._buckets[node] = await opening

    async def get(self, node: int, key: str) -> bytes | None:
        try:
            return (await self._buckets[node].get(key)).value
        except KeyNotFoundError:
            return None

    async def put_majority(self, node: int, key: str, value: bytes) -> None:
        await self._buckets[node].put(key, value)

    @asynccontextmanager
    async def watch(self, node: int, key: str) -> AsyncIterator[AsyncIterator[bytes]]:
        # By default, the server would keep the consumer of a stopped watcher for five minutes, into the later rows.
        entries = await self._buckets[node].watch(key, inactive_threshold=2)
        try:
            yield (entry.value async for entry in entries if entry)  # None marks the end of the initial values
        finally:
            await entries.stop()


@asynccontextmanager
async def running() -> AsyncIterator[System]:
    """Runs a cluster of NATS with one bucket."""
    ports, routes = free_ports(NODES), [f"nats://127.0.0.1:{port}" for port in free_ports(NODES)]
    async with AsyncExitStack() as stack:
        folder, pids = stack.enter_context(TemporaryDirectory(dir=TMPFS)), []
        for node, (port, route) in enumerate(zip(ports, routes, strict=True)):
            command = ["nats-server", f"--name=node{node}", "--addr=127.0.0.1", f"--port={port}"]
            command += ["--jetstream", f"--store_dir={folder}/{node}", f"--log={folder}/{node}.log"]
            command += ["--cluster_name=bench", f"--cluster={route}", f"--routes={','.join(routes)}"]
            pids.append(stack.enter_context(server_process(command, port)))
        system = NatsKv(pids)
        for node, port in enumerate(ports):
            # A reconnect could move the client to another node.
            client = await nats.connect(f"nats://127.0.0.1:{port}", allow_reconnect=False, error_cb=_ignore)
            stack.push_async_callback(client.close)
            if not await system.retry(partial(system.open_bucket, node, client.jetstream())):
                raise BadReply(f"node {node} of NATS KV has no bucket")
        yield system


async def _ignore(error: Exception) -> None:
    """Keeps the client from logging a traceback when its node is killed. A failed request still raises."""
