"""Limits the unsent bytes that the kernel holds for a socket.

Without a limit, Linux buffers up to 4 MiB for each client that reads nothing, and cgroup v2 counts that against the
container's memory limit. Unlike `SO_SNDBUF`, this limit leaves the bytes in flight alone, so it doesn't slow a
distant client.
"""

import socket
import sys
from contextlib import suppress

_OPTION: int | None = 25 if sys.platform == "linux" else getattr(socket, "TCP_NOTSENT_LOWAT", None)
"""TCP_NOTSENT_LOWAT. A Python that was built for old versions of Linux lacks the name."""

SYSTEM_DEFAULT = 0


def limit_unsent_bytes(sock: socket.socket, count: int) -> None:
    """Sets the limit of a socket, if the platform has one. A listening socket passes it on to its connections."""
    if _OPTION is not None:
        with suppress(OSError):  # a sandbox may imitate Linux only in part
            sock.setsockopt(socket.IPPROTO_TCP, _OPTION, count)
