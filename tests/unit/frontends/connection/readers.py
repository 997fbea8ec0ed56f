"""Clients that read large values slowly, over Redis or memcached."""

import socket
from contextlib import ExitStack

from tests.support.resp import encode
from tests.unit.frontends.redis.serving import Redis

MIB = 2**20
VALUE = b"v" * 100_000
SMALL_LIMIT = {"max_reply_bytes": 2 * MIB}
"""Port options that limit all clients together to 5 MiB of queued replies, and to 12 MiB of memory."""


def set_and_get(port: type, number: int) -> bytes:
    if port is Redis:
        return encode("SET", number, VALUE) + encode("GET", number)
    return b"set %d 0 0 %d\r\n%b\r\nget %d\r\n" % (number, len(VALUE), VALUE, number)


def slow_reader(port: Redis, stack: ExitStack) -> socket.socket:
    client = stack.enter_context(socket.socket())
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    client.settimeout(30)
    client.connect(("127.0.0.1", port.server.port))
    return client
