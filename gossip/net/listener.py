"""The base class of the servers: a listening socket, its limits, and the thread that accepts clients."""

import errno
import logging
import socket
import socketserver
import sys
import threading
from collections.abc import Callable
from typing import Any, override

from gossip.net.capacity import AcceptDecision
from gossip.net.limits import Limits, MemoryBudgets, open_files_limit
from gossip.net.send_buffer import limit_unsent_bytes
from gossip.net.thread_pool import ThreadPool
from gossip.observability.metrics import RequestMetrics
from gossip.parsing.address import ALL_INTERFACES

SWEEP_SECONDS = 0.5
"""Seconds between a server's periodic checks, such as for connections that have timed out."""

TOO_MANY_CONNECTIONS = "too many connections; try again later"

log = logging.getLogger("gossipcar.serving")


class Listener(socketserver.TCPServer):
    """A server at one address. `start` runs its `serve_forever` on a thread."""

    allow_reuse_address = sys.platform not in ("win32", "cygwin")  # Windows would bind a port that is in use
    allow_reuse_port = False  # two nodes on one port would each get half of the requests
    request_queue_size = 65535  # the listen backlog; the system lowers it to its own maximum

    def __init__(
        self,
        host: str,
        port: int,
        limits: Limits,
        handler_class: Callable[[Any, Any, Any], Any],
        requests: RequestMetrics | None = None,
        memory_budgets: MemoryBudgets | None = None,
        threads: ThreadPool | None = None,
        before_serving: Callable[[], object] = lambda: None,
    ) -> None:
        """Binds and listens. Raises OSError.

        `requests` counts the responses. `memory_budgets` and `threads` are those of other servers, to share them. The
        server calls `before_serving` after requests have arrived, and before it serves them; it must not block.
        """
        self.limits = limits
        self.requests = requests or RequestMetrics()
        self.memory_budgets = memory_budgets or MemoryBudgets(limits.large_bytes, limits.client_bytes)
        self.threads = threads or ThreadPool("connection")
        self.before_serving = before_serving
        self.stopping = False
        self._has_started = False
        self._open: dict[Any, Any] = {}
        """The open connections by what `get_request` has returned for them, without rejected ones."""
        files = open_files_limit()
        self._first_spare = max(files / 2, files - limits.spare_files)
        """The lowest file descriptor number that is kept for the rest of the process."""
        self._thread = threading.Thread(target=self.serve_forever, args=(SWEEP_SECONDS,), name="serve", daemon=True)
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), handler_class)

    @override
    def server_bind(self) -> None:
        if self.address_family == socket.AF_INET6:
            dual_stack = self.server_address[0] == ALL_INTERFACES
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, not dual_stack)
        if self.limits.unsent_bytes:
            limit_unsent_bytes(self.socket, self.limits.unsent_bytes)
        socketserver.TCPServer.server_bind(self)  # skips HTTPServer's override, which blocks on reverse DNS
        self.socket.setblocking(False)

    @property
    def port(self) -> int:
        return int(self.server_address[1])

    @property
    def connections(self) -> int:
        """The number of open connections, without rejected ones."""
        return len(self._open)

    @property
    def alive(self) -> bool:
        """Whether the server accepts clients."""
        return self._thread.is_alive()

    @property
    def has_ended(self) -> bool:
        """Whether the server has started, and accepts no clients any more."""
        return self._has_started and not self.alive

    def start(self) -> None:
        """Begins to serve. Raises RuntimeError if the system refuses a thread."""
        self.threads.start()
        self._thread.start()
        self._has_started = True

    def stop(self) -> None:
        """Stops listening. Each connection closes after its current response, for which this doesn't wait."""
        raise NotImplementedError

    def _lacks_files(self, error: OSError) -> bool:
        """Returns whether `accept` has failed for lack of a file descriptor, and if so, warns."""
        if lacks_files := error.errno in (errno.EMFILE, errno.ENFILE):
            _warn_about_files()
        return lacks_files

    def _takes_spare_file(self, client: socket.socket, decision: AcceptDecision) -> bool:
        """Returns whether a new client must be rejected for its file descriptor. Warns if that is the reason."""
        # The system assigns the lowest free number, so getting a spare one means that all lower ones are in use.
        is_spare = client.fileno() >= self._first_spare
        if is_spare and decision is not AcceptDecision.REJECT:
            _warn_about_files()
        return is_spare


def _warn_about_files() -> None:
    log.warning(
        "connections are rejected, because too many files are open; raise the limit (ulimit -n)",
        extra={"limit": open_files_limit()},
    )
