"""The server side of TLS: the handshake, and a worker thread for each connection."""

import ssl
import time
from abc import abstractmethod
from collections.abc import Callable
from typing import NamedTuple

from gossip.net.connection import RECEIVE_BYTES, ClientConnection
from gossip.net.errors import ClientGone
from gossip.net.limits import Limits


class TlsConnection(ClientConnection):
    """A connection whose protocol can also run over TLS."""

    @property
    @abstractmethod
    def client_ip(self) -> str:
        """The IP address of the client, for the log."""

    @abstractmethod
    def serve_decrypted(self, received: bytes, ends_at: float) -> None:
        """Answers requests, starting with the decrypted bytes in `received` and reading more as needed.

        Blocks until `ends_at` (monotonic seconds) at the latest.
        """


class ServerTls(NamedTuple):
    """A server's TLS configuration, and the loop that serves one TLS connection.

    Each TLS connection keeps a worker thread from its handshake to its end, because the TLS layer may hold received
    bytes that no poller sees. That suits a few connections that are rarely idle.

    A certificate is only checked in the handshake, so each connection ends after `Limits.tls_seconds`.
    """

    context: Callable[[], ssl.SSLContext]
    """Returns the TLS context for the next connection. Certificates may change while the node runs."""
    failed: Callable[[str], None]
    """Callback that receives an error message for each failed TLS handshake."""

    def serve(self, connection: TlsConnection, limits: Limits) -> None:
        """Performs the TLS handshake, then serves requests until the connection ends. Blocks. Raises OSError."""
        client = connection.socket
        assert isinstance(client, ssl.SSLSocket)
        ends_at = time.monotonic() + limits.tls_seconds
        client.settimeout(limits.handshake_seconds)
        client_ip = connection.client_ip  # a failed handshake may leave the socket without its address
        try:
            client.do_handshake()
        except OSError as error:
            self.failed(f"TLS handshake with {client_ip} failed: {error}")
            if isinstance(error, ssl.SSLError):  # the client should be able to read the TLS alert that it was sent
                _linger(connection, limits.drain_seconds)
            raise
        while not connection.lingering:
            left = ends_at - time.monotonic()
            if left <= 0:
                return
            client.settimeout(min(limits.idle_seconds, left))
            received = client.recv(RECEIVE_BYTES)
            if not received:
                raise ClientGone
            connection.serve_decrypted(received, ends_at)
        _linger(connection, limits.drain_seconds)


def _linger(connection: ClientConnection, seconds: float) -> None:
    """Performs a blocking lingering close: stops sending, then discards raw input until EOF or for `seconds`."""
    connection.linger()
    deadline = time.monotonic() + seconds
    while (left := deadline - time.monotonic()) > 0:
        connection.socket.settimeout(left)
        if not connection.discard_input():
            return
