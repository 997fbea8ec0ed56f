"""Recognizes HTTP requests that reach the Redis or memcached port, a cross-protocol attack."""

import re

_ANY_REQUEST_LINE = re.compile(rb"[A-Z]+ .*HTTP/[0-9.]+", re.DOTALL)


def is_request_line(line: bytes | bytearray) -> bool:
    """Whether a line that reached a port for another protocol is that of an HTTP request.

    A browser lets any web page send requests to local ports, and commands of other protocols in their bodies.
    """
    return _ANY_REQUEST_LINE.fullmatch(line) is not None
