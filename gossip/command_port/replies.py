"""Holds replies until peers have acked their writes, then passes them to the output, the metrics and the access log.

Invariants:

- Replies keep their order. So the replies that follow a write's reply wait for its acks, too.
- Writes that are held together wait once.
- Each command is counted and logged once, with the reply that the client gets.
"""

import logging
import time
from collections.abc import Sequence
from typing import NamedTuple

from gossip.command_port.memory import Account
from gossip.command_port.output import SHARED_BYTES, Output, with_sizes
from gossip.command_port.port import Port
from gossip.metrics import OTHER_METHOD, Tally
from gossip.service.write_record import WAIT_SECONDS

MAX_HELD_BYTES = 1024 * 1024
"""A pipeline waits for its acks when its held replies take this much memory, after about 5,000 small ones."""
_REPLY_OVERHEAD_BYTES = 200

_MAX_LOGGED_BYTES = 200
"""Keys are truncated in the access log. Most fit."""

access_log = logging.getLogger("gossipcar.access")


class Call:
    """The description of one command for the metrics and the access log. The dispatcher fills it in."""

    __slots__ = ("bytes_sent", "keys", "label", "started", "wants_acks")

    def __init__(self, started: float) -> None:
        self.started = started
        """When the command began to arrive, on the monotonic clock."""
        self.label = OTHER_METHOD
        self.keys: Sequence[bytes] = ()
        self.bytes_sent = 0
        """Size of the parts of its reply that were sent before the last one."""
        self.wants_acks = True
        """False if the client does not wait for the outcome of a write."""


class _Held(NamedTuple):
    pieces: Sequence[bytes]
    call: Call | None
    """None for bytes that end no command's reply, such as a pub/sub message."""
    status: int
    is_write: bool
    shared: Sequence[tuple[bytes, int]]
    """The pieces that are charged to the client's account while the reply is held."""


class Replies:
    """The replies of one connection. Only the thread that serves the connection uses it."""

    def __init__(self, port: Port, output: Output, account: Account, tally: Tally, client: str) -> None:
        """`client` is the address for the access log."""
        self._port = port
        self._output = output
        self._account = account
        self._client = client
        self.tally = tally
        """Counts the commands; each thread has its own."""
        self.record = port.services.new_write_record()
        self._writes_seen = 0
        self.held: list[_Held] = []
        """The reply of the first write that waits for acks, and all replies after it."""
        self.held_bytes = 0
        self.private_bytes = 0
        """The part of `held_bytes` that the account does not hold as shared."""

    def add(self, pieces: Sequence[bytes], call: Call | None = None, status: int = 200) -> None:
        """Adds the reply to a command, with the status that HTTP would have; without a `call`, any other bytes."""
        is_write = self.record.count != self._writes_seen and call is not None and self._needs_acks(call)
        if is_write or self.held:
            self._hold(pieces, call, status, is_write)
            return
        self._output.add(pieces)
        if call:
            self.note(call, status, pieces)

    def _needs_acks(self, call: Call) -> bool:
        self._writes_seen = self.record.count
        wait = self._port.wait
        if self.held:
            return call.wants_acks
        if wait in ("all", "majority") and self._port.services.peers.is_alone():
            self.record.mark_acked()
            return False
        if wait == "0" or not call.wants_acks:
            self.record.mark_unacked()
            return False
        return True

    def _hold(self, pieces: Sequence[bytes], call: Call | None, status: int, is_write: bool) -> None:
        size = sum(map(len, pieces))
        shared = with_sizes(pieces) if size >= SHARED_BYTES else ()
        if shared:
            self._account.hold(shared)
        self.held.append(_Held(pieces, call, status, is_write, shared))
        self.held_bytes += size + _REPLY_OVERHEAD_BYTES
        self.private_bytes += _REPLY_OVERHEAD_BYTES + (0 if shared else size)

    def await_acks(self, no_majority: Sequence[bytes]) -> None:
        """Waits for the peers, and releases the held replies. Blocks.

        If a majority was wanted and is missing, each write gets the reply `no_majority` instead of its own. With `all`
        or a number it keeps its reply, so that the application goes on while a pod is down.
        """
        if not self.held:
            return
        acks = self.record.replicate(self._port.wait, WAIT_SECONDS)
        if not acks.is_enough:
            self._port.report_missing_acks(sum(reply.is_write for reply in self.held), acks.peers)
        self.release_held(no_majority if self._port.wait == "majority" and not acks.is_enough else None)

    def release_held(self, error_for_writes: Sequence[bytes] | None = None) -> None:
        held, self.held = self.held, []
        self.held_bytes = self.private_bytes = 0
        for reply in held:
            if reply.shared:
                self._account.release(reply.shared)
            is_failure = reply.is_write and error_for_writes is not None
            pieces, status = (error_for_writes or (), 503) if is_failure else (reply.pieces, reply.status)
            self._output.add(pieces)
            if reply.call:
                self.note(reply.call, status, pieces)

    def note(self, call: Call, status: int, pieces: Sequence[bytes]) -> None:
        """Counts and logs a command that gets this reply."""
        self.tally.count(call.label, status)
        if self._port.logs_commands:
            self._log(call, status, pieces)
        call.keys = ()  # they may take megabytes, and an idle connection keeps its last call

    def _log(self, call: Call, status: int, pieces: Sequence[bytes]) -> None:
        fields: dict[str, object] = {} if call.label == OTHER_METHOD else {"command": call.label}
        if call.keys:
            fields["keys"] = b" ".join(call.keys[:_MAX_LOGGED_BYTES])[:_MAX_LOGGED_BYTES].decode(errors="replace")
        fields |= {
            "status": status,
            "bytes": call.bytes_sent + sum(map(len, pieces)),
            "ms": round((time.monotonic() - call.started) * 1000, 3),
            "client": self._client,
        }
        access_log.info("command", extra=fields)
