"""Batches: groups of pub/sub publications on their way to all nodes (see `gossip.pubsub.broker`).

A batch is stored as an entry under an internal key. So pushes and gossip rounds replicate it, and nodes of earlier
releases pass it on.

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

from gossip.clock import MICROS, HybridClock
from gossip.store.entry import Entry, entry_size

BATCH, NOTICE = b"~", b"?"
"""Type tags of the internal keys for batches of publications, and for notices, which carry a node's subscriber counts.
The tag is the second byte of the key."""

MAX_CHANNEL_BYTES = 1024
"""Size limit in bytes for the name of a pub/sub channel, and for a pattern."""

MAX_BATCH_BYTES = 64 * 1024
"""Size in bytes up to which pub/sub messages are combined into one batch. A larger message gets a batch of its own."""

SLOTS = 256
"""Number of internal keys in which one node stores its batches of pub/sub messages, in rotation. At 50 batches per
second, a key is reused after 5 s."""

REORDER_TIMEOUT_MICROS = 2 * MICROS
"""Microseconds that a node waits for a missing batch of pub/sub messages before it delivers that publisher's next
batch. Gossip rounds bring most batches that a push has missed within this time."""

_RETENTION_MICROS = 10 * MICROS
"""Microseconds for which a batch of pub/sub messages stays in the store, unless newer messages need its capacity."""

_CAPACITY_DIVISOR = 16
"""Pub/sub messages of all nodes may use 1/16 of the store's limits on bytes and entries, in addition to the map."""

_KEY = re.compile(rb"\0[~?]([0-9a-f]{16}):[0-9]{0,3}")
"""Matches the internal key of a batch of pub/sub messages, or of a node's subscriber counts: NUL, `~` for a batch or
`?` for counts, node ID in hex (group 1), colon, and for a batch its sequence number modulo 256."""
_BATCH_HEAD = struct.Struct(">Q?")
"""The header of an encoded batch of pub/sub messages: its sequence number, and whether the previous batch is so recent
that it may still be on its way to peers, so that a receiver that lacks it should wait for it."""
_PUBLICATION_HEAD = struct.Struct(">HI")
"""The header of each publication in a batch: the lengths in bytes of its channel name and of its data."""
HEAD_BYTES = _BATCH_HEAD.size + _PUBLICATION_HEAD.size
"""Bytes that a batch with one pub/sub message takes besides the channel name and the data."""


class Publication(NamedTuple):
    """One pub/sub message that a client has published to a channel."""

    channel: bytes
    data: bytes


class Batch(NamedTuple):
    """A batch of publications that has arrived from a peer, still encoded."""

    publisher: bytes
    """The ID of the node that wrote the batch, as 16 hex digits."""
    number: int
    has_recent_predecessor: bool
    """Whether the publisher's previous batch was written so shortly before this batch that it may still be in
    flight."""
    encoded: bytes
    """The batch as the store holds it: the batch header, followed by the encoded pub/sub messages."""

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
    """A peer's subscriber counts as they arrived, still encoded (see `gossip.pubsub.subscriber_counts`)."""

    publisher: bytes
    encoded: bytes


class _WrittenBatch(NamedTuple):
    """A batch of this node's pub/sub messages that is in the store, and still counts against pub/sub's byte limit."""

    number: int
    size: int
    written_at: int
    """When the batch of pub/sub messages was written to the store, in microseconds on the monotonic clock."""


class Batches:
    """Groups this node's pub/sub messages into batches, and tracks the bytes of all nodes' batches in the store.

    Not thread-safe: callers hold the store's lock.
    """

    def __init__(
        self, node_id: int, clock: HybridClock, store_bytes: int, value_bytes: int, max_entries: int, skew_micros: int
    ) -> None:
        self.arrived: deque[Batch | Notice] = deque()
        """Peers' batches of pub/sub messages and subscriber counts that the broker has not processed yet."""
        self.notice: Callable[[], bytes] | None = None
        """Callback that encodes this node's changed subscriber counts; it runs with the store's lock held. None if the
        counts have not changed since they were last written."""
        self.count = 0
        """Number of the store's entries that hold any node's pub/sub messages or subscriber counts. Tombstones don't
        count."""
        self.size = 0
        """Bytes of the entries that hold any node's pub/sub messages or subscriber counts, with keys and metadata."""
        self.limit = store_bytes // _CAPACITY_DIVISOR
        """Capacity in bytes for the pub/sub messages and subscriber counts of all nodes together."""
        self.max_bytes = min(MAX_BATCH_BYTES, value_bytes - _BATCH_HEAD.size)
        """Size in bytes up to which publications are combined into one batch. It stays within the value size that peers
        accept."""
        self._max_count = max_entries // _CAPACITY_DIVISOR
        self.notice_key = b"\0%b%016x:" % (NOTICE, node_id)
        self._own_id = b"%016x" % node_id
        self._clock = clock
        self.lifetime = skew_micros + _RETENTION_MICROS
        """The TTL of an entry that holds a batch of pub/sub messages, in microseconds."""
        self._size_by_node: dict[bytes, int] = {}
        """Bytes of stored pub/sub messages and subscriber counts, by the ID of the node that wrote them."""
        self._pending: deque[bytearray] = deque()
        """The batches that are not yet written to the store, oldest first, each as its encoded publications."""
        self._sealed = 0
        """Number of unwritten batches of pub/sub messages, from the oldest on, that accept no more messages and so are
        ready to be written to the store."""
        self._next_number = 1
        """The sequence number for the next batch that this node starts."""
        self._written: deque[_WrittenBatch] = deque()
        """This node's stored batches of pub/sub messages that still count against pub/sub's byte limit, oldest
        first."""
        self._own_size = 0
        """Bytes of this node's pub/sub messages that count against pub/sub's byte limit: those that wait to be written
        to the store, and stored ones that are not yet due for removal."""
        self._retired: list[int] = []
        """Sequence numbers of this node's old batches of pub/sub messages, whose entries in the store are to be
        emptied."""
        self._last_written_at = -REORDER_TIMEOUT_MICROS

    # Publications of this node's clients

    def has_capacity(self, publication: Publication) -> bool:
        """Returns whether a pub/sub message fits into this node's share of the bytes that all nodes may use for
        pub/sub.

        To make it fit, gives up this node's oldest stored batches of messages, but none younger than 2 s, which is how
        long a peer waits for a missing batch.
        """
        size = _PUBLICATION_HEAD.size + len(publication.channel) + len(publication.data)
        unwritten = len(self._pending) + (1 if self._begins_batch(size) else 0)
        slots = SLOTS - unwritten
        if len(self._written) <= slots and self.size + self._own_size + size <= self.limit:
            # Fast path: the message fits into pub/sub's byte limit, however that limit is divided among the nodes.
            return True
        others = self.size - self._size_by_node.get(self._own_id, 0)
        publishers = len(self._size_by_node.keys() | {self._own_id})
        allowed = max(self.limit // publishers, self.limit - others, size)
        while self._own_size + size > allowed or len(self._written) > slots:
            if not self._is_oldest_older_than(REORDER_TIMEOUT_MICROS):
                return False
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

    def seal(self) -> int:
        """Closes the batches of pub/sub messages that are not yet stored, so that later messages start a new batch.
        Returns the size of the closed batches in bytes."""
        self._sealed = len(self._pending)
        return sum(map(len, self._pending))

    @property
    def has_changes(self) -> bool:
        """Whether there is pub/sub data to write to the store: new messages, changed subscriber counts, or empty values
        that overwrite old messages."""
        return bool(self._pending or self._retired or self.notice)

    def _begins_batch(self, size: int) -> bool:
        """Returns whether a pub/sub message of `size` bytes must start a new batch of messages, because no batch is
        being filled or that batch is too full."""
        return len(self._pending) == self._sealed or len(self._pending[-1]) + size > self.max_bytes

    def _is_oldest_older_than(self, micros: int) -> bool:
        return bool(self._written) and self._clock.monotonic() >= self._written[0].written_at + micros

    def _retire_oldest(self) -> None:
        oldest = self._written.popleft()
        self._own_size -= oldest.size
        self._retired.append(oldest.number)

    def retire_old(self) -> None:
        """Gives up this node's old batches of pub/sub messages. The next `take` returns empty values to overwrite them.

        A batch is old after 10 s. If pub/sub is short of bytes or keys, it is old after 2 s, which is how long a peer
        waits for a missing batch.
        """
        is_over_capacity = self.size > self.limit or len(self._written) + len(self._pending) > SLOTS
        while self._is_oldest_older_than(REORDER_TIMEOUT_MICROS if is_over_capacity else _RETENTION_MICROS):
            self._retire_oldest()

    def take(self) -> dict[bytes, bytes]:
        """Returns the pub/sub values that the caller must write to the store, by key.

        These are an empty value to overwrite each old batch of messages, the new batches that accept no more messages,
        and this node's subscriber counts if they have changed. New batches wait while all of this node's 256 keys for
        batches are in use.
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
        if self.notice is not None:
            values[self.notice_key] = self.notice()
            self.notice = None
        return values

    def _key(self, number: int) -> bytes:
        return b"\0%b%b:%d" % (BATCH, self._own_id, number % SLOTS)

    # Accounting for the stored batches and notices of all nodes

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> tuple[int, int]:
        """Updates pub/sub's size totals when a store entry with messages or subscriber counts is added, replaced or
        removed.

        Queues a peer's entry for delivery. Pub/sub has a quota on top of the store's limits; returns the change in the
        (bytes, entries) that are charged to this quota.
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
                self.arrived.append(Batch(publisher, number, has_recent_predecessor, new.value))
        new_size, new_count = self._quota_exempt
        return new_size - size, new_count - count

    @property
    def _quota_exempt(self) -> tuple[int, int]:
        """The (bytes, entries) of pub/sub messages and subscriber counts that don't count against the store's limits.
        The exemption is capped, because a peer could otherwise fill the memory with pub/sub messages."""
        return min(self.size, self.limit), min(self.count, self._max_count)


def _has_value(entry: Entry | None) -> bool:
    return entry is not None and entry.value is not None


def _size(key: bytes, entry: Entry | None) -> int:
    return entry_size(key, entry) if entry and entry.value is not None else 0
