"""The `ThreadingHTTPServer` of the client port, the peer port and the health port.

The standard library's `serve_forever` accepts the clients. Its hooks add the connection limit (`gossip.net.capacity`).
They leave idle connections to the waiting room, and streamed responses to the streamer, so that neither holds a thread.
"""

import logging
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from http.server import ThreadingHTTPServer
from typing import Any, override

from gossip.clock import MonotonicSeconds
from gossip.net.capacity import AcceptDecision, Capacity, defer_accept, max_rejected
from gossip.net.http import reasons
from gossip.net.http.connection import Connection, ServerTls
from gossip.net.http.handler import RequestHandler
from gossip.net.http.parser import RequestHead
from gossip.net.http.request import Router
from gossip.net.http.request_cache import RequestCache, ShapeRules
from gossip.net.http.response import text_response
from gossip.net.http.waiting_room import WaitingRoom
from gossip.net.limits import SMALL_BODY_BYTES, Limits
from gossip.net.listen import is_listening
from gossip.net.listener import SWEEP_SECONDS, TOO_MANY_CONNECTIONS, Listener
from gossip.net.thread_pool import ThreadPool
from gossip.observability.metrics import OTHER_METHOD
from gossip.parsing.address import Address

_RETRY_SECONDS = 0.01
"""The most seconds between two attempts to accept at the limit."""

_MAX_DISCARDING_READS = 64
"""The most reads with which one sweep discards the input of a rejected client."""

_MAX_LOGGED_CHARACTERS = 200
"""The access log truncates a request's path, and its query, to this many characters."""

_REJECTION = text_response(503, TOO_MANY_CONNECTIONS, reasons.headers(reasons.BUSY, ("Retry-After", "1")))

log = logging.getLogger("gossipcar.serving")
access_log = logging.getLogger("gossipcar.access")


class HttpServer(Listener, ThreadingHTTPServer):
    """A listening socket for HTTP. In the hooks, a *request* is a `Connection`."""

    def __init__(
        self,
        host: str,
        port: int,
        route: Router,
        limits: Limits,
        handler_class: Callable[[Any, Any, Any], RequestHandler] = RequestHandler,
        tls: ServerTls | None = None,
        route_version: Callable[[], object] = lambda: None,
        shapes: ShapeRules = ShapeRules(),  # noqa: B008 - immutable
        room: WaitingRoom | None = None,
        logs_access: bool = False,
        **options: Any,
    ) -> None:
        """Binds the socket and listens. Raises OSError.

        `route_version` returns the state that `route` depends on besides the request head; the request cache is cleared
        when that state changes. `shapes` names the parts of a target that `route` doesn't depend on. `room` is shared
        with the port's other servers. `options` are the further arguments of `Listener`.
        """
        self.request_cache = RequestCache(route, limits, route_version, shapes)
        self.tls = tls
        self._room = room or WaitingRoom(ThreadPool("http"))
        self.logs_access = logs_access
        self._capacity = Capacity(limits)
        self._rejected: deque[tuple[socket.socket, MonotonicSeconds]] = deque()
        """The sockets of rejected clients, oldest first, with the time until which they can read their error."""
        self._has_closed = threading.Event()
        self._next_sweep = 0.0
        super().__init__(host, port, limits, handler_class, threads=self._room.threads, **options)
        if limits.queues_clients:
            defer_accept(self.socket, limits.idle_seconds)

    @override
    def start(self) -> None:
        self._room.open()
        super().start()

    @override
    def stop(self) -> None:
        self.stopping = True
        if self.alive:
            # Wakes `serve_forever`: this connection is never accepted, so the listening socket stays readable.
            is_listening(str(self.server_address[0]), self.port)
            self.shutdown()
        self.server_close()
        self._close_rejected(keep=0)
        self.threads.close()
        for connection in self._open.copy().values():
            connection.end()
        self._room.close_when_empty()

    # The hooks that `serve_forever` calls

    @override
    def get_request(self) -> tuple[Any, Any]:
        """Accepts the next client. Raises OSError if it stays in the listen backlog, or is rejected."""
        decision = self._decide_accept()
        try:
            client, address = super().get_request()
        except OSError as error:
            if self._lacks_files(error):
                time.sleep(SWEEP_SECONDS)  # retrying would spin
            raise
        takes_spare_file = self._takes_spare_file(client, decision)
        is_rejected = takes_spare_file or decision is AcceptDecision.REJECT
        if self.tls and not is_rejected:
            client = self.tls.context().wrap_socket(client, server_side=True, do_handshake_on_connect=False)
        is_overflow = self.connections >= self.limits.connections
        connection = Connection(client, address, self.limits, self.memory_budgets.for_client(address), is_overflow)
        if is_rejected:
            self._reject(connection, max_others=0 if takes_spare_file else max_rejected(self.limits))
            raise ConnectionRefusedError
        self._open[connection] = connection
        return connection, address

    @override
    def process_request(self, request: Any, client_address: Any) -> None:
        request.begin_waiting()
        self._room.add(request, self.process_request_thread)

    @override
    def service_actions(self) -> None:
        self._room.replace_stuck_leader()
        if (now := time.monotonic()) >= self._next_sweep:
            self._next_sweep = now + SWEEP_SECONDS / 2
            self.threads.grow()
            self._room.queue_overdue()
            self.request_cache.refresh()
            self._close_rejected(keep=sum(now < until for _, until in self._rejected))
            for client, _ in self._rejected:
                _discard_input(client)

    # The hooks of a connection's turn

    @override
    def handle_error(self, request: Any, client_address: Any) -> None:
        request.has_failed = True
        if not isinstance(sys.exc_info()[1], OSError):
            log.exception("connection failed")

    @override
    def shutdown_request(self, request: Any) -> None:
        if not (request.stream or request.has_failed):
            self.process_request(request, request.address)
            return
        self._room.remove(request)
        if stream := request.take_stream():
            stream.start(self, request, stream)
        else:
            self.close_request(request)

    @override
    def close_request(self, request: Any) -> None:
        self._open.pop(request, None)
        request.close()
        self._has_closed.set()

    # What handlers call

    def log_access(
        self,
        connection: Connection,
        head: RequestHead | None,
        status: int,
        started: MonotonicSeconds,
        body: Sequence[bytes] | None = None,
    ) -> None:
        """Writes a response's line of the access log. A stream has no `body`."""
        fields: dict[str, object] = {"method": head.method, "path": _truncate(head.path)} if head else {}
        if head and head.query:
            fields["query"] = _truncate(head.query)
        fields["status"] = status
        if body is not None:
            fields["bytes"] = sum(map(len, body))
        fields["ms"] = round((time.monotonic() - started) * 1000, 3)
        access_log.info("request", extra={**fields, "client": str(Address(*connection.address[:2]))})

    # The connection limit

    def _decide_accept(self) -> AcceptDecision:
        """Returns the decision about the next client. If it must wait, raises BlockingIOError after a moment."""
        if self.stopping:
            raise BlockingIOError
        self._has_closed.clear()
        # `Capacity` copies the view in one step, which other threads can't interrupt.
        decision, to_close = self._capacity.decide(self.connections, self._open.values())
        self._end(to_close)
        if decision is AcceptDecision.WAIT:
            self._has_closed.wait(_RETRY_SECONDS)
            raise BlockingIOError
        return decision

    def _end(self, connections: Iterable[Connection]) -> None:
        for connection in connections:
            self._open.pop(connection, None)
            connection.end()

    def _reject(self, connection: Connection, max_others: int) -> None:
        """Refuses a new client with 503. Only the latest `max_others` rejected connections stay open beside it."""
        # An error can't be sent before the TLS handshake. If TLS is optional, the client's protocol is not known yet.
        # It gets the plain error, which also tells a TLS client that a server runs here.
        if self.tls and not self.tls.is_optional:
            connection.close()
            return
        now = time.monotonic()
        self.requests.count(OTHER_METHOD, _REJECTION.status)
        if self.logs_access:
            self.log_access(connection, None, _REJECTION.status, now, _REJECTION.body)
        connection.send_last(_REJECTION)
        self.requests.time(now)
        self._close_rejected(keep=max_others)
        self._rejected.append((connection.socket, now + self.limits.drain_seconds))

    def _close_rejected(self, keep: int) -> None:
        while len(self._rejected) > keep:
            client, _ = self._rejected.popleft()
            _discard_input(client)
            client.close()


def _discard_input(client: socket.socket) -> None:
    """Reads what a rejected client has sent. Many clients read the response only after sending their whole request."""
    with suppress(OSError):
        for _ in range(_MAX_DISCARDING_READS):
            if not client.recv(SMALL_BODY_BYTES):
                return


def _truncate(target: bytes) -> str:
    return target[:_MAX_LOGGED_CHARACTERS].decode(errors="replace")
