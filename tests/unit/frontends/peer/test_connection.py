"""The peer port's fast path for plain pushes gives the responses of the general path, and skips none of its checks."""

import re
from collections import deque
from contextlib import contextmanager
from functools import partial

import pytest

from gossip.address import Address
from gossip.frontends.peer.connection import PeerPortConnection
from gossip.frontends.peer.port import PEER_ROUTES
from gossip.net.http.server import HttpServer
from gossip.net.limits import Limits
from gossip.security.signing import Signer
from gossip.sync.peers.admission import PeerAdmission
from gossip.sync.wire import codec
from gossip.sync.wire.http_heads import body_length, encode_head, parse_head
from gossip.sync.wire.messages import NO_RELAY
from tests.support.fakes import make_anti_entropy, make_store
from tests.unit.frontends.http.api import Api
from tests.unit.net.http.serving import connect


class Peer:
    """A peer with a connection to a node's peer port. All its pushes have the same metadata."""

    def __init__(self, connection, claim):
        self._connection, self._claim = connection, claim
        self._store = make_store(2)
        self._anti_entropy = make_anti_entropy(self._store)
        self._received = b""

    def request(self, key):
        self._store.put(key, b"value")
        message = self._anti_entropy.push_message(deque([key]))
        message.relay_to = NO_RELAY
        body = codec.encode(message)
        return encode_head(Address("127.0.0.1", 1), len(body), claim=self._claim) + body

    def send(self, request):
        """Returns the next response, without its Date header."""
        self._connection.sendall(request)
        while not (head := parse_head(self._received)) or len(self._received) < head.size + body_length(head, 1000):
            chunk = self._connection.recv(65536)
            assert chunk, "the node has closed the connection"
            self._received += chunk
        end = head.size + head.body_bytes
        response, self._received = self._received[:end], self._received[end:]
        return re.sub(rb"Date: .*\r\n", b"Date\r\n", response)

    def push(self, key):
        return self.send(self.request(key))


@contextmanager
def known_peer(api, claim=""):
    """Yields a peer whose first push the node has accepted, and the list of paths that are routed from then on."""
    routed = []

    def route(head):
        routed.append(head.path)
        return api.route(head)

    server = HttpServer("127.0.0.1", 0, route, Limits(), connection_class=partial(PeerPortConnection, api.services))
    server.start()
    try:
        with connect(server) as connection:
            peer = Peer(connection, claim)
            peer.first_response = peer.push(b"first")
            routed.clear()
            yield peer, routed
    finally:
        server.stop()


def status(response):
    return int(response[9:12])


@pytest.mark.parametrize("claim", ["", "10.0.0.2 0123abcd", "fd00::2 0123abcd"])
def test_repeated_push_gets_the_same_ack_without_being_routed(claim):
    api = Api(PEER_ROUTES)
    with known_peer(api, claim) as (peer, routed):
        metrics = api.services.metrics
        received, sent = metrics.bytes_received.total, metrics.bytes_sent.total
        assert (status(peer.first_response), peer.push(b"later")) == (200, peer.first_response)
        assert routed == []
    assert api.store.get(b"later").value == b"value"
    assert (metrics.bytes_received.total, metrics.bytes_sent.total) == (2 * received, 2 * sent)


def test_pipelined_pushes_are_acked_each():
    api = Api(PEER_ROUTES)
    with known_peer(api) as (peer, _):
        assert [peer.send(peer.request(b"a") + peer.request(b"b")), peer.send(b"")] == [peer.first_response] * 2
    assert api.store.key_count == 3


def test_repeated_push_with_a_malformed_entry_is_refused():
    api = Api(PEER_ROUTES)
    with known_peer(api) as (peer, _):
        assert status(peer.send(peer.request(b"later").replace(b"later", b"\xff" * 5))) == 400
    assert (api.store.key_count, api.services.faults.counts) == (1, {"malformed message": 1})


def test_repeated_push_from_a_browser_is_refused():
    api = Api(PEER_ROUTES)
    with known_peer(api) as (peer, _):
        request = peer.request(b"later").replace(b"\r\nContent-Type", b"\r\nOrigin: null\r\nContent-Type")
        assert status(peer.send(request)) == 403
    assert api.store.key_count == 1


def test_repeated_push_needs_a_signature_if_the_node_has_a_secret():
    api = Api(PEER_ROUTES)
    with known_peer(api) as (peer, _):
        api.services.signer = Signer(lambda: [b"secret"], "test")
        assert status(peer.push(b"later")) == 401
    assert api.store.key_count == 1


@pytest.mark.parametrize(("listed", "expected", "keys"), [("127.0.0.1", 200, 2), ("127.0.0.2", 503, 1)])
def test_repeated_push_is_accepted_only_from_an_admitted_host(listed, expected, keys):
    api = Api(PEER_ROUTES, peers=[Address(listed, 1)])
    with known_peer(api) as (peer, _):
        api.services.admission = PeerAdmission(api.services.peers, (), "", fetch=lambda address: None)
        assert status(peer.push(b"later")) == expected
    assert api.store.key_count == keys
