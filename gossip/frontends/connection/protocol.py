"""The interface that the Redis and memcached ports implement for `CommandConnection`: run requests, encode replies."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence

from gossip.frontends.connection.output import Chunk
from gossip.keyspace.pending import Pending
from gossip.store.errors import WriteRefused

type FastCommand[Reply] = tuple[str, Callable[..., Reply | Pending[Reply]], Sequence[object], bytes]
"""A command for the fast path: its label for metrics, its handler, the handler's arguments, and its key."""

NO_MAJORITY = "the write is stored in this pod, but a majority of the pods has not acknowledged it; it may be lost"
BACKLOG = "not run, because too many replies are waiting; read them while you send, or send shorter pipelines"


class CommandProtocol[Request, Reply](ABC):
    """The hooks that a subclass of `CommandConnection` implements."""

    disconnected: str
    """The log message for a connection that is closed because of the client's error."""
    no_majority_error: bytes
    """The protocol's encoded error reply for a write that a majority of the nodes has not acked."""
    backlog_error: bytes
    """The protocol's encoded error reply for a command that is not run because the client does not read its replies."""

    @abstractmethod
    def _dispatch(self, request: Request) -> Reply | Pending[Reply]:
        """Runs a request, and records its command name and keys in `_call`, for metrics and the access log.

        Returns the executor's outcome. Raises WriteRefused if the command fails, NeedsThread to be called again on a
        worker thread, or MustWait to be called again later. The command has then changed nothing.
        """

    @abstractmethod
    def _may_follow(self, request: Request) -> bool:
        """Whether a request may be dispatched while earlier commands are pending.

        It may if it uses the map only through `Executor.run`, and changes nothing that those commands depend on.
        """

    @abstractmethod
    def _refusal(self, error: WriteRefused) -> Reply:
        """Returns the error reply for the exception that the current command has raised."""

    @abstractmethod
    def _error(self, status: int, message: str) -> Reply:
        """Returns the protocol's error reply for a connection-level failure. `status` is the equivalent HTTP status."""

    @abstractmethod
    def _encoded_error(self, line: bytes) -> Reply:
        """Returns the reply that is encoded as this error line."""

    @abstractmethod
    def _encode(self, reply: Reply) -> tuple[Sequence[Chunk], int]:
        """Returns a reply as chunks of bytes, and the equivalent HTTP status for metrics and the access log."""

    @abstractmethod
    def _shed(self, request: Request) -> bool:
        """Prepares to refuse a request, for load shedding, because the client does not read its replies.

        Returns False if the request must run anyway, because it has no reply that could carry the error.
        """

    @abstractmethod
    def _match_fast_path(self, packet: bytes) -> FastCommand[Reply] | None:
        """Returns the command in a packet that is exactly one command on one key; otherwise None.

        A handler other than `_dispatch` may need only the checks of `_run_fast_path`: the client is logged in, and the
        executor allows a read.
        """

    def _session_bytes(self) -> int:
        """Returns the bytes of memory that the client holds between commands, such as for an open transaction."""
        return 0

    def _send_messages(self) -> None:
        """Adds undelivered pub/sub messages to the send buffer, unless too many unsent bytes are waiting there."""

    def _before_reply(self) -> None:
        """Adds any output that must precede the current command's reply, such as undelivered pub/sub messages."""
