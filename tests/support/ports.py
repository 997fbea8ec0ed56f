"""Ports for servers that must know their addresses before they start.

Such a port is free only until its server binds it. So each process that runs tests takes its ports from a block of its
own, one after the other. The blocks are below the ephemeral ports, and below those of `gossip.client.ports`.
"""

import itertools
import socket
from collections.abc import Iterator
from contextlib import suppress
from functools import cache

_PORTS, _BLOCK_SIZE = range(12_000, 20_000), 250


def free_ports(count: int) -> list[int]:
    """Returns `count` loopback ports that are free, and that no test in another process gets."""
    _, ports = _own_block()
    found = [*itertools.islice(filter(_is_free, itertools.islice(ports, _BLOCK_SIZE - 1)), count)]
    assert len(found) == count, "too many ports are in use"
    return found


@cache
def _own_block() -> tuple[socket.socket, Iterator[int]]:
    """Claims a block by binding its first port until the process ends. Returns that socket, and the other ports."""
    claim = socket.socket()
    for first in _PORTS[::_BLOCK_SIZE]:
        with suppress(OSError):
            claim.bind(("127.0.0.1", first))
            return claim, itertools.cycle(range(first + 1, first + _BLOCK_SIZE))
    raise AssertionError("too many processes run tests")


def _is_free(port: int) -> bool:
    with socket.socket() as probe, suppress(OSError):
        probe.bind(("127.0.0.1", port))
        return True
    return False
