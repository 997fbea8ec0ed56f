"""Carries encoded messages to peers over HTTP: with time and size limits, compression, signatures and TLS.

`Transport.post` makes one blocking request through `urllib`, for gossip rounds and pings. The persistent connections
that carry pushes use `encode_push` and `decode_response` on their own sockets.
"""

import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPMessage
from typing import NamedTuple
from urllib.request import BaseHandler, OpenerDirector, Request

from gossip.bounded import BoundedDict
from gossip.net.chunks import join_small
from gossip.observability.metrics import Metrics
from gossip.parsing.address import Address
from gossip.security.signing import Challenge, NonceSequence, SignatureError, Signer
from gossip.sync.wire.codec import CONTENT_ENCODING, MAGIC, DecompressionError, compress, decompress, encode_chunks
from gossip.sync.wire.dialer import ClientTls, Dialer, speaks_tls
from gossip.sync.wire.faults import answer_fault, error_fault
from gossip.sync.wire.http_heads import EXCHANGE_PATH, MAX_ERROR_BYTES, ResponseHead, encode_head
from gossip.sync.wire.messages import Message, NotAdmitted, NotAuthenticated, TlsRequired, is_small
from gossip.sync.wire.pool import RECEIVE_BYTES, ConnectionEnded, ConnectionPool, PeerConnection

_CONCURRENT_REQUESTS = 16

_MAX_ADDRESSES = 10_000
"""Peers for which a `Transport` remembers that they accept compression. When there are more, it forgets them all."""


class PeerRequest(Request):
    """A message to a peer, as a request of `urllib`."""

    type = "http"
    full_url = ""  # overrides `Request.full_url`, whose URL parsing would be most of the CPU time of `urllib`
    timeout: float

    def __init__(self, address: Address, message: bytes) -> None:
        super().__init__(f"http://{address}{EXCHANGE_PATH}", message, origin_req_host=address.host)
        self.address, self.message = address, message


class PeerResponse(NamedTuple):
    """A peer's message, with the parts of a response that wrappers of `urllib` read, such as OpenTelemetry's."""

    message: bytes
    status: int = 200
    headers: HTTPMessage = HTTPMessage()

    def getcode(self) -> int:
        """Returns the status. Any other than 200 has raised PeerFault."""
        return self.status


class Transport(BaseHandler):
    """Sends bytes to peers and returns their responses. It is the handler of its own `urllib` opener. Thread-safe."""

    def __init__(
        self,
        limit: int,
        metrics: Metrics | None = None,
        signer: Signer | None = None,
        tls: ClientTls | None = None,
        claim: str = "",
    ) -> None:
        """Responses may have `limit` bytes, before and after decompression.

        With a `signer`, each request is signed, and each response must be signed. A `claim` goes into a header of each
        request, so that peers can admit this node (see `gossip.sync.peers.admission`).
        """
        self.max_message_bytes = limit
        self.signs = signer is not None
        self.dialer = Dialer(tls)
        self._metrics = metrics or Metrics()
        self._signer = signer
        self._claim = claim
        self._pool = ConnectionPool()
        self._accept_compressed: BoundedDict[Address, None] = BoundedDict(_MAX_ADDRESSES)
        """Peers that have said that they accept compressed requests."""
        self._opener = OpenerDirector()
        self._opener.add_handler(self)  # the only handler, so no proxy is used and no redirect is followed

    def post(self, address: Address, message: bytes, timeout: float) -> bytes:
        """Sends a message, and returns the peer's response. Blocks. Raises PeerFault with a message for the log.

        Connecting, the TLS handshake and the response each get `timeout` seconds. The last two get extra time for the
        peer's RTT.
        """
        response: PeerResponse = self._opener.open(PeerRequest(address, message), timeout=timeout)
        return response.message

    def ask_each(self, addresses: Collection[Address], ask: Callable[[Address], bool]) -> list[Address]:
        """Returns the addresses for which `ask` is True. Runs concurrently, so that a dead peer delays no other."""
        with ThreadPoolExecutor(_CONCURRENT_REQUESTS, "greet") as pool:
            try:
                answers = [*pool.map(ask, addresses)]
            except RuntimeError:  # the system allows no more threads, or the process ends
                return []
        return [address for address, answered in zip(addresses, answers, strict=True) if answered]

    def http_open(self, request: PeerRequest) -> PeerResponse:
        """Makes a request for `urllib`, on a pooled connection if there is one. Raises PeerFault."""
        if connection := self._pool.take(request.address):
            with suppress(ConnectionEnded):
                return self._request(connection, request)
        connected = self.dialer.connect(request.address, request.timeout)
        return self._request(PeerConnection(request.address, connected), request)

    def _request(self, connection: PeerConnection, request: PeerRequest) -> PeerResponse:
        address = request.address
        deadline = time.monotonic() + request.timeout + self.dialer.round_trips.network_seconds(address)
        compressed = compress(request.message) if address in self._accept_compressed else None
        request_body = compressed or request.message
        request_head, challenge = self._encode_head(address, [request_body], len(request_body), bool(compressed), None)
        try:
            head, body = connection.request(request_head + request_body, deadline, self.max_message_bytes)
            self._metrics.bytes_sent.add(len(request_body))
            return PeerResponse(self.decode_response(address, challenge, head, body))
        except (OSError, ValueError) as error:
            # A node with TLS closes a plain connection without a word, like a proxy whose node is down.
            if isinstance(error, ConnectionError) and not self.dialer.uses_tls and speaks_tls(address, request.timeout):
                raise TlsRequired(f"{address} requires TLS, which this node doesn't use") from None
            raise error_fault(address, error) from None
        finally:
            self._pool.give_back(connection)

    def encode_push(
        self, address: Address, push: Message, nonces: NonceSequence
    ) -> tuple[list[bytes], Challenge | None]:
        """Returns the chunks of the HTTP request for a push on a persistent connection, and a `Challenge`.

        The `Challenge` identifies the request. The response's signature must cover it, which `decode_response` checks.
        It is None without signing. `nonces` generates the single-use numbers that protect this connection's requests
        from replay. A small push stays uncompressed, so that it doesn't wait for the peer's larger messages.
        So does a push without a cached encoding, whose large values are not copied.
        """
        compressed = None
        if push.encoded and not is_small(push) and address in self._accept_compressed:
            if push.compressed is None:
                push.compressed = compress(push.encoded) or b""
            compressed = push.compressed
        body = [compressed or push.encoded] if push.encoded else encode_chunks(push)
        length = sum(map(len, body))
        head, challenge = self._encode_head(address, body, length, bool(compressed), nonces)
        self._metrics.bytes_sent.add(length)
        return [head + body[0]] if push.encoded else [*join_small([head, *body], RECEIVE_BYTES)], challenge

    def _encode_head(
        self, address: Address, body: list[bytes], length: int, is_compressed: bool, nonces: NonceSequence | None
    ) -> tuple[bytes, Challenge | None]:
        """Returns the head of a request, and the values that its response must sign (None if unsigned).

        The chunks of `body` have `length` bytes in total. `nonces` is the connection's nonce sequence.
        """
        coding = CONTENT_ENCODING if is_compressed else ""
        challenge, signature = None, ""
        if self._signer:
            challenge, signature = self._signer.sign_request("POST", EXCHANGE_PATH, coding, body, nonces)
        return encode_head(address, length, coding, signature, self._claim), challenge

    def decode_response(self, address: Address, challenge: Challenge | None, head: ResponseHead, body: bytes) -> bytes:
        """Returns the message in a peer's response, verified and decompressed. Raises PeerFault.

        `challenge` has the request's values that the response must sign; None if the request was unsigned.
        """
        is_foreign = head.content_type and not (head.coding or body.startswith(MAGIC))
        if head.status != 200 or is_foreign:
            self._accept_compressed.pop(address, None)  # the peer may now run a release without compression
            fault = answer_fault(address, head, body[:MAX_ERROR_BYTES])
            if isinstance(fault, NotAdmitted) and self._signer and not self._signer.permissive:
                # A node with a secret admits by the signature, so no later lookup will make this one a peer.
                raise NotAuthenticated("missing signature", f"{address} has no PEER_SECRET_FILE")
            raise fault
        self._metrics.bytes_received.add(len(body))
        try:
            if self._signer and challenge:
                self._signer.verify_response(challenge, head.signature, head.coding, body)
            if head.accepts_compression and address not in self._accept_compressed:
                self._accept_compressed[address] = None
            return decompress(body, self.max_message_bytes) if head.coding == CONTENT_ENCODING else body
        except (SignatureError, DecompressionError) as error:
            raise error_fault(address, error) from None
