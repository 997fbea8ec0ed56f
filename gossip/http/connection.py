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
from gossip.http.request import CachedRequest, Endpoint, Request, RequestCache, Router
from gossip.http.response import HttpError, Response, StreamResponse, encode_head, text_response
from gossip.metrics import OTHER_METHOD
from gossip.net.connection import COPIED_BYTES, Host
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
        self._find_cached = server.request_cache.get
        self._count = server.requests.of_this_thread.count

    def _serve_at_once(self, received: bytes) -> bytes:
        """Answer whole requests whose heads are cached, or keep one until its body is there. Returns the rest.

        This is the hot path. It serves a GET about as fast as a bare loop of recv and send.
        """
        while True:
            cached, body, rest = self._find_cached(received), None, b""
            if cached is None or cached.body_length != 0:
                start = received.find(b"\r\n\r\n") + 4
                cached = self._find_cached(received[:start])
                end = start + cached.body_length if cached else 0
                if cached is None or end < start or (end > len(received) and self.partial):
                    return received
                if end > len(received):
                    self._keep(Incomplete(received, end, "body"))
                    return b""
                body, rest = received[start:end], received[end:]
            endpoint = cached.endpoint
            try:
                request = cached.request if body is None else Request(cached.head, self.reader, received_body=body)
                if endpoint.blocks_now and endpoint.blocks_now(request):
                    return received
                response = endpoint.answer(request)
            except HttpError as error:
                response, self.lingering = error.response, error.close
            except Exception:
                response, self.lingering = _internal_error(), True
            self._count(cached.method_label, response.status)
            self._send(response, "close" if self.lingering else "")
            if not rest or self.lingering or self._unsent_bytes > COPIED_BYTES:
                return rest
            received = rest

    def _serve_one(self) -> None:
        raw, request, method_label = b"", None, OTHER_METHOD
        try:
            raw = self.reader.read_head()
            cached = self._find_cached(raw) or self._parse(raw)
            method_label = cached.method_label
            request = Request(cached.head, self.reader, self._send_continue, cached.endpoint.limit)
            if not self.reader.may_block:
                self._prepare(cached.endpoint, request)
            response, close = cached.endpoint.answer(request), False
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
        self._send(response, connection, without_body=raw.startswith(b"HEAD "))

    def _prepare(self, endpoint: Endpoint, request: Request) -> None:
        """Receive a small body, and find out whether the endpoint may start on the event loop.

        Raises Incomplete or NeedsThread if the request has to be read again, later or on a worker thread.
        """
        early_body = endpoint.early_body(request.head.framing)
        if early_body > 0:
            request.receive_body()
        if early_body < 0 or endpoint.blocks or (endpoint.blocks_now and endpoint.blocks_now(request)):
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

    def _parse(self, raw: bytes) -> CachedRequest:
        version = self.server.request_cache.version
        head = parse_head(raw, self.server.limits)
        return self.server.request_cache.add(raw, head, self.server.route(head), version)

    def _send(self, response: Response, connection: str = "", without_body: bool = False) -> None:
        """Send a response. `connection` is the value of the Connection header, if any."""
        body = response.body
        length = len(body[0]) if len(body) == 1 else sum(map(len, body))
        head = encode_head(response, length, connection)
        self._unsent += (head,) if without_body else (head, *body)
        self._unsent_bytes += len(head) + length
        if self.reader.may_block:
            self.flush()

    def _send_overloaded(self, message: str) -> None:
        self._send(text_response(503, message, (("Retry-After", "1"),)), "close")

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
        del self._find_cached  # so that the method below is used
        self._head: RequestHead | None = None
        """The head of the current request, once it is known."""
        self._started = time.monotonic()
        """When the current request began to arrive."""

    def serve_ready(self) -> None:
        if not self.partial:
            self._started = time.monotonic()
        super().serve_ready()

    def _find_cached(self, raw: bytes) -> CachedRequest | None:  # type: ignore[override]
        if cached := self.server.request_cache.get(raw):
            self._head = cached.head
        return cached

    def _parse(self, raw: bytes) -> CachedRequest:
        cached = super()._parse(raw)
        self._head = cached.head
        return cached

    def _send(self, response: Response, connection: str = "", without_body: bool = False) -> None:
        self._log(response.status, bytes=0 if without_body else sum(map(len, response.body)))
        super()._send(response, connection, without_body)

    def _begin_stream(self, stream: StreamResponse, request: Request, method_label: str) -> None:
        self._log(stream.response.status)
        super()._begin_stream(stream, request, method_label)

    def _log(self, status: int, **size: int) -> None:
        now, head = time.monotonic(), self._head
        milliseconds = round((now - self._started) * 1000, 3)
        target = {"method": head.method, "path": _truncate(head.path)} if head else {}
        if head and head.query:
            target["query"] = _truncate(head.query)
        fields = {**target, "status": status, **size, "ms": milliseconds}
        access_log.info("request", extra={**fields, "client": str(Address(*self.address[:2]))})
        self._started, self._head = now, None


def _truncate(target: bytes) -> str:
    return target[:_MAX_LOGGED_CHARACTERS].decode(errors="replace")
