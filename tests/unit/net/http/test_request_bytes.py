"""Arbitrary bytes from clients give requests or HttpErrors, never another exception."""

from collections.abc import Callable

from hypothesis import given
from hypothesis import strategies as st

from gossip.frontends.http.formats.url import parse_query
from gossip.net.http.parser import parse_head
from gossip.net.http.response import HttpError
from gossip.net.limits import Limits
from tests.unit.fuzz_targets import read_requests

tokens = st.sampled_from(
    [b"GET", b"PUT", b" ", b" ", b"/", b"/map?k=a", b"*", b"http://h/p", b"HTTP/1.1", b"HTTP/1.0", b"HTTP/2.0", b"\r\n",
     b"\r\n", b"\r\n\r\n", b"\r", b"\n", b"\0", b"\xff", b"Host: x", b"Content-Length: 5", b"Content-Length:",
     b"Transfer-Encoding: chunked", b"Connection: close", b"Expect: 100-continue", b":", b",", b"5", b"\t", b"0"]
)  # fmt: skip
request_like = st.lists(tokens, max_size=16).map(b"".join)
"""Bytes that resemble requests."""

field_lines = st.sampled_from(
    [b"Host: x", b"Content-Length: 5", b"Content-Length: 05", b"Content-Length: 5, 5", b"Transfer-Encoding: chunked",
     b"Connection: close", b"Expect: 100-continue", b"X: \xff", b"X:", b"X : y", b" X: y", b"X"]
)  # fmt: skip
heads = st.builds(
    lambda line, fields: b"\r\n".join((line, *fields, b"", b"")),
    st.sampled_from([b"GET / HTTP/1.1", b"PUT /map?k=%zz HTTP/1.1", b"PUT * HTTP/1.0", b"GET /"]),
    st.lists(field_lines, max_size=6),
)

chunks = st.lists(
    st.sampled_from(
        [
            b"5\r\n",
            b"value\r\n",
            b"0\r\n",
            b"\r\n",
            b"A;x=y\r\n",
            b"-1\r\n",
            b"\n",
            b"ffffffffffffffff\r\n",
            b"5;" + b"x" * 28 + b"\r\n",
            b"5;" + b"x" * 29 + b"\r\n",
        ]
    ),
    max_size=8,
).map(b"".join)


def attempt[T](act: Callable[[], T]) -> T | HttpError:
    """Return the result, or the HttpError that was raised. Any other exception fails the test."""
    try:
        return act()
    except HttpError as error:
        return error


@given(st.binary(max_size=200) | request_like | heads, st.integers(0, 6))
def test_parse_head_only_raises_http_errors(raw: bytes, max_lines: int) -> None:
    head = attempt(lambda: parse_head(raw, Limits(fields=max_lines)))
    if isinstance(head, HttpError):
        assert head.close
        assert head.response.status in (400, 414, 417, 431, 501, 505)
    else:
        assert head.method.isascii()
        assert len(head.headers) <= max_lines
        assert not (head.framing.chunked and head.framing.length is not None)


connections = st.lists(heads | request_like | chunks | st.binary(max_size=40), max_size=5).map(b"".join)


@given(connections)
def test_requests_do_not_depend_on_the_packets_that_they_arrive_in(raw: bytes) -> None:
    read_requests(raw)


@given(
    st.binary(max_size=60) | st.lists(st.sampled_from([b"k", b"=", b"&", b"%", b"%41", b"+", b"\xc3"])).map(b"".join)
)
def test_keys_are_utf8_and_never_empty(query: bytes) -> None:
    keys = attempt(lambda: parse_query(query).keys)
    if isinstance(keys, HttpError):
        assert keys.response.status == 422
    else:
        assert all(key.decode() for key in keys)
