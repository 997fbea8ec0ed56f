"""Per-port limits on clients, the memory budget for large messages, and the process's file descriptor limit."""

import math
import threading
import time
from collections import deque
from contextlib import suppress
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

from gossip.config.settings import Settings, default_of
from gossip.net.errors import Overloaded
from gossip.net.send_buffer import SYSTEM_DEFAULT


class Limits(NamedTuple):
    """The resource limits of one port. A number in parentheses is the HTTP status for exceeding that limit."""

    connections: int = default_of("max_connections")
    """Maximum number of connections that stay open."""
    queues_clients: bool = False
    """Whether a client beyond `connections` waits for its turn, and is served on a connection that is then closed.
    Otherwise it is rejected (HTTP 503). See `gossip.net.capacity`."""
    spare_files: int = 0
    """File descriptors kept free for the rest of the process, capped at half of `ulimit -n`. New connections that
    would use them are rejected (503)."""
    head_bytes: int = default_of("max_head_bytes")
    """Maximum bytes of the request line and headers together (HTTP 431). Allows for long query strings."""
    target_bytes: int = default_of("max_target_bytes")
    """Maximum bytes of path and query (HTTP 414)."""
    fields: int = default_of("max_fields")
    """Maximum number of header lines in a request (HTTP 431)."""
    chunk_line_bytes: int = 1024
    """Maximum bytes of a chunk-size line, with its extensions, or of a trailer line in a chunked body (HTTP 400)."""
    idle_seconds: float = default_of("idle_seconds")
    """Seconds after which an idle connection is closed. With infinity, the longest-idle connection is closed only when
    a new one exceeds the connection limit."""
    request_seconds: float = default_of("request_seconds")
    """Timeout in seconds for each of: receiving a started request head, receiving the body (HTTP 408), and sending
    the response. It bounds how long a slow client occupies a thread."""
    handshake_seconds: float = 2.0
    """Timeout in seconds for the TLS handshake. Short, because anyone can begin one."""
    tls_seconds: float = 10.0
    """Maximum lifetime of a TLS connection in seconds, even a busy one. Certificates are checked only in the
    handshake, so this bounds how long an expired or no longer trusted certificate stays usable. Nodes reuse their
    outgoing connections for equally long."""
    large_bytes: int = 32 * 1024 * 1024
    """Memory budget in bytes, shared by all request bodies over 64 KiB and all large responses. A request waits up
    to `request_seconds` for its share (then HTTP 503)."""
    client_bytes: int = large_bytes
    """Bytes of the memory budget for large requests and responses that one IP address may use. The default is the whole
    budget, because all clients may share one address."""
    unsent_bytes: int = SYSTEM_DEFAULT
    """Bytes that the kernel holds for a client that reads nothing, apart from one more packet of up to 64 KiB."""
    drain_seconds: float = 2.0
    """Seconds for which a lingering close reads and discards the client's input. Many clients, such as nginx, read
    the response only after sending their whole request."""
    is_configurable: bool = False
    """Whether the node's settings choose these limits. Those of the peer port and the health port are fixed."""

    @classmethod
    def from_settings(cls, settings: Settings) -> Limits:
        """Returns the limits that the settings choose for clients."""
        return cls(
            connections=settings.max_connections,
            head_bytes=settings.max_head_bytes,
            target_bytes=settings.max_target_bytes,
            fields=settings.max_fields,
            idle_seconds=settings.idle_seconds,
            request_seconds=settings.request_seconds,
            is_configurable=True,
        )

    def setting_hint(self, setting: str) -> str:
        """Returns the end of an error message that names the setting for a limit; empty if the limit is fixed."""
        return f", or raise {setting}" if self.is_configurable else ""


RECEIVE_BYTES = 16 * 1024
"""Bytes to read per `recv` while waiting for a request. Most requests fit."""

COALESCE_BYTES = 16 * 1024
"""Reply chunks below this many bytes are joined, so that they share a socket write. Larger chunks are sent without a
copy, because a thousand clients may request one large value and never read it."""

SMALL_BODY_BYTES = 64 * 1024
"""Request and response bodies of up to this many bytes need no share of a `MemoryBudget`, because the limit on
connections bounds their total size."""


class MemoryBudget:
    """Bytes of memory that connections acquire before they hold a large message. Thread-safe.

    - All or nothing: a share is granted whole, because partial shares could deadlock.
    - Oversized shares: one that exceeds the budget is granted once nothing else is acquired.
    - FIFO: shares are granted in order. Otherwise small ones could delay a large one forever.
    """

    def __init__(self, size: int, parent: MemoryBudget | None = None) -> None:
        """Creates a budget of `size` bytes. Each share is also charged to the `parent` budget, if there is
        one."""
        self._free = self._size = size
        self._parent = parent
        self._changed = threading.Condition()
        self._queue: deque[object] = deque()
        """One placeholder object for each thread that waits to acquire memory, in FIFO order."""

    @property
    def waiting(self) -> int:
        """The number of threads that are waiting for memory."""
        return len(self._queue)

    def acquire(self, count: int, seconds: float) -> None:
        """Acquires `count` bytes. Raises Overloaded if they are not free within `seconds`."""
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
        """Returns `count` acquired bytes to this budget and its parent, and wakes waiting threads."""
        if self._parent:
            self._parent.release(count)
        self._release_own(count)

    def _release_own(self, count: int) -> None:
        with self._changed:
            self._free += count
            self._changed.notify_all()


class MemoryBudgets:
    """A port's shared memory budget, plus a quota within it for each connected IP address. Thread-safe."""

    def __init__(self, size: int, per_client: int) -> None:
        self._shared = MemoryBudget(size)
        self._size = size
        self._per_client = per_client
        self._lock = threading.Lock()
        self._clients: WeakValueDictionary[str, MemoryBudget] = WeakValueDictionary()

    def for_client(self, address: Any) -> MemoryBudget:
        """Returns the memory budget for large messages on connections from a socket address."""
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
    """Increases the soft `ulimit -n` to `count`, or as far as the hard limit allows. Returns the resulting limit."""
    if open_files_limit() < count:
        import resource

        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        with suppress(OSError, ValueError):  # macOS may refuse a file descriptor limit even below the hard limit
            resource.setrlimit(
                resource.RLIMIT_NOFILE, (count if hard == resource.RLIM_INFINITY else min(count, hard), hard)
            )
    return open_files_limit()
