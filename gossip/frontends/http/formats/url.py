"""Decodes the path and the query of a request into keys and texts. `parameters.py` gives the texts their meaning."""

import re
from typing import NamedTuple
from urllib.parse import unquote_to_bytes

from gossip.input.validation import KEY_PROBLEMS
from gossip.keyspace.keys import InvalidKey, check_key
from gossip.net.http.response import HttpError

_PERCENT = ord("%")
"""The percent sign as an integer, for which `in` searches bytes several times as fast as for `b"%"`."""

_BAD_PERCENT = re.compile(rb"%(?![0-9A-Fa-f]{2})")


class Query(NamedTuple):
    """A parsed query string: the keys that it names, and its other parameters."""

    keys: tuple[bytes, ...]
    """All values of `k`, in order."""
    parameters: dict[str, str]
    """The decoded values by name. A repeated name has its last value."""


def parse_query(query: bytes) -> Query:
    """Parses a query string. Raises HttpError 422 for an invalid key, but not for other parameters."""
    keys: list[bytes] = []
    others: dict[str, str] = {}
    for parameter in query.split(b"&"):
        name, _, value = parameter.partition(b"=")
        if name == b"k" or (_PERCENT in name and unquote_to_bytes(name) == b"k"):
            keys.append(parse_path_key(value.replace(b"+", b" ")))
        elif name:
            others[decode(name)] = decode(value)
    return Query(tuple(keys), others)


def parse_path_key(text: bytes) -> bytes:
    """Returns the key for the percent-encoded `text` from a URL. Raises HttpError 422 if the key is invalid."""
    if _PERCENT in text:
        if _BAD_PERCENT.search(text):
            raise HttpError(422, "a key has a % without two hexadecimal digits after it; write % itself as %25")
        text = unquote_to_bytes(text)
    try:
        check_key(text)
    except InvalidKey as error:
        raise key_error(error) from None
    return text


def key_error(error: InvalidKey) -> HttpError:
    """Returns the HTTP error for an invalid key."""
    return HttpError(422, KEY_PROBLEMS[error.problem])


def without_slash(path: str) -> str:
    """Returns the advice for a request that has put a slash after a route's `path`."""
    return f"write {path} without the slash at its end"


def all_values(query: bytes, name: str) -> tuple[str, ...]:
    """Returns the decoded values of all parameters in a query that are called `name`, in order."""
    parameters = (parameter.partition(b"=") for parameter in query.split(b"&"))
    return tuple(decode(value) for encoded, _, value in parameters if decode(encoded) == name)


def decode(encoded: bytes) -> str:
    """Returns a name or a value of a query as text."""
    encoded = encoded.replace(b"+", b" ")
    return (unquote_to_bytes(encoded) if _PERCENT in encoded else encoded).decode(errors="replace")
