"""The queue in which a client's requests wait, so that a thousand tasks or threads open only a few connections.

Invariants:
- Bounded: a request runs only during its *turn*, of which a queue has a fixed number. Its timeouts start then.
- No pile-up: if the node hangs, the waiting requests fail with the running ones, instead of timing out in turn. A
  request with a deadline waits until then instead.
"""

import math
import time
from collections.abc import Awaitable, Callable
from typing import Protocol

from .pool import Pool

LOCAL_TURNS = 32
"""Turns for the requests that the node answers by itself."""
ACK_TURNS = 32
"""Turns for the writes that wait for acks. Beside a hung peer, each holds a connection for 0.75 s or more. All
processes of a pod share the node's connections, 512 by default, which is enough for the turns of 16 processes."""


class Semaphore(Protocol):
    """A semaphore that serves its waiters in order, with a blocking and an asyncio implementation."""

    async def acquire(self, seconds: float | None) -> None:
        """Takes a turn. Raises TimeoutError if none becomes free within `seconds`; None means no limit."""

    def release(self) -> None: ...


class RequestQueue:
    """Limits concurrent requests in one process or event loop, and has their pool. Thread-safe if its semaphore is."""

    def __init__(self, semaphore: Callable[[int], Semaphore], turns: int) -> None:
        """`semaphore` creates a semaphore with the given count."""
        self.pool = Pool()
        self._turns = semaphore(turns)
        self._responses = 0
        self._hangs = 0
        """The number of requests that have timed out while no other request got a response."""

    async def run[T](self, send: Callable[[Pool], Awaitable[T]], deadline: float) -> T:
        """Waits for a turn, and returns the result of `send`.

        Raises TimeoutError, without calling `send`, if the wait reaches `deadline`, in monotonic seconds. With an
        infinite deadline, it does so if the node was found to hang during the wait.
        """
        hangs, has_deadline = self._hangs, deadline < math.inf
        await self._turns.acquire(deadline - time.monotonic() if has_deadline else None)
        try:
            if (time.monotonic() >= deadline) if has_deadline else (self._hangs != hangs):
                raise TimeoutError("timed out")
            return await self._run_now(send)
        finally:
            self._turns.release()

    async def _run_now[T](self, send: Callable[[Pool], Awaitable[T]]) -> T:
        responses = self._responses
        try:
            response = await send(self.pool)
        except TimeoutError:
            if self._responses == responses:
                self._hangs += 1
            raise
        self._responses += 1
        return response
