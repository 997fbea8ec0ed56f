"""The renewals whose replies have waited for no peer, until the group commit sends them (`gossip.store.retention.ttl`).

Invariants:

- Together: renewals of short values gather for `DELAY_SECONDS`, unless their batch is full, a write that waits for all
  peers takes them along, or the node stops.
- Long values at once: their renewals travel as deltas, and don't wait. A sync or a vote that came first would find
  that the entries differ, and would send the whole value.
- Best effort: a batch is sent again for `RETRY_SECONDS`. Anti-entropy delivers it after that.
"""

import math
import threading
from collections.abc import Callable
from dataclasses import replace

from gossip.clock import MonotonicSeconds
from gossip.store.entries.entry import write_of
from gossip.sync.push.acks import PendingWrite
from gossip.sync.push.wait_setting import ALL
from gossip.sync.wire import codec
from gossip.sync.wire.delta import MIN_BASE_BYTES, unchanged_delta
from gossip.sync.wire.messages import SMALL_REBUILT_BYTES, DeltaCommit, EntryDelta, Message

DELAY_SECONDS = 0.2
"""Seconds for which renewals gather. The peers should have them within a quarter of a second."""

RETRY_SECONDS = 1.0

MAX_KEYS_BYTES, MAX_VALUES_BYTES = 16 * 1024, SMALL_REBUILT_BYTES // 2
"""A batch is full once its keys take this much memory, as about 150 session keys do, or its values are this long."""
_KEY_OVERHEAD_BYTES = 64


class Batch(PendingWrite):
    """Renewals that travel together. No client waits for their acks, but Redis' `WAIT` may ask for them."""

    __slots__ = ("_keys", "_keys_bytes", "_values_bytes", "due_at", "has_long_values")

    def __init__(self, has_long_values: bool, now: MonotonicSeconds) -> None:
        self._keys: dict[bytes, None] = {}
        super().__init__(self._keys, ALL, deadline=math.inf)
        self.has_long_values = has_long_values
        self.due_at: MonotonicSeconds = now if has_long_values else now + DELAY_SECONDS
        self._keys_bytes = self._values_bytes = 0

    def add(self, key: bytes, value_bytes: int) -> None:
        """Adds a key whose value has this length, unless the batch has it already."""
        if key not in self._keys:
            self._keys[key] = None
            self._keys_bytes += len(key) + _KEY_OVERHEAD_BYTES
            self._values_bytes += value_bytes

    @property
    def is_full(self) -> bool:
        """Whether the batch accepts no more keys."""
        return self._keys_bytes >= MAX_KEYS_BYTES or self._values_bytes >= MAX_VALUES_BYTES


class Renewals:
    """The batches of renewals that are not sent yet. Thread-safe."""

    def __init__(self, now: Callable[[], MonotonicSeconds], wake: Callable[[], object]) -> None:
        """`wake` is called when `due_at` may have become earlier, and must not block."""
        self._now = now
        self._wake = wake
        self._lock = threading.Lock()
        self._batches: list[Batch] = []
        self._open: dict[bool, Batch] = {}
        """Those of the batches that accept keys, by whether their values are long."""
        self.due_at: MonotonicSeconds = math.inf
        """When `take` has the next batch; infinite if there is none."""

    def add(self, key: bytes, value_bytes: int) -> Batch:
        """Queues the renewal of a value with this length, once it is stored. Returns its batch."""
        is_long = value_bytes >= MIN_BASE_BYTES
        with self._lock:
            batch = self._open.get(is_long)
            if batch is None:
                batch = self._open[is_long] = Batch(is_long, self._now())
                self._batches.append(batch)
            batch.add(key, value_bytes)
            if batch.is_full:
                batch.due_at = self._now()
                del self._open[is_long]
            is_earlier = batch.due_at < self.due_at
            if is_earlier:
                self.due_at = batch.due_at
        if is_earlier:
            self._wake()
        return batch

    def take(self, until: MonotonicSeconds) -> list[Batch]:
        """Removes and returns the batches that are due by this time. The caller sends them."""
        return self._take(lambda batch: batch.due_at <= until)

    def take_gathering(self) -> list[Batch]:
        """Removes and returns the open batch of short values, if there is one. The caller sends it."""
        return self._take(lambda batch: not (batch.has_long_values or batch.is_full))

    def _take(self, is_wanted: Callable[[Batch], bool]) -> list[Batch]:
        with self._lock:
            taken = [*filter(is_wanted, self._batches)]
            self._batches = [batch for batch in self._batches if not is_wanted(batch)]
            self._open = {is_long: batch for is_long, batch in self._open.items() if not is_wanted(batch)}
            self.due_at = min((batch.due_at for batch in self._batches), default=math.inf)
        for batch in taken:
            batch.deadline = self._now() + RETRY_SECONDS
        return taken


def as_deltas(pushes: list[Message]) -> Message:
    """Returns one push in place of those of a batch with long values, for the peers that have these values."""
    items, rebuilt_bytes = [], 0
    for key, entry in (item for push in pushes for item in push.entries):
        if entry.value:
            items.append(EntryDelta(key, entry._replace(value=b""), write_of(entry), unchanged_delta(entry.value)))
            rebuilt_bytes += len(entry.value)
        else:
            items.append(EntryDelta(key, entry))
    return replace(pushes[-1], entries=[], deltas=DeltaCommit(items, rebuilt_bytes), atomic=codec.RELEASE_OF_NO_KEYS)
