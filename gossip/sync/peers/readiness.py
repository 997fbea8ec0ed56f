"""Asks a peer's readiness endpoint whether the peer has a map. The endpoint needs neither a secret nor a certificate,
so it also answers a node that the peer refuses."""

import time
from contextlib import suppress

from gossip.address import Address
from gossip.sync.wire.dialer import Dialer
from gossip.sync.wire.http_heads import MAX_ERROR_BYTES
from gossip.sync.wire.messages import PeerFault
from gossip.sync.wire.pool import PeerConnection

STOPPING = "this node is stopping"
"""The text of a stopping node's 503. Such a node is unready, but still has its map. All releases send this text."""

COPIED = "this node has copied the map"
"""How the text of the 503 begins while a new node has the map, but still joins its peers."""

_TIMEOUT_SECONDS = 0.5


def is_starting(peer: Address, health_port: int) -> bool:
    """Returns whether the node at `peer` says that it has not copied a map yet; False if it can't be asked.

    A node with TLS answers on `health_port`, and other nodes on their peer port. Blocks for about a second at most.
    """
    for address in (peer, peer._replace(port=health_port)):
        with suppress(PeerFault, OSError, ValueError):
            status, text = _ask(address)
            return status == 503 and not text.startswith((STOPPING, COPIED))
    return False


def _ask(address: Address) -> tuple[int, str]:
    """Returns the status and the text of the readiness endpoint. Raises PeerFault, OSError or ValueError."""
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    request = f"GET /readyz HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n".encode()
    connection = PeerConnection(address, Dialer().connect(address, _TIMEOUT_SECONDS))
    try:
        head, body = connection.request(request, deadline, MAX_ERROR_BYTES)
    finally:
        connection.close()
    return head.status, body.decode(errors="replace")
