"""Batches the renewals (`gossip.store.retention.ttl`) that were answered without acks, for the group commit to send.

Invariants:

- Together: renewals gather for `DELAY_SECONDS`, unless their batch is full or the node stops. A write that waits for
  all peers also sends the open batch of short values.
- Deltas for long values: their renewals have batches of their own. A sync or a vote that found different TTLs would
  send the whole value, so both let these batches go first. Waiting for a batch delays the vote's atomic command. So the
  renewal of a value younger than `JUST_WRITTEN_SECONDS` is sent at once, because another write probably follows.
- Best effort: a batch is sent again for `RETRY_SECONDS`. Anti-entropy delivers it after that.
"""

import math
import threading
from collections.abc import Callable, Collection
from dataclasses import replace

from gossip.clock import MonotonicSeconds
from gossip.store.entries.entry import write_of
from gossip.store.table import Table
from gossip.sync.push.acks import PendingWrite
from gossip.sync.push.wait_setting import ALL
from gossip.sync.wire import codec
from gossip.sync.wire.delta import MIN_BASE_BYTES, unchanged_delta
from gossip.sync.wire.messages import SMALL_REBUILT_BYTES, DeltaCommit, EntryDelta, Message
from gossip.threads import seconds_until

DELAY_SECONDS = 0.23
"""Seconds for which renewals gather. The peers should have them within a quarter of a second."""

RETRY_SECONDS = 1.0

JUST_WRITTEN_SECONDS = 0.1
"""The age up to which a value's write and its renewal count as parts of one request, as with Spring Session."""

MAX_SYNC_DELAY_SECONDS = 0.1
"""The longest that a sync waits for the acks of a batch with long values."""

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
        self.due_at: MonotonicSeconds = now + DELAY_SECONDS
        self._keys_bytes = self._values_bytes = 0

    def add(self, key: bytes, value_bytes: int) -> None:
        """Adds a key whose value has this length, unless the batch has it already."""
        if key not in self._keys:
            self._keys[key] = None
            self._keys_bytes += len(key) + _KEY_OVERHEAD_BYTES
            self._values_bytes += value_bytes

    def has_any(self, keys: Collection[bytes]) -> bool:
        """Whether the batch has one of these keys."""
        return not self._keys.keys().isdisjoint(keys)

    @property
    def has_finished(self) -> bool:
        """Whether the batch needs no more acks."""
        return self._is_enough is not None

    def await_finish(self, seconds: float) -> None:
        """Blocks until the batch `has_finished`, for up to `seconds`. Unlike `wait`, several threads may call it."""
        if self._finished.acquire(timeout=seconds):
            self._finished.release()

    @property
    def is_full(self) -> bool:
        """Whether the batch accepts no more keys."""
        return self._keys_bytes >= MAX_KEYS_BYTES or self._values_bytes >= MAX_VALUES_BYTES


class Renewals:
    """The batches of renewals that the peers lack. Thread-safe."""

    def __init__(self, now: Callable[[], MonotonicSeconds], wake: Callable[[], object]) -> None:
        """`wake` is called when `due_at` may have become earlier, and must not block."""
        self._now = now
        self._wake = wake
        self._lock = threading.Lock()
        self._unsent: list[Batch] = []
        self._long: list[Batch] = []
        """The batches with long values, sent or not, until some time after they are done."""
        self._open: dict[bool, Batch] = {}
        """Those of the batches that accept keys, by whether their values are long."""
        self.due_at: MonotonicSeconds = math.inf
        """When `take` has the next batch; infinite if there is none."""

    def add(self, key: bytes, value_bytes: int, age_seconds: float) -> Batch:
        """Queues the renewal of a value with this length and age, once it is stored. Returns its batch."""
        is_long = value_bytes >= MIN_BASE_BYTES
        with self._lock:
            batch = self._open.get(is_long)
            if batch is None:
                batch = self._open[is_long] = Batch(is_long, self._now())
                self._unsent.append(batch)
                if is_long:
                    self._long = [*self._unfinished_long(), batch]
            batch.add(key, value_bytes)
            if batch.is_full:
                del self._open[is_long]
            is_urgent = batch.is_full or (is_long and age_seconds < JUST_WRITTEN_SECONDS)
            self._send_by(batch, self._now() if is_urgent else batch.due_at)
        return batch

    def _send_by(self, batch: Batch, time: MonotonicSeconds) -> None:
        batch.due_at = min(batch.due_at, time)
        if batch.due_at < self.due_at and batch in self._unsent:
            self.due_at = batch.due_at
            self._wake()

    def _unfinished_long(self) -> list[Batch]:
        now = self._now()
        return [batch for batch in self._long if batch.deadline > now and not batch.has_finished]

    def hurry_long(self, keys: Collection[bytes] | None = None) -> list[Batch]:
        """Makes the unfinished batches with long values due, and returns them. With `keys`, only those with one."""
        if not self._long:
            return []
        with self._lock:
            self._long = self._unfinished_long()
            batches = [batch for batch in self._long if keys is None or batch.has_any(keys)]
            for batch in batches:
                self._send_by(batch, self._now())
        return batches

    def await_long(self) -> None:
        """Sends the batches with long values now, and waits briefly for their acks. Call it before a sync. Blocks."""
        deadline = self._now() + MAX_SYNC_DELAY_SECONDS
        for batch in self.hurry_long():
            batch.await_finish(seconds_until(deadline, self._now))

    def take(self, until: MonotonicSeconds) -> list[Batch]:
        """Removes and returns the batches that are due by this time. The caller sends them."""
        return self._take(lambda batch: batch.due_at <= until)

    def take_gathering(self) -> list[Batch]:
        """Removes and returns the open batch of short values, if there is one. The caller sends it."""
        return self._take(lambda batch: not (batch.has_long_values or batch.is_full))

    def _take(self, is_wanted: Callable[[Batch], bool]) -> list[Batch]:
        with self._lock:
            taken = [*filter(is_wanted, self._unsent)]
            self._unsent = [batch for batch in self._unsent if not is_wanted(batch)]
            self._open = {is_long: batch for is_long, batch in self._open.items() if not is_wanted(batch)}
            self.due_at = min((batch.due_at for batch in self._unsent), default=math.inf)
        for batch in taken:
            batch.deadline = self._now() + RETRY_SECONDS
        return taken


def as_deltas(pushes: list[Message], table: Table) -> Message:
    """Returns one push in place of those of a batch with long values, for the peers that have these values."""
    items, rebuilt_bytes = [], 0
    for key, entry in (item for push in pushes for item in push.entries):
        if entry.value:
            delta = unchanged_delta(len(entry.value), table.checksum_of(key, entry))
            items.append(EntryDelta(key, entry._replace(value=b""), write_of(entry), delta))
            rebuilt_bytes += len(entry.value)
        else:
            items.append(EntryDelta(key, entry))
    return replace(pushes[-1], entries=[], deltas=DeltaCommit(items, rebuilt_bytes), atomic=codec.RELEASE_OF_NO_KEYS)
