"""The idle connections that a client keeps for reuse, in one process or event loop."""

from contextlib import suppress

from .wire import Connection


class Pool:
    """Idle connections, of which the most recently used one is reused first. Thread-safe."""

    def __init__(self) -> None:
        self._idle: list[Connection] = []
        """Oldest first. Another thread may take the last one at any time, so methods pop until IndexError."""

    def take_idle(self) -> Connection | None:
        """Removes and returns the most recently used idle connection that is still open, or None if there is none."""
        # Prune first: a thread that held two connections at once would make another thread open a further one.
        if len(self._idle) > 1:
            self._prune_oldest()
        with suppress(IndexError):
            while True:
                connection = self._idle.pop()
                if connection.is_open:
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

    def put_back(self, connection: Connection) -> None:
        """Keeps a connection for a later request."""
        self._idle.append(connection)

    def close(self) -> None:
        """Closes the idle connections."""
        with suppress(IndexError):
            while True:
                self._idle.pop().close()
