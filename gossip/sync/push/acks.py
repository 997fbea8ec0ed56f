"""A write that waits for the acks of peers: the object that a client's thread shares with the replicator."""

import threading
import time
from collections.abc import Callable, Collection
from typing import NamedTuple

from gossip.sync.push.wait_setting import WaitSetting


class Acks(NamedTuple):
    """The outcome of a write's wait for replication: how many peers have acked it, and whether that is enough."""

    peers: int
    """Number of peers that have stored the write."""
    is_enough: bool
    """Whether as many peers have acked the write as the client wanted."""


class PendingWrite:
    """One write, or several of one client, until enough peers have acked it or its deadline has passed.

    The client checks the deadline itself, so its wait ends in time even if the replicator thread is stuck.
    """

    __slots__ = ("_finished", "_is_enough", "_on_done", "acked_by", "deadline", "keys", "wanted")

    def __init__(
        self, keys: Collection[bytes], wanted: WaitSetting, deadline: float, on_done: Callable[[], object] | None = None
    ) -> None:
        """Describes a write of `keys` that needs the acks that `wanted` asks for.

        `deadline` is in monotonic seconds. `on_done` is called on the replicator thread if the wait ends before the
        deadline, and must not block.
        """
        self.keys = keys
        """The keys of the entries to replicate. A flush of the cache has none."""
        self.wanted = wanted
        self.deadline = deadline
        """When the client stops waiting, in seconds on the monotonic clock."""
        self.acked_by: Collection[int] = ()
        """Node IDs of the peers that have acked so far. The replicator keeps this up to date."""
        self._on_done = on_done
        self._is_enough: bool | None = None
        """Whether enough peers have acked the write; None while the replicator still waits for acks."""
        self._finished = threading.Lock()
        """Held until the wait for acks ends (`finish`). A lock is the cheapest one-time event."""
        self._finished.acquire()

    def share_acks(self, acked_by: Collection[int]) -> None:
        """Makes the acks of the write's group count for the write. `acked_by` is not copied, so later acks count."""
        self.acked_by = acked_by

    def finish(self, is_enough: bool) -> None:
        """Ends the wait for acks. `is_enough` says whether enough peers have acked. Called at most once."""
        self._is_enough = is_enough
        self._finished.release()
        if self._on_done:
            self._on_done()

    @property
    def is_done(self) -> bool:
        """Whether the wait for acks has ended or timed out, so that `wait` would not block."""
        return self._is_enough is not None or time.monotonic() >= self.deadline

    def wait(self) -> Acks:
        """Returns the peers' acks of this write once the wait for them has ended, by the write's deadline.
        Blocks unless `is_done`."""
        if self._is_enough is None:
            self._finished.acquire(timeout=max(0.0, self.deadline - time.monotonic()))
        # Whether enough peers have acked is read before the acks are counted. In the other order, an ack that arrives
        # in between could give a result that says "enough" with too low a count.
        is_enough = bool(self._is_enough)
        return Acks(len(self.acked_by), is_enough)
