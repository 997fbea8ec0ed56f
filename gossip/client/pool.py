"""The connection pool of one process or event loop: its idle connections, and the queue of requests that wait for one.

Invariants:
- Bounded: at most `MAX_CONNECTIONS` requests run at once, and as many connections are kept. Other requests wait for
  their turn, and their timeouts start with it.
- No pile-up: if the node hangs, the waiting requests fail with the running ones, instead of timing out in turn.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Generic, Protocol, TypeVar

MAX_CONNECTIONS = 32
"""The most connections of a pool. All processes of a pod share the node's limit, which is 512 by default."""


class Slots(Protocol):
    """A semaphore, with a blocking and an asyncio implementation."""

    async def acquire(self) -> None: ...

    def release(self) -> None: ...


class Reusable(Protocol):
    """The part of a connection that a pool uses."""

    @property
    def is_open(self) -> bool: ...

    def close(self) -> None: ...


T = TypeVar("T")
C = TypeVar("C", bound=Reusable)


class Pool(Generic[C]):
    """Limits the concurrent requests to a node, and keeps their connections for reuse. Thread-safe."""

    def __init__(self, slots: Callable[[int], Slots]) -> None:
        """`slots` creates a semaphore with the given count."""
        self._slots = slots(MAX_CONNECTIONS)
        self._idle: list[C] = []
        """Oldest first. Another thread may take the last one at any time, so methods pop until IndexError."""
        self._responses = 0
        self._hangs = 0
        """The number of requests that have timed out while no other request got a response."""

    async def run_in_turn(self, send: Callable[[], Awaitable[T]]) -> T:
        """Waits until a connection may be used, and returns the result of `send`.

        Raises TimeoutError, without calling `send`, if the node was found to hang during the wait.
        """
        hangs = self._hangs
        await self._slots.acquire()
        try:
            if self._hangs != hangs:
                raise TimeoutError("timed out")
            return await self._run(send)
        finally:
            self._slots.release()

    async def _run(self, send: Callable[[], Awaitable[T]]) -> T:
        responses = self._responses
        try:
            response = await send()
        except TimeoutError:
            if self._responses == responses:
                self._hangs += 1
            raise
        self._responses += 1
        return response

    def take_idle(self) -> C | None:
        """Removes and returns the most recently used idle connection that is still open, or None if there is none."""
        with suppress(IndexError):
            while True:
                connection = self._idle.pop()
                if connection.is_open:
                    self._prune_oldest()
                    return connection
                connection.close()
        return None

    def _prune_oldest(self) -> None:
        """Discards the oldest idle connection if the node has closed it.

        The pool reuses the newest connection first, so the oldest one might otherwise never be checked, and leak its
        socket.
        """
        with suppress(IndexError):
            oldest = self._idle.pop(0)
            if oldest.is_open:
                self._idle.insert(0, oldest)
            else:
                oldest.close()

    def put_back(self, connection: C) -> None:
        """Keeps a connection for a later request, or closes it if the pool has enough."""
        if len(self._idle) < MAX_CONNECTIONS:
            self._idle.append(connection)
        else:  # it was opened while another thread checked the oldest one
            connection.close()

    def close(self) -> None:
        """Closes the idle connections."""
        with suppress(IndexError):
            while True:
                self._idle.pop().close()
