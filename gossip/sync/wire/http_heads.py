"""The HTTP heads of the peer protocol: encodes and recognizes the usual ones, and parses any response's."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from gossip.net.http import reasons
from gossip.net.http.response import TEXT
from gossip.parsing.address import Address
from gossip.security.signing import SIGNATURE_HEADER
from gossip.sync.wire.codec import CONTENT_ENCODING, CONTENT_TYPE

EXCHANGE_PATH = "/exchange"

CLAIM_HEADER = "Gossip-Sender"
"""The request header with the sender's IP address and a token, which the receiver uses to verify that the sender is a
peer at that address (see `gossip.sync.peers.admission`)."""

POD_HEADER = "Gossip-Pod"
"""The response header with which a readiness check tells a node of another cluster its MY_POD_NAME, percent-encoded."""

MAX_ERROR_BYTES = 300
"""Maximum bytes that are read of the text of a peer's error response."""

NOT_HTTP = "it isn't HTTP/1.1"

_MAX_HEAD_BYTES = 16 * 1024

_CONTENT_LINES = f"Content-Type: {CONTENT_TYPE}\r\nAccept-Encoding: {CONTENT_ENCODING}\r\n"
_STATUS_LINE = re.compile(r"HTTP/1\.([01]) ([0-9]{3})(?: .*)?")


class ResponseHead(NamedTuple):
    """The fields of a peer's response head that this node uses."""

    status: int
    size: int
    """Length of the head in bytes, including the empty line; 0 if `http.client` has read it."""
    body_bytes: int | None
    """The Content-Length; None if the response has none, or is chunked."""
    keeps_alive: bool
    """Whether the connection may carry another request."""
    coding: str
    """The Content-Encoding in lower case; empty if the body is not compressed."""
    accepts_compression: bool
    """Whether the peer says that it accepts compressed requests."""
    signature: str
    """The value of the signature header; empty if there is none."""
    content_type: str = ""
    """The Content-Type; empty if there is none, or it is that of a message."""
    pod: str = ""
    """The value of `POD_HEADER`; empty if there is none."""
    reason: str = ""
    """The reason code; empty if there is none."""

    @property
    def has_node_text(self) -> bool:
        """Whether the Content-Type is that of a node's texts, in exactly its spelling. Proxies use others."""
        return self.content_type == TEXT


def request_lines(length: int, coding: str = "", signature: str = "", claim: str = "") -> str:
    """Returns the header lines after `Host` for a message to a peer, which has `length` bytes.

    `coding` is the Content-Encoding, and `signature` is the request's signature. `claim` is the sender's IP address and
    a random token, by which the peer can verify the sender (see `gossip.sync.peers.admission`). Each header is left out
    if its value is empty. The order of the headers is fixed, because receivers have a fast path for exactly this form.
    """
    claim = claim and f"{CLAIM_HEADER}: {claim}\r\n"
    coding = coding and f"Content-Encoding: {coding}\r\n"
    signature = signature and f"{SIGNATURE_HEADER}: {signature}\r\n"
    return f"{claim}{_CONTENT_LINES}Content-Length: {length}\r\n{coding}{signature}"


def encode_head(address: Address, lines: str) -> bytes:
    """Returns the HTTP head of a push with these `request_lines`."""
    return f"POST {EXCHANGE_PATH} HTTP/1.1\r\nHost: {address}\r\n{lines}\r\n".encode()


match_usual_head = re.compile(
    (
        rf"POST {EXCHANGE_PATH} HTTP/1\.1\r\nHost: [!-~]+\r\n(?:{CLAIM_HEADER}: ([!-~]+ [!-~]+)\r\n)?"
        rf"{re.escape(_CONTENT_LINES)}Content-Length: ([0-9]{{1,9}})\r\n"
        rf"(?:{SIGNATURE_HEADER}: ([!-~][ -~]*)\r\n)?\r\n"
    ).encode()
).match
"""Matches the head with the `request_lines` of a message that is not compressed. The groups are the claim, if any,
the length of the body, and the signature, if any."""


def encode_response_head(length: int, signature: str) -> bytes:
    """Returns the head of a response with an uncompressed message. Without a `signature`, that header is left out."""
    signature_line = f"{SIGNATURE_HEADER}: {signature}\r\n" if signature else ""
    return f"HTTP/1.1 200 OK\r\n{_CONTENT_LINES}{signature_line}Content-Length: {length}\r\n\r\n".encode()


_match_usual_response = re.compile(
    (
        rf"HTTP/1\.1 200 OK\r\n{re.escape(_CONTENT_LINES)}(?:{SIGNATURE_HEADER}: ([!-~]+)\r\n)?"
        r"Content-Length: ([0-9]{1,9})\r\n(?:Date: [ -~]{29}\r\n)?\r\n"
    ).encode()
).match


def parse_head(received: bytes | bytearray) -> ResponseHead | None:
    """Returns the response head with which `received` begins; None if it is incomplete. Raises ValueError."""
    if usual := _match_usual_response(received):
        signature, length = usual.groups(b"")
        return ResponseHead(200, usual.end(), int(length), True, "", True, signature.decode())
    end = received.find(b"\r\n\r\n", 0, _MAX_HEAD_BYTES + 4)
    if end >= 0:
        return _parse_any_head(received[:end].decode("latin-1"))
    check_partial_head(received)
    return None


def check_partial_head(received: bytes | bytearray) -> None:
    """Raises ValueError if it is pointless to wait for the rest of a response's head."""
    if not b"HTTP/".startswith(received[:5]):
        raise ValueError(NOT_HTTP)
    if len(received) > _MAX_HEAD_BYTES:
        raise ValueError("its headers are too long")


def _parse_any_head(head: str) -> ResponseHead:
    status_line, *lines = head.split("\r\n")
    match = _STATUS_LINE.fullmatch(status_line)
    if not match:
        raise ValueError(NOT_HTTP)
    return head_of(int(match[2]), match[1] == "1", (line.partition(":")[::2] for line in lines), len(head) + 4)


def head_of(status: int, is_http_1_1: bool, fields: Iterable[tuple[str, str]], size: int = 0) -> ResponseHead:
    """Returns the head of a response, from the names and values of its headers."""
    headers: dict[str, str] = {}
    for name, value in fields:
        name = name.lower()
        headers[name] = f"{headers[name]},{value.strip()}" if name in headers else value.strip()
    length, content_type = headers.get("content-length", ""), headers.get("content-type", "")
    return ResponseHead(
        status=status,
        size=size,
        body_bytes=int(length) if length.isdecimal() and "transfer-encoding" not in headers else None,
        keeps_alive=is_http_1_1 and headers.get("connection", "").lower() != "close",
        coding=headers.get("content-encoding", "").lower(),
        accepts_compression=CONTENT_ENCODING in headers.get("accept-encoding", ""),
        signature=headers.get(SIGNATURE_HEADER.lower(), ""),
        content_type="" if content_type.startswith(CONTENT_TYPE) else content_type,
        pod=headers.get(POD_HEADER.lower(), ""),
        reason=headers.get(reasons.HEADER.lower(), ""),
    )


def body_length(head: ResponseHead, limit: int) -> int:
    """Returns how many bytes of a response's body to read: all of a message, or the beginning of an error's text.

    Raises ValueError if a message has no length, or more than `limit` bytes.
    """
    if head.status != 200:
        return min(head.body_bytes or 0, MAX_ERROR_BYTES)
    if head.body_bytes is None:
        raise ValueError("its length is missing")
    if head.body_bytes > limit:
        raise ValueError(f"it is too long: {head.body_bytes} bytes (limit {limit})")
    return head.body_bytes
