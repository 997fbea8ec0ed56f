"""Batches: groups of publications on their way to all nodes (see `gossip.pubsub.broker`).

A batch is stored as an entry under an internal key. So pushes and gossip rounds replicate it.

Batches and notices are the *pub/sub entries*.

Invariants:

- Immutable batches: a node collects publications until its next push, and writes them as one batch, whose publications
  never change. So a receiver removes duplicates by batch, not by publication.
- Sequence numbers: a node numbers its batches, and writes them to a ring of `SLOTS` keys. So peers know their order,
  and the number of keys is bounded.
- Separate capacity: batches have their own byte limit, which the publishing nodes share. Publishers wait for capacity.
  A publication that is larger than its node's share fits once the node has no other batch. Only bytes beyond the limit
  count against the map's capacity.
- Retention: a batch stays for at least as long as peers wait for it (`REORDER_TIMEOUT_MICROS`). Then its node may
  *retire* it, by emptying its entry. The entry also has a TTL, which is long because a peer's clock may be ahead.
"""

import re
import struct
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from gossip.clock import MICROS, HybridClock, MonotonicMicros, UnixMicros
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.entries.entry import Entry, entry_size

BATCH, NOTICE = b"~", b"?"
"""Type tags of the internal keys of batches and of notices. The tag is the second byte of the key."""

MAX_CHANNEL_BYTES = 1024
"""Size limit in bytes for the name of a pub/sub channel, and for a pattern."""

MAX_BATCH_BYTES = 64 * 1024
"""Size in bytes up to which publications are combined into one batch. A larger publication gets its own batch."""

SLOTS = 256
"""Number of keys in one node's ring of batches. At 50 batches per second, a key is reused after 5 s."""

REORDER_TIMEOUT_MICROS = 2 * MICROS
"""How long a node waits for a missing batch before it delivers that publisher's next batch. Gossip rounds bring most
batches that a push has missed within this time."""

_RETENTION_MICROS = 10 * MICROS
"""How long a batch stays in the store, unless newer publications need its capacity."""

_CAPACITY_DIVISOR = 16
"""The pub/sub entries of all nodes may use 1/16 of the store's byte and entry limits, in addition to the map."""

_KEY = re.compile(rb"\0[~?]([0-9a-f]{16}):[0-9]{0,3}")
"""Matches the key of a pub/sub entry: NUL, the type tag, the node ID in hex (group 1), a colon, and for a batch its
sequence number modulo `SLOTS`."""
_BATCH_HEAD = struct.Struct(">Q?")
"""The header of an encoded batch: (`Batch.number`, `Batch.has_recent_predecessor`)."""
_PUBLICATION_HEAD = struct.Struct(">HI")
"""The header of each publication in a batch: the lengths in bytes of its channel name and of its data."""
HEAD_BYTES = _BATCH_HEAD.size + _PUBLICATION_HEAD.size
"""Bytes that a batch with one publication takes besides the channel name and the data."""


class Publication(NamedTuple):
    """The data that a client has published, with its channel."""

    channel: bytes
    data: bytes


class Batch(NamedTuple):
    """A batch that has arrived from a peer, still encoded."""

    publisher: bytes
    """The ID of the node that wrote the batch, as 16 hex digits."""
    number: int
    has_recent_predecessor: bool
    """Whether the publisher's previous batch may still be in flight, so that a receiver should wait for it."""
    encoded: bytes
    """The batch as the store holds it: the batch header, followed by the encoded publications."""
    stamp: UnixMicros

    def publications(self) -> list[Publication]:
        """Decodes the batch's publications, in order. Stops at the first publication that is cut off."""
        found, encoded, start = [], self.encoded, _BATCH_HEAD.size + _PUBLICATION_HEAD.size
        while start <= len(encoded):
            channel_length, data_length = _PUBLICATION_HEAD.unpack_from(encoded, start - _PUBLICATION_HEAD.size)
            middle = start + channel_length
            end = middle + data_length
            if end > len(encoded):
                break
            found.append(Publication(encoded[start:middle], encoded[middle:end]))
            start = end + _PUBLICATION_HEAD.size
        return found


class Notice(NamedTuple):
    """A notice that has arrived from a peer, still encoded."""

    publisher: bytes
    encoded: bytes


class _WrittenBatch(NamedTuple):
    """A stored batch of this node that is not yet retired."""

    number: int
    size: int
    written_at: MonotonicMicros
    """When the batch was written to the store."""


class Batches:
    """Groups this node's publications into batches, and tracks the bytes of all nodes' pub/sub entries.

    Not thread-safe: callers hold the store's lock.
    """

    def __init__(
        self, node_id: int, clock: HybridClock, store_bytes: int, value_bytes: int, max_entries: int, skew_micros: int
    ) -> None:
        self.arrived: deque[Batch | Notice] = deque()
        """Peers' batches and notices that the broker has not processed yet."""
        self._notice: Callable[[], bytes] | None = None
        """Callback that encodes this node's notice, with the store's lock held; None if the notice has not changed
        since it was last written."""
        self.count = 0
        """Number of pub/sub entries of all nodes, not counting tombstones."""
        self.size = 0
        """Bytes of the pub/sub entries of all nodes, with keys and attributes."""
        self.limit = store_bytes // _CAPACITY_DIVISOR
        """Capacity in bytes for the pub/sub entries of all nodes together."""
        self.max_bytes = min(MAX_BATCH_BYTES, value_bytes - _BATCH_HEAD.size)
        """Size in bytes up to which publications are combined into one batch. It stays within the value size that peers
        accept."""
        self._max_count = max_entries // _CAPACITY_DIVISOR
        self.notice_key = b"\0%b%016x:" % (NOTICE, node_id)
        self._own_id = b"%016x" % node_id
        self._clock = clock
        self.lifetime = skew_micros + _RETENTION_MICROS
        """The TTL of a pub/sub entry, in microseconds."""
        self._size_by_node: dict[bytes, int] = {}
        """Bytes of pub/sub entries, by the ID of the node that wrote them."""
        self._pending: deque[bytearray] = deque()
        """The batches that are not yet written to the store, oldest first, each as its encoded publications."""
        self._sealed = 0
        """Number of pending batches, from the oldest on, that accept no more publications and are ready to write."""
        self._next_number = 1
        """The sequence number for the next batch that this node starts."""
        self._written: deque[_WrittenBatch] = deque()
        """This node's stored batches that are not yet retired, oldest first."""
        self._own_size = 0
        """Bytes of this node's publications that count against `limit`: those in `_pending` and in `_written`."""
        self._retired: list[int] = []
        """Sequence numbers of this node's retired batches whose entries have yet to be emptied."""
        self._last_written_at: MonotonicMicros = -REORDER_TIMEOUT_MICROS

    # Publications of this node's clients

    def has_capacity(self, publication: Publication) -> bool:
        """Returns whether a publication fits into this node's share of `limit`.

        To make it fit, retires this node's oldest batches, but none younger than `REORDER_TIMEOUT_MICROS`.
        """
        size = _PUBLICATION_HEAD.size + len(publication.channel) + len(publication.data)
        unwritten = len(self._pending) + (1 if self._begins_batch(size) else 0)
        slots = SLOTS - unwritten
        if len(self._written) <= slots and self.size + self._own_size + size <= self.limit:
            # Fast path: the publication fits into `limit`, however that is divided among the nodes.
            return True
        others = self.size - self._size_by_node.get(self._own_id, 0)
        publishers = len(self._size_by_node.keys() | {self._own_id})
        allowed = max(self.limit // publishers, self.limit - others, size)
        while self._own_size + size > allowed or len(self._written) > slots:
            if not self._is_oldest_older_than(REORDER_TIMEOUT_MICROS):
                return False
            # Publishers wait once the buffer holds no more than the timeout's worth of batches, so the age of its
            # oldest batch says how near they are to that.
            age = self._clock.monotonic() - self._written[0].written_at
            near_limit.note(Limit.PUBSUB_BUFFER, REORDER_TIMEOUT_MICROS / age, 1)
            self._retire_oldest()
        return True

    def add(self, publication: Publication) -> None:
        """Appends a publication to the newest pending batch, or starts a new batch. Doesn't check the capacity."""
        channel, data = publication
        encoded = _PUBLICATION_HEAD.pack(len(channel), len(data)) + channel + data
        self._own_size += len(encoded)
        if self._begins_batch(len(encoded)):
            self._pending.append(bytearray(encoded))
            self._next_number += 1
        else:
            self._pending[-1] += encoded

    def queue_notice(self, encode: Callable[[], bytes]) -> None:
        """Makes the next `take` return this node's notice, which `encode` encodes only then."""
        self._notice = encode

    def seal(self) -> int:
        """Closes the pending batches, so that later publications start a new batch. Returns their size in bytes."""
        self._sealed = len(self._pending)
        return sum(map(len, self._pending))

    @property
    def has_changes(self) -> bool:
        """Whether there are pub/sub entries to write: pending batches, retired batches, or a changed notice."""
        return bool(self._pending or self._retired or self._notice)

    def _begins_batch(self, size: int) -> bool:
        """Returns whether a publication of `size` bytes must start a new batch, as none is open or has room."""
        return len(self._pending) == self._sealed or len(self._pending[-1]) + size > self.max_bytes

    def _is_oldest_older_than(self, micros: int) -> bool:
        return bool(self._written) and self._clock.monotonic() >= self._written[0].written_at + micros

    def _retire_oldest(self) -> None:
        oldest = self._written.popleft()
        self._own_size -= oldest.size
        self._retired.append(oldest.number)

    def retire_old(self) -> None:
        """Retires this node's old batches. The next `take` returns empty values to overwrite them.

        A batch is old after `_RETENTION_MICROS`, or after `REORDER_TIMEOUT_MICROS` if bytes or keys are short.
        """
        is_over_capacity = self.size > self.limit or len(self._written) + len(self._pending) > SLOTS
        while self._is_oldest_older_than(REORDER_TIMEOUT_MICROS if is_over_capacity else _RETENTION_MICROS):
            self._retire_oldest()

    def take(self) -> dict[bytes, bytes]:
        """Returns the pub/sub values that the caller must write to the store, by key.

        These are an empty value for each retired batch, the sealed batches, and this node's notice if it has changed.
        Sealed batches wait while all `SLOTS` keys are in use.
        """
        now = self._clock.monotonic()
        self.retire_old()
        values = {self._key(number): b"" for number in self._retired}
        self._retired.clear()
        while self._sealed and len(self._written) < SLOTS:
            self._sealed -= 1
            number = self._next_number - len(self._pending)
            encoded = self._pending.popleft()
            has_recent_predecessor = now < self._last_written_at + REORDER_TIMEOUT_MICROS
            values[self._key(number)] = _BATCH_HEAD.pack(number, has_recent_predecessor) + encoded
            self._written.append(_WrittenBatch(number=number, size=len(encoded), written_at=now))
            self._last_written_at = now
        if self._notice is not None:
            values[self.notice_key] = self._notice()
            self._notice = None
        return values

    def _key(self, number: int) -> bytes:
        return b"\0%b%b:%d" % (BATCH, self._own_id, number % SLOTS)

    # Accounting for the stored batches and notices of all nodes

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> tuple[int, int]:
        """Updates the totals after a pub/sub entry was added, replaced or removed, and queues a peer's for delivery.

        Returns the change in the (bytes, entries) that don't count against the store's limits.
        """
        match = _KEY.fullmatch(key)
        if not match:
            return 0, 0
        publisher = match[1]
        size, count = self._quota_exempt
        growth = _size(key, new) - _size(key, old)
        self.size += growth
        self.count += int(_has_value(new)) - int(_has_value(old))
        self._size_by_node[publisher] = self._size_by_node.get(publisher, 0) + growth
        if not self._size_by_node[publisher]:
            del self._size_by_node[publisher]
        if new and new.value is not None and publisher != self._own_id:
            if key[1:2] == NOTICE:
                self.arrived.append(Notice(publisher, new.value))
            elif len(new.value) > _BATCH_HEAD.size:
                number, has_recent_predecessor = _BATCH_HEAD.unpack_from(new.value)
                self.arrived.append(Batch(publisher, number, has_recent_predecessor, new.value, new.stamp))
        new_size, new_count = self._quota_exempt
        return new_size - size, new_count - count

    @property
    def _quota_exempt(self) -> tuple[int, int]:
        """The (bytes, entries) of pub/sub entries that don't count against the store's limits. The exemption is capped,
        because a peer could otherwise fill the memory with batches."""
        return min(self.size, self.limit), min(self.count, self._max_count)


def _has_value(entry: Entry | None) -> bool:
    return entry is not None and entry.value is not None


def _size(key: bytes, entry: Entry | None) -> int:
    return entry_size(key, entry) if entry and entry.value is not None else 0
