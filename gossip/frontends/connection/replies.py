"""Holds replies until peers have acked their writes, then sends, counts and logs them.

Invariants:

- Order: replies are sent in the order of their commands, so the replies behind a write's reply are held, too.
- Counted once: each command is counted and logged once, with the reply that the client actually gets.
- Timed until the reply: a command's latency begins at `Call.started`, whatever it has waited for since.
"""

import logging
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from gossip.frontends.connection.memory import Account
from gossip.frontends.connection.output import SHARED_BYTES, Chunk, Output, with_sizes
from gossip.frontends.connection.port import Port
from gossip.keyspace.ack_waits import AckWaits
from gossip.keyspace.executor import Executor
from gossip.keyspace.write_record import WAIT_SECONDS, WriteRecord
from gossip.observability.metrics import OTHER_METHOD, Tally
from gossip.sync.push.acks import Acks

MAX_HELD_BYTES = 1024 * 1024
"""A pipeline pauses once the replies that wait for acks, plus the commands received meanwhile, take this many bytes.
That is about 4,000 small writes. Without the pause, a client could write faster than the peers ack."""
_REPLY_OVERHEAD_BYTES = 200

_MAX_LOGGED_BYTES = 200
"""A command's keys are truncated to this many bytes in the access log."""

access_log = logging.getLogger("gossipcar.access")


@dataclass(slots=True, eq=False)
class Call:
    """The details of one command that the metrics and the access log need. The dispatcher fills them in."""

    started: float
    """Monotonic time at which the node read the command from the socket."""
    label: str = OTHER_METHOD
    keys: Sequence[bytes] = ()
    bytes_sent: int = 0
    """Bytes of a long, streamed reply that were sent while the command still ran, for the access log."""
    has_reply: bool = True
    """False if the client reads no reply, not even an error, as with memcached's `noreply`. A plain write then waits
    for no acks."""


class _Held(NamedTuple):
    """A reply that is held back until peers ack its own write or an earlier one."""

    chunks: Sequence[Chunk]
    call: Call | None
    """The command that this reply completes; None for other output, such as a pub/sub message."""
    status: int
    is_write: bool
    size: int
    shared: Sequence[tuple[bytes, int]]
    """For a large reply, each chunk with its length in bytes, as `Account.hold` takes them; otherwise empty. A chunk
    counts once toward the memory limit for all clients, however many clients it is queued for."""


class Replies:
    """The replies of one connection, held in order while they wait for acks. Not thread-safe."""

    def __init__(
        self,
        port: Port,
        executor: Executor,
        record: WriteRecord,
        output: Output,
        account: Account,
        tally: Tally,
        client: str,
        no_majority_error: bytes,
    ) -> None:
        """`record` has the writes that `executor` makes. `client` is the client's address, for the access log.

        `no_majority_error` replaces the reply of each write that needs a majority of acks and misses it. With `all` or
        a number of peers, a write keeps its reply, so that the application keeps working while a pod is down.
        """
        self._executor = executor
        self._output = output
        self._account = account
        self._client = client
        self._no_majority_error = no_majority_error
        self._logs_commands = port.logs_commands
        self._tally = tally
        """The request metrics of the thread that is serving the connection now."""
        self.record = record
        self.held: deque[_Held] = deque()
        """The reply of the oldest write that waits for acks, and all replies after it."""
        self.acks = AckWaits(record, WAIT_SECONDS)
        """The writes whose replies are held."""
        self._input_bytes = 0
        """Bytes that the client has sent since its replies began to wait for peers to ack its writes."""
        self.held_bytes = 0
        self.private_bytes = 0
        """Bytes that the replies waiting for acks take for this client alone. The chunks of large replies are counted
        separately, because several clients may reference the same stored value."""

    def add(self, chunks: Sequence[Chunk], call: Call | None = None, status: int = 200) -> None:
        """Passes a command's reply to the send buffer, or holds the reply if it must wait for acks.

        `status` is the equivalent HTTP status. Without a `call`, the chunks are other output, such as a pub/sub
        message.
        """
        if self.record.needs_acks and call:
            if call.has_reply:
                self._hold(chunks, call, status, is_write=True)
                return
            self.acks.add_unanswered()
        if self.held:
            self._hold(chunks, call, status, is_write=False)
        else:
            self._output.add(chunks)
            if call:
                self.count_and_log(call, status, chunks)

    def _hold(self, chunks: Sequence[Chunk], call: Call | None, status: int, is_write: bool) -> None:
        size = sum(map(len, chunks))
        shared = with_sizes(chunks) if size >= SHARED_BYTES else ()
        if shared:
            self._account.hold(shared)
        self.held.append(_Held(chunks, call, status, is_write, size, shared))
        self.held_bytes += size + _REPLY_OVERHEAD_BYTES
        self.private_bytes += _REPLY_OVERHEAD_BYTES + (0 if shared else size)
        if is_write:
            self.acks.add()

    def count_in(self, tally: Tally) -> None:
        """Counts further commands in `tally`, the metrics of the thread that takes over the connection."""
        self._tally = tally

    def record_latencies(self) -> None:
        """Records the latencies of the commands that this worker thread has answered. Not for an event loop."""
        self._tally.time(self._tally.timed_at)

    def count_input(self, size: int) -> None:
        """Counts `size` bytes, which the client has sent while replies are held, towards `is_full`."""
        self._input_bytes += size

    @property
    def is_full(self) -> bool:
        """Whether the replies that wait for acks, plus the commands received meanwhile, take so much memory that the
        client's further commands must wait."""
        return self.held_bytes + self._input_bytes > MAX_HELD_BYTES

    def release_acked(self) -> None:
        """Passes the replies that no longer wait for acks to the send buffer. Does not block."""
        while self.acks.can_finish:
            self._release(*self.acks.finish_oldest())

    def await_acks(self) -> None:
        """Blocks until the peers ack the client's writes or time out, then passes all replies to the send buffer."""
        is_full = self.is_full
        self.acks.send()
        while self.held:
            self._release(*self.acks.finish_oldest(delays_commands=is_full))

    def close(self) -> None:
        """For a client that has gone, frees the replies that wait for acks, and counts their commands in the metrics.

        The client's writes still replicate.
        """
        self.acks.close()
        self._release(Acks(0, is_enough=True), len(self.held))

    def _release(self, acks: Acks, writes: int) -> None:
        """Passes on the replies of the oldest `writes` writes, which got `acks`, and those before the next write."""
        held, unacked_writes = self.held, 0
        while held and (writes or not held[0].is_write):
            chunks, call, status, is_write, size, shared = held.popleft()
            writes -= is_write
            self.held_bytes -= size + _REPLY_OVERHEAD_BYTES
            self.private_bytes -= _REPLY_OVERHEAD_BYTES + (0 if shared else size)
            if shared:
                self._account.release(shared)
            if is_write and not acks.is_enough:
                unacked_writes += 1
                if self._executor.fails_without_acks:
                    chunks, status = (self._no_majority_error,), 503
            self._output.add(chunks)
            if call:
                self.count_and_log(call, status, chunks)
        if not self.held:
            self._input_bytes = 0
        if unacked_writes:
            self._executor.report_acks(acks, unacked_writes)

    def count_and_log(self, call: Call, status: int, chunks: Sequence[Chunk]) -> None:
        """Counts a command in the metrics, and writes it to the access log if that is on. `chunks` is its reply."""
        tally = self._tally
        tally.count(call.label, status)
        if call.started < tally.timed_at:
            tally.set_own_start(call.started)
        if self._logs_commands:
            self._log(call, status, chunks)
        call.keys = ()  # the keys may take megabytes, and an idle connection keeps its last `Call`

    def _log(self, call: Call, status: int, chunks: Sequence[Chunk]) -> None:
        fields: dict[str, object] = {} if call.label == OTHER_METHOD else {"command": call.label}
        if call.keys:
            fields["keys"] = b" ".join(call.keys[:_MAX_LOGGED_BYTES])[:_MAX_LOGGED_BYTES].decode(errors="replace")
        fields |= {
            "status": status,
            "bytes": call.bytes_sent + sum(map(len, chunks)),
            "ms": round((time.monotonic() - call.started) * 1000, 3),
            "client": self._client,
        }
        access_log.info("command", extra=fields)
