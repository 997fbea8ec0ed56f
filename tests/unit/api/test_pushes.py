"""The short way for pushes at the peer port. All that it doesn't take gets the same answer as elsewhere."""

import socket
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

import pytest

from gossip.address import Address
from gossip.api.pushes import PushConnection
from gossip.api.routes import PEER_ROUTES
from gossip.security.signing import Signer
from gossip.store.entry import Entry
from gossip.sync.wire import codec
from gossip.sync.wire.http_heads import add_signature, encode_head, match_confirmation, match_request
from gossip.sync.wire.messages import NO_RELAY, NotAuthenticated
from gossip.sync.wire.transport import Transport
from tests.support.fakes import NOON, TinyServer, make_anti_entropy, make_store, request_of
from tests.unit.api.api import Api
from tests.unit.http.serving import connect, serving

PEER = make_anti_entropy(make_store(2))


def make_signer() -> Signer:
    return Signer(lambda: (b"a secret of 25 bytes here",), "test")


def push(*keys: bytes) -> bytes:
    """Returns a push of a node that says the same about itself each time."""
    message = PEER.push_message(deque())
    message.entries, message.relay_to = [(key, Entry(NOON, 2, b"v")) for key in keys], NO_RELAY
    return codec.encode(message)


def request(body: bytes, signer: Signer | None = None, signed: bytes | None = None) -> bytes:
    """Returns a push as a node sends it. `signed` is another body that the signature is for."""
    head = encode_head(Address("localhost", 1), len(body))
    if signer:
        head = add_signature(head, signer.sign_request("POST", "/exchange", "", signed or body)[1])
    return head + body


@contextmanager
def peer_port(signer: Signer | None = None) -> Iterator[tuple[Api, socket.socket]]:
    """A node that knows the sender already, and a connection to it."""
    api = Api(PEER_ROUTES, signer=signer)
    api.services.gossiper.last_exchange = 990.0
    endpoint = api.route(request_of(b"POST /exchange HTTP/1.1\r\nHost: x\r\n\r\n").head)
    with serving(endpoint, connection_class=partial(PushConnection, api.services)) as server, connect(server) as client:
        client.sendall(request(push(b"first"), signer))
        assert client.recv(1000).startswith(b"HTTP/1.1 200 ")
        yield api, client


@pytest.mark.parametrize("signer", [None, make_signer()], ids=["plain", "signed"])
def test_push_is_merged_and_confirmed(signer: Signer | None) -> None:
    with peer_port(signer) as (api, client):
        for key in (b"a", b"b"):
            client.sendall(request(push(key), signer))
            assert match_confirmation(client.recv(1000)), "a sender should find this head at once"
            assert api.store.get_stored(key) == Entry(NOON, 2, b"v")
        assert api.services.metrics.entries_received.total == 3


@pytest.mark.parametrize("signer", [None, make_signer()], ids=["plain", "signed"])
def test_answer_is_valid_for_the_sender(signer: Signer | None) -> None:
    with peer_port(signer) as (api, client):
        transport = Transport(1000, signer=signer)
        for key in (b"a", b"b"):
            answer = transport.post(Address(*client.getpeername()), push(key), 10, quick=True)
            assert codec.decode(answer).sender.node_id == api.store.node_id


def test_head_of_a_message_is_found_at_once() -> None:
    heads = []

    def act(connection: socket.socket) -> None:
        heads.append(match_request(connection.recv(1000)))
        connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    for signer in (None, make_signer()):
        with TinyServer(act) as peer, suppress(NotAuthenticated):
            Transport(1000, signer=signer).post(peer.address, b"message", 10, quick=True)
    assert [head and head[1] for head in heads] == [b"7", b"7"]


def test_pushes_that_arrive_in_pieces_or_together_are_answered() -> None:
    with peer_port() as (api, client):
        whole = request(push(b"a")) + request(push(b"b")) + request(push(b"c"))
        received = b""
        for piece in (whole[:30], whole[30:200], whole[200:]):
            client.sendall(piece)
        while received.count(b"HTTP/1.1 200 ") < 3:
            received += client.recv(1000)
        assert [api.store.get_stored(key) is not None for key in (b"a", b"b", b"c")] == [True] * 3


def test_malformed_push_is_refused() -> None:
    with peer_port() as (api, client):
        client.sendall(request(push(b"key").replace(b"key", b"\xff\xff\xff")))
        assert b" 400 " in client.recv(1000)
        assert api.services.faults.counts == {"malformed message": 1}


def test_push_without_a_valid_signature_is_refused() -> None:
    signer = make_signer()
    with peer_port(signer) as (api, client):
        replayed = request(push(b"first"), signer)
        for raw, sentence in (
            (request(push(b"a")), b"no valid Gossip-Proof header"),
            (request(push(b"a"), Signer(lambda: (b"another secret of 30 bytes now",), "test")), b"another secret"),
            (request(push(b"a"), signer, signed=push(b"b")), b"does not match the body"),
            (replayed, b"HTTP/1.1 200 "),
            (replayed, b"sent before"),
        ):
            client.sendall(raw)
            assert sentence in client.recv(1000)
        assert api.store.get_stored(b"a") is None
