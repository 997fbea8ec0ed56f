"""The interface that the rows measure. A system is a running cluster, with a client at each node."""

import asyncio
import secrets
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from time import perf_counter

from bench.load import BadReply

NODES = 3
VALUE_BYTES = 300
TMPFS = "/dev/shm"
"""The folder for the rivals' files. Gossipcar waits for no disk, so neither should they."""

TIMEOUT_SECONDS = 30
ATTEMPT_SECONDS = 0.2
"""Timeout of a request that is retried. A request to a hung leader is lost, so a long timeout would hide a failover."""
RETRY_PAUSE_SECONDS = 0.02

Watcher = AbstractAsyncContextManager[AsyncIterator[bytes]]
"""Yields the values that are written to one key during the `async with` block."""


class System(ABC):
    """A cluster of `NODES` nodes. An argument `node` is the index of the node that gets the request."""

    def __init__(self, name: str, versions: str, pids: list[int], errors: tuple[type[Exception], ...]) -> None:
        """`errors` are those that the client raises while the cluster is unavailable."""
        self.name = name
        self.versions = versions
        self.pids = pids
        self._errors = errors

    @abstractmethod
    async def get(self, node: int, key: str) -> bytes | None:
        """Returns a value with the system's fastest read, which may be stale."""

    @abstractmethod
    async def put_majority(self, node: int, key: str, value: bytes) -> None:
        """Writes a value, and returns when a majority of the nodes has it."""

    async def put(self, node: int, key: str, value: bytes) -> None:
        """Writes a value with the client's defaults. With consensus, that is a majority's write."""
        await self.put_majority(node, key, value)

    @abstractmethod
    def watch(self, node: int, key: str) -> Watcher:
        """Returns a watcher of a key that has no value yet."""

    async def retry(self, request: Callable[[], Awaitable[object]], seconds: float = TIMEOUT_SECONDS) -> bool:
        """Repeats a request until it succeeds, and returns whether that happened within `seconds`."""
        deadline = perf_counter() + seconds
        while perf_counter() < deadline:
            with suppress(TimeoutError, BadReply, *self._errors):
                await asyncio.wait_for(request(), ATTEMPT_SECONDS)
                return True
            await asyncio.sleep(RETRY_PAUSE_SECONDS)
        return False

    async def check_read(self, node: int, key: str, value: bytes) -> None:
        """Reads a key once, and raises BadReply unless it has this value."""
        if await self.get(node, key) != value:
            raise BadReply(f"a read of {self.name} has returned another value")

    async def wait_for_value(self, node: int, key: str, value: bytes) -> None:
        """Returns when a read at the node gets this value. Raises BadReply after a timeout."""
        if not await self.retry(partial(self.check_read, node, key, value)):
            raise BadReply(f"node {node} of {self.name} lacks a value that was written")

    async def wait_until_healthy(self) -> None:
        """Returns when each node has accepted a write, and its neighbour has the value. Raises BadReply."""
        for node in range(NODES):
            key, value = new_entry()
            if not await self.retry(partial(self.put_majority, node, key, value)):
                raise BadReply(f"node {node} of {self.name} accepts no writes")
            await self.wait_for_value((node + 1) % NODES, key, value)


def new_value() -> bytes:
    """Returns a random value, so that no earlier write can pass a check."""
    return secrets.token_hex(VALUE_BYTES // 2).encode()


def new_entry() -> tuple[str, bytes]:
    """Returns an unused key, and a value for it."""
    return secrets.token_hex(8), new_value()
