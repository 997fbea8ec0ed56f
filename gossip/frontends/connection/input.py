"""The receiving side of one connection: reads a non-blocking socket, and has the parser make requests of the bytes.

Invariant: a command is parsed once, however often it has to wait.
"""

import socket
import time

from gossip.clock import MonotonicSeconds
from gossip.frontends.connection.input_share import InputShare
from gossip.frontends.connection.memory import Account
from gossip.frontends.connection.parser import ForeignProtocol, NeedsMemory, Parser, ProtocolError
from gossip.frontends.connection.states import EMPTY, HAS_COMMANDS, Event, States
from gossip.net.errors import ClientGone

NoCommand = NeedsMemory | ProtocolError | ForeignProtocol
"""The parser's other results: the next command needs a share of memory before it is read, or the input is invalid."""


class Input[Request]:
    """A connection's received commands that have not run yet. Not thread-safe."""

    def __init__(
        self, client: socket.socket, parser: Parser[Request], share: InputShare, account: Account, states: States
    ) -> None:
        self._socket = client
        self.parser = parser
        self.share = share
        self._account = account
        self._states = states
        self._postponed: Request | NoCommand | None = None
        self.command_deadline: MonotonicSeconds = 0.0
        """When the rest of a partly received command must have arrived; 0 if no such timeout runs."""
        self.started: MonotonicSeconds = 0.0
        """When the first bytes of the latest request were read. For a pipelined command, that is taken to be the last
        read before its predecessor ran."""
        self._next_started: MonotonicSeconds = 0.0
        self._read_at: MonotonicSeconds = 0.0

    def read(self, max_bytes: int) -> bytes:
        """Returns the bytes that have arrived, possibly none, and notes the end of the input. Raises OSError."""
        if self._account.is_closed:
            raise ClientGone
        try:
            packet = self._socket.recv(max_bytes)
        except BlockingIOError:
            return b""
        if not packet:
            self._states.on_input(Event.EOF)
        return packet

    def feed(self, packet: bytes) -> None:
        """Passes the result of `read` to the parser."""
        if packet:
            self._read_at = time.monotonic()
            if self._states.input is EMPTY and not self.parser.is_within_command:
                self._next_started = self._read_at
            self._states.on_input(Event.DATA)
            self.parser.feed(packet)

    def next_request(self) -> Request | NoCommand | None:
        """Returns the postponed request, or else the parser's next result; None if more bytes are needed."""
        request, self._postponed = self._postponed, None
        try:
            request = request or self.parser.next_request()
        except (ProtocolError, ForeignProtocol) as error:
            request = error.with_traceback(None)
        self.started = self._next_started
        if request is None:
            self._states.on_input(Event.PARSED)
        elif not isinstance(request, NoCommand):
            self._next_started, self.command_deadline = self._read_at, 0.0
        return request

    def postpone(self, request: Request | NoCommand) -> None:
        """Makes `next_request` return its latest result again."""
        self._postponed, self._next_started = request, self.started

    def acquire_share(self, size: int, seconds: float) -> None:
        """Blocks until a large command has `size` bytes of memory, and restarts its timeout. Raises Overloaded."""
        self.share.acquire(size, seconds)
        self.command_deadline = 0.0

    def set_deadline(self, seconds: float, is_paused: bool) -> None:
        """Gives a partly received command `seconds` to arrive, unless its timeout runs already.

        The timeout doesn't run while this node causes the delay: `is_paused` is true, or input waits to be parsed.
        Unparsed input does time out if it has a share, because other clients may need that memory.
        """
        is_unparsed = self._states.input in HAS_COMMANDS and not self.share.size
        if not self.parser.is_within_command or is_paused or is_unparsed:
            self.command_deadline = 0.0
        elif not self.command_deadline:
            self.command_deadline = time.monotonic() + seconds

    @property
    def private_bytes(self) -> int:
        """Bytes of memory that the input takes beyond its share."""
        parser = self.parser
        if self._states.input in HAS_COMMANDS or parser.is_within_command:
            return parser.unread_bytes + max(0, parser.command_bytes - self.share.size)
        return 0

    def close(self) -> None:
        """Frees the input of a client that has gone."""
        self.share.release()
        self.share.release_acked()
        self.parser.close()
        self._postponed = None
