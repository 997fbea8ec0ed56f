"""The idle connections that a client keeps for reuse, in one process or event loop."""

from contextlib import suppress
from typing import Generic, Protocol, TypeVar

MAX_CONNECTIONS = 32
"""The most connections that a pool keeps. All processes of a pod share the node's limit, which is 512 by default."""


class Reusable(Protocol):
    """The part of a connection that a pool uses."""

    @property
    def is_open(self) -> bool: ...

    def close(self) -> None: ...


C = TypeVar("C", bound=Reusable)


class Pool(Generic[C]):
    """Idle connections, of which the most recently used one is reused first. Thread-safe."""

    def __init__(self) -> None:
        self._idle: list[C] = []
        """Oldest first. Another thread may take the last one at any time, so methods pop until IndexError."""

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
        else:
            connection.close()

    def close(self) -> None:
        """Closes the idle connections."""
        with suppress(IndexError):
            while True:
                self._idle.pop().close()
