"""Puts the pub/sub batches of one peer back into the order in which the peer wrote them.

Invariants:

- At most once, in order: batches are released by ascending sequence number. A batch that arrives again, or after a
  later batch was released, is dropped.
- Bounded wait: a missing batch holds later batches back for at most `REORDER_TIMEOUT_MICROS`.
"""

from collections.abc import Iterator

from gossip.clock import MonotonicMicros
from gossip.pubsub.batches import REORDER_TIMEOUT_MICROS, Batch


class ReorderBuffer:
    """Puts one peer's undelivered batches in order."""

    def __init__(self) -> None:
        self.pending: dict[int, Batch] = {}
        """The undelivered batches, by sequence number."""
        self.last_arrival: MonotonicMicros = 0
        self._next_number = 0
        """The sequence number of the next batch to deliver; 0 before the first delivery."""
        self._waiting_since: MonotonicMicros = 0
        """When the buffer began to wait for the next batch."""

    def add(self, batch: Batch, now: MonotonicMicros) -> None:
        """Buffers a batch, unless its sequence number was already delivered or skipped."""
        self.last_arrival = now
        if batch.number >= self._next_number:
            if not self.pending:
                self._waiting_since = now
            self.pending[batch.number] = batch

    def take(self, now: MonotonicMicros, wait_for_gaps: bool) -> Iterator[tuple[Batch, int]]:
        """Removes and yields the batches in order, each with the number of missing batches skipped before it.

        With `wait_for_gaps`, stops at a missing batch that may still be in flight, for up to `REORDER_TIMEOUT_MICROS`.
        """
        while self.pending:
            number = min(self.pending)
            may_be_early = number != self._next_number and self.pending[number].has_recent_predecessor
            if wait_for_gaps and may_be_early and now < self._waiting_since + REORDER_TIMEOUT_MICROS:
                return
            skipped = number - self._next_number if self._next_number else 0
            self._next_number = number + 1
            self._waiting_since = now
            yield self.pending.pop(number), skipped
