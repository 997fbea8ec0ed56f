"""Picks ports for local nodes that must know each other's addresses before they start."""

import random
import socket

_PORTS = range(20_000, 30_000)
"""These ports are below the ephemeral range, so that no outgoing connection takes one before its node has started."""


def free_ports(count: int) -> list[int]:
    """Returns `count` random loopback ports that are free at this moment."""
    found: list[int] = []
    for port in random.sample(_PORTS, len(_PORTS)):
        if len(found) == count:
            break
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        found.append(port)
    return found
