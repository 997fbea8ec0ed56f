"""The HTTP heads of uncompressed messages between nodes, and of the confirmations of pushes.

They hardly ever differ. So both sides find them with one expression, in a fraction of the time that parsing takes.
Heads of any other form, such as those of other releases, are parsed as usual.
"""

import re
from functools import lru_cache

from gossip.address import Address
from gossip.security.signing import SIGNATURE_HEADER
from gossip.sync.wire.codec import CODING, CONTENT_TYPE

EXCHANGE_PATH = "/exchange"

_TYPE = re.escape(CONTENT_TYPE)
_END = rf"(?:{SIGNATURE_HEADER}: ([^\r\n]+)\r\n)?\r\n"

match_request = re.compile(
    rf"POST {EXCHANGE_PATH} HTTP/1\.1\r\nHost: [^\r\n]+\r\nContent-Type: {_TYPE}\r\nAccept-Encoding: {CODING}\r\n"
    rf"Content-Length: ([0-9]{{1,9}})\r\n{_END}".encode()
).match
"""Finds the head of a message. The groups are the length of the body and the signature, which may be missing."""

match_confirmation = re.compile(
    rf"HTTP/1\.1 200 OK\r\nContent-Type: {_TYPE}\r\nAccept-Encoding: {CODING}\r\n"
    rf"Content-Length: ([0-9]{{1,9}})\r\nDate: [^\r\n]+\r\n{_END}".encode()
).match
"""Finds the head of a confirmation. The groups are the same."""


@lru_cache(maxsize=256)  # most pushes have one of a few lengths
def encode_head(address: Address, length: int, coding: str = "") -> bytes:
    """Returns the head of a message."""
    lines = [f"POST {EXCHANGE_PATH} HTTP/1.1", f"Host: {address}", f"Content-Type: {CONTENT_TYPE}"]
    lines += [f"Accept-Encoding: {CODING}", f"Content-Length: {length}"]
    if coding:
        lines.append(f"Content-Encoding: {coding}")
    return "\r\n".join((*lines, "", "")).encode()


def add_signature(head: bytes, signature: str) -> bytes:
    """Returns the head of a message or its answer, with the signature."""
    return b"%b%b: %b\r\n\r\n" % (head[:-2], SIGNATURE_HEADER.encode(), signature.encode())
