"""A connection to the peer port, which recognizes the head that nodes send without the general HTTP parser.

Each write of a cluster arrives at every other node as a push, and usually wakes an idle process whose CPU caches are
cold. Each step of a general HTTP request is then several times as dear as under load.

Invariant: the fast path makes no checks of its own. It calls `answer_small`, and so does the general path for a small
message whose head a proxy has rewritten.
"""

import socket
from typing import Any

from gossip.frontends.peer.exchange import PeerServices, answer_small
from gossip.net.errors import NeedsThread
from gossip.net.http.connection import HttpConnection, HttpHost
from gossip.net.http.response import HttpError
from gossip.sync.wire.http_heads import encode_response_head, match_usual_head
from gossip.sync.wire.messages import SMALL_MESSAGE_BYTES


class PeerPortConnection(HttpConnection):
    """Passes a small message on straight from the received bytes, and serves other requests like any connection."""

    def __init__(self, services: PeerServices, client: socket.socket, address: Any, server: HttpHost) -> None:
        super().__init__(client, address, server)
        self._services = services

    def _serve_fast_path(self, received: bytes) -> bytes:
        head = match_usual_head(received)
        if not head or self.server.stopping:
            return super()._serve_fast_path(received)
        (claim, length, signature), body = head.groups(b""), received[head.end() :]
        if not 0 < len(body) == int(length) <= SMALL_MESSAGE_BYTES:
            return super()._serve_fast_path(received)
        try:
            answer, proof = answer_small(
                self._services, self.reader.client_ip, claim.decode(), signature.decode() or None, body
            )
        except HttpError as error:
            self._send(error.response, None, "")
        except NeedsThread:
            return received  # the general path moves to a worker thread
        else:
            self._unsent += encode_response_head(len(answer), proof), answer
            self._unsent_bytes += len(answer)
        return b""
