"""The checks for the replies of the workloads."""

import io
from collections.abc import Callable

from bench.load import BadReply, Check
from tests.support.resp import Client


def fixed_reply(prefix: bytes, length: int | None = None) -> Check:
    """Returns a check for replies that begin with `prefix` and have `length` bytes; by default, only the prefix."""
    expected_length = len(prefix) if length is None else length

    def is_complete(reply: bytes) -> bool:
        if not prefix.startswith(reply[: len(prefix)]) or len(reply) > expected_length:
            raise BadReply(f"expected {expected_length} bytes that begin with {prefix[:40]!r}, got {reply[:200]!r}")
        return len(reply) == expected_length

    return is_complete


def reply_like(example: bytes) -> Check:
    """Returns a check for replies that have the first bytes and the length of an example."""
    return fixed_reply(example[:3], len(example))


def http_reply(statuses: tuple[bytes, ...], min_body_bytes: int = 0) -> Check:
    """Returns a check for HTTP responses that have one of the status codes, and a body of at least this size."""
    status_lines = tuple(b"HTTP/1.1 %b " % status for status in statuses)

    def is_complete(reply: bytes) -> bool:
        head, blank_line, body = reply.partition(b"\r\n\r\n")
        if not blank_line:
            return False
        length = int(head.partition(b"Content-Length: ")[2].partition(b"\r")[0] or 0)
        if not reply.startswith(status_lines) or length < max(min_body_bytes, len(body)):
            raise BadReply(f"expected status {b' or '.join(statuses).decode()}, got {reply[:400]!r}")
        return len(body) == length

    return is_complete


def integer_reply(reply: bytes) -> bool:
    """The check for a Redis reply that is any integer."""
    if not reply.startswith(b":"):
        raise BadReply(f"expected an integer, got {reply[:200]!r}")
    return reply.endswith(b"\r\n")


def integer_or_error_reply(reply: bytes) -> bool:
    """The check for a Redis reply that is any integer or any error."""
    return reply.endswith(b"\r\n") if reply.startswith(b"-") else integer_reply(reply)


class _Received(io.BytesIO):
    """The start of a Redis reply. A read beyond it raises `EOFError`."""

    def read(self, size: int) -> bytes:
        if len(data := super().read(size)) < size:
            raise EOFError
        return data

    def readline(self) -> bytes:
        if not (line := super().readline()).endswith(b"\r\n"):
            raise EOFError
        return line


def parsed_reply(accepts: Callable[[object], bool]) -> Check:
    """Returns a check that parses one Redis reply for `accepts`. It is too slow for replies with many elements."""

    def is_complete(reply: bytes) -> bool:
        try:
            parsed = Client(_Received(reply)).read()
        except EOFError:
            return False
        if not accepts(parsed):
            raise BadReply(f"got the reply {parsed!r:.200}")
        return True

    return is_complete
