"""Holds replies until peers have acked their writes, then passes them to the output, the metrics and the access log.

Invariants:

- Replies keep their order. So the replies that follow a write's reply wait for its acks, too.
- A pipeline waits once: its writes are sent while the earlier ones still wait, and each waits `WAIT_SECONDS` at most,
  counted from when it ran.
- Each command is counted and logged once, with the reply that the client gets.
"""

import logging
import math
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple

from gossip.command_port.memory import Account
from gossip.command_port.output import SHARED_BYTES, Output, with_sizes
from gossip.command_port.port import Port
from gossip.metrics import OTHER_METHOD, Tally
from gossip.service.write_record import WAIT_SECONDS
from gossip.sync.acks import Acks, PendingWrite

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
    size: int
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
        self.held: deque[_Held] = deque()
        """The reply of the first write that waits for acks, and all replies after it."""
        self._waits: deque[tuple[PendingWrite, int]] = deque()
        """The writes that were sent to peers, oldest first, each with the number of held replies that it releases."""
        self._unsent = 0
        """Number of held replies, at the end, that belong to no wait yet."""
        self._unsent_deadline = math.inf
        """The deadline of the first write among the unsent replies; infinite if there is no write among them."""
        self._reachable_peers = 0
        """Number of acks with which the wait of a long pipeline last timed out."""
        self._impatient_until = -math.inf
        """Until when the rest of that pipeline waits for only `_reachable_peers` acks, on the monotonic clock."""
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
        if self.held and call.wants_acks:
            return True
        if self._unsent_deadline < math.inf:
            return False  # the write goes along with the earlier ones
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
        self.held.append(_Held(pieces, call, status, is_write, size, shared))
        self.held_bytes += size + _REPLY_OVERHEAD_BYTES
        self.private_bytes += _REPLY_OVERHEAD_BYTES + (0 if shared else size)
        self._unsent += 1
        if is_write:
            self.record.claim()
            if self._unsent_deadline == math.inf:
                self._unsent_deadline = time.monotonic() + WAIT_SECONDS

    @property
    def deadline(self) -> float:
        """When the oldest wait for acks times out, on the monotonic clock; infinite if there is none."""
        return self._waits[0][0].deadline if self._waits else math.inf

    @property
    def can_release(self) -> bool:
        """Whether the oldest wait for acks has ended, so that `release_acked` has replies to pass on."""
        return bool(self._waits) and self._waits[0][0].is_done

    def send_writes(self, on_done: Callable[[], object] | None = None) -> None:
        """Sends the writes of the held replies to the peers, unless they were sent before. Returns at once.

        `on_done` is called on another thread if their wait ends before `deadline`.
        """
        if self._unsent_deadline < math.inf:
            is_impatient = self._impatient_until > time.monotonic()
            wanted = str(self._reachable_peers) if is_impatient else self._port.wait
            self._waits.append((self.record.start(wanted, self._unsent_deadline, on_done), self._unsent))
        elif self._unsent:  # these replies only have to follow the last write
            write, count = self._waits.pop()
            self._waits.append((write, count + self._unsent))
        self._unsent, self._unsent_deadline = 0, math.inf

    def release_acked(self, no_majority: Sequence[bytes]) -> None:
        """Passes on the held replies whose wait has ended. `no_majority` is as in `await_acks`."""
        while self.can_release:
            self._finish_oldest(no_majority)

    def await_acks(self, no_majority: Sequence[bytes]) -> None:
        """Waits for the peers, and passes on all held replies. Blocks.

        If a majority was wanted and is missing, each write gets the reply `no_majority` instead of its own. With `all`
        or a number it keeps its reply, so that the application goes on while a pod is down.
        """
        is_full = self.held_bytes > MAX_HELD_BYTES
        if not self.record.is_large:
            self.send_writes()
        while self._waits:
            acks = self._finish_oldest(no_majority)
            if is_full and not acks.is_enough and self._impatient_until < time.monotonic():
                # The rest of the pipeline has been waiting in the socket, so a hung peer must not delay it again.
                self._reachable_peers, self._impatient_until = acks.peers, time.monotonic() + WAIT_SECONDS
        if self.held:
            self._unsent, self._unsent_deadline = 0, math.inf
            self._release(len(self.held), self.record.replicate(self._port.wait, WAIT_SECONDS), no_majority)

    def _finish_oldest(self, no_majority: Sequence[bytes]) -> Acks:
        write, count = self._waits.popleft()
        acks = self.record.finish(write)
        if write.wanted != self._port.wait:
            acks = Acks(acks.peers, is_enough=False)
        if not self._waits and self._unsent_deadline == math.inf:
            count, self._unsent = count + self._unsent, 0  # no write is among the replies that follow
        self._release(count, acks, no_majority)
        return acks

    def close(self) -> None:
        """Counts the held replies of a client that has gone, and frees their memory. Its writes still replicate."""
        self.record.mark_unacked()
        self._waits.clear()
        self._release(len(self.held), Acks(0, is_enough=True), ())

    def _release(self, count: int, acks: Acks, no_majority: Sequence[bytes]) -> None:
        """Passes the oldest held replies to the output."""
        unacked_writes = 0
        for _ in range(count):
            pieces, call, status, is_write, size, shared = self.held.popleft()
            self.held_bytes -= size + _REPLY_OVERHEAD_BYTES
            self.private_bytes -= _REPLY_OVERHEAD_BYTES + (0 if shared else size)
            if shared:
                self._account.release(shared)
            if is_write and not acks.is_enough:
                unacked_writes += 1
                if self._port.wait == "majority":
                    pieces, status = no_majority, 503
            self._output.add(pieces)
            if call:
                self.note(call, status, pieces)
        if unacked_writes:
            self._port.report_missing_acks(unacked_writes, acks.peers)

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
