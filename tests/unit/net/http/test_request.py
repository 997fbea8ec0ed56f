"""Request bodies. Cases are named by the section of RFC 9112 that they are about."""

import tracemalloc
from contextlib import suppress

import pytest

from gossip.net.errors import ClientGone
from gossip.net.http.parser import parse_head
from gossip.net.http.reader import Reader
from gossip.net.http.request import BodyLimit, Request
from gossip.net.http.response import HttpError
from gossip.net.limits import Limits, MemoryBudget
from tests.support.fakes import error_of, next_head, refusal_of, request_of, request_with, socket_with

LIMIT = BodyLimit(20, "that is too large")


def put(body: bytes) -> Request:
    return request_of(b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % len(body) + body)


def body_of(request: Request) -> bytes:
    request.limit = LIMIT
    return request.body


@pytest.mark.parametrize("body", [b"", b"value", b"x" * 20])
def test_body_with_a_length_is_read(body: bytes) -> None:
    request = put(body)
    assert request.has_unread_body is bool(body)
    assert body_of(request) == body
    assert not request.has_unread_body


def test_body_over_the_limit_is_refused_unread() -> None:
    request = put(b"x" * 21)
    assert refusal_of(lambda: body_of(request)) == (413, "that is too large")
    assert request.has_unread_body


def test_body_without_a_length_is_refused() -> None:
    assert refusal_of(lambda: body_of(request_of(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")))[0] == 411


def chunked(body: bytes) -> Request:
    return request_of(b"PUT /map?k=a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n" + body)


CHUNKED = {
    "nothing": (b"0\r\n\r\n", b""),
    "several chunks": (b"3\r\nval\r\n1\r\nu\r\n1\r\ne\r\n0\r\n\r\n", b"value"),
    "hexadecimal sizes": (b"A\r\n0123456789\r\na\r\nabcdefghij\r\n0\r\n\r\n", b"0123456789abcdefghij"),
    "leading zeros": (b"0005\r\nvalue\r\n000\r\n\r\n", b"value"),
    "line breaks within a chunk": (b"4\r\n\r\n\r\n\r\n0\r\n\r\n", b"\r\n\r\n"),
    "7.1.1 extensions": (b'5 ; a=b;c="d"\r\nvalue\r\n0;end\r\n\r\n', b"value"),
    "7.1.2 trailers": (b"5\r\nvalue\r\n0\r\nA: b\r\nC: d\r\n\r\n", b"value"),
}


@pytest.mark.parametrize(("raw", "body"), CHUNKED.values(), ids=CHUNKED.keys())
def test_chunked_body_is_read(raw: bytes, body: bytes) -> None:
    request = chunked(raw)
    assert request.has_unread_body
    assert body_of(request) == body
    assert not request.has_unread_body


BAD_CHUNKS = {
    "no size": b"\r\nvalue\r\n0\r\n\r\n",
    "a size that is not hexadecimal": b"5g\r\nvalue\r\n0\r\n\r\n",
    "a size with a sign": b"+5\r\nvalue\r\n0\r\n\r\n",
    "a negative size": b"-1\r\nvalue\r\n0\r\n\r\n",
    "a size with 0x": b"0x5\r\nvalue\r\n0\r\n\r\n",
    "a size with an underscore": b"1_0\r\nvalue\r\n0\r\n\r\n",
    "a space before the size": b" 5\r\nvalue\r\n0\r\n\r\n",
    "a chunk longer than its size": b"4\r\nvalue\r\n0\r\n\r\n",
    "a chunk shorter than its size": b"6\r\nvalue\r\n0\r\n\r\n",
    "a bare LF after the size": b"5\nvalue\r\n0\r\n\r\n",
    "a control character in an extension": b"5;\0\r\nvalue\r\n0\r\n\r\n",
    "a long extension": b"5;" + b"x" * 2000 + b"\r\nvalue\r\n0\r\n\r\n",
    "a long trailer": b"0\r\nA: " + b"x" * 2000 + b"\r\n\r\n",
    "endless trailers": b"0\r\n" + b"A: bcdefgh\r\n" * 2000 + b"\r\n",
    "7.1.2 a request among the trailers": b"0\r\nGET /map?k=a HTTP/1.1\r\nHost: x\r\n\r\n",
    "7.1.2 a folded trailer": b"0\r\nA: b\r\n c\r\n\r\n",
}


@pytest.mark.parametrize("raw", BAD_CHUNKS.values(), ids=BAD_CHUNKS.keys())
def test_malformed_chunked_body_is_refused_and_ends_the_connection(raw: bytes) -> None:
    error = error_of(lambda: body_of(chunked(raw)))
    assert (error.response.status, error.close) == (400, True)


@pytest.mark.parametrize("raw", [b"5\r\nvalue\r\n10\r\n", b"f" * 900 + b"\r\nvalue\r\n0\r\n\r\n"])
def test_chunk_that_exceeds_the_limit_is_refused_before_it_arrives(raw: bytes) -> None:
    error = error_of(lambda: body_of(chunked(raw)))
    assert (error.response.status, error.close) == (413, True)


@pytest.mark.parametrize("raw", [b"", b"5", b"5\r\nval", b"5\r\nvalue\r\n", b"5\r\nvalue\r\n0\r\n"])
def test_truncated_chunked_body_has_no_value(raw: bytes) -> None:
    with pytest.raises(ClientGone):
        body_of(chunked(raw))


@pytest.mark.parametrize(
    ("length", "received", "expected"), [(5, b"", ["continue"]), (5, b"value", []), (500, b"", []), (0, b"", [])]
)
def test_100_continue_is_sent_only_if_the_body_is_wanted_and_missing(
    length: int, received: bytes, expected: list[str]
) -> None:
    sent: list[str] = []
    head = b"PUT / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n" % length
    reader = Reader(socket_with(head + received), Limits())
    request = Request(parse_head(next_head(reader), Limits()), reader, lambda: sent.append("continue"))
    assert sent == []
    with suppress(ClientGone, HttpError):
        body_of(request)
    assert sent == expected


def test_chunked_body_reserves_only_its_own_size_once_it_is_read() -> None:
    budget = MemoryBudget(2**20)
    reader = Reader(socket_with(b"5\r\nvalue\r\n0\r\n\r\n"), Limits(), budget)
    assert Request(chunked(b"").head, reader, limit=BodyLimit(2**20, "")).body == b"value"
    budget.acquire(2**20 - 5, 0)


def test_body_is_freed_before_its_memory_is_reserved_for_the_response() -> None:
    request = request_with(put(bytes(10**6)).head, bytes(10**6))
    tracemalloc.start()
    try:
        assert request.body
        assert tracemalloc.get_traced_memory()[0] > 10**6
        request.acquire_memory(10**6)
        assert tracemalloc.get_traced_memory()[0] < 10**5
        assert not request.has_unread_body
    finally:
        tracemalloc.stop()
