"""A socket for tests that delivers scripted chunks."""

from collections.abc import Iterable

from gossip.net.errors import ClientGone
from gossip.net.limits import RECEIVE_BYTES


class FakeSocket:
    """A fake socket whose reads return the given chunks, never more than one chunk per read, and then EOF."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = iter(chunks)
        self._unread = b""

    def settimeout(self, seconds: float) -> None:
        assert seconds > 0

    def recv(self, size: int, flags: int = 0) -> bytes:
        """Returns up to `size` bytes of the current chunk.

        Any non-zero `flags` count as MSG_PEEK, which consumes nothing.
        """
        chunk = self._unread or next(self._chunks, b"")
        self._unread = chunk if flags else chunk[size:]
        return chunk[:size]

    def recv_into(self, view: memoryview) -> int:
        chunk = self.recv(len(view))
        view[: len(chunk)] = chunk
        return len(chunk)


class FakeTimedSocket:
    """What a `Reader` needs of a `TimedSocket`. It receives the given chunks, and then the end of the stream."""

    has_tls = False

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._socket = FakeSocket(chunks)

    def receive(self, deadline: float, is_due: bool = True) -> bytes:
        if received := self._socket.recv(RECEIVE_BYTES):
            return received
        raise ClientGone

    def last_arrival(self) -> float:
        return 0.0

    def receive_into(self, view: memoryview, deadline: float) -> int:
        if count := self._socket.recv_into(view):
            return count
        raise ClientGone
