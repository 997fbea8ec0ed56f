"""The handler of the peer port, which recognizes the head that nodes send without the general HTTP parser.

Each write of a cluster arrives at every other node as a push, and usually wakes an idle process whose CPU caches are
cold. Each step of a general HTTP request then takes several times as much CPU as under load.

Invariant: the shortcut makes no checks of its own. It calls `answer_small`, and so does the route for a small message
whose head a proxy has rewritten.
"""

from typing import Any, override

from gossip.frontends.peer.exchange import PeerServices, answer_small
from gossip.net.http.handler import RequestHandler
from gossip.net.http.response import HttpError
from gossip.net.http.server import HttpServer
from gossip.net.wake_ups import defer_wake_ups
from gossip.sync.wire.http_heads import encode_response_head, match_usual_head
from gossip.sync.wire.messages import SMALL_MESSAGE_BYTES


class PeerHandler(RequestHandler):
    """Passes a small message on straight from the received bytes, and serves other requests like any handler."""

    def __init__(self, services: PeerServices, connection: Any, address: Any, server: HttpServer) -> None:
        self._services = services.for_sender(connection.reader)
        super().__init__(connection, address, server)

    @override
    def serve(self) -> None:
        if self.request.is_ending or not self._serve_usual_message():
            super().serve()

    def _serve_usual_message(self) -> bool:
        """Answers a small message that has arrived whole. Returns False, and has changed nothing, for any other."""
        connection, reader = self.request, self.request.reader
        received = reader.peek()
        if not (head := match_usual_head(received)):
            return False
        claim, length, signature = head.groups(b"")
        body = received[head.end() : head.end() + int(length)]
        if not 0 < len(body) == int(length) <= SMALL_MESSAGE_BYTES:
            return False
        defer_wake_ups()
        self.server.before_serving()
        try:
            answered = answer_small(self._services, reader.client_ip, claim.decode(), signature.decode() or None, body)
        except HttpError as error:
            connection.send_response(error.response)
        else:
            if answered is None:
                return False
            answer, proof = answered
            connection.send(encode_response_head(len(answer), proof) + answer)
        reader.skip(head.end() + len(body))
        return True
