"""The queue in which a client's requests wait, so that a thousand tasks or threads open only a few connections.

Invariants:
- Bounded: at most `MAX_CONNECTIONS` requests run at once. The timeouts of the others start with their turn.
- No pile-up: if the node hangs, the waiting requests fail with the running ones, instead of timing out in turn.
"""

from collections.abc import Awaitable, Callable
from typing import Protocol, TypeVar

from .pool import MAX_CONNECTIONS

T = TypeVar("T")


class Semaphore(Protocol):
    """A semaphore that serves its waiters in order, with a blocking and an asyncio implementation."""

    async def acquire(self) -> object: ...

    def release(self) -> None: ...


class RequestQueue:
    """Limits the concurrent requests of one process or event loop. Thread-safe if its semaphore is."""

    def __init__(self, semaphore: Callable[[int], Semaphore]) -> None:
        """`semaphore` creates a semaphore with the given count."""
        self._turns = semaphore(MAX_CONNECTIONS)
        self._responses = 0
        self._hangs = 0
        """The number of requests that have timed out while no other request got a response."""

    async def run(self, send: Callable[[], Awaitable[T]]) -> T:
        """Waits for a turn, and returns the result of `send`.

        Raises TimeoutError, without calling `send`, if the node was found to hang during the wait.
        """
        hangs = self._hangs
        await self._turns.acquire()
        try:
            if self._hangs != hangs:
                raise TimeoutError("timed out")
            return await self._run_now(send)
        finally:
            self._turns.release()

    async def _run_now(self, send: Callable[[], Awaitable[T]]) -> T:
        responses = self._responses
        try:
            response = await send()
        except TimeoutError:
            if self._responses == responses:
                self._hangs += 1
            raise
        self._responses += 1
        return response
