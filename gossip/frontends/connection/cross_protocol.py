"""Recognizes HTTP requests that reach the Redis or memcached port, which may be a cross-protocol attack."""

import re

USE_OTHER_PORT = "HTTP clients need CLIENT_PORT, and PEERS must list each node's PEER_PORT"
"""The remedy for an HTTP request at the Redis or memcached port. Nodes speak HTTP to each other, too."""

_ANY_REQUEST_LINE = re.compile(rb"[A-Z]+ .*HTTP/[0-9.]+", re.DOTALL)


def is_request_line(line: bytes | bytearray) -> bool:
    """Whether a line is an HTTP request line, such as `POST / HTTP/1.1`.

    The Redis and memcached ports disconnect on one, because a browser lets any web page send HTTP requests to local
    ports, with Redis or memcached commands in the body.
    """
    return _ANY_REQUEST_LINE.fullmatch(line) is not None
