"""One client's connection, from the first request to the last response.

The event loop answers small requests itself, with one receive and one send. A request whose head is cached is not even
parsed. One that arrives in pieces is kept until the rest is there. If anything else must be waited for, NeedsThread
moves the connection to a worker thread: a large body, an endpoint that takes long, or a client that reads slowly.

An endpoint starts once for each request. So whether it needs a thread is known before (`Connection._prepare`).
"""

import logging
import socket
import time
from typing import Any, Protocol

from gossip.address import Address
from gossip.http.parser import RequestHead, parse_head
from gossip.http.pipelining import PipelinedConnection
from gossip.http.reader import Incomplete, too_slow
from gossip.http.request import Endpoint, Request, Router
from gossip.http.request_cache import RequestCache, RoutedHead
from gossip.http.response import HttpError, Response, StreamResponse, encode_head, text_response
from gossip.metrics import OTHER_METHOD
from gossip.net.connection import COPIED_BYTES, TURN_SECONDS, Host
from gossip.net.errors import ClientGone, NeedsThread

_MAX_LOGGED_CHARACTERS = 200
"""Path and query are truncated in the access log. Most fit."""

log = logging.getLogger("gossipcar.serving")
access_log = logging.getLogger("gossipcar.access")


class HttpHost(Host, Protocol):
    """The part of an HTTP server that its connections use."""

    route: Router
    request_cache: RequestCache


class Connection(PipelinedConnection):
    """Reads HTTP requests and answers them in order."""

    server: HttpHost

    def __init__(self, client: socket.socket, address: Any, server: HttpHost) -> None:
        super().__init__(client, address, server)
        self._loop_tally = server.requests.of_this_thread
        """The request counters of the event loop's thread, which creates all connections and runs the fast path."""

    def _serve_at_once(self, received: bytes) -> bytes:
        """Answers the simple requests at the start of `received`, and returns the bytes that are left for the reader.

        This is the fast path, which runs on the event loop. If only the body of a simple request is incomplete, the
        request is kept until more bytes arrive.
        """
        start, turn_ends = 0, 0.0
        while found := self._find_simple_request(received, start):
            routed, body_start = found
            end = body_start + routed.body_length
            if end > len(received):
                if self.partial:
                    break
                self._keep(Incomplete(received[start:], end - start, "body"))
                return b""
            head, endpoint = routed.head, routed.endpoint
            body = None if head.framing.length is None else received[body_start:end]
            request = Request(head, self.reader, received_body=body)
            try:
                if endpoint.blocks_now and endpoint.blocks_now(request):
                    break
                response = endpoint.answer(request)
            except HttpError as error:
                response, self.lingering = error.response, error.close
            except Exception:
                response, self.lingering = _internal_error(), True
            self._loop_tally.count(routed.method_label, response.status)
            self._send(response, head, "close" if self.lingering else "")
            start = end
            if end == len(received) or self.lingering or self._unsent_bytes > COPIED_BYTES:
                break
            now = time.monotonic()
            turn_ends = turn_ends or now + TURN_SECONDS
            if now > turn_ends:
                break  # The general path continues a long pipeline, because it takes turns with other connections.
        return received[start:]

    def _find_simple_request(self, received: bytes, start: int) -> tuple[RoutedHead, int] | None:
        """Returns the request head that begins at offset `start`, and the offset of its body.

        Returns None if the head is incomplete or invalid, or if the fast path cannot serve the request.
        """
        blank_line = received.find(b"\r\n\r\n", start, start + self.server.limits.head_bytes)
        if blank_line < 0:
            return None
        body_start = blank_line + 4
        raw, cache = received[start:body_start], self.server.request_cache
        routed = cache.get(raw)
        if routed is None:
            version = cache.version
            try:
                routed = self._parse_and_route(raw)
            except Exception:
                return None  # The general path parses the head again, and turns the exception into a response.
            # A request that cannot be answered right now is looked up again, so its head is cached at first sight.
            is_deferred = not routed.is_simple or body_start + routed.body_length > len(received)
            if is_deferred or cache.record_miss(raw):
                cache.add(raw, routed, version)
        return (routed, body_start) if routed.is_simple else None

    def _parse_and_route(self, raw: bytes) -> RoutedHead:
        head = parse_head(raw, self.server.limits)
        return RoutedHead(head, self.server.route(head))

    def _serve_one(self) -> None:
        raw, request, method_label = b"", None, OTHER_METHOD
        try:
            raw = self.reader.read_head()
            routed = self.server.request_cache.get(raw) or self._parse_and_route(raw)
            method_label = routed.method_label
            request = Request(routed.head, self.reader, self._send_continue, routed.endpoint.limit)
            if not self.reader.may_block:
                self._prepare(routed.endpoint, request)
            response, close = routed.endpoint.answer(request), False
        except HttpError as error:
            response, close = error.response, error.close
        except Incomplete as rest:
            if not (self.partial and self.partial.is_late):
                raise
            response, close = too_slow(rest.what).response, True
        except (ClientGone, NeedsThread):
            raise
        except StreamResponse as stream:
            assert request
            self._begin_stream(stream, request, method_label)
            return
        except Exception:
            response, close = _internal_error(), True
        tally = self.server.requests.of_this_thread
        tally.count(method_label, response.status)
        if self.partial:
            tally.began_earlier(self.partial.started)
            self.partial = None
        may_continue = request is not None and request.head.framing.keep_alive and not request.has_unread_body
        self.lingering = close or not may_continue or self.server.stopping
        # a client that reads slowly keeps no more of the budget than its response needs
        self.reader.release_memory(keep=sum(map(len, response.body)))
        connection = "close" if self.lingering else "keep-alive" if b" HTTP/1.0\r\n" in raw else ""
        self._send(response, request.head if request else None, connection, without_body=raw.startswith(b"HEAD "))

    def _prepare(self, endpoint: Endpoint, request: Request) -> None:
        """Receive a small body, and find out whether the endpoint may start on the event loop.

        Raises Incomplete or NeedsThread if the request has to be read again, later or on a worker thread.
        """
        framing, limit = request.head.framing, endpoint.limit
        length = framing.length or 0
        # A body over the limit needs no thread, because the request is answered without reading the body.
        body_needs_thread = limit.bytes > 0 if framing.chunked else limit.early_bytes < length <= limit.bytes
        if length and limit.is_buffered(length):
            request.receive_body()
        if body_needs_thread or endpoint.blocks or (endpoint.blocks_now and endpoint.blocks_now(request)):
            self.reader.restart_in_thread()

    def _begin_stream(self, stream: StreamResponse, request: Request, method_label: str) -> None:
        """Complete and raise `stream`, so that the server passes the connection on. Answers HEAD requests itself."""
        head = request.head
        stream.chunked = head.minor >= 1
        self.lingering = not (stream.chunked and head.framing.keep_alive and not request.has_unread_body)
        self.server.requests.of_this_thread.count(method_label, stream.response.status)
        response = stream.response
        if stream.chunked:
            response = response._replace(headers=(*response.headers, ("Transfer-Encoding", "chunked")))
        stream.head = encode_head(response, None, "close" if self.lingering else "")
        if head.method != "HEAD":
            stream.connection = self
            raise stream
        self._respond((stream.head,))

    def _send(self, response: Response, head: RequestHead | None, connection: str, without_body: bool = False) -> None:
        """Queues a response, and sends it at once on a worker thread.

        `head` is the request's head for the access log, or None if it is unknown. `connection` is the value of the
        response's Connection header, or empty for no such header.
        """
        body = response.body
        length = len(body[0]) if len(body) == 1 else sum(map(len, body))
        encoded_head = encode_head(response, length, connection)
        self._unsent.append(encoded_head)
        if not without_body:
            self._unsent += body
        self._unsent_bytes += len(encoded_head) + length
        if self.reader.may_block:
            self.flush()

    def _send_overloaded(self, message: str) -> None:
        self._send(text_response(503, message, (("Retry-After", "1"),)), head=None, connection="close")

    def _send_continue(self) -> None:
        if self.partial and self.partial.what == "body":
            return  # it was sent when the head had arrived
        try:
            self._respond((b"HTTP/1.1 100 Continue\r\n\r\n",))
        except OSError:
            raise ClientGone from None


def _internal_error() -> Response:
    """Log the current exception, which is a bug, and return a response that says so."""
    log.exception("request failed")
    return text_response(500, "the node failed to process the request; see its log")


class LoggedConnection(Connection):
    """A connection that logs one line for each response. A subclass, so that other connections pay nothing for it."""

    def __init__(self, client: socket.socket, address: Any, server: HttpHost) -> None:
        super().__init__(client, address, server)
        self._started = time.monotonic()
        """When the current request began to arrive."""

    def serve_ready(self) -> None:
        if not self.partial:
            self._started = time.monotonic()
        super().serve_ready()

    def _send(self, response: Response, head: RequestHead | None, connection: str, without_body: bool = False) -> None:
        self._log(head, response.status, bytes=0 if without_body else sum(map(len, response.body)))
        super()._send(response, head, connection, without_body)

    def _begin_stream(self, stream: StreamResponse, request: Request, method_label: str) -> None:
        self._log(request.head, stream.response.status)
        super()._begin_stream(stream, request, method_label)

    def _log(self, head: RequestHead | None, status: int, **size: int) -> None:
        now = time.monotonic()
        milliseconds = round((now - self._started) * 1000, 3)
        target = {"method": head.method, "path": _truncate(head.path)} if head else {}
        if head and head.query:
            target["query"] = _truncate(head.query)
        fields = {**target, "status": status, **size, "ms": milliseconds}
        access_log.info("request", extra={**fields, "client": str(Address(*self.address[:2]))})
        self._started = now


def _truncate(target: bytes) -> str:
    return target[:_MAX_LOGGED_CHARACTERS].decode(errors="replace")
