"""TLS connections to the peer port end after a while, so that the client's certificate is checked again."""

import socket
import ssl
import time
from pathlib import Path

from tests.support.authority import Authority
from tests.support.nodes import RunningNode, wait_until

REQUEST = b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"


def connect(node: RunningNode, authority: Authority) -> ssl.SSLSocket:
    """Returns a TLS connection with a client certificate from the given authority. The node's certificate is not
    checked.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(authority.path("tls.crt"), authority.path("tls.key"))
    return context.wrap_socket(socket.create_connection(("127.0.0.1", node.peer_port), timeout=10))


def is_served(connection: ssl.SSLSocket) -> bool:
    try:
        connection.sendall(REQUEST)
        return connection.recv(1000).startswith(b"HTTP/1.1 200 OK\r\n")
    except OSError:
        return False


def test_busy_connection_ends_soon_after_its_authority_is_removed(tmp_path: Path) -> None:
    removed, trusted = Authority(tmp_path / "removed"), Authority(tmp_path / "trusted")
    removed.issue()
    trusted.issue()
    both = tmp_path / "both.crt"
    both.write_text(Path(removed.path("ca.crt")).read_text() + Path(trusted.path("ca.crt")).read_text())
    flags = [*trusted.flags()[:2], f"--peer-tls-ca={both}"]
    with RunningNode("--health-port=0", *flags) as node, connect(node, removed) as connection:
        assert is_served(connection)
        both.write_text(Path(trusted.path("ca.crt")).read_text())
        start = time.monotonic()
        wait_until(lambda: not is_served(connection), seconds=60, what="the end of the connection")
        assert time.monotonic() - start < 20, "the limit is 10 s, and the machine may be slow"
        with connect(node, removed) as again:
            assert not is_served(again)
        with connect(node, trusted) as other:
            assert is_served(other)
