"""TLS contexts whose sockets fail independently of each other.

OpenSSL keeps one queue of errors per thread. After a failed write, Python (3.14 and 3.15) leaves the system's error in
that queue, and raises it again whenever another TLS socket of the thread would block.
"""

import ssl
from collections.abc import Callable
from typing import Any


def new_context(protocol: int) -> ssl.SSLContext:
    """Returns an `ssl.SSLContext` whose sockets leave no error behind. Use it for each TLS connection."""
    context = ssl.SSLContext(protocol)
    context.sslsocket_class = _IsolatedSocket
    return context


def _clearing_errors(method: Callable[..., Any]) -> Callable[..., Any]:
    def call(socket: ssl.SSLSocket, *arguments: Any, **options: Any) -> Any:
        try:
            return method(socket, *arguments, **options)
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise
        except OSError:
            # `ssl` has no function that clears the queue, but creating a connection object does.
            socket.context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), socket.server_side, socket.server_hostname)
            raise

    return call


class _IsolatedSocket(ssl.SSLSocket):
    # `sendall`, `recv` and `recv_into` call these. A read may write, too, such as an alert.
    do_handshake = _clearing_errors(ssl.SSLSocket.do_handshake)
    read = _clearing_errors(ssl.SSLSocket.read)
    send = _clearing_errors(ssl.SSLSocket.send)
