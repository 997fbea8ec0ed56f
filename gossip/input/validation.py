"""Checks the key, the size and the content type of a value that is about to be written."""

import re

from gossip.input.errors import InputTooLarge, InvalidInput
from gossip.keyspace.keys import InvalidKey, KeyProblem, check_key
from gossip.store.entries.entry import MAX_KEY_BYTES, MAX_TYPE_BYTES
from gossip.store.entries.value_types import TYPES_BY_CONTENT_TYPE

KEY_PROBLEMS = {
    KeyProblem.EMPTY: "a key is empty; name it with k=<key>",
    KeyProblem.TOO_LONG: f"a key is too long (limit {MAX_KEY_BYTES} bytes)",
    KeyProblem.INTERNAL: "a key must not begin with U+0000, because nodes use such keys themselves",
    KeyProblem.NOT_UTF8: "a key is not valid UTF-8; encode it as UTF-8, then percent-encode the bytes",
}

CONTENT_TYPE = re.compile(rb"[\x21-\x7e][\x20-\x7e]*")
"""Matches content types of printable ASCII, which are safe in a response header even if they came from a peer."""


def to_key(name: str) -> bytes:
    """Returns the key for a name in JSON or in a folder. Raises InvalidInput unless clients may use that key."""
    key = name.encode(errors="surrogatepass")
    try:
        check_key(key)
    except InvalidKey as error:
        raise InvalidInput(KEY_PROBLEMS[error.problem]) from None
    return key


def check_value_size(key: str, value: bytes, max_value_bytes: int) -> None:
    """Raises InputTooLarge if a value exceeds MAX_VALUE_BYTES."""
    if len(value) > max_value_bytes:
        size = f"{len(value)} bytes (limit {max_value_bytes})"
        raise InputTooLarge(f"the value of {key!r} is too long: {size}; write a shorter one, or raise MAX_VALUE_BYTES")


def check_content_type(content_type: bytes) -> None:
    """Raises InvalidInput if a content type is too long or not printable ASCII."""
    if content_type and not (CONTENT_TYPE.fullmatch(content_type) and len(content_type) <= MAX_TYPE_BYTES):
        raise InvalidInput(
            f"a content type must be printable ASCII, with up to {MAX_TYPE_BYTES} characters, for example text/html"
        )


def refuse_marker(content_type: bytes) -> None:
    """Raises InvalidInput if a content type would mark its value as a collection."""
    if value_type := TYPES_BY_CONTENT_TYPE.get(content_type):
        remedy = f"write {value_type.plural} on the Redis port"
        raise InvalidInput(f"the content type {content_type.decode()} is reserved; {remedy}")
