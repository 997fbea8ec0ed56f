"""One HTTP client's connection: turns requests into calls of endpoints, and their results into responses.

The fast path (`_serve_fast_path`) answers small, complete requests on the event loop, straight from the received bytes.
The general path (`_serve_next_request`) uses a `Reader`, and handles all other requests and all malformed ones. Both
paths share the parser, the router and the request cache.

- Non-blocking event loop: a request that arrives in several chunks is kept until it is complete. For any other wait,
  NeedsThread moves the connection to a worker thread: a large body, a slow endpoint, or a client that reads slowly.
- Parking: a response that waits for acks leaves its connection on the event loop, without a thread. If the client
  sends more meanwhile, a worker thread takes over, because later requests must wait, too.
- Endpoints take effect once: an endpoint that requires a worker thread (`gossip.net.blocking`) has changed nothing, and
  that thread reads the request again from its start.
"""

import logging
import math
import socket
import time
from functools import partial
from typing import Any, NamedTuple, Protocol

from gossip.net.connection import COALESCE_BYTES, TURN_SECONDS, Host
from gossip.net.errors import ClientGone, NeedsThread
from gossip.net.http.parser import RequestHead
from gossip.net.http.pipelining import PipelinedConnection
from gossip.net.http.reader import IncompleteRequest, request_timeout
from gossip.net.http.request import Endpoint, Request
from gossip.net.http.request_cache import RequestCache, Routing
from gossip.net.http.response import AwaitedEvent, HttpError, Response, StreamResponse, encode_head, text_response
from gossip.observability.metrics import OTHER_METHOD
from gossip.parsing.address import Address

_MAX_LOGGED_CHARACTERS = 200
"""The access log truncates a request's path, and its query, to this many characters."""

log = logging.getLogger("gossipcar.serving")
access_log = logging.getLogger("gossipcar.access")


class HttpHost(Host, Protocol):
    """The attributes of an HTTP server that its connections use."""

    request_cache: RequestCache


class _Parked(NamedTuple):
    """A request whose response is held back until an event, such as the acks of a write, has happened."""

    head: RequestHead
    routing: Routing
    pending: AwaitedEvent
    started: float
    """When the request began to arrive, in seconds on the monotonic clock."""


class HttpConnection(PipelinedConnection):
    """Reads HTTP requests and answers them in order."""

    server: HttpHost

    def __init__(self, client: socket.socket, address: Any, server: HttpHost) -> None:
        super().__init__(client, address, server)
        self._loop_tally = server.requests.of_this_thread
        """The request counters of the event loop's thread, which creates all connections and runs the fast path."""
        self._cache = server.request_cache
        self._parked: _Parked | None = None

    @property
    def is_busy(self) -> bool:
        """Whether a request has arrived in part or its response waits for acks, so that the connection is not idle."""
        return self._parked is not None or super().is_busy

    def serve_ready(self) -> None:
        """Receives requests on the event loop, or sends a response whose wait for acks has ended.

        Raises NeedsThread or OSError.
        """
        if self._parked is None:
            super().serve_ready()
        elif self._parked.pending.is_done:
            self._send_parked(self._parked)
        else:
            raise NeedsThread  # the client has sent another request, or has closed its side

    def serve_blocking(self) -> bool:
        """Serves the request that waits for acks, if any, and then the buffered requests, on a worker thread.

        Returns whether the connection stays open.
        """
        if self._parked:
            self.reader.move_to_worker()
            self.flush()  # sends the earlier responses before this thread blocks for a write's acks
            self._send_parked(self._parked)
        return super().serve_blocking()

    def _park(self, head: RequestHead, routing: Routing, pending: AwaitedEvent) -> None:
        self._parked = _Parked(head, routing, pending, self.partial.started if self.partial else time.monotonic())
        self.partial = None
        self.deadline = pending.start(on_done=partial(self.server.notify, self))
        self.server.wake_at(self.deadline)

    def _send_parked(self, parked: _Parked) -> None:
        """Blocks until a request's wait, for example for acks, has ended, and then queues its final response."""
        response = parked.pending.complete()
        self._parked, self.deadline = None, math.inf
        tally = self.server.requests.of_this_thread
        tally.count(parked.routing.method_label, response.status)
        tally.set_own_start(parked.started)
        if self.reader.may_block:
            tally.time(self.work_started)
        self.lingering = self._is_last_response(has_more=self.reader.has_request())
        self._send(response, parked.head, "close" if self.lingering else "")

    def _serve_fast_path(self, received: bytes) -> bytes:
        """Answers the small, non-blocking requests at the start of `received`, and returns the bytes that are left for
        the general, buffered request reader.

        This is the fast path, which runs on the event loop. If only the body of such a request is incomplete, the
        request is kept until more bytes arrive.
        """
        start, turn_ends = 0, 0.0
        while found := self._find_simple_request(received, start):
            head, routing, body_start = found
            end = body_start + routing.body_length
            if end > len(received):
                if self.partial:
                    break
                self._keep_partial(IncompleteRequest(received[start:], size=end - start, part="body"))
                return b""
            body = None if head.framing.length is None else received[body_start:end]
            request = Request(head, self.reader, received_body=body)
            try:
                response = routing.endpoint.answer(request)
            except NeedsThread:
                if start or not self.partial:  # otherwise `prepare_for_thread` passes the bytes on
                    self.partial = None
                    self.reader.feed(received[start:])
                raise
            except HttpError as error:
                response, self.lingering = error.response, error.close
            except Exception:
                response, self.lingering = _internal_error(), True
            if response.pending:
                self._park(head, routing, response.pending)
                if end < len(received):
                    self.reader.feed(received[end:])
                    raise NeedsThread  # pipelined requests must wait behind the write that waits for acks
                return b""
            if self.server.stopping or self.is_overflow:  # checked here, too, to save a call on the fast path
                self.lingering |= self._is_last_response(has_more=end < len(received))
            self._loop_tally.count(routing.method_label, response.status)
            self._send(response, head, "close" if self.lingering else "")
            start = end
            if end == len(received) or self.lingering or self._unsent_bytes > COALESCE_BYTES:
                break
            now = time.monotonic()
            turn_ends = turn_ends or now + TURN_SECONDS
            if now > turn_ends:
                break  # The fast path's time slice is over. The general path can yield to other connections.
        return received[start:]

    def _find_simple_request(self, received: bytes, start: int) -> tuple[RequestHead, Routing, int] | None:
        """Returns the request head that begins at offset `start`, its routing, and the offset of its body.

        Returns None if the head is incomplete or invalid, or if the fast path cannot serve the request.
        """
        blank_line = received.find(b"\r\n\r\n", start, start + self.server.limits.head_bytes)
        if blank_line < 0:
            return None
        body_start = blank_line + 4
        raw = received[start:body_start]
        try:
            head, routing = self._cache.get(raw) or self._cache.find(raw)
        except Exception:
            return None  # Outside the fast path, the request head is parsed again and gets its error response.
        return (head, routing, body_start) if routing.is_simple else None

    def _serve_next_request(self) -> None:
        """Reads the next request from the reader and answers it. This is the general path, for any kind of request.

        Raises IncompleteRequest, NeedsThread, StreamResponse or OSError.
        """
        raw, request, method_label = b"", None, OTHER_METHOD
        try:
            raw = self.reader.read_head()
            head, routing = self._cache.get(raw) or self._cache.find(raw)
            method_label = routing.method_label
            request = Request(head, self.reader, self._send_continue, routing.endpoint.limit)
            if not self.reader.may_block:
                self._prepare(routing.endpoint, request)
            response, close = routing.endpoint.answer(request).completed(), False
        except HttpError as error:
            response, close = error.response, error.close
        except IncompleteRequest as incomplete:
            if not (self.partial and self.partial.is_timed_out):
                raise
            response, close = request_timeout(self.server.limits, incomplete.part).response, True
        except ClientGone:
            raise
        except NeedsThread:
            self.reader.restart_in_thread()
        except StreamResponse as stream:
            assert request
            self._begin_stream(stream, request, method_label)
            return
        except Exception:
            response, close = _internal_error(), True
        tally = self.server.requests.of_this_thread
        tally.count(method_label, response.status)
        if self.partial:
            tally.set_own_start(self.partial.started)
            self.partial = None
        may_continue = request is not None and request.head.framing.keep_alive and not request.has_unread_body
        self.lingering = close or not may_continue or self._is_last_response(has_more=self.reader.has_request())
        # Keep only as much of the memory budget as the response takes, because the client may read slowly.
        self.reader.release_memory(keep=sum(map(len, response.body)))
        # An HTTP/1.0 client assumes that the connection closes, unless the response says otherwise.
        kept_open = "keep-alive" if request and request.head.minor == 0 else ""
        connection = "close" if self.lingering else kept_open
        self._send(response, request.head if request else None, connection, without_body=raw.startswith(b"HEAD "))

    def _prepare(self, endpoint: Endpoint, request: Request) -> None:
        """Receives a small request body, and checks that neither the body nor a wait for acks would block the loop.

        Raises IncompleteRequest if more bytes must arrive first, and NeedsThread if a worker thread must serve the
        request. In both cases the request is later read again from its start.
        """
        framing, limit = request.head.framing, endpoint.limit
        length = framing.length or 0
        # A body over the endpoint's size limit needs no worker thread, because the request is answered without reading
        # the body.
        body_needs_thread = limit.bytes > 0 if framing.chunked else limit.buffered_bytes < length <= limit.bytes
        if length and limit.is_buffered(length):
            request.receive_body()
        if body_needs_thread or endpoint.waits:
            self.reader.restart_in_thread()

    def _begin_stream(self, stream: StreamResponse, request: Request, method_label: str) -> None:
        """Encodes the head of a streamed response and raises `stream`, so that the streaming thread takes over.

        For a HEAD request, only sends the response head, and returns. `method_label` names the method in the metrics.
        """
        head = request.head
        chunked = head.minor >= 1
        may_continue = chunked and head.framing.keep_alive and not request.has_unread_body
        self.lingering = not may_continue or self._is_last_response(has_more=self.reader.has_request())
        self.server.requests.of_this_thread.count(method_label, stream.response.status)
        stream.frame(chunked, closes=self.lingering)
        if head.method != "HEAD":
            stream.attach(self)
            raise stream
        stream.with_traceback(None)  # its frames refer to the stream, a reference cycle
        self._queue_bytes((stream.head,))

    def _is_last_response(self, has_more: bool) -> bool:
        """Returns whether the server wants the connection closed after the current response.

        `has_more` says that a further request was received. An overflow connection answers such requests first.
        """
        return self.server.stopping or (self.is_overflow and not has_more and not self.has_input())

    def _send(self, response: Response, head: RequestHead | None, connection: str, without_body: bool = False) -> None:
        """Queues a response, and sends it at once on a worker thread.

        `head` is the request's head for the access log, or None if it is unknown. `connection` is the value of the
        response's Connection header, or empty for no such header. `without_body` sends only the response head, as for a
        HEAD request.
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
        """Sends the interim response `100 Continue`, which tells the client to send the request body."""
        if self.partial and self.partial.part == "body":
            # `100 Continue` was already sent when this request's head arrived.
            return
        try:
            self._queue_bytes((b"HTTP/1.1 100 Continue\r\n\r\n",))
        except OSError:
            raise ClientGone from None


def _internal_error() -> Response:
    """Logs the exception that is being handled, which is a bug, and returns a 500 response for the client."""
    log.exception("request failed")
    return text_response(500, "the node failed to process the request; see its log")


class LoggedConnection(HttpConnection):
    """A connection that writes one line to the access log for each response.

    The subclass only observes: requests take the same code path as on a plain `HttpConnection`.
    """

    def __init__(self, client: socket.socket, address: Any, server: HttpHost) -> None:
        super().__init__(client, address, server)
        self._started = time.monotonic()
        """When the current request began to arrive, in seconds on the monotonic clock."""

    def serve_ready(self) -> None:
        if not self.is_busy:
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
