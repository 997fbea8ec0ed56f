"""Binds one port number on several local addresses, with one server per address."""

import errno
import socket
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from gossip.net.limits import MemoryBudgets
from gossip.net.listener import Listener
from gossip.parsing.address import ALL_INTERFACES


class PortUnavailable(Exception):
    """A port cannot be opened; the text says which one, and why."""

    def __init__(self, name: str, port: int, problem: str) -> None:
        super().__init__(f"{name} {port} {problem}")
        self.name = name
        """The port's setting, such as `CLIENT_PORT`."""
        self.port = port
        self.problem = problem


type MakeServer[S: Listener] = Callable[..., S]
"""Makes a server, given a host, a port and the keyword argument `memory_budgets`. Raises OSError."""

_NO_SUCH_ADDRESS = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)

_BIND_REFUSES_OVERLAP = sys.platform == "linux"
"""Whether `bind` fails if another server has the port at an overlapping address, such as 0.0.0.0 for 127.0.0.1. macOS
and Windows let both listen, and give the connections to the more specific address. Without SO_REUSEADDR, macOS would
refuse, but also for a while after each stop of a node."""

_LOOPBACKS = {ALL_INTERFACES: ("127.0.0.1", "::1"), "0.0.0.0": ("127.0.0.1",)}  # noqa: S104
"""The addresses at which to look for another server, for each wildcard address."""

_PROBE_SECONDS = 0.05
"""Time limit for a connection to this machine. The kernel accepts one at once, but Windows takes 2 s to refuse."""


def open_servers[S: Listener](
    hosts: Sequence[str],
    port: int,
    make: MakeServer[S],
    lenient: bool = False,
    fallback: int | None = None,
    name: str = "port",
    memory_budgets: MemoryBudgets | None = None,
) -> list[S]:
    """Returns a server for each host, all on one port and with one memory budget. Port 0 means any free port.

    `lenient` skips hosts after the first if this machine does not have the address. `fallback` is the port to use if
    the process lacks the rights for `port`. `memory_budgets` are those of another port, to share them. Raises
    PortUnavailable, whose text calls the port by its `name`.
    """
    try:
        return _open_all(hosts, port, make, lenient, memory_budgets)
    except OSError as error:
        if isinstance(error, PermissionError) and fallback is not None:
            return open_servers(hosts, fallback, make, lenient, name=name, memory_budgets=memory_budgets)
        reason = error.strerror or error
        raise PortUnavailable(name, port, f"cannot be opened at {' and '.join(hosts)} ({reason})") from error


def _open_all[S: Listener](
    hosts: Sequence[str],
    port: int,
    make: MakeServer[S],
    lenient: bool,
    budgets: MemoryBudgets | None,
    attempts: int = 10,
) -> list[S]:
    servers: list[S] = []
    for host in hosts:
        try:
            servers.append(_open(host, servers[0].port if servers else port, partial(make, memory_budgets=budgets)))
            budgets = servers[0].memory_budgets
        except OSError as error:
            if lenient and servers and error.errno in _NO_SUCH_ADDRESS:
                continue
            for server in servers:
                server.server_close()
            # A port that the OS picked as free on the first bind address may be in use on the next address.
            if port == 0 and servers and error.errno == errno.EADDRINUSE and attempts > 1:
                return _open_all(hosts, port, make, lenient, budgets, attempts - 1)
            raise
    return servers


def _open[S: Listener](host: str, port: int, make: Callable[[str, int], S]) -> S:
    try:
        return _open_unless_served(host, port, make)
    except OSError as error:
        if host == ALL_INTERFACES and error.errno in _NO_SUCH_ADDRESS:  # a machine without IPv6
            return _open_unless_served("0.0.0.0", port, make)  # noqa: S104
        raise


def _open_unless_served[S: Listener](host: str, port: int, make: Callable[[str, int], S]) -> S:
    is_served = not _BIND_REFUSES_OVERLAP and port != 0 and is_listening(host, port)
    # Bind in any case, so that other errors come first, as on Linux: a forbidden port leads to the fallback.
    server = make(host, port)
    if is_served:
        server.server_close()
        raise OSError(errno.EADDRINUSE, "Address already in use")
    return server


def is_listening(host: str, port: int) -> bool:
    """Returns whether a server accepts connections at this address, or for a wildcard address, on loopback."""
    for address in _LOOPBACKS.get(host, (host,)):
        # Binding the source to `address` fails unless it is local, so the probe stays on this machine.
        with suppress(OSError), socket.create_connection((address, port), _PROBE_SECONDS, (address, 0)):
            return True
    return False
