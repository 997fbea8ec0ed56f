"""A TLS socket that fails spoils no other socket of its thread."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from gossip.cli.redis_import.connection import _tls_context
from gossip.cli.redis_import.url import parse_url
from gossip.config.settings import load_settings
from gossip.security.credentials import load_credentials
from tests.support.authority import Authority


@pytest.mark.parametrize("user", ["links and the pool", "workers", "import"])
def test_socket_only_blocks_after_a_write_to_another_has_failed(user, tmp_path):
    def connect():
        """Returns the user's end of a new connection, and the other end."""
        near, far = socket.socketpair()
        accepting = pool.submit(certificates.server().wrap_socket, far, server_side=True)
        ends = [stack.enter_context(end) for end in (client.wrap_socket(near), accepting.result())]
        return ends[::-1] if user == "workers" else ends

    authority = Authority(tmp_path)
    authority.issue()
    cert, key, ca = map(authority.path, ("tls.crt", "tls.key", "ca.crt"))
    settings = load_settings({}, {"PEER_TLS_CERT": cert, "PEER_TLS_KEY": key, "PEER_TLS_CA": ca})
    certificates = load_credentials(settings).certificates
    url = f"rediss://localhost?ssl_cert_reqs=none&ssl_certfile={cert}&ssl_keyfile={key}"
    client = _tls_context(parse_url(url, {}).tls) if user == "import" else certificates.client()
    with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
        (healthy, _), (broken, killed) = connect(), connect()
        killed.close()
        with pytest.raises((BrokenPipeError, ssl.SSLEOFError)):
            broken.sendall(b"lost")
        healthy.setblocking(False)
        with pytest.raises(ssl.SSLWantReadError):
            healthy.recv(1)
        with pytest.raises(ssl.SSLWantWriteError):
            healthy.sendall(bytes(2**24))
