"""Blocking requests to a peer through `urllib`: those of syncs, pings and probes. Pushes have their links (`link.py`).

A sync keeps one connection for its requests. With a handshake and TCP's slow start for each, a distant pod would need
twice as long to copy the map. No connection outlasts its caller's task.

The round trip and the clock offset are timed after the handshakes. If a proxy connects to the peer only at the first
request, that delay adds to the round trip, and half of it to the offset.
"""

import socket
import time
from collections.abc import Mapping
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPResponse
from typing import cast
from urllib.request import BaseHandler, OpenerDirector, Request

from gossip.clock import MonotonicSeconds
from gossip.parsing.address import Address
from gossip.sync.wire.bounded_socket import BoundedSocket
from gossip.sync.wire.dialer import Dialer
from gossip.sync.wire.http_heads import NOT_HTTP, ResponseHead, body_length, head_of

MAX_AGE = 10.0
"""Seconds after which a long sync reconnects, so that the certificates are checked again."""


class _Request(Request):
    """A request with the socket that carries it."""

    bounded: BoundedSocket


class _Handler(BaseHandler):
    """Gives a request to `http.client`. The standard `HTTPHandler` would end the connection after each response."""

    def http_open(self, request: _Request) -> HTTPResponse:
        client = HTTPConnection(request.host)
        client.sock = cast(socket.socket, request.bounded)
        headers = {name.title(): value for name, value in request.header_items()}
        client.request(request.get_method(), request.selector, request.data, headers)
        request.bounded.send_request()
        response = client.getresponse()
        while response.status < 200:  # of the interim responses, `http.client` skips only 100 Continue
            response = HTTPResponse(cast(socket.socket, request.bounded))
            response.begin()
        return response


_opener = OpenerDirector()
_opener.add_handler(_Handler())  # the only handler, so no proxy is used and no redirect is followed


class PeerConnection:
    """A connection to a peer, for one request at a time. It is closed at first, and can be opened again and again."""

    def __init__(self, dialer: Dialer, address: Address) -> None:
        self.address = address
        self.is_reused = False
        """Whether the socket has carried a response, so that the peer may have closed it since."""
        self._dialer = dialer
        self._socket: socket.socket | None = None
        self._expires_at: MonotonicSeconds = 0.0

    def open(self, timeout: float) -> None:
        """Connects as `Dialer.connect` does, unless the connection is open and young enough. Raises PeerFault."""
        if not self._socket or time.monotonic() >= self._expires_at:
            self.close()
            self._socket = self._dialer.connect(self.address, timeout)
            self._expires_at = time.monotonic() + MAX_AGE

    def request(
        self, path: str, headers: Mapping[str, str], body: bytes | None, timeout: float, limit: int
    ) -> tuple[ResponseHead, bytes]:
        """Sends a POST, or a GET if `body` is None. Returns the response's head, and its body of up to `limit` bytes.

        The connection must be open. Blocks for up to `timeout` seconds, plus the time for a large request or response.
        Raises OSError, or ValueError if the response isn't valid.
        """
        assert self._socket
        host = str(self.address).replace("%", "%25")  # `urllib` would decode the zone of an IPv6 address
        request = _Request(f"http://{host}{path}", body, dict(headers))
        request.bounded = BoundedSocket(self._socket, time.monotonic() + timeout)
        self.is_reused = False
        try:
            head, content = _fetch(request, limit)
            self.is_reused = head.status == 200 and head.keeps_alive and not request.bounded.has_surplus
        finally:
            if not self.is_reused:
                self.close()
        return head, content

    def detach(self) -> socket.socket:
        """Returns the open connection's socket, non-blocking. The caller closes it."""
        assert self._socket
        connected, self._socket = self._socket, None
        connected.setblocking(False)
        return connected

    def close(self) -> None:
        if self._socket:
            self._socket.close()
        self._socket, self.is_reused = None, False


def _fetch(request: _Request, limit: int) -> tuple[ResponseHead, bytes]:
    try:
        response: HTTPResponse = _opener.open(request)
    except OSError, ValueError:
        raise
    except Exception as error:  # besides HTTPException, the parser of headers raises TypeError for some input
        raise ValueError(NOT_HTTP) from error
    with response:
        head = head_of(response.status, response.version == 11, response.getheaders())
        if not (length := body_length(head, limit)):
            return head, b""  # even `read(0)` may read a chunk of negative size without a limit
        request.bounded.begin_body(length)
        if head.status != 200:
            with suppress(OSError):
                return head, _read_body(response, length)
            return head, b""  # the status says enough
        return head, _read_body(response, length)


def _read_body(response: HTTPResponse, length: int) -> bytes:
    body = response.read(length)
    if len(body) < length:
        raise OSError(f"it ends {length - len(body)} bytes too early")
    return body


def get(
    dialer: Dialer, address: Address, path: str, timeout: float, limit: int, headers: Mapping[str, str] = {}
) -> tuple[ResponseHead, bytes]:
    """Returns the head and up to `limit` bytes of the response to one GET. Raises PeerFault, OSError or ValueError."""
    with closing(PeerConnection(dialer, address)) as connection:
        connection.open(timeout)
        return connection.request(path, {**headers, "Connection": "close"}, None, timeout, limit)


def get_plain(
    address: Address, path: str, timeout: float, limit: int, headers: Mapping[str, str] = {}
) -> tuple[ResponseHead, bytes]:
    """Returns the response to one `get` without TLS."""
    return get(Dialer(), address, path, timeout, limit, headers)
