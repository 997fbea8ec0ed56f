"""A connection to the peer port, with a fast path for plain pushes.

Each write of a cluster arrives at every other node as a push, and usually wakes an idle process whose CPU caches are
cold. Each step of a general HTTP request is then several times as dear as under load.

Invariant: the fast path refuses nothing. It acks an unsigned push from an admitted host, if `Receiver` has accepted the
same metadata before. All other input, valid or not, goes to `gossip.frontends.peer.exchange`.
"""

import socket
from functools import lru_cache
from typing import Any

from gossip.clock import MICROS, wall_micros
from gossip.frontends.http.services import ApiServices
from gossip.frontends.peer.exchange import ACCEPTED_CODING
from gossip.net.http.connection import Connection, HttpHost
from gossip.net.http.response import Response, encode_head
from gossip.sync.wire.codec import CONTENT_TYPE
from gossip.sync.wire.http_heads import match_plain_head
from gossip.sync.wire.messages import SMALL_MESSAGE_BYTES, PeerFault


class PeerPortConnection(Connection):
    """Acks a plain push straight from the received bytes, and serves other requests like any HTTP connection."""

    def __init__(self, services: ApiServices, client: socket.socket, address: Any, server: HttpHost) -> None:
        super().__init__(client, address, server)
        self._services = services

    def _serve_fast_path(self, received: bytes) -> bytes:
        services, head = self._services, match_plain_head(received)
        if not head or services.signer or self.partial or self.server.stopping:
            return super()._serve_fast_path(received)
        claim, length = head.groups(b"")
        push, source = received[head.end() :], self.reader.client_ip
        host = services.admission.known_host(source, claim.decode()) if services.admission else source
        is_one_small_message = len(push) == int(length) <= SMALL_MESSAGE_BYTES
        try:
            ack = services.receiver.ack_known_push(push, host) if host and is_one_small_message else None
        except PeerFault:
            ack = None
        if not ack:
            return super()._serve_fast_path(received)
        services.metrics.bytes_received.add(len(push))
        services.metrics.bytes_sent.add(len(ack))
        response = _ack_response(ack, wall_micros() // MICROS)
        self._unsent.append(response)
        self._unsent_bytes += len(response)
        return b""


@lru_cache(maxsize=4)
def _ack_response(ack: bytes, _unix_seconds: int) -> bytes:
    """Returns the HTTP response with an ack. The time is part of the cache key, because of the Date header."""
    return encode_head(Response(200, (), CONTENT_TYPE, ACCEPTED_CODING), len(ack)) + ack
