"""The handler of a connection's requests. On the connection's thread, it reads each one, routes it, calls its endpoint
once, and sends the response.

It parses with `parser.py` instead of the standard library, which accepts requests that proxies read differently, and
takes longer than a whole GET.
"""

import logging
from http.server import BaseHTTPRequestHandler
from typing import Any

from gossip.net.errors import ClientGone
from gossip.net.http.connection import Connection
from gossip.net.http.request import Request
from gossip.net.http.response import HttpError, StreamResponse, text_response
from gossip.net.wake_ups import send_wake_ups
from gossip.observability.metrics import OTHER_METHOD

log = logging.getLogger("gossipcar.serving")


class RequestHandler(BaseHTTPRequestHandler):
    """Answers the requests of a connection in order, until it ends or the streamer takes it."""

    server: Any
    """The `HttpServer`, whose module imports this one."""
    request: Connection

    def setup(self) -> None:
        if self.server.tls and self.request.is_unused:
            self.request.handshake(self.server.tls)

    def handle_one_request(self) -> None:
        connection, turnstile = self.request, self.server.turnstile
        if not connection.has_last_response:  # as it may have when it returns from the streamer
            try:
                if is_busy := turnstile is not None and turnstile.waiting > 0:
                    turnstile.enter()  # before reading: the next request arrives meanwhile, which saves a wake-up
                connection.await_request(is_due=is_busy)
                self.serve()
            finally:
                connection.reader.release_memory()
                send_wake_ups()
        self.close_connection = connection.has_last_response or connection.stream is not None

    def finish(self) -> None:
        if self.request.has_last_response and not self.request.stream:
            self.request.linger()

    def serve(self) -> None:
        """Reads and answers a request that has begun to arrive. Raises OSError."""
        server, connection, reader = self.server, self.request, self.request.reader
        started, raw, head, request, label = reader.read_at, b"", None, None, OTHER_METHOD
        try:
            raw = reader.read_head()
            head, endpoint, label = server.request_cache.get(raw) or server.request_cache.find(raw)
            request = Request(head, reader, self._send_continue, endpoint.limit)
            if head.framing.length and endpoint.limit.is_buffered(head.framing.length):
                request.receive_body()
            server.begin_work()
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
        if connection.is_overflow or self.server.threads.is_limited:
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
