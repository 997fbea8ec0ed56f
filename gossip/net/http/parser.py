"""Parses HTTP request heads (the request line and the headers) according to RFC 9112.

- No ambiguity: a head that could be read in two ways is refused, never guessed at, because such heads are used to
  smuggle requests past proxies.
- No I/O: the parser takes bytes, and returns a `RequestHead` or raises HttpError.
"""

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import NamedTuple, NoReturn

from gossip.net.http.response import HttpError
from gossip.net.limits import Limits

_REQUEST_LINE = re.compile(rb"([!#$%&'*+\-.^_`|~0-9A-Za-z]+) ([\x21\x22\x24-\x7e\x80-\xff]+) HTTP/([0-9])\.([0-9])")
_PARTIAL_LINE = re.compile(rb"\r|[!#$%&'*+\-.^_`|~0-9A-Za-z]+( ([\x21\x22\x24-\x7e\x80-\xff]+( [HTP/0-9.]*\r?)?)?)?")
FIELD_LINE = re.compile(rb"([!#$%&'*+\-.^_`|~0-9A-Za-z]+):([\t\x20-\x7e\x80-\xff]*)")
# The bare-LF pattern starts with the LF and then looks behind, because a search for a fixed byte is 20 times as fast.
BARE_LF = re.compile(rb"\n(?<!\r\n)")
_BARE_CR = re.compile(rb"\r(?!\n)")
# The Host pattern is `uri-host [ ":" port ]` (RFC 3986, section 3.2), with IPv6 zone IDs (RFC 6874).
_HOST = re.compile(
    rb"(\[[0-9A-Fa-f:.]+(%[0-9A-Za-z\-._~%]+)?\]|([0-9A-Za-z\-._~!$&'()*+;=]|%[0-9A-Fa-f]{2})*)(:[0-9]*)?"
)
_AUTHORITY = re.compile(rb"https?://([^/?#]*)", re.IGNORECASE)

_MAX_CACHED_HEADERS_BYTES = 2048
"""Header blocks over this many bytes are parsed without memoization, which bounds the parser's caches to 3 MiB."""


class Framing(NamedTuple):
    """How a request's body is delimited, and whether the connection stays open, according to the request headers."""

    length: int | None
    """The body's length in bytes, if there is a Content-Length."""
    chunked: bool
    keep_alive: bool
    """Whether the client wants to reuse the connection."""
    expects_continue: bool
    """Whether the client waits for `100 Continue` before it sends the body."""


class RequestHead(NamedTuple):
    """A parsed request line with its headers: an HTTP request without the body."""

    method: str
    path: bytes
    """The path of the request target as the client sent it, still percent-encoded."""
    query: bytes
    """The part of the request target after the `?`, still percent-encoded; empty if there is none."""
    minor: int
    """The minor HTTP version: 1 for HTTP/1.1, and 0 for HTTP/1.0."""
    headers: Mapping[bytes, bytes]
    """Header values by lower-case name. The values of a repeated header are joined by commas."""
    framing: Framing


def parse_head(head: bytes, limits: Limits) -> RequestHead:
    """Parses a request line and headers. `head` includes the final empty line. Raises HttpError if it is invalid."""
    line, _, block = head.partition(b"\r\n")
    match = _REQUEST_LINE.fullmatch(line)
    if not match:
        _refuse_line(line)
    method, target, major, minor = match.groups()
    if major != b"1":
        raise HttpError(505, "the HTTP version is not supported; use HTTP/1.1 or HTTP/1.0", close=True)
    if len(target) > limits.target_bytes:
        raise target_too_long(limits, limits.target_bytes, "MAX_TARGET_BYTES")
    minor_version = int(minor)
    headers, framing = _parse_headers(block, minor_version, limits)
    if not target.startswith(b"/") and target != b"*":
        target, headers = _origin_form(target, headers)
    path, _, query = target.partition(b"?")
    return RequestHead(method.decode(), path, query, minor_version, headers, framing)


def check_partial_head(received: bytes) -> None:
    """Raises HttpError if the non-empty bytes `received` cannot be the beginning of a valid request line."""
    line, ended, _ = received.partition(b"\r\n")
    if not (_REQUEST_LINE if ended else _PARTIAL_LINE).fullmatch(line):
        _refuse_line(line)


def target_too_long(limits: Limits, limit: int, setting: str) -> HttpError:
    """Returns the 414 error for a request whose path and query exceed `limit` bytes, the value of `setting`."""
    advice = f"send fewer or shorter keys{limits.setting_hint(setting)}"
    return HttpError(414, f"path and query are too long (limit {limit} bytes); {advice}", close=True)


def _refuse_line(line: bytes) -> NoReturn:
    _refuse_stray_breaks(line)
    _refuse("the request line is not of the form METHOD SP TARGET SP HTTP/1.1")


def _refuse_stray_breaks(lines: bytes) -> None:
    if BARE_LF.search(lines) or _BARE_CR.search(lines):
        _refuse("a line ends with a bare CR or LF; end lines with CRLF")


def _refuse(message: str) -> NoReturn:
    raise HttpError(400, message, close=True)


def _parse_headers(block: bytes, minor: int, limits: Limits) -> tuple[Mapping[bytes, bytes], Framing]:
    """Returns the headers by lower-case name, and the framing that they declare. Raises HttpError.

    `block` is the part of a head after the request line: header lines, each with its CRLF, and the empty line. `minor`
    is the minor HTTP version.
    """
    lines = block[:-4].split(b"\r\n") if len(block) > 2 else []
    if len(lines) > limits.fields:
        _refuse_stray_breaks(block)
        advice = f"send fewer{limits.setting_hint('MAX_FIELDS')}"
        raise HttpError(431, f"too many headers (limit {limits.fields}); {advice}", close=True)
    is_cacheable = len(block) <= _MAX_CACHED_HEADERS_BYTES
    parse_field = _parse_field_cached if is_cacheable else _parse_field
    headers = dict(map(parse_field, lines))
    if len(headers) < len(lines):
        headers = _join_repeated(map(parse_field, lines))
    check_headers = _check_headers_cached if is_cacheable else _check_headers
    return headers, check_headers(
        minor,
        headers.get(b"host"),
        headers.get(b"transfer-encoding"),
        headers.get(b"content-length"),
        headers.get(b"expect", b""),
        headers.get(b"connection", b""),
    )


def _parse_field(line: bytes) -> tuple[bytes, bytes]:
    """Returns the lower-case name and the value of one header line. Raises HttpError 400 if the line is malformed."""
    match = FIELD_LINE.fullmatch(line)
    if not match:
        _refuse_stray_breaks(line)
        _refuse("a header is not of the form NAME: VALUE")
    return match[1].lower(), match[2].strip(b" \t")


def _join_repeated(fields: Iterable[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
    """Returns header values by name, with the values of a repeated header joined by commas (RFC 9110, section 5.3)."""
    headers: dict[bytes, bytes] = {}
    for name, value in fields:
        headers[name] = headers[name] + b"," + value if name in headers else value
    return headers


def _check_headers(
    minor: int, host: bytes | None, coding: bytes | None, length: bytes | None, expect: bytes, connection: bytes
) -> Framing:
    """Validates the headers that HTTP itself depends on, and returns the framing of the request. Raises HttpError.

    The arguments are the minor HTTP version and the values of Host, Transfer-Encoding, Content-Length, Expect and
    Connection. RFC 9112 says where a message ends (section 6.3), and whether the connection stays open (section 9.3).
    """
    if (host is None and minor >= 1) or (host is not None and not _HOST.fullmatch(host)):
        _refuse("the request must have one Host header, with a host and optionally a port")
    if coding is not None:
        if length is not None or minor == 0:
            _refuse("Transfer-Encoding can't be combined with Content-Length or HTTP/1.0")
        if coding.lower() != b"chunked":
            raise HttpError(501, "the transfer encoding is not supported; use chunked", close=True)
    expect = expect.lower() if minor >= 1 else b""
    if expect not in (b"", b"100-continue"):
        raise HttpError(417, "the expectation is not supported; use 100-continue or none", close=True)
    options = [option.strip().lower() for option in connection.split(b",")]
    return Framing(
        length=None if length is None else _parse_length(length),
        chunked=coding is not None,
        keep_alive=b"close" not in options and (minor >= 1 or b"keep-alive" in options),
        expects_continue=bool(expect),
    )


# Clients repeat most header lines in each request, so parsed lines are memoized. The cache key is a line, not the block
# of all headers, because a tracing header or a signature makes each block unique.
_parse_field_cached = lru_cache(maxsize=512)(_parse_field)
_check_headers_cached = lru_cache(maxsize=512)(_check_headers)


def _parse_length(text: bytes) -> int:
    """Returns the value of a Content-Length header. Raises HttpError 400 unless it is one number, possibly repeated."""
    (length, *others) = {length.strip() for length in text.split(b",")}
    if others or not length.isdigit():
        _refuse("Content-Length must be one whole number")
    # `int` refuses thousands of digits, so a huge length is replaced by a number that exceeds every body limit.
    return int(length) if len(length) <= 18 else 10**18


def _origin_form(target: bytes, headers: Mapping[bytes, bytes]) -> tuple[bytes, Mapping[bytes, bytes]]:
    """Converts an absolute URL, as clients send to proxies, into a path and query, and returns them with the headers.

    The URL's host replaces the Host header (RFC 9112, section 3.2.2).
    """
    authority = _AUTHORITY.match(target)
    if not (authority and _HOST.fullmatch(authority[1])):
        _refuse("the request target must be a path, such as /map?k=a, or an http URL")
    target = target[authority.end() :]
    return target if target.startswith(b"/") else b"/" + target, {**headers, b"host": authority[1]}
