"""Requests to peers: one message over HTTP, and the answer.

`Transport` carries bytes within a time limit and a size limit, compressed, signed and under TLS where that is set up.
`PeerClient` carries messages. It counts them, and records failures for peer selection, metrics and the log.

Gossip rounds use `urllib`. Messages for which a client may wait don't, because it takes longer. All use the same
connections (see `gossip.sync.wire.pool`).
"""

import ssl
import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from random import getrandbits
from typing import NamedTuple
from urllib.request import BaseHandler, OpenerDirector, Request

from gossip.address import Address
from gossip.bounded import BoundedDict
from gossip.clock import wall_micros
from gossip.logs import FaultReporter
from gossip.metrics import Metrics
from gossip.security.signing import SIGNATURE_HEADER, Challenge, SignatureError, Signer
from gossip.sync.membership import Membership
from gossip.sync.wire import codec
from gossip.sync.wire.codec import CODING, DecompressionError, compress, decompress
from gossip.sync.wire.http_heads import EXCHANGE_PATH, add_signature, encode_head
from gossip.sync.wire.messages import (
    SMALL_MESSAGE_BYTES,
    Message,
    NodeMeta,
    NotAuthenticated,
    OtherCluster,
    PeerFault,
    PeerIsSelf,
    PeerNotRunning,
    PeerRefused,
    SignatureRejected,
    State,
)
from gossip.sync.wire.pool import (
    CONFIRMATION_HEADERS,
    Answer,
    ClientTls,
    ConnectionEnded,
    ConnectionPool,
    PeerConnection,
    tls_fault,
)

_MAX_ADDRESSES = 10_000
"""Peers for which a `Transport` remembers that they accept compressed messages. When there are more, it forgets all."""

_FAULTS: dict[int, type[PeerFault]] = {401: SignatureRejected, 403: OtherCluster}
"""The faults that statuses stand for; all others are PeerRefused."""

PUSH_TIMEOUT = 0.3
"""Seconds that a peer has to accept a small message."""

GREETERS = 16
"""Threads that greet peers at the same time, because some may be far away or gone."""


class Sent(NamedTuple):
    message: bytes
    timeout: float
    quick: bool
    connection: PeerConnection
    body_bytes: int
    """What it takes on the network, without the headers."""
    challenge: Challenge | None
    """What the answer must sign."""


class PeerRequest(Request):
    """A message to a peer, as `urllib` takes it."""

    type = "http"
    full_url = ""  # a plain attribute, because parsing the URL would take longer than all else that `urllib` does
    timeout: float

    def __init__(self, address: Address, message: bytes) -> None:
        super().__init__(f"http://{address}{EXCHANGE_PATH}", message, origin_req_host=address.host)
        self.address, self.message = address, message


class PeerHandler(BaseHandler):
    """Sends the requests of `urllib` on connections that stay open."""

    def __init__(self, transport: "Transport") -> None:
        self._transport = transport

    def http_open(self, request: PeerRequest) -> bytes:
        return self._transport.receive(self._transport.send(request.address, request.message, request.timeout))


class Transport:
    """Sends bytes to peers and returns their answers. Safe to use from any thread."""

    def __init__(
        self, limit: int, metrics: Metrics | None = None, signer: Signer | None = None, tls: ClientTls | None = None
    ) -> None:
        """Answers may have `limit` bytes, before and after decompression. A `signer` signs each message and requires a
        signature of each answer."""
        self._limit = limit
        self._metrics = metrics or Metrics()
        self._signer = signer
        self._connections = ConnectionPool(tls)
        self._accept_compressed: BoundedDict[Address, None] = BoundedDict(_MAX_ADDRESSES)
        """Peers that said that they accept compressed messages."""
        self.round_trips = self._connections.round_trips
        self._opener = OpenerDirector()
        self._opener.add_handler(PeerHandler(self))  # the only one, so no proxy is asked and no redirect followed

    def post(self, address: Address, message: bytes, timeout: float, quick: bool = False) -> bytes:
        """Sends a message and returns the peer's answer. Raises PeerFault with a sentence for the log.

        The timeout in seconds is for a near peer; distant ones get more time. With `quick`, it gives up sooner if there
        is no connection.
        """
        if quick:  # a client may wait for it, and `urllib` doubles the work of this thread
            return self.receive(self.send(address, message, timeout, quick))
        answer: bytes | None = self._opener.open(PeerRequest(address, message), timeout=timeout)
        return answer or b""  # `urllib` makes None of an empty one

    def send(
        self, address: Address, message: bytes, timeout: float, quick: bool = False, reconnect: bool = False
    ) -> Sent:
        """Sends a message like `post`, but leaves the answer to `receive`. The time between the two doesn't count.

        With `reconnect`, it uses a new connection, because the last one has ended.
        """
        connection = None if reconnect else self._connections.take(address, timeout)
        if connection is None:
            connection = self._connections.connect(address, timeout, quick)
        body, coding, challenge = message, "", None
        if not (quick and len(message) <= SMALL_MESSAGE_BYTES) and address in self._accept_compressed:
            compressed = compress(message)
            if compressed:
                body, coding = compressed, CODING
        head = encode_head(address, len(body), coding)
        if self._signer:
            challenge, signature = self._signer.sign_request("POST", EXCHANGE_PATH, coding, body)
            head = add_signature(head, signature)
        connection.send(head + body)
        return Sent(message, timeout, quick, connection, len(body), challenge)

    def close_ended(self) -> None:
        """Closes idle connections that peers have ended, so that the next messages get new ones."""
        self._connections.close_ended()

    def receive(self, sent: Sent) -> bytes:
        """Returns the answer to a message. Raises PeerFault."""
        connection, address = sent.connection, sent.connection.address
        try:
            answer = connection.receive(self._limit)
            self._metrics.bytes_sent.add(sent.body_bytes)
            return self._read_answer(address, sent.challenge, answer)
        except ConnectionEnded:
            return self.receive(self.send(address, sent.message, sent.timeout, sent.quick, reconnect=True))
        except SignatureError as error:
            raise NotAuthenticated(error.kind, f"{address} sent no valid answer: {error}") from None
        except ssl.SSLError as error:  # a peer refuses this node's certificate only after the handshake
            raise tls_fault(address, error) from None
        except (OSError, ValueError, DecompressionError) as error:
            if isinstance(error, TimeoutError) and connection.was_idle:  # the peer may have gone since
                self._connections.give_back(self._connections.connect(address, PUSH_TIMEOUT, quick=True))
            raise PeerFault(f"{address} sent no valid answer: {str(error) or type(error).__name__}") from None
        finally:
            self._connections.give_back(connection)

    def _read_answer(self, address: Address, challenge: Challenge | None, answer: Answer) -> bytes:
        status, headers, body = answer
        if status != 200:
            self._accept_compressed.pop(address, None)  # an older node may have replaced the peer
            text = body.decode(errors="replace").strip()
            raise _FAULTS.get(status, PeerRefused)(f"{address} answered {status}: {text}")
        self._metrics.bytes_received.add(len(body))
        if headers is CONFIRMATION_HEADERS and address in self._accept_compressed and not self._signer:
            return body  # the usual case
        coding = headers.get("content-encoding", "").lower()
        if self._signer and challenge:
            self._signer.verify_response(challenge, headers.get(SIGNATURE_HEADER.lower(), ""), coding, body)
        if address not in self._accept_compressed and CODING in headers.get("accept-encoding", ""):
            self._accept_compressed[address] = None
        return decompress(body, self._limit) if coding == CODING else body


class Reply(NamedTuple):
    """A peer's answer, and what its timing shows."""

    message: Message
    round_trip: float
    """Seconds between sending the request and having the answer, including the peer's own work."""
    offset: int
    """Microseconds by which the peer's clock is ahead, if both directions took equally long (Cristian 1989)."""


class PeerClient:
    """Sends messages to peers. Safe to use from any thread."""

    def __init__(
        self,
        peers: Membership,
        transport: Transport,
        faults: FaultReporter,
        metrics: Metrics,
        now: Callable[[], float] = time.monotonic,
        wall: Callable[[], int] = wall_micros,
    ) -> None:
        self.peers = peers
        self.faults = faults
        self.metrics = metrics
        self._transport = transport
        self._now = now
        self._wall = wall
        self._confirmations: BoundedDict[Address, tuple[bytes, object]] = BoundedDict(_MAX_ADDRESSES)
        """How each peer confirmed the last push, with what was known of all peers then."""

    def send(self, address: Address, message: Message, timeout: float, quick: bool = False) -> Reply:
        """Returns the peer's reply. Raises PeerFault: if the peer is to blame, call `failed`.

        The other arguments are as in `Transport.post`.
        """
        self.verify(address, message.sender, timeout)
        began, wall = self._now(), self._wall()
        answer = self._transport.post(address, codec.encode(message), timeout, quick)
        round_trip = self._now() - began
        reply = self._read(address, message, answer)
        self.metrics.entries_sent.add(len(message.entries))
        return Reply(reply, round_trip, reply.sender.time - wall - round(round_trip * 500_000))

    def is_accepted(self, address: Address, message: Message, answer: bytes) -> bool:
        """Returns whether a peer has accepted a push, and records what its answer shows. Raises PeerFault."""
        confirmation = answer, self.peers.view
        if self._confirmations.get(address) == confirmation:
            return True  # the usual case: nothing has changed
        if self._read(address, message, answer).sender.leaving:
            return False
        if self.peers[address].unlisted_since is None:  # otherwise, each answer counts
            self._confirmations[address] = confirmation
        return True

    def _read(self, address: Address, message: Message, answer: bytes) -> Message:
        """Returns the answer to a message, and records what it shows. Raises PeerFault."""
        reply = codec.decode(answer)
        self.answered(address, message.sender, reply.sender)
        if message.sender.joining:
            for newcomer in reply.newcomers:
                self.peers.introduce(newcomer)
        if reply.entries:
            self.metrics.entries_received.add(len(reply.entries))
        return reply

    def verify(self, address: Address, own: NodeMeta, timeout: float) -> None:
        """Asks who is there, if that is uncertain. Call it before anything else is sent.

        Raises PeerFault if another node runs there than before. Such a node learns nothing of this one.
        """
        if not self.peers.is_uncertain(address):
            return
        question = Message(NodeMeta(own.cluster, own.node_id, own.time, 0, getrandbits(64), 0, leaving=False))
        answer = codec.decode(self._transport.post(address, codec.encode(question), timeout, True))
        self.answered(address, own, answer.sender)
        if address not in self.peers:
            raise PeerNotRunning(f"the node at {address} has gone")

    def answered(self, address: Address, own: NodeMeta, peer: NodeMeta) -> None:
        """Records what an answer says about its peer: that it is stopping, or healthy. Raises PeerIsSelf."""
        if peer.node_id == own.node_id:
            self.peers.mark_self(address)
            raise PeerIsSelf(f"{address} leads to this node itself")
        if peer.leaving:
            self.peers.failed(address, State.LEFT)
        else:
            self.peers.succeeded(address, peer.node_id)

    def greet(self, address: Address, greeting: Message, timeout: float = PUSH_TIMEOUT) -> bool:
        """Sends a message that only shows something about this node. Returns whether the peer answered."""
        try:
            self.send(address, greeting, timeout, quick=True)
        except PeerFault as fault:
            self.failed(address, fault)
            return False
        return True

    def greet_all(
        self, addresses: Collection[Address], greeting: Message, deadline: float, timeout: float = PUSH_TIMEOUT
    ) -> list[Address]:
        """Greets several peers at the same time, and returns those that answered.

        Begins with no further one after the deadline (monotonic clock).
        """

        def greet(address: Address) -> bool:
            return self._now() < deadline and self.greet(address, greeting, timeout)

        with ThreadPoolExecutor(GREETERS, "greet") as pool:
            try:
                answers = [*pool.map(greet, addresses)]
            except RuntimeError:  # the system allows no more threads, or the process ends
                return []
        return [address for address, answered in zip(addresses, answers, strict=True) if answered]

    def failed(self, address: Address, fault: PeerFault) -> None:
        """Records that a request failed because of the peer. Nothing failed if this node itself is there."""
        if not isinstance(fault, PeerIsSelf):
            self.peers.failed(address, fault.state)
            self.faults.note(fault.kind, str(fault))
