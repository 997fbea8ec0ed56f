"""What a server allows its clients, the memory budget that large messages share, and how many files may be open."""

import math
import threading
import time
from collections import deque
from contextlib import suppress
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

from gossip.net.errors import Overloaded


class Limits(NamedTuple):
    """The limits of one port. In brackets: the status of requests that exceed them."""

    connections: int = 512
    """Open connections (503). Each may need a worker thread for a while."""
    reserved_files: int = 0
    """Files that connections leave for the rest of the process (503), but at most half of those that it may open."""
    head_bytes: int = 16 * 1024
    """Size of the request line and headers (431). Leaves space for long queries."""
    target_bytes: int = 8 * 1024
    """Length of path and query (414). RFC 9112, section 3, recommends to support 8,000 bytes."""
    fields: int = 100
    """Number of header lines (431)."""
    chunk_line_bytes: int = 1024
    """Length of a line in a chunked body: a chunk's size with its extensions, or a trailer (400)."""
    idle_seconds: float = 75.0
    """When to close idle connections. Common proxies keep theirs for 60 s, and must be the first to close them.
    Infinity: only when another connection needs the place. Then the one that has been idle for longest goes."""
    request_seconds: float = 10.0
    """Time to receive a request head once it has begun, then its body (408), and to send the response. Clients that are
    slow to read, or to send a large body, occupy worker threads."""
    handshake_seconds: float = 2.0
    """Time for the TLS handshake. It occupies a worker thread, so it must be short."""
    tls_seconds: float = 10.0
    """How long a TLS connection stays open, however busy it is. So a client whose certificate has expired, or whose
    authority was removed, soon has to show another one. Nodes keep their connections for as long."""
    large_bytes: int = 32 * 1024 * 1024
    """Memory budget of all request bodies over 64 KiB and of large responses. Requests wait up to `request_seconds` for
    it (503)."""
    client_bytes: int = large_bytes
    """The part of `large_bytes` that one IP address may use. No limit by default, because all clients may share one."""
    drain_seconds: float = 2.0
    """For how long a lingering close discards what the client still sends. Many clients, such as nginx, read the
    response only when they have sent everything."""


SMALL_BODY_BYTES = 64 * 1024
"""Messages up to this size need no memory budget, because the number of connections bounds them."""


class MemoryBudget:
    """Bytes of memory that connections reserve before they hold a large message. Thread-safe.

    - A reservation is granted as a whole. Otherwise connections that hold half of theirs could wait for each other.
    - A reservation that exceeds the budget is granted once nothing else is reserved.
    - Reservations are granted in order. Otherwise small ones could delay a large one forever.
    """

    def __init__(self, size: int, parent: "MemoryBudget | None" = None) -> None:
        """`parent` is a budget that each reservation is taken from as well."""
        self._free = self._size = size
        self._parent = parent
        self._changed = threading.Condition()
        self._queue: deque[object] = deque()
        """A ticket for each waiting reservation, the next one first."""

    @property
    def waiting(self) -> int:
        return len(self._queue)

    def acquire(self, count: int, seconds: float) -> None:
        """Reserve `count` bytes. Raises Overloaded if they are not free within `seconds`."""
        deadline = time.monotonic() + seconds
        ticket = object()
        with self._changed:
            self._queue.append(ticket)
            try:
                while self._queue[0] is not ticket or self._free < min(count, self._size):
                    left = deadline - time.monotonic()
                    if left <= 0 or not self._changed.wait(left):
                        raise Overloaded("too many large requests at once; try again later")
                self._free -= count
            finally:
                self._queue.remove(ticket)
                self._changed.notify_all()
        if self._parent:
            try:
                self._parent.acquire(count, deadline - time.monotonic())
            except Overloaded:
                self._release_own(count)
                raise

    def release(self, count: int) -> None:
        if self._parent:
            self._parent.release(count)
        self._release_own(count)

    def _release_own(self, count: int) -> None:
        with self._changed:
            self._free += count
            self._changed.notify_all()


class MemoryBudgets:
    """The memory budget of a port, and the quota of each client while it has connections. Thread-safe."""

    def __init__(self, size: int, per_client: int) -> None:
        self._shared = MemoryBudget(size)
        self._size = size
        self._per_client = per_client
        self._lock = threading.Lock()
        self._clients: WeakValueDictionary[str, MemoryBudget] = WeakValueDictionary()

    def for_client(self, address: Any) -> MemoryBudget:
        """Returns the budget for connections from a socket address."""
        if self._per_client >= self._size:
            return self._shared
        with self._lock:
            budget = self._clients.get(address[0])
            if budget is None:
                budget = self._clients[address[0]] = MemoryBudget(self._per_client, self._shared)
            return budget


def open_files_limit() -> float:
    """Returns how many files and sockets this process may have open (`ulimit -n`)."""
    try:
        import resource
    except ImportError:  # Windows
        return math.inf
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return math.inf if limit == resource.RLIM_INFINITY else limit


def raise_open_files_limit(count: int) -> float:
    """Raises that limit to `count`, or as far as this process may, and returns it."""
    if open_files_limit() < count:
        import resource

        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        with suppress(OSError, ValueError):  # macOS has further limits
            resource.setrlimit(
                resource.RLIMIT_NOFILE, (count if most == resource.RLIM_INFINITY else min(count, most), most)
            )
    return open_files_limit()
