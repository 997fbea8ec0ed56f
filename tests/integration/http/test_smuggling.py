"""Request smuggling at both ports of a running node. The parser's unit tests have all malformed requests."""

from collections.abc import Iterator

import pytest

from tests.support.fakes import receive_all
from tests.support.nodes import RunningNode
from tests.support.sockets import connect, statuses, talk

SMUGGLED = b"PUT /map?k=smuggled HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n1"


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode() as running:
        running.put("a", b"1")
        yield running
        assert running.get("smuggled") is None, "bytes after a refused request are no request"
        assert "Traceback" not in running.log


def post(headers: bytes, body: bytes = b"") -> bytes:
    return b"POST /exchange HTTP/1.1\r\nHost: localhost\r\n" + headers + b"\r\n" + body


AMBIGUOUS = {
    "2.2 a bare LF ends a line": (b"GET /map?k=a HTTP/1.1\nHost: localhost\n\n", 400),
    "2.3 HTTP/2": (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 505),
    "3 an endless target": (b"GET /map?k=" + b"x" * 20_000, 414),
    "3.2 two hosts": (b"GET /map?k=a HTTP/1.1\r\nHost: localhost\r\nHost: y\r\n\r\n", 400),
    "5 a large header": (b"GET /map?k=a HTTP/1.1\r\nHost: localhost\r\nA: " + b"b" * 16_384 + b"\r\n\r\n", 431),
    "5.2 a folded header": (b"GET /map?k=a HTTP/1.1\r\nHost: localhost\r\nA: b\r\n c\r\n\r\n", 400),
    "6.1 coding and length": (post(b"Transfer-Encoding: chunked\r\nContent-Length: 1\r\n", b"0\r\n\r\n"), 400),
    "6.3 two lengths": (post(b"Content-Length: 1\r\nContent-Length: 2\r\n", b"1"), 400),
    "7.1 a chunk longer than its size": (post(b"Transfer-Encoding: chunked\r\n", b"1\r\n12\r\n0\r\n\r\n"), 400),
    "7.1.2 a request among the trailers": (post(b"Transfer-Encoding: chunked\r\n", b"0\r\n" + SMUGGLED), 400),
    "TLS": (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(range(64)) + b"\r\n\r\n", 400),
}


@pytest.mark.parametrize("port", ["client_port", "peer_port"])
@pytest.mark.parametrize(("raw", "status"), AMBIGUOUS.values(), ids=AMBIGUOUS.keys())
def test_ambiguous_request_is_refused_and_ends_the_connection(
    node: RunningNode, port: str, raw: bytes, status: int
) -> None:
    if port == "client_port":
        raw = raw.replace(b"POST /exchange", b"PUT /map?k=b")
    responses = talk(getattr(node, port), raw + SMUGGLED)
    assert statuses(responses) == [status]
    assert b"\r\nConnection: close\r\n" in responses


def test_9_3_2_pipelined_requests_are_answered_in_order_however_they_are_split(node: RunningNode) -> None:
    raw = b"".join(
        b"PUT /map?k=p HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n%d"
        b"GET /map?k=p HTTP/1.1\r\nHost: localhost\r\n%b\r\n" % (turn, b"Connection: close\r\n" if turn == 2 else b"")
        for turn in range(3)
    )
    for at in range(1, len(raw), 3):
        with connect(node.client_port) as client:
            client.sendall(raw[:at])
            client.sendall(raw[at:])
            lines = receive_all(client).splitlines()
        assert [line for line in lines if line.startswith(b"p=")] == [b"p=0", b"p=1", b"p=2"]
