"""The handler of a request. On one thread, it reads the request, routes it, calls its endpoint once, and responds.

It parses with `parser.py` instead of the standard library, which accepts requests that proxies read differently, and
takes longer than a whole GET.
"""

import logging
from http.server import BaseHTTPRequestHandler
from typing import Any, override

from gossip.net.errors import ClientGone
from gossip.net.http.connection import Connection
from gossip.net.http.request import Request
from gossip.net.http.response import HttpError, StreamResponse, text_response
from gossip.net.wake_ups import defer_wake_ups
from gossip.observability.metrics import OTHER_METHOD

log = logging.getLogger("gossipcar.serving")


class RequestHandler(BaseHTTPRequestHandler):
    """Handles one turn of a connection that has input: usually one request."""

    server: Any
    """The `HttpServer`, whose module imports this one."""
    request: Connection

    @override
    def setup(self) -> None:
        """Opens no files on the socket, because the connection has a reader that outlasts this handler."""

    @override
    def handle(self) -> None:
        if self.request.needs_handshake:
            self.request.handshake(self.server.tls)
        elif self.request.receive():
            self.serve()

    @override
    def finish(self) -> None:
        self.request.reader.release_memory()

    def serve(self) -> None:
        """Reads and answers a request that has begun to arrive. Raises OSError."""
        server, connection, reader = self.server, self.request, self.request.reader
        started, raw, head, request, label = reader.arrived_at, b"", None, None, OTHER_METHOD
        try:
            raw = reader.read_head()
            head, endpoint, label = server.request_cache.get(raw) or server.request_cache.find(raw)
            request = Request(head, reader, self._send_continue, endpoint.limit)
            if head.framing.length and endpoint.limit.is_buffered(head.framing.length):
                request.receive_body()
            defer_wake_ups()
            server.before_serving()
            response, close = endpoint.answer(request), False
        except HttpError as error:
            response, close = error.response, error.close
        except ClientGone:
            raise
        except StreamResponse as stream:
            assert request
            server.requests.count(label, stream.response.status)
            if server.logs_access:
                server.log_access(connection, head, stream.response.status, started)
            self._begin_stream(stream.with_traceback(None), request)  # its frames refer to it, a reference cycle
            server.requests.time(started)
            return
        except Exception:
            log.exception("request failed")
            response, close = text_response(500, "the node failed to process the request; see its log"), True
        # An HTTP/1.0 client assumes that the connection closes, unless the response says otherwise.
        header = "keep-alive" if head and head.minor == 0 else ""
        if close or not (request and self._may_continue(request)):
            header = "close"
            connection.expect_no_request()
        without_body = raw.startswith(b"HEAD ")
        server.requests.count(label, response.status)
        if server.logs_access:
            server.log_access(connection, head, response.status, started, () if without_body else response.body)
        try:
            connection.send_response(response, header, without_body)
        finally:
            server.requests.time(started)

    def _may_continue(self, request: Request) -> bool:
        """Returns whether the connection stays open after the response to `request`."""
        connection = self.request
        if not request.head.framing.keep_alive or request.has_unread_body or connection.is_ending:
            return False
        if connection.is_overflow:
            return connection.reader.has_request() or connection.has_input()  # a pipeline is answered first
        return True

    def _begin_stream(self, stream: StreamResponse, request: Request) -> None:
        """Leaves a streamed response to the streamer. For a HEAD request, only sends its head."""
        connection, chunked = self.request, request.head.minor >= 1
        if not (chunked and self._may_continue(request)):
            connection.expect_no_request()
        stream.frame(chunked, closes=connection.has_last_response)
        if request.head.method == "HEAD":
            connection.send(stream.head)
        else:
            connection.begin_stream(stream)

    def _send_continue(self) -> None:
        """Sends the interim response `100 Continue`, which tells the client to send the request body."""
        try:
            self.request.send(b"HTTP/1.1 100 Continue\r\n\r\n")
        except OSError:
            raise ClientGone from None
