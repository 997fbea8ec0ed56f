"""How the plain writes of one client are sent to the peers and wait for their acks, over each protocol.

Invariants:

- Shared wait: the writes that were added before a `send` travel in one message, and wait together. Their timeout counts
  from when the oldest of them ran. Later writes are sent while earlier ones still wait.
- Batches: writes with over `GROUP_KEYS` keys would delay other clients' replication. So `send` leaves them, and the
  writes that follow them, to `finish_oldest`, which blocks while it sends their keys in batches.
"""

import math
import time
from collections import deque
from collections.abc import Callable

from gossip.clock import MonotonicSeconds
from gossip.keyspace.write_record import WriteRecord
from gossip.store.outbox import GROUP_KEYS
from gossip.sync.push.acks import Acks, PendingWrite
from gossip.sync.push.wait_setting import WaitSetting


class AckWaits:
    """The writes of one client that wait for acks, oldest first. Only one thread uses it at a time."""

    def __init__(self, record: WriteRecord, seconds: float) -> None:
        """`seconds` is the timeout of each message, so a large write fails only if the peers stop making progress."""
        self._record = record
        self._wanted = record.wait
        self._seconds = seconds
        self._sent: deque[tuple[PendingWrite, int]] = deque()
        """Each message that waits for acks, with the number of writes in it."""
        self.unsent_writes = 0
        """Number of writes that are not sent yet. If `send` leaves any, they need batches."""
        self._unsent_deadline: MonotonicSeconds = math.inf
        self._reachable_peers = 0
        self.impatient_until: MonotonicSeconds = 0.0
        """Until then, the client is *impatient*: its writes wait only for `_reachable_peers` acks."""

    def add(self) -> None:
        """Makes the write that the client has just made wait for acks."""
        self._record.claim()
        if not self.unsent_writes:
            self._unsent_deadline = time.monotonic() + self._seconds
        self.unsent_writes += 1

    def add_unanswered(self) -> None:
        """Notes that the client reads no reply to the write that it has just made, so there is nothing to delay."""
        if self.unsent_writes:
            self._record.claim()  # it travels together with the client's earlier writes
        else:
            self._record.mark_unacked()

    def send(self, on_done: Callable[[], object] | None = None) -> None:
        """Sends the unsent writes to the peers, unless they need batches. Returns at once.

        `on_done` is called on another thread if their wait ends before its timeout.
        """
        if self.unsent_writes and self._record.claimed_keys <= GROUP_KEYS:
            is_impatient = self.impatient_until and self.impatient_until > time.monotonic()
            wanted = WaitSetting(self._reachable_peers) if is_impatient else self._wanted
            self._sent.append((self._record.start(wanted, self._unsent_deadline, on_done), self.unsent_writes))
            self.unsent_writes = 0

    @property
    def deadline(self) -> MonotonicSeconds:
        """When the wait of the oldest sent write times out; infinite if there is none."""
        return self._sent[0][0].deadline if self._sent else math.inf

    @property
    def can_finish(self) -> bool:
        """Whether the oldest wait has ended, so that `finish_oldest` would not block."""
        return bool(self._sent) and self._sent[0][0].is_done

    def finish_oldest(self, delays_commands: bool = False) -> tuple[Acks, int]:
        """Blocks until the oldest wait has ended. Returns its acks, and the number of writes that have shared it.

        Call `send` first. `delays_commands` says that the client's further commands are paused meanwhile. A timeout
        then makes the client impatient for the next `seconds`, so that a hung peer delays these commands only once.
        """
        if not self._sent:
            writes, self.unsent_writes = self.unsent_writes, 0
            return self._record.replicate(self._wanted, self._seconds), writes
        message, writes = self._sent.popleft()
        acks = self._record.finish(message)
        if message.wanted != self._wanted:
            acks = Acks(acks.peers, is_enough=False)
        if delays_commands and not acks.is_enough and self.impatient_until < time.monotonic():
            self._reachable_peers, self.impatient_until = acks.peers, time.monotonic() + self._seconds
        return acks, writes

    def end_impatience(self) -> None:
        """Lets the client's writes wait for all required acks again. Call it once all its input is processed."""
        self.impatient_until = 0.0

    def close(self) -> None:
        """Ends the waits of a client that has gone. Its writes still replicate."""
        self._record.mark_unacked()
        self._sent.clear()
        self.unsent_writes = 0
