"""A small blocking client for RESP2, with pipelines, timeouts, and a limit on the size of each reply."""

import socket
import ssl
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

from gossip.cli import WrongUsage
from gossip.cli.redis_import import SourceError, SourceNotReachable
from gossip.cli.redis_import.url import AUTH_VARIABLE, RedisUrl, Tls
from gossip.security.tls_context import new_context

type Command = Sequence[bytes | str | int]

type Reply = Any
"""A reply: bytes, an int, None, an ErrorReply, a list of replies, or TOO_LONG."""

TOO_LONG = object()
"""Stands for a reply that was over its limit, and has been discarded."""

TIMEOUT_SECONDS = 15.0
"""Time limit for connecting, and for each wait for data."""

MAX_REPLY_BYTES = 16 * 2**20
"""The default limit for the strings of one reply together."""

PIPELINE_COMMANDS, PIPELINE_BYTES = 500, 32 * 1024
"""A pipeline ends with the command at which it reaches either number. Its replies are read before the next is sent."""

_MAX_LINE_BYTES = _DISCARD_BYTES = 64 * 1024
_MAX_DEPTH = 8

_WRONG_LOGIN = (
    "refused the user or the password; correct them in the URL, as redis://USER:PASSWORD@HOST, or the password in "
    + AUTH_VARIABLE
)
_LOGIN_ERRORS = {
    "unknown command": "has no command AUTH; remove the user and the password",
    "max number of clients": "has too many clients; try again later",
    "protected mode": "is in protected mode, and accepts only clients on its own machine",
}
"""The other reasons for which AUTH fails, by a part of the source's error."""


class ErrorReply(NamedTuple):
    """An error that the source has replied with. The text is printable."""

    text: str

    @property
    def code(self) -> str:
        """The first word, such as `NOPERM`."""
        return self.text.partition(" ")[0]


class _NotResp(Exception):
    """The source's reply is not RESP."""


class SourceConnection:
    """A connection to the source. Its methods raise SourceError, after which it can only be closed."""

    def __init__(self, url: RedisUrl, timeout: float = TIMEOUT_SECONDS) -> None:
        """Connects, but sends nothing. Raises WrongUsage if a file for TLS can't be used."""
        self._url, self._timeout = url, timeout
        self._has_replied = False
        self._bytes_left = 0
        """How many more bytes the reply that is being read may have. Negative once it is over its limit."""
        context = _tls_context(url.tls) if url.tls else None
        with self._explaining_errors():
            self._socket = socket.create_connection(url.address, timeout)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if context:
                self._socket = context.wrap_socket(self._socket, server_hostname=url.address.host)
        self._input = self._socket.makefile("rb")

    def close(self) -> None:
        """Closes the connection."""
        self._input.close()
        self._socket.close()

    def log_in(self) -> None:
        """Sends the URL's user and password, if it has any."""
        user = () if self._url.user in (b"", b"default") else (self._url.user,)
        password = self._url.password
        if not (user or password):
            return
        reply = self.call("AUTH", *user, password)
        if isinstance(reply, ErrorReply) and "wrong number" in reply.text:  # Redis 5 has no users
            reply = self.call("AUTH", password)
        if (
            not isinstance(reply, ErrorReply)
            or "without any password" in reply.text
            or "no password is set" in reply.text
        ):
            return
        # The error is never quoted, because it may repeat the password, or a part of it.
        reason = next((reason for text, reason in _LOGIN_ERRORS.items() if text in reply.text), _WRONG_LOGIN)
        raise SourceError(f"{self._url.address} {reason}")

    def call(self, *command: bytes | str | int, max_bytes: int = MAX_REPLY_BYTES) -> Reply:
        """Returns the reply to one command."""
        return self.pipeline([command], max_bytes)[0]

    def pipeline(self, commands: Sequence[Command], max_bytes: int = MAX_REPLY_BYTES) -> list[Reply]:
        """Returns the replies to any number of commands. A reply with more than `max_bytes` of strings is TOO_LONG."""
        replies: list[Reply] = []
        with self._explaining_errors():
            for count, data in _pipelines(commands):
                self._socket.sendall(data)
                for _ in range(count):
                    self._bytes_left = max_bytes
                    reply = self._read_reply(depth=0)
                    replies.append(reply if self._bytes_left >= 0 else TOO_LONG)
                self._has_replied = True
        return replies

    def _read_reply(self, depth: int) -> Reply:
        """Raises EOFError, OSError or _NotResp."""
        line = self._input.readline(_MAX_LINE_BYTES)
        kind, content = line[:1], line[1:-2]
        if not line.endswith(b"\r\n"):
            raise EOFError if kind in b"$:+*-" and len(line) < _MAX_LINE_BYTES else _NotResp
        if kind == b"$":
            return self._read_string(_to_int(content))
        if kind == b":":
            return _to_int(content)
        if kind == b"+":
            return content
        if kind == b"-":
            return ErrorReply(_printable(content))
        if kind != b"*" or depth == _MAX_DEPTH:
            raise _NotResp
        items = []
        for _ in range(_to_int(content)):
            item = self._read_reply(depth + 1)
            self._bytes_left -= not item or not isinstance(item, bytes)  # so that empty items are limited, too
            if self._bytes_left >= 0:
                items.append(item)
        return items

    def _read_string(self, length: int) -> bytes | None:
        if length < 0:
            return None
        self._bytes_left -= length
        if self._bytes_left >= 0:
            string = self._input.read(length)
        else:
            string = b""
            while length and (discarded := self._input.read(min(length, _DISCARD_BYTES))):
                length -= len(discarded)
        if (end := self._input.read(2)) != b"\r\n":
            raise EOFError if len(end) < 2 else _NotResp
        return string

    @contextmanager
    def _explaining_errors(self) -> Iterator[None]:
        address, is_tls = self._url.address, self._url.tls is not None
        other_scheme = "if it has no TLS, use redis://" if is_tls else "if it needs TLS, use rediss://"
        advice = "" if self._has_replied else f"; check the host and the port, and {other_scheme}"
        try:
            yield
        except ssl.SSLCertVerificationError as error:
            raise SourceError(
                f"the certificate of {address} is not trusted: {error.verify_message.rstrip('.')}; use the host name "
                "in the certificate, and for a private CA, add ?ssl_ca_certs=FILE to the URL"
            ) from None
        except _NotResp:
            raise SourceNotReachable(f"{address} doesn't answer as a Redis server does{advice}") from None
        except TimeoutError:
            raise SourceNotReachable(f"{address} has not answered for {self._timeout:g} s{advice}") from None
        except (EOFError, ConnectionResetError, BrokenPipeError, ssl.SSLError) as error:
            if isinstance(error, ssl.SSLError) and "ALERT" in str(error):
                raise SourceError(
                    f"{address} refused the TLS connection ({error.reason}); if it needs a client certificate, add "
                    "?ssl_certfile=FILE&ssl_keyfile=FILE to the URL"
                ) from None
            proxy = "" if self._has_replied else "; if it is a proxy such as twemproxy, name the server behind it"
            raise SourceNotReachable(f"{address} has closed the connection{advice}{proxy}") from None
        except UnicodeError:  # from the encoding of a host name that DNS doesn't allow
            raise SourceNotReachable(f"{address} is not a valid address; check the host") from None
        except OSError as error:
            raise SourceNotReachable(
                f"no Redis server answers at {address}: {error.strerror}; check the host and the port"
            ) from None


def _to_int(digits: bytes) -> int:
    try:
        return int(digits)
    except ValueError:
        raise _NotResp from None


def _printable(error: bytes) -> str:
    return "".join(c if c.isprintable() else "?" for c in error[:300].decode(errors="replace"))


def _pipelines(commands: Sequence[Command]) -> Iterator[tuple[int, bytearray]]:
    """Yields (number of commands, their encoding) for each pipeline."""
    count, data = 0, bytearray()
    for command in commands:
        data += b"*%d\r\n" % len(command)
        for argument in command:
            encoded = argument if isinstance(argument, bytes) else str(argument).encode()
            data += b"$%d\r\n%b\r\n" % (len(encoded), encoded)
        count += 1
        if count == PIPELINE_COMMANDS or len(data) >= PIPELINE_BYTES:
            yield count, data
            count, data = 0, bytearray()
    if count:
        yield count, data


def _tls_context(tls: Tls) -> ssl.SSLContext:
    """Raises WrongUsage if a file can't be used."""
    # Unlike `create_default_context`, this accepts the private CAs that `redis-cli` accepts.
    context = new_context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = tls.checks_hostname
    context.verify_mode = ssl.CERT_REQUIRED if tls.verifies else ssl.CERT_NONE
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_default_certs()
    if tls.verifies and (tls.ca_file or tls.ca_folder):
        with _explaining_file("ssl_ca_certs", "the CA's certificate"):
            context.load_verify_locations(tls.ca_file, tls.ca_folder)
    if tls.certificate_file:
        with _explaining_file("ssl_certfile or ssl_keyfile", "a certificate and its unencrypted key"):
            context.load_cert_chain(tls.certificate_file, tls.key_file, password="")
    return context


@contextmanager
def _explaining_file(option: str, content: str) -> Iterator[None]:
    try:
        yield
    except ssl.SSLError, ValueError:
        raise WrongUsage(f"the URL's {option} must name a file with {content}, in PEM format") from None
    except OSError as error:
        raise WrongUsage(f"the URL's {option}: {error.strerror}; name a file that this container can read") from None
