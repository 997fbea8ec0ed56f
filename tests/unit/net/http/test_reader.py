import socket
from collections.abc import Callable

import pytest

from gossip.net.errors import ClientGone
from gossip.net.http.reader import Reader
from gossip.net.http.timed_socket import TimedSocket
from gossip.net.limits import Limits
from tests.support.fake_socket import FakeTimedSocket
from tests.support.fakes import error_of, next_head, refusal_of, socket_with
from tests.support.mentions import Mentions

TIGHT = Limits(head_bytes=100, target_bytes=50, chunk_line_bytes=20, request_seconds=0.1)

HEAD = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"


def reader_of(raw: bytes) -> Reader:
    """Returns a reader whose socket delivers the given bytes at once, and then the end of the stream."""
    return Reader(socket_with(raw), TIGHT)


def reader_of_single_bytes(raw: bytes) -> Reader:
    return Reader(FakeTimedSocket(raw[at : at + 1] for at in range(len(raw))), TIGHT)


def test_head_ends_with_the_empty_line() -> None:
    reader = reader_of(HEAD + bytes(5000))
    assert next_head(reader) == HEAD
    assert reader.read_exactly(5000) == bytes(5000)
    assert reader.read_exactly(0) == b""


def test_bytes_may_arrive_one_by_one() -> None:
    reader = reader_of_single_bytes(b"\r\n" + HEAD + b"body" + b"line\r\n" + HEAD)
    assert next_head(reader) == HEAD
    assert reader.read_exactly(4) == b"body"
    assert reader.read_line() == b"line"
    assert next_head(reader) == HEAD


def test_pipelined_requests_are_read_one_by_one() -> None:
    reader = reader_of(HEAD + HEAD + b"\r\n\r\n" + HEAD)
    assert [next_head(reader) for _ in range(3)] == [HEAD] * 3
    with pytest.raises(ClientGone):
        next_head(reader)


@pytest.mark.parametrize("raw", [b"", b"\r\n", b"GET", HEAD[:-1]])
def test_client_that_disconnects_within_a_head_is_gone(raw: bytes) -> None:
    with pytest.raises(ClientGone):
        next_head(reader_of(raw))


@pytest.mark.parametrize(("raw", "expected"), [(b"\r\n\r\n", False), (b"\r", False), (b"\r\nG", True)])
def test_empty_lines_are_not_a_request(raw: bytes, expected: bool) -> None:
    reader = reader_of(raw)
    reader.receive(deadline=0)
    assert reader.has_request() is expected


@pytest.mark.slow
def test_head_that_does_not_arrive_in_time_is_refused() -> None:
    here, there = socket.socketpair()
    with here, there:
        there.sendall(b"GET")
        error = error_of(lambda: next_head(Reader(TimedSocket(here), TIGHT)))
        assert (error.response.status, error.close) == (408, True)


@pytest.mark.slow
def test_body_that_does_not_arrive_in_time_is_refused() -> None:
    here, there = socket.socketpair()
    with here, there:
        there.sendall(HEAD + b"bod")
        reader = Reader(TimedSocket(here), TIGHT)
        next_head(reader)
        reader.acquire_memory(5)
        assert refusal_of(lambda: reader.read_exactly(4)) == (408, "the body didn't arrive in time; send it faster")


@pytest.mark.parametrize("make", [reader_of, reader_of_single_bytes])
def test_size_of_a_head_is_limited(make: Callable[[bytes], Reader]) -> None:
    def head_of(size: int) -> bytes:
        return HEAD[:-4] + b"x" * (size - len(HEAD)) + b"\r\n\r\n"

    assert next_head(make(head_of(100))) == head_of(100)
    assert refusal_of(lambda: next_head(make(head_of(101)))) == (
        431,
        Mentions("headers are too long", "limit 100 bytes"),
    )
    assert refusal_of(lambda: next_head(make(b"x" * 5000))) == (
        414,
        Mentions("query are too long", "limit 50 bytes"),
    )


@pytest.mark.parametrize(
    "raw", [b"GET / HTTP/1.1\n\n", b"\n", b"GET / HTTP/1.1\r\nA: b\n", b"\x16\x03\x01", b"HELO\r\n"]
)
def test_bytes_that_cannot_become_a_request_are_refused_at_once(raw: bytes) -> None:
    here, there = socket.socketpair()
    with here, there:
        there.sendall(raw)
        assert refusal_of(lambda: next_head(Reader(TimedSocket(here), TIGHT)))[0] == 400


@pytest.mark.parametrize("end", [ClientGone, TimeoutError])
def test_mistake_in_the_last_packet_of_an_unfinished_head_is_named(end) -> None:
    def packets():
        yield from (b"GET / HTTP/1.1\r\n", b"Host: x\n\n")
        raise end

    reader = Reader(FakeTimedSocket(packets()), TIGHT)
    assert refusal_of(lambda: next_head(reader)) == (400, Mentions("bare LF", "CRLF"))


def test_client_that_disconnects_within_a_body_is_gone() -> None:
    with pytest.raises(ClientGone):
        reader_of(b"bod").read_exactly(4)
    with pytest.raises(ClientGone):
        reader_of(b"5").read_line()


@pytest.mark.parametrize("make", [reader_of, reader_of_single_bytes])
def test_lines_of_a_chunked_body_end_with_crlf_and_are_limited(make: Callable[[bytes], Reader]) -> None:
    assert make(b"\r\nmore").read_line() == b""
    assert make(b"5;x=y\r\nmore").read_line() == b"5;x=y"
    assert make(b"x" * 20 + b"\r\n").read_line() == b"x" * 20
    for malformed in (b"x" * 21 + b"\r\n", b"x" * 5000, b"5\n0\r\n", b"5\r0\r\n"):
        assert refusal_of(make(malformed).read_line)[0] == 400
