"""HTTP between nodes: `POST /exchange` (`docs/protocol.md`). `gossip.sync.receiver` answers the messages.

With a PEER_SECRET_FILE each message must be signed. The headers are verified before the body is read, and the body
before it is decompressed, so that unauthenticated clients use little memory. With PEER_ADMISSION=discovered,
an unsigned message must pass `gossip.sync.peers.admission`. No refusal reveals the cluster's name.

The event loop answers small pushes at once, and gossip from peers that are in sync, because a switch to a worker
thread would take longer than the answer. All other messages are answered on a worker thread.
"""

import threading
import time
from functools import partial

from gossip.frontends.http.services import ApiServices
from gossip.net.blocking import require_worker
from gossip.net.http.request import BodyLimit, Request
from gossip.net.http.response import Headers, HttpError, Response, text_response
from gossip.security.signing import SIGNATURE_HEADER, Challenge, SignatureError
from gossip.sync.peers.admission import STRANGER_REFUSED
from gossip.sync.wire import codec
from gossip.sync.wire.codec import CONTENT_ENCODING, DecompressionError, compress, decompress
from gossip.sync.wire.http_heads import CLAIM_HEADER
from gossip.sync.wire.messages import (
    LARGE_MESSAGE_BYTES,
    NOT_ADMITTED,
    SMALL_MESSAGE_BYTES,
    OtherCluster,
    PeerFault,
    message_limit,
)

ACCEPTED_CODING: Headers = (("Accept-Encoding", CONTENT_ENCODING),)
"""Tells the peer that it may compress its messages (RFC 9110, section 12.5.3)."""
_CHALLENGE: Headers = (("WWW-Authenticate", SIGNATURE_HEADER),)
_SIGNATURE_FIELD, _CLAIM_FIELD = SIGNATURE_HEADER.lower().encode(), CLAIM_HEADER.lower().encode()
_BROWSER_HEADERS = {b"origin", b"sec-fetch-site"}
"""Headers that identify a request from a browser. Peers never send them, and a web page can't suppress them on a
POST."""

_RECENT_SECONDS = 60.0
"""Seconds after a sync with a peer during which this node can't be stale (out of sync for so long that it may have
missed deletes). A stale node drops its entries before it answers a peer, which is too slow for the event loop."""

_answering = threading.Lock()
"""Lets only one worker thread at a time decompress and answer a peer's message. This bounds memory, as a few
kilobytes can decompress to tens of megabytes; under the GIL, more threads would not be faster."""


def exchange_limit(services: ApiServices) -> BodyLimit:
    """Returns the size limit for the body of `POST /exchange`, with the error text for exceeding it."""
    return BodyLimit(
        message_limit(services.store.limits),
        "the message is too long (limit {} bytes); this port is for the messages of peers only",
        buffered_bytes=SMALL_MESSAGE_BYTES,
    )


def _is_slow(services: ApiServices, request: Request) -> bool:
    """Returns whether answering a peer's message may take too long for the event loop.

    The event loop answers only small, uncompressed messages that push writes or carry this store's Merkle root hash,
    and only while this node is bootstrapped and has synced recently. Verifying an unknown sender takes a thread, too.
    So do atomic commands after a vote with a large value, because only a thread can wait for the memory budget.
    """
    length, last = request.head.framing.length, services.gossiper.last_exchange
    synced_recently = (
        last is not None and services.monotonic() - last < _RECENT_SECONDS and services.bootstrap.serves_reads
    )
    is_small = length and length <= SMALL_MESSAGE_BYTES and not _coding(request)
    if not (synced_recently and is_small):
        return True
    admission = services.admission
    if admission and not _is_signed(services, request) and not admission.known_host(request.client_ip, _claim(request)):
        return True
    body, store = request.body, services.store
    if time.monotonic() < services.receiver.large_votes_until and codec.split_atomic(body)[0]:
        return True
    if codec.is_cheap_to_answer(body):
        return False
    return store.needs_sweep or codec.sent_fingerprint(body) != store.fingerprint()


def answer_peer(services: ApiServices, request: Request) -> Response:
    """Handles `POST /exchange`: verifies a peer's message, and returns the HTTP response with this node's answer.

    The status is 400 for malformed messages, 401 for messages without a valid signature, 403 for other clusters and for
    browsers, 415 for unknown versions of the protocol, and 503 for senders that are not admitted.
    """
    if not _BROWSER_HEADERS.isdisjoint(request.head.headers):
        raise HttpError(403, "the request comes from a web page; this port is for peers only")
    if not request.may_block and _is_slow(services, request):
        require_worker()
    coding = _coding(request)
    host = _admit(services, request)
    try:
        challenge, body = _verify_body(services, request, coding)
        if not request.may_block:
            return _counted(services, _answer(services, request, host, challenge, body, briefly=True))

        def answer() -> Response:
            with _answering:
                return _answer(services, request, host, challenge, _decompress(services, coding, body))

        response = answer()
        if len(body) <= LARGE_MESSAGE_BYTES < (size := len(response.body[0])):
            # A large response must not be held while it waits for memory. Answering a message twice does no harm.
            del response
            request.acquire_memory(size)
            response = answer()
    except (PeerFault, SignatureError) as fault:
        services.faults.report(fault.kind, f"from {request.client_ip}: {fault}")
        headers = _CHALLENGE if isinstance(fault, SignatureError) else ()
        text = "this node belongs to another cluster" if isinstance(fault, OtherCluster) else str(fault)
        raise HttpError(_status(fault), text, headers) from None
    body = b""  # frees the request body before waiting for the response's memory budget
    request.acquire_memory(len(response.body[0]))
    return _counted(services, response)


def _counted(services: ApiServices, response: Response) -> Response:
    services.metrics.bytes_sent.add(len(response.body[0]))
    return response


def token_hash(services: ApiServices, request: Request) -> Response:
    """Returns the hash of the random token that this node sends to peers, so that they can verify a request's sender.

    The status is 404 if this node sends no token.
    """
    if not (services.admission and services.admission.token_hash):
        raise HttpError(404, "this node has no token")
    return text_response(200, services.admission.token_hash)


def _admit(services: ApiServices, request: Request) -> str:
    """Returns the IP address of a request's sender. Raises HttpError if the sender must be a known peer but isn't.

    A new pod is refused, too, until DNS lists it. The status is 503, so that it retries. After a 403, it would assume
    that this node is in another cluster, and begin to serve clients without copying this node's map.
    """
    admission, source = services.admission, request.client_ip
    if not admission or _is_signed(services, request):
        return source
    host = admission.known_host(source, _claim(request))
    if not host and request.may_block:
        host = admission.admit(source, _claim(request), partial(_node_id, request))
    if not host:
        is_expected = admission.may_be_new_pod(_claim(request))
        services.faults.report(STRANGER_REFUSED, f"from {source}: {NOT_ADMITTED}", is_expected=is_expected)
        raise HttpError(503, NOT_ADMITTED, (("Retry-After", "1"),))
    return host


def _node_id(request: Request) -> int | None:
    """Returns the sender's node ID from a request's message, decompressing only its header; None if it has none."""
    return codec.sent_node_id(codec.decompress_header(request.body) if _coding(request) else request.body)


def _claim(request: Request) -> str:
    return _decode(request.head.headers.get(_CLAIM_FIELD, b""))


def _is_signed(services: ApiServices, request: Request) -> bool:
    """Returns whether this node verifies the signature of a peer's request: always if peers must sign with the shared
    secret, and if signing is optional (permissive mode), only if the request has a signature."""
    signer = services.signer
    return signer is not None and (not signer.permissive or _SIGNATURE_FIELD in request.head.headers)


def _status(fault: PeerFault | SignatureError) -> int:
    if isinstance(fault, SignatureError):
        return 401
    if isinstance(fault, OtherCluster):
        return 403
    return 415 if isinstance(fault, codec.UnknownVersion) else 400


def _verify_body(services: ApiServices, request: Request, coding: str) -> tuple[Challenge | None, bytes]:
    """Verifies a request's signature, if one is needed, and returns (challenge, body as sent). Raises SignatureError.

    The challenge is the request's method, path, time and nonce, which the answer's signature must cover; None if the
    request is not verified. `coding` is the request's Content-Encoding.
    """
    signer = services.signer if _is_signed(services, request) else None
    challenge, body_hash = None, ""
    if signer:
        head = request.head
        signature = _decode(head.headers.get(_SIGNATURE_FIELD, b""))
        challenge, body_hash = signer.verify_request(head.method, _decode(head.path), coding, signature)
    body = request.body
    services.metrics.bytes_received.add(len(body))
    if signer:
        signer.verify_body(body_hash, body)
    return challenge, body


def _decompress(services: ApiServices, coding: str, body: bytes) -> bytes:
    if not coding:
        return body
    if coding != CONTENT_ENCODING:
        raise HttpError(415, f"the content coding is not supported; use {CONTENT_ENCODING} or none", ACCEPTED_CODING)
    try:
        return decompress(body, message_limit(services.store.limits))
    except DecompressionError as error:
        raise HttpError(400, f"the message can't be decompressed: {error}") from None


def _answer(
    services: ApiServices,
    request: Request,
    host: str,
    challenge: Challenge | None,
    message: bytes,
    briefly: bool = False,
) -> Response:
    """Returns the signed answer to a message from the IP address `host`, compressed if possible and worthwhile.

    `challenge` has the request's method, path, time and nonce, which the signature covers; with None, the answer is
    unsigned. An answer may carry map entries that the sender lacks. With `briefly`, they are left to a later gossip
    round if they exceed MAX_BRIEF_BYTES in total. Raises PeerFault.
    """
    body = services.receiver.answer(message, host, briefly)
    headers, coding = ACCEPTED_CODING, ""
    compressed = compress(body)
    if compressed and CONTENT_ENCODING.encode() in request.head.headers.get(b"accept-encoding", b"").lower():
        body, coding = compressed, CONTENT_ENCODING
        headers += (("Content-Encoding", coding),)
    if services.signer and challenge:
        headers += ((SIGNATURE_HEADER, services.signer.sign_response(challenge, coding, body)),)
    return Response(200, [body], codec.CONTENT_TYPE, headers)


def _coding(request: Request) -> str:
    coding = request.head.headers.get(b"content-encoding")
    return _decode(coding).lower() if coding else ""


def _decode(header: bytes) -> str:
    return header.decode("latin-1")
