"""A threaded TCP server whose worker threads do only what may block.

One thread runs the event loop. It accepts connections, waits for requests on all of them, and answers small requests
itself, also if they arrive in pieces. Requests that may block move to a worker thread, which hands the connection back
afterwards. So idle connections and slow senders need no threads, and small requests no switch between threads, which in
Python takes longer than the request.
"""

import errno
import logging
import queue
import socket
import socketserver
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from gossip.net.blocking import blocking_allowed
from gossip.net.capacity import AcceptDecision, Capacity, cap_to_selector, defer_accept, max_rejected
from gossip.net.connection import ClientConnection
from gossip.net.errors import NeedsThread, Takeover
from gossip.net.limits import Limits, MemoryBudgets, open_files_limit
from gossip.net.poller import Poller
from gossip.net.polling import taking_turns
from gossip.net.tls import ServerTls, TlsConnection
from gossip.observability.metrics import OTHER_METHOD, RequestMetrics
from gossip.parsing.address import ALL_INTERFACES
from gossip.threads import JOIN_SECONDS, join

_SWEEP_SECONDS = 0.5
"""Seconds between the event loop's sweeps for connections that have timed out."""

_RETRY_SECONDS = 0.01
"""Seconds between attempts to accept at the limit. A close on a worker thread doesn't wake the event loop."""

_ACCEPTS_PER_POLL = 64
"""The most clients that a server which queues clients accepts at once. With one per poll, the last client of a burst
would wait for thousands of the earlier clients' requests."""

_MAX_IDLE_THREADS = 32
_IDLE_THREAD_SECONDS = 5.0

log = logging.getLogger("gossipcar.serving")


class Server(socketserver.ThreadingTCPServer):
    """One listening socket, its connections, and the threads that serve them."""

    daemon_threads = True
    block_on_close = False
    allow_reuse_address = sys.platform not in ("win32", "cygwin")  # Windows would bind a port that is in use
    allow_reuse_port = False  # two nodes on one port would each get half of the requests
    request_queue_size = 65535  # the listen backlog; the system lowers it to its own maximum

    def __init__(
        self,
        host: str,
        port: int,
        limits: Limits,
        connection_class: "ConnectionClass",
        requests: RequestMetrics | None = None,
        tls: ServerTls | None = None,
        memory_budgets: MemoryBudgets | None = None,
        before_serving: Callable[[], object] = lambda: None,
    ) -> None:
        """Binds and listens. Raises OSError.

        `requests` counts the responses. `memory_budgets` are those of another server, to share them. The event loop
        calls `before_serving` after each poll, before it serves any connection; it must not block.
        """
        self.limits = cap_to_selector(limits)
        self._capacity = Capacity(self.limits)
        self.requests = requests or RequestMetrics()
        self.memory_budgets = memory_budgets or MemoryBudgets(limits.large_bytes, limits.client_bytes)
        self.stopping = False
        self._before_serving = before_serving
        files = open_files_limit()
        self._first_spare = max(files / 2, files - limits.spare_files)
        """The lowest file descriptor number that is kept for the rest of the process. A new connection with this or a
        higher number is rejected."""
        self._connection_class = connection_class
        self._tls = tls
        self._connections: dict[socket.socket, ClientConnection] = {}
        self._rejected: dict[ClientConnection, None] = {}
        """The rejected connections that still linger, oldest first. Event loop only."""
        self._lock = threading.Lock()
        self._idle_threads = _IdleThreads()
        self._thread = threading.Thread(target=self.serve_forever, name="serve", daemon=True)
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), socketserver.BaseRequestHandler)  # the handler class is required but unused
        self._poller = Poller(self.socket, limits)
        if limits.queues_clients:
            defer_accept(self.socket, limits.idle_seconds)

    def notify(self, connection: ClientConnection) -> None:
        """Schedules a connection on the event loop even though its socket has no new input. Thread-safe."""
        self._poller.notify(connection)

    def update_events(self, connection: ClientConnection) -> None:
        """Makes the poller follow the connection's current `waits_to_read` and `waits_to_write`. Event loop only."""
        self._poller.update(connection)

    def wake_at(self, deadline: float) -> None:
        """Makes the event loop wake up by a connection's new `deadline` (monotonic seconds). Event loop only."""
        self._poller.wake_at(deadline)

    def server_bind(self) -> None:
        if self.address_family == socket.AF_INET6:
            dual_stack = self.server_address[0] == ALL_INTERFACES
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, not dual_stack)
        socketserver.TCPServer.server_bind(self)  # skips HTTPServer's override, which blocks on reverse DNS
        self.socket.setblocking(False)

    def get_request(self) -> tuple[socket.socket, object]:
        client, address = super().get_request()
        if self._tls:
            client = self._tls.context().wrap_socket(client, server_side=True, do_handshake_on_connect=False)
        return client, address

    @property
    def port(self) -> int:
        return int(self.server_address[1])

    @property
    def connections(self) -> int:
        """The number of open connections, without rejected ones."""
        return len(self._connections)

    @property
    def alive(self) -> bool:
        """Whether the event loop runs."""
        return self._thread.is_alive()

    def start(self) -> None:
        """Starts the event loop on its own thread."""
        self._thread.start()

    def stop(self) -> None:
        """Stops listening, and ends the event loop and the idle worker threads.

        Each connection closes after its current response, and its worker thread then ends. Waits only for the event
        loop, and at most JOIN_SECONDS.
        """
        self.stopping = True
        self._poller.wake()
        self._idle_threads.close()
        join(self._thread, JOIN_SECONDS)
        self.server_close()
        with self._lock:
            clients = list(self._connections)
        for client in clients:
            with suppress(OSError):  # the client may have disconnected
                socket.socket.shutdown(client, socket.SHUT_RD)  # `SSLSocket.shutdown` would also turn off encryption

    @blocking_allowed(False)
    def serve_forever(self, poll_interval: float = _SWEEP_SECONDS) -> None:
        """Runs the event loop until `stop` is called, sweeping for timeouts every `poll_interval` seconds."""
        next_sweep = 0.0
        tally = self.requests.of_this_thread
        with taking_turns() as end_turn:
            while not self.stopping:
                end_turn()
                ready = self._poller.wait(poll_interval)
                self._before_serving()
                started = time.monotonic()
                is_sweep_due = started >= next_sweep
                if is_sweep_due:
                    next_sweep = started + poll_interval
                    self.service_actions()  # refreshes state, such as cached routes, that went stale during the poll
                self._serve_ready(ready)
                if is_sweep_due:
                    self._serve_ready(self._poller.late())
                tally.time(started)  # one latency for all requests of a poll, whose responses are sent together
                if is_sweep_due:
                    for connection in self._poller.sweep():
                        self._close(connection)
        for connection in self._poller.close():
            if connection.has_pending_replies:  # at shutdown, a worker thread sends the remaining replies
                self.serve_in_thread(connection)
            else:
                self.close_connection(connection)

    def _serve_ready(self, ready: Sequence[ClientConnection | None]) -> None:
        """Handles the requests of all ready connections, then flushes all their responses.

        Batching the flushes raises throughput, because clients that wake up one by one are slower to send their next
        request. A None item accepts new connections. That comes last, because it may evict others.
        """
        served = []
        has_new_client = False
        for connection in ready:
            try:
                if connection is None:
                    has_new_client = True
                elif not connection.lingering:
                    connection.serve_ready()
                    served.append(connection)
                elif not connection.discard_input():
                    self._close(connection)
            except Exception as error:
                self._handle_failure(connection, error)
        for connection in served:
            try:
                if not connection.flush():
                    connection.linger()
            except Exception as error:
                self._handle_failure(connection, error)
        if has_new_client:
            try:
                self._accept_waiting()
            except Exception as error:
                self._handle_failure(None, error)

    def _handle_failure(self, connection: ClientConnection | None, error: Exception) -> None:
        """Moves a connection to a worker thread if `error` is NeedsThread, and closes the connection otherwise."""
        if not isinstance(error, (NeedsThread, OSError)):
            log.error("connection failed", exc_info=error)
        if connection is None:
            return
        if isinstance(error, NeedsThread):
            self._poller.remove(connection)
            self.serve_in_thread(connection)
        else:
            self._close(connection)

    def _accept_waiting(self) -> None:
        """Handles the next client in the listen backlog, and then further ones while there is room for them."""
        for _ in range(_ACCEPTS_PER_POLL if self.limits.queues_clients else 1):
            before = self.connections
            self._accept()
            if not before < self.connections < self.limits.connections:
                return

    def _accept(self) -> None:
        """Accepts or rejects the next client, or leaves it in the listen backlog."""
        decision, to_close = self._capacity.decide(self._connections, self._poller.connections)
        for connection in to_close:
            self._close(connection)
        if decision is AcceptDecision.WAIT:
            self._poller.pause_accepting(_RETRY_SECONDS)
            return
        limit = {"limit": self.limits.connections}
        if decision is AcceptDecision.REPLACE:
            log.warning("idle connections are closed, because there are too many", extra=limit)
        elif decision is AcceptDecision.REJECT:
            log.warning("connections are rejected, because there are too many", extra=limit)
        try:
            client, address = self.get_request()
            connection = self._connection_class(client, address, self)
        except OSError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE):
                self._poller.pause_accepting(_SWEEP_SECONDS)  # with no free file descriptor, retrying would spin
                self._warn_about_files()
            return
        # Descriptors from `_first_spare` up are kept for the rest of the process. The OS assigns the lowest free
        # number, so getting one of them means that all lower ones are in use.
        if client.fileno() >= self._first_spare:
            if decision is not AcceptDecision.REJECT:
                self._warn_about_files()
            self._reject(connection, max_others=0)
        elif decision is AcceptDecision.REJECT:
            self._reject(connection, max_others=max_rejected(self.limits))
        else:
            self._add(connection)

    def _add(self, connection: ClientConnection) -> None:
        with self._lock:
            self._connections[connection.socket] = connection
        if len(self._connections) > self.limits.connections:
            connection.mark_as_overflow()
        if self._tls:
            self.serve_in_thread(connection)
        else:
            self._poller.add(connection)

    def _warn_about_files(self) -> None:
        log.warning(
            "connections are rejected, because too many files are open; raise the limit (ulimit -n)",
            extra={"limit": open_files_limit()},
        )

    def _reject(self, connection: ClientConnection, max_others: int) -> None:
        """Refuses a new connection with an overload error (HTTP 503), and begins its lingering close.

        Only the latest `max_others` rejected connections linger beside it, which bounds their file descriptors.
        """
        if self._tls:  # an error can't be sent before the TLS handshake
            self.close_connection(connection)
            return
        self.requests.of_this_thread.count(OTHER_METHOD, 503)
        with suppress(NeedsThread, OSError):  # the client may have disconnected
            connection.reject("too many connections; try again later")
        while len(self._rejected) > max_others:
            self._close(next(iter(self._rejected)))
        self._rejected[connection] = None
        self._poller.add(connection)

    def serve_in_thread(self, connection: ClientConnection) -> None:
        """Moves a connection to a worker thread. The connection must not be registered with the poller. Thread-safe."""
        connection.prepare_for_thread()
        if self._idle_threads.offer(connection.socket):
            return
        try:
            self.process_request(connection.socket, connection.address)
        except RuntimeError as error:
            log.warning("connection closed, because no thread could be started for it", extra={"error": error})
            self.close_connection(connection)

    def process_request_thread(self, request, client_address) -> None:  # type: ignore[no-untyped-def]
        """Runs a worker thread, which serves one connection after another and exits when it stays idle."""
        while request is not None:
            self._work_on(self._connections[request])
            request = self._idle_threads.wait()

    def _work_on(self, connection: ClientConnection) -> None:
        try:
            if self._tls:
                assert isinstance(connection, TlsConnection)
                self._tls.serve(connection, self.limits)
                self.close_connection(connection)
                return
            if not connection.serve_blocking():
                connection.linger()
        except Takeover as takeover:
            takeover.take_over()
        except OSError:
            self.close_connection(connection)
        except Exception:
            log.exception("connection failed")
            self.close_connection(connection)
        else:
            if not self._poller.hand_back(connection):
                self.close_connection(connection)

    def _close(self, connection: ClientConnection) -> None:
        self._poller.remove(connection)
        self._rejected.pop(connection, None)
        self.close_connection(connection)

    def close_connection(self, connection: ClientConnection) -> None:
        """Closes a connection that is not registered with the poller. Thread-safe."""
        with self._lock:
            self._connections.pop(connection.socket, None)
        try:
            connection.on_close()
        except Exception:  # a failing `on_close` hook must not end the event loop
            log.exception("closing a connection failed")
        self.shutdown_request(connection.socket)


ConnectionClass = Callable[[socket.socket, Any, Any], ClientConnection]
"""Makes a connection from a client's socket, its address, and the server."""


class _IdleThreads:
    """Worker threads that wait for their next connection. Starting a thread takes longer than most requests."""

    def __init__(self) -> None:
        self._work: queue.SimpleQueue[socket.socket | None] = queue.SimpleQueue()
        self._waiting = 0
        self._is_closed = False
        self._lock = threading.Lock()

    def offer(self, client: socket.socket) -> bool:
        """Passes a client's socket to an idle worker thread. Returns False if no thread is idle."""
        with self._lock:
            if not self._waiting:
                return False
            self._waiting -= 1
            self._work.put(client)
            return True

    def close(self) -> None:
        """Makes the idle worker threads exit, and each other one when it becomes idle."""
        with self._lock:
            self._is_closed = True
            for _ in range(self._waiting):
                self._work.put(None)
            self._waiting = 0

    def wait(self) -> socket.socket | None:
        """Blocks a worker thread until it is offered a socket. Returns None if the thread should exit instead."""
        with self._lock:
            if self._is_closed or self._waiting >= _MAX_IDLE_THREADS:
                return None
            self._waiting += 1
        try:
            return self._work.get(timeout=_IDLE_THREAD_SECONDS)
        except queue.Empty:
            pass
        with self._lock:
            try:
                return self._work.get_nowait()  # a client's socket may have been queued just after the timeout
            except queue.Empty:
                self._waiting -= 1
                return None
