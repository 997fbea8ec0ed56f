"""Batches: the messages that clients publish, on their way to all nodes (see `gossip.pubsub.broker`).

A batch is an entry under an internal key. So pushes and gossip rounds carry it, and nodes of earlier releases pass it
on.

Rule 1: a node collects messages until its next push, and writes them as one batch. It never changes a batch. So the
        messages of a batch are new to a node if the batch is.
Rule 2: a node numbers its batches, and writes them under a few keys in turn. So others know their order, and there are
        never many of them.
Rule 3: batches have room of their own, which the publishing nodes share. Publishers wait for room. A message that is
        larger than its node's share fits once the node has no other batch. Only an excess takes room from the map.
Rule 4: a batch stays for at least as long as other nodes wait for it. Then its node may empty it, to free its room. It
        also expires, but late, because the clock of another node may be ahead.
"""

import re
import struct
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from gossip.clock import MICROS, HybridClock
from gossip.store.entry import Entry, entry_size

BATCH, NOTICE = b"~", b"?"
"""The marks of these internal keys (see `gossip.store.pn_counter`). A notice says who subscribes at a node."""

MAX_CHANNEL_BYTES = 1024
"""The longest name of a channel, and the longest pattern."""

MAX_BATCH_BYTES = 64 * 1024
"""A longer message gets a batch of its own."""

SLOTS = 256
"""Keys of a node. With 50 pushes per second, each is used again after 5 s."""

WAIT_MICROS = 2 * MICROS
"""How long nodes wait for a batch before they deliver the next one. Gossip rounds bring most of what a push missed."""

_KEPT_MICROS = 10 * MICROS
"""How long a batch stays if its room isn't needed."""

_SHARE = 16
"""The batches of all nodes may take one part in so many of MAX_STORE_BYTES, in addition to the map."""

_KEY = re.compile(rb"\0[~?]([0-9a-f]{16}):[0-9]{0,3}")
_HEAD = struct.Struct(">Q?")
"""A batch begins with its number, and whether another one came before it that others may still wait for."""
_MESSAGE = struct.Struct(">HI")
"""Each message begins with the lengths of its channel and of its data."""
HEAD_BYTES = _HEAD.size + _MESSAGE.size
"""The size of a batch with one message, without the message's channel and data."""


class Publication(NamedTuple):
    """What a client has published."""

    channel: bytes
    data: bytes


class Batch(NamedTuple):
    """A batch of another node."""

    publisher: bytes
    """That node's ID."""
    number: int
    follows: bool
    """Whether the batch before it is so recent that it may still be on its way."""
    encoded: bytes
    """Its messages, after the first `_HEAD.size` bytes."""

    def messages(self) -> list[Publication]:
        """Returns the messages in order, up to the first malformed one."""
        found, encoded, start = [], self.encoded, _HEAD.size + _MESSAGE.size
        while start <= len(encoded):
            channel_length, data_length = _MESSAGE.unpack_from(encoded, start - _MESSAGE.size)
            middle = start + channel_length
            end = middle + data_length
            if end > len(encoded):
                break
            found.append(Publication(encoded[start:middle], encoded[middle:end]))
            start = end + _MESSAGE.size
        return found


class Notice(NamedTuple):
    """A peer's subscriber counts as they arrived, still encoded (see `gossip.pubsub.subscriber_counts`)."""

    publisher: bytes
    encoded: bytes


class _Written(NamedTuple):
    """A batch of this node that takes room."""

    number: int
    size: int
    at: int
    """When it was written, on the steady clock."""


class Batches:
    """The batches in a store. The store's lock guards them."""

    def __init__(
        self, node_id: int, clock: HybridClock, store_bytes: int, value_bytes: int, max_entries: int, skew_micros: int
    ) -> None:
        self.arrived: deque[Batch | Notice] = deque()
        """The batches and notices of peers that the broker has not processed yet."""
        self.notice: Callable[[], bytes] | None = None
        """Encodes this node's notice, with the store's lock held. None if the latest notice is written."""
        self.count = 0
        """Stored entries of all nodes, besides tombstones."""
        self.size = 0
        """Bytes of their keys, values and attributes."""
        self.limit = store_bytes // _SHARE
        """The limit for this size."""
        self.max_bytes = min(MAX_BATCH_BYTES, value_bytes - _HEAD.size)
        """The longest batch, or notice. Peers refuse longer values."""
        self._max_count = max_entries // _SHARE
        self.notice_key = b"\0%b%016x:" % (NOTICE, node_id)
        self._own_id = b"%016x" % node_id
        self._clock = clock
        self.lifetime = skew_micros + _KEPT_MICROS
        """The TTL of a batch's entry, in microseconds."""
        self._sizes: dict[bytes, int] = {}
        """The part of each node in the size."""
        self._pending: deque[bytearray] = deque()
        """The messages of batches that are not written yet."""
        self._sealed = 0
        """How many of the pending batches are complete, so that `take` may return them."""
        self._next_number = 1
        """Of the next batch that begins."""
        self._written: deque[_Written] = deque()
        """The batches of this node that take room, in order."""
        self._own_size = 0
        """The size of these and of the pending ones."""
        self._emptied: list[int] = []
        """The numbers of batches whose entries are to be emptied."""
        self._last_written = -WAIT_MICROS

    # What this node's clients publish

    def has_room(self, message: Publication) -> bool:
        """Whether a message fits. Gives up the oldest batches for it, but none that others may wait for (Rule 4)."""
        size = _MESSAGE.size + len(message.channel) + len(message.data)
        slots = SLOTS - len(self._pending) - self._begins_batch(size)
        if len(self._written) <= slots and self.size + self._own_size + size <= self.limit:
            return True  # the usual case
        others = self.size - self._sizes.get(self._own_id, 0)
        publishers = len(self._sizes.keys() | {self._own_id})
        allowed = max(self.limit // publishers, self.limit - others, size)
        while self._own_size + size > allowed or len(self._written) > slots:
            if not self._is_oldest_older_than(WAIT_MICROS):
                return False
            self._give_up_oldest()
        return True

    def add(self, message: Publication) -> None:
        """Adds a publication to the next batch, even without room."""
        channel, data = message
        encoded = _MESSAGE.pack(len(channel), len(data)) + channel + data
        self._own_size += len(encoded)
        if self._begins_batch(len(encoded)):
            self._pending.append(bytearray(encoded))
            self._next_number += 1
        else:
            self._pending[-1] += encoded

    def seal(self) -> int:
        """Completes the pending batches, so that later publications begin a new one. Returns their size in bytes."""
        self._sealed = len(self._pending)
        return sum(map(len, self._pending))

    @property
    def has_changes(self) -> bool:
        """Whether `seal` and `take` have anything to do."""
        return bool(self._pending or self._emptied or self.notice)

    def _begins_batch(self, size: int) -> bool:
        return len(self._pending) == self._sealed or len(self._pending[-1]) + size > self.max_bytes

    def _is_oldest_older_than(self, micros: int) -> bool:
        return bool(self._written) and self._clock.monotonic() >= self._written[0].at + micros

    def _give_up_oldest(self) -> None:
        oldest = self._written.popleft()
        self._own_size -= oldest.size
        self._emptied.append(oldest.number)

    def retire_old(self) -> None:
        """Gives up the batches that no peer waits for any more. `take` empties their entries."""
        is_crowded = self.size > self.limit or len(self._written) + len(self._pending) > SLOTS
        while self._is_oldest_older_than(WAIT_MICROS if is_crowded else _KEPT_MICROS):
            self._give_up_oldest()

    def take(self) -> dict[bytes, bytes]:
        """Returns the values to write, by key: sealed batches that have a free key, and empty ones for old batches."""
        now = self._clock.monotonic()
        self.retire_old()
        values = {self._key(number): b"" for number in self._emptied}
        self._emptied.clear()
        while self._sealed and len(self._written) < SLOTS:
            self._sealed -= 1
            number = self._next_number - len(self._pending)
            messages = self._pending.popleft()
            follows = now < self._last_written + WAIT_MICROS
            values[self._key(number)] = _HEAD.pack(number, follows) + messages
            self._written.append(_Written(number, len(messages), now))
            self._last_written = now
        if self.notice is not None:
            values[self.notice_key] = self.notice()
            self.notice = None
        return values

    def _key(self, number: int) -> bytes:
        return b"\0%b%b:%d" % (BATCH, self._own_id, number % SLOTS)

    # What the store holds

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> tuple[int, int]:
        """The store has another entry under a key with one of these marks, or none any more.

        Returns how many more bytes and entries don't count as the map's.
        """
        match = _KEY.fullmatch(key)
        if not match:
            return 0, 0
        publisher, (size, count) = match[1], self._free
        growth = _size(key, new) - _size(key, old)
        self.size += growth
        self.count += _has_value(new) - _has_value(old)
        self._sizes[publisher] = self._sizes.get(publisher, 0) + growth
        if not self._sizes[publisher]:
            del self._sizes[publisher]
        if new and new.value is not None and publisher != self._own_id:
            if key[1:2] == NOTICE:
                self.arrived.append(Notice(publisher, new.value))
            elif len(new.value) > _HEAD.size:
                number, follows = _HEAD.unpack_from(new.value)
                self.arrived.append(Batch(publisher, number, follows, new.value))
        new_size, new_count = self._free
        return new_size - size, new_count - count

    @property
    def _free(self) -> tuple[int, int]:
        """Bytes and entries that take no room from the map. Others do, or a peer could fill the memory."""
        return min(self.size, self.limit), min(self.count, self._max_count)


def _has_value(entry: Entry | None) -> bool:
    return entry is not None and entry.value is not None


def _size(key: bytes, entry: Entry | None) -> int:
    return entry_size(key, entry) if entry and entry.value is not None else 0
