"""The peer port's short way for the usual pushes, of which hundreds may arrive each second.

They are small and say nothing new but their entries. Their heads differ only in the length and the signature. So the
event loop takes them from what it has received and answers, without the steps that other requests need. All other
messages, also those with any fault, go the usual way (see `gossip.api.exchange`).
"""

import socket
from functools import lru_cache, partial
from typing import Any

from gossip.api.exchange import ACCEPTED_CODING
from gossip.api.services import ApiServices
from gossip.clock import MICROS, wall_micros
from gossip.http.connection import Connection
from gossip.http.response import Response, encode_head
from gossip.http.server import HttpServer
from gossip.security.signing import Challenge, SignatureError
from gossip.sync.wire import codec
from gossip.sync.wire.http_heads import EXCHANGE_PATH, add_signature, match_request
from gossip.sync.wire.messages import SMALL_MESSAGE_BYTES, PeerFault


class PushConnection(Connection):
    """A peer's connection."""

    def __init__(self, services: ApiServices, client: socket.socket, address: Any, server: HttpServer) -> None:
        super().__init__(client, address, server)
        self._receiver = services.receiver
        self._metrics = services.metrics
        self._signer = services.signer

    def _serve_at_once(self, received: bytes) -> bytes:
        head = match_request(received)
        if not head or len(received) - head.end() != int(head[1]) or int(head[1]) > SMALL_MESSAGE_BYTES:
            return super()._serve_at_once(received)
        message, verify = received[head.end() :], None
        if self._signer:
            signature = (head[2] or b"").decode("latin-1")
            verify = partial(self._signer.verify_request, "POST", EXCHANGE_PATH, "", signature, message)
        try:
            answer = self._receiver.confirm(message, self.reader.client_ip, verify)
        except (PeerFault, SignatureError):
            answer = b""
        if not answer:
            return super()._serve_at_once(received)
        answer_head = _encode_head(len(answer), wall_micros() // MICROS)
        if self._signer:
            challenge = Challenge("POST", EXCHANGE_PATH, *signature.split()[:2])
            answer_head = add_signature(answer_head, self._signer.sign_response(challenge, "", answer))
        response = answer_head + answer
        self._metrics.bytes_received.add(len(message))
        self._metrics.bytes_sent.add(len(answer))
        self._unsent.append(response)
        self._unsent_bytes += len(response)
        return b""


@lru_cache(maxsize=8)
def _encode_head(length: int, _second: int) -> bytes:
    """Returns the head of a confirmation, which is the same for a second."""
    return encode_head(Response(200, (), codec.CONTENT_TYPE, ACCEPTED_CODING), length)
