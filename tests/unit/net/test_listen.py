"""A port that another server uses is refused on macOS and Windows as on Linux, although their `bind` allows it."""

import errno
import platform
import socket
from functools import partial

import pytest

from gossip.frontends.limits import PEER_LIMITS
from gossip.net import listen
from gossip.net.http.server import HttpServer
from gossip.net.listen import PortUnavailable, open_servers
from tests.support.ports import free_ports

LOCALHOST = ("127.0.0.1", "::1")


def bind_like_macos(server: socket.socket) -> None:
    """On Linux, SO_REUSEPORT lets a wildcard and a specific address share a port, as SO_REUSEADDR does on macOS."""
    if platform.system() == "Linux":  # also while `sys.platform` imitates macOS
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)


class ServerOnMacos(HttpServer):
    low_port = None
    """A port that stands for 80, which macOS allows an ordinary user only on all addresses."""

    def server_bind(self) -> None:
        if self.server_address[1] == self.low_port:
            raise PermissionError(errno.EACCES, "Permission denied")
        bind_like_macos(self.socket)
        super().server_bind()


def other_server(host: str, port: int) -> socket.socket:
    """`host` may be "both": IPv4 and IPv6 on one socket, as Node.js and Go listen."""
    try:
        server = socket.socket(socket.AF_INET if "." in host else socket.AF_INET6)
        if server.family == socket.AF_INET6:
            server.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, host != "both")
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("unavoidable: this machine has no ::1")
    bind_like_macos(server)
    server.bind(("::" if host == "both" else host, port))
    server.listen()
    return server


def opened_port(hosts: tuple[str, ...], port: int, fallback: int | None = None) -> int:
    make = partial(ServerOnMacos, route=None, limits=PEER_LIMITS)
    servers = open_servers(hosts, port, make, lenient=True, fallback=fallback, name="REDIS_PORT")
    for server in servers:
        server.server_close()
    return servers[0].port


@pytest.fixture(autouse=True)
def _not_linux(monkeypatch) -> None:
    monkeypatch.setattr(listen, "_BIND_REFUSES_OVERLAP", False)


@pytest.mark.parametrize(
    ("other", "hosts"),
    [
        ("0.0.0.0", LOCALHOST),
        ("::", LOCALHOST),
        ("both", ("127.0.0.1",)),
        ("127.0.0.1", ("0.0.0.0",)),
        ("127.0.0.1", ("::",)),
        ("::1", ("::",)),
        ("0.0.0.0", ("::",)),
    ],
)
def test_port_of_another_server_is_refused(other, hosts) -> None:
    (port,) = free_ports(1)
    with other_server(other, port), pytest.raises(PortUnavailable) as caught:
        opened_port(hosts, port)
    assert str(caught.value) == f"REDIS_PORT {port} cannot be opened at {' and '.join(hosts)} (Address already in use)"
    assert opened_port(hosts, port) == port


@pytest.mark.parametrize(("other", "host"), [("::", "127.0.0.1"), ("::1", "0.0.0.0")])
def test_server_of_the_other_ip_version_is_no_obstacle(other, host) -> None:
    (port,) = free_ports(1)
    with other_server(other, port):
        assert opened_port((host,), port) == port


def test_forbidden_port_falls_back_even_if_it_is_in_use_but_not_to_a_port_in_use(monkeypatch) -> None:
    low, fallback = free_ports(2)
    monkeypatch.setattr(ServerOnMacos, "low_port", low)
    with other_server("0.0.0.0", low):
        assert opened_port(LOCALHOST, low, fallback) == fallback
        with other_server("0.0.0.0", fallback), pytest.raises(PortUnavailable, match=f"{fallback} cannot be opened"):
            opened_port(LOCALHOST, low, fallback)


def test_port_opens_again_while_its_old_connections_linger() -> None:
    make = partial(HttpServer, route=None, limits=PEER_LIMITS)
    (old,) = open_servers(["127.0.0.1"], *free_ports(1), make)
    with socket.create_connection(("127.0.0.1", old.port)):
        old.socket.settimeout(30)
        old.socket.accept()[0].close()  # the side that closes first keeps the port in TIME_WAIT
        old.server_close()
    (new,) = open_servers(["127.0.0.1"], old.port, make)
    new.server_close()
    assert new.port == old.port
