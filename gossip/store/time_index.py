"""Keys in the order of a time that each of them has, such as their last use or their expiry.

A million keys take 17 bytes each, because times are packed, and keys are the objects that the caller has anyway. The
index has no lock: the store's lock guards it.

Rule 1: new keys wait for their place, up to `MAX_UNSORTED` of them. So a key that is written again and again is sorted
        only once in between.
Rule 2: keys with the same time are sorted by their bytes. So each one is found quickly, however many there are.
"""

from array import array
from bisect import bisect_left, bisect_right
from itertools import compress

from gossip.clock import MICROS
from gossip.store.entry import NEVER

MAX_UNSORTED = 500
"""So many keys may wait for their place: half a millisecond of work."""

MAX_BLOCK_LENGTH = 1_000
"""A longer block is split in two."""


class _Block:
    """Consecutive keys. The lists have the same length, except that `marks` is empty until a key is marked."""

    __slots__ = ("keys", "marks", "times")

    def __init__(self, times: "array[int]", keys: list[bytes], marks: "array[int]") -> None:
        self.times = times
        self.keys = keys
        self.marks = marks


class TimeIndex:
    """Keys by their time, in microseconds. The time 0 stands for none: such a key is not added."""

    def __init__(self) -> None:
        self._blocks: list[_Block] = []
        self._last_items: list[tuple[int, bytes]] = []
        """The last time and key of each block."""
        self._unsorted: dict[bytes, int] = {}
        self._first_unsorted = NEVER
        """No time in `_unsorted` is earlier."""

    def add(self, key: bytes, time: int) -> None:
        if time:
            self._unsorted[key] = time
            if time < self._first_unsorted:
                self._first_unsorted = time
            if len(self._unsorted) >= MAX_UNSORTED:
                self.sort()

    def discard(self, key: bytes, time: int) -> None:
        """Removes what was added with the same key and time, and its mark."""
        if self._unsorted.get(key) == time:
            del self._unsorted[key]
            return
        at, position = self._find(key, time)
        if position < 0:
            return
        block = self._blocks[at]
        del block.times[position], block.keys[position], block.marks[position : position + 1]
        if position == len(block.keys):
            self._on_removed(at)

    def move(self, key: bytes, old: int, new: int) -> None:
        if old:
            self.discard(key, old)
        self.add(key, new)

    def mark(self, key: bytes, time: int, mark: int) -> None:
        """Attaches a second time to a key, until it is discarded. The key must have its place: call `sort` first."""
        at, position = self._find(key, time)
        if position >= 0:
            block = self._blocks[at]
            if not block.marks:
                block.marks = array("Q", [0]) * len(block.keys)
            block.marks[position] = mark

    def mark_of(self, key: bytes, time: int) -> int:
        """The mark of a key; 0 if it has none."""
        at, position = self._find(key, time)
        return self._blocks[at].marks[position] if position >= 0 and self._blocks[at].marks else 0

    def marked(self, after: tuple[int, bytes], until: int, limit: int) -> list[tuple[int, bytes]]:
        """Returns up to `limit` marked keys with their times, in order: those after a time and key, up to a time."""
        found: list[tuple[int, bytes]] = []
        for block in self._blocks[bisect_right(self._last_items, after) :]:
            start, end = bisect_left(block.times, after[0]), bisect_right(block.times, until)
            for position in compress(range(start, end), block.marks[start:end]):
                if (item := (block.times[position], block.keys[position])) > after:
                    found.append(item)
                    if len(found) == limit:
                        return found
            if end < len(block.times):
                break
        return found

    def has_until(self, time: int) -> bool:
        """Whether there may be a key up to this time. Needs no lock."""
        if self._first_unsorted <= time:
            return True
        for block in self._blocks[:1]:  # copies, because another thread may empty the lists
            for first in block.times[:1]:
                return first <= time
        return False

    def has(self, time: int) -> bool:
        """Whether a key has exactly this time."""
        self.sort()
        for block in self._blocks[bisect_left(self._last_items, (time, b"")) :][:1]:
            return block.times[bisect_left(block.times, time)] == time
        return False

    @property
    def first(self) -> int:
        """The earliest time; 0 if there is no key."""
        self.sort()
        return self._blocks[0].times[0] if self._blocks else 0

    def time_at(self, rank: int) -> int:
        """The time of the key with this rank, where the earliest has rank 1; 0 if there is no such key."""
        self.sort()
        for block in self._blocks:
            if 0 < rank <= len(block.times):
                return block.times[rank - 1]
            rank -= len(block.times)
        return 0

    def until(self, time: int, limit: int) -> list[bytes]:
        """Returns up to `limit` keys with a time up to this one, in order."""
        self.sort()
        found: list[bytes] = []
        for block in self._blocks:
            count = min(bisect_right(block.times, time), limit - len(found))
            found += block.keys[:count]
            if count < len(block.keys):
                break
        return found

    def take_until(self, time: int, limit: int) -> list[bytes]:
        """Does the same as `until`, and removes the keys."""
        found = self.until(time, limit)
        left = len(found)
        while left:
            block, count = self._blocks[0], min(left, len(self._blocks[0].keys))
            del block.times[:count], block.keys[:count], block.marks[:count]
            self._on_removed(0)
            left -= count
        return found

    def sort(self) -> None:
        """Gives all keys their place."""
        if self._unsorted:
            for item in sorted([(time, key) for key, time in self._unsorted.items()]):
                if self._last_items and item <= self._last_items[-1]:
                    self._insert(item)
                else:  # the usual case: it is the latest
                    self._append(item)
            self._unsorted.clear()
        self._first_unsorted = NEVER

    def _append(self, item: tuple[int, bytes]) -> None:
        if not self._blocks or len(self._blocks[-1].keys) >= MAX_BLOCK_LENGTH:
            self._blocks.append(_Block(array("Q"), [], array("Q")))
            self._last_items.append(item)
        block = self._blocks[-1]
        block.times.append(item[0])
        block.keys.append(item[1])
        if block.marks:
            block.marks.append(0)
        self._last_items[-1] = item

    def _insert(self, item: tuple[int, bytes]) -> None:
        """Inserts an item that is not after all others."""
        time, key = item
        at = bisect_left(self._last_items, item)
        block = self._blocks[at]
        position = _position(block, time, key)
        if block.times[position] == time and block.keys[position] == key:
            return
        block.times.insert(position, time)
        block.keys.insert(position, key)
        if block.marks:
            block.marks.insert(position, 0)
        length = len(block.keys)
        if length > MAX_BLOCK_LENGTH:
            half = length // 2
            first = _Block(block.times[:half], block.keys[:half], block.marks[:half])
            second = _Block(block.times[half:], block.keys[half:], block.marks[half:])
            self._blocks[at : at + 1] = [first, second]
            self._last_items.insert(at, (first.times[-1], first.keys[-1]))

    def _find(self, key: bytes, time: int) -> tuple[int, int]:
        """Returns the number of the block with this key, and the key's position there; -1 if it is in none."""
        at = bisect_left(self._last_items, (time, key))
        if at < len(self._blocks):
            block = self._blocks[at]
            position = _position(block, time, key)
            if block.times[position] == time and block.keys[position] == key:
                return at, position
        return at, -1

    def _on_removed(self, at: int) -> None:
        """The last key of this block was removed, or several keys."""
        block = self._blocks[at]
        if block.keys:
            self._last_items[at] = block.times[-1], block.keys[-1]
        else:
            del self._blocks[at], self._last_items[at]


class ExpiryQueue(TimeIndex):
    """Keys by the time at which the store must expire or drop them. They are due at the next whole second."""

    @property
    def first_due(self) -> int:
        """When the first key is due; 0 if there is none."""
        return -(-self.first // MICROS) * MICROS

    def is_due(self, now: int) -> bool:
        """Whether `take` may find something. Needs no lock."""
        return self.has_until(now // MICROS * MICROS)

    def take(self, now: int, limit: int) -> list[bytes]:
        """Removes and returns up to `limit` keys that are due, the earliest first."""
        return self.take_until(now // MICROS * MICROS, limit)


def _position(block: _Block, time: int, key: bytes) -> int:
    """Where the key belongs in a block whose last item is not before it."""
    position = bisect_left(block.times, time)
    if block.times[position] != time or block.keys[position] >= key:
        return position
    return bisect_left(block.keys, key, position, bisect_right(block.times, time, position))
