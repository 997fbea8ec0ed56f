"""Puts the pub/sub batches of one peer back into the order in which the peer wrote them.

Invariants:

- At most once, in order: batches are released by ascending sequence number. A batch that arrives again, or after a
  later batch was released, is dropped.
- Bounded wait: a missing batch holds later batches back for at most `REORDER_TIMEOUT_MICROS`.
"""

from collections.abc import Iterator

from gossip.pubsub.batches import REORDER_TIMEOUT_MICROS, Batch


class ReorderBuffer:
    """Puts one peer's undelivered batches of pub/sub messages in order. Times are monotonic, in microseconds."""

    def __init__(self) -> None:
        self.pending: dict[int, Batch] = {}
        """A peer's batches of pub/sub messages that are not yet delivered to subscribers, by sequence number."""
        self.last_arrival = 0
        self._next_number = 0
        """The sequence number of a peer's next batch of pub/sub messages to deliver; 0 before the first delivery."""
        self._waiting_since = 0
        """When the buffer began to wait for a peer's next batch of pub/sub messages, in monotonic microseconds."""

    def add(self, batch: Batch, now: int) -> None:
        """Buffers a batch of pub/sub messages, unless its sequence number was already delivered or skipped.

        `now` is in microseconds on the monotonic clock.
        """
        self.last_arrival = now
        if batch.number >= self._next_number:
            if not self.pending:
                self._waiting_since = now
            self.pending[batch.number] = batch

    def take(self, now: int, wait_for_gaps: bool) -> Iterator[tuple[Batch, int]]:
        """Removes and yields a peer's batches of pub/sub messages by sequence number, each with the number of missing
        batches skipped before it.

        With `wait_for_gaps`, stops at a missing batch that may still be in flight, for up to 2 s
        (`REORDER_TIMEOUT_MICROS`). `now` is in microseconds on the monotonic clock.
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
