"""An index of keys ordered by a *sort time* that the caller gives each key, such as its last use or its expiry.

The index is split into *blocks*, sorted runs of consecutive keys. An *item* is a (sort time, key) pair.

A million keys take 17 bytes each, because times are packed into arrays and the key objects are shared with the table.
The index has no lock of its own: the store's lock guards it.

Invariants:

- Lazy sorting: up to `MAX_UNSORTED` new keys wait in a dict. They are then sorted into the index together, so a key
  whose time changes often is sorted once per batch, not once per change.
- Total order: keys with the same time are sorted by their bytes, so bisection finds each of them.
- No sparse blocks: each block but the first and the last has at least `MIN_BLOCK_LENGTH` keys. An array keeps its
  memory when items are deleted one by one, so a key that stays behind would otherwise keep that of a whole block.
"""

from array import array
from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from itertools import compress

from gossip.clock import MICROS, UnixMicros
from gossip.store.entries.entry import NEVER

MAX_UNSORTED = 500
"""Number of added keys that may wait to be sorted into the index. Sorting them in takes up to half a millisecond."""

MAX_BLOCK_LENGTH = 1_000
"""Maximum number of keys in one block. A longer block is split in two."""

MIN_BLOCK_LENGTH = 400
"""A block that shrinks below this number of keys is merged with the next block."""


@dataclass(slots=True, eq=False)
class _Block:
    """A block, as parallel lists. `read_times` stays empty until a client's read of a key is noted."""

    times: array[int]
    keys: list[bytes]
    read_times: array[int]


class TimeIndex:
    """Keys ordered by sort time. Can also record when a client last read each key, which doesn't affect the order."""

    def __init__(self) -> None:
        self._blocks: list[_Block] = []
        self._last_items: list[tuple[UnixMicros, bytes]] = []
        """The last item of each block, for finding a key's block by bisection."""
        self._unsorted: dict[bytes, UnixMicros] = {}
        self._first_unsorted: UnixMicros = NEVER
        """A lower bound for the sort times of the keys that are not sorted yet."""

    def add(self, key: bytes, time: UnixMicros) -> None:
        """Adds a key with this sort time. Does nothing if the time is 0."""
        self.move(key, 0, time)

    def discard(self, key: bytes, time: UnixMicros) -> None:
        """Removes a key, if the index has it with exactly this sort time."""
        self.move(key, time, 0)

    def move(self, key: bytes, old_time: UnixMicros, new_time: UnixMicros) -> None:
        """Changes a key's sort time, and forgets when the key was last read.

        An old time of 0 adds the key; a new time of 0 removes it.
        """
        unsorted = self._unsorted
        if old_time:
            if unsorted.get(key) == old_time:
                del unsorted[key]
            elif (at := bisect_left(self._last_items, (old_time, key))) < len(self._blocks):
                # `_find` is inlined here, because each overwrite of a cache entry runs this twice at each node.
                block = self._blocks[at]
                times, keys = block.times, block.keys
                position = bisect_left(times, old_time)
                if keys[position] != key:
                    position = _position(block, old_time, key)
                if keys[position] == key and times[position] == old_time:
                    del times[position], keys[position]
                    if block.read_times:
                        del block.read_times[position]
                    if position == len(keys):
                        self._on_removed(at)
                    if 0 < len(keys) < MIN_BLOCK_LENGTH and at + 1 < len(self._blocks):
                        self._merge_with_next(at)
        if new_time:
            unsorted[key] = new_time
            if new_time < self._first_unsorted:
                self._first_unsorted = new_time
            if len(unsorted) >= MAX_UNSORTED:
                self.sort()

    def set_read_time(self, key: bytes, time: UnixMicros, read_time: UnixMicros) -> None:
        """Records that a client last read `key`, whose sort time is `time`, at `read_time`.

        Call `sort` first, because a newly added key is not found until then.
        """
        if found := self._find(key, time):
            _, block, position = found
            block.read_times = _read_times(block)
            block.read_times[position] = read_time

    def read_time_of(self, key: bytes, time: UnixMicros) -> UnixMicros:
        """Returns the read time recorded for `key`, whose sort time is `time`; 0 if there is none."""
        if found := self._find(key, time):
            _, block, position = found
            if block.read_times:
                return block.read_times[position]
        return 0

    def read_items(
        self, after: tuple[UnixMicros, bytes], until: UnixMicros, limit: int
    ) -> list[tuple[UnixMicros, bytes]]:
        """Returns up to `limit` items with a read time, in order: past `after`, and up to the sort time `until`."""
        found: list[tuple[UnixMicros, bytes]] = []
        for block in self._blocks[bisect_right(self._last_items, after) :]:
            start, end = bisect_left(block.times, after[0]), bisect_right(block.times, until)
            for position in compress(range(start, end), block.read_times[start:end]):
                if (item := (block.times[position], block.keys[position])) > after:
                    found.append(item)
                    if len(found) == limit:
                        return found
            if end < len(block.times):
                break
        return found

    def has_until(self, time: UnixMicros) -> bool:
        """Returns whether any sort time may be at or before `time`. False is certain, True is not. Needs no lock."""
        if self._first_unsorted <= time:
            return True
        # Slices are copies, so another thread can't empty a list between checking for a first item and reading it.
        for block in self._blocks[:1]:
            for first in block.times[:1]:
                return first <= time
        return False

    def has(self, time: UnixMicros) -> bool:
        """Returns whether any key has exactly this sort time."""
        self.sort()
        for block in self._blocks[bisect_left(self._last_items, (time, b"")) :][:1]:
            return block.times[bisect_left(block.times, time)] == time
        return False

    @property
    def first(self) -> UnixMicros:
        """The smallest sort time; 0 if the index is empty."""
        self.sort()
        return self._blocks[0].times[0] if self._blocks else 0

    def time_at(self, rank: int) -> UnixMicros:
        """Returns the `rank`-th smallest sort time, counting from 1; 0 if there is none."""
        self.sort()
        for block in self._blocks:
            if 0 < rank <= len(block.times):
                return block.times[rank - 1]
            rank -= len(block.times)
        return 0

    def until(self, time: UnixMicros, limit: int) -> list[bytes]:
        """Returns up to `limit` keys whose sort time is at or before `time`, the earliest first."""
        self.sort()
        found: list[bytes] = []
        for block in self._blocks:
            count = min(bisect_right(block.times, time), limit - len(found))
            found += block.keys[:count]
            if count < len(block.keys):
                break
        return found

    def take_until(self, time: UnixMicros, limit: int) -> list[bytes]:
        """Removes and returns up to `limit` keys whose sort time is at or before `time`, the earliest first."""
        found = self.until(time, limit)
        left = len(found)
        while left:
            block, count = self._blocks[0], min(left, len(self._blocks[0].keys))
            del block.times[:count], block.keys[:count], block.read_times[:count]
            self._on_removed(0)
            left -= count
        return found

    def sort(self) -> None:
        """Sorts all recently added keys into the index."""
        if self._unsorted:
            items = sorted(zip(self._unsorted.values(), self._unsorted, strict=True))
            # Expiry and last-use times mostly grow, so most new keys sort last, and can be appended in bulk.
            first_appended = bisect_right(items, self._last_items[-1]) if self._last_items else 0
            for item in items[:first_appended]:
                self._insert(item)
            self._append(items[first_appended:])
            self._unsorted.clear()
        self._first_unsorted = NEVER

    def _append(self, items: list[tuple[UnixMicros, bytes]]) -> None:
        """Appends sorted items, which must all come after the index's last sorted item."""
        while items:
            if not self._blocks or len(self._blocks[-1].keys) >= MAX_BLOCK_LENGTH:
                self._blocks.append(_Block(times=array("Q"), keys=[], read_times=array("Q")))
                self._last_items.append(items[0])
            block = self._blocks[-1]
            free = MAX_BLOCK_LENGTH - len(block.keys)
            appended, items = items[:free], items[free:]
            block.times.fromlist([time for time, _ in appended])
            block.keys += [key for _, key in appended]
            if block.read_times:
                block.read_times.fromlist([0] * len(appended))
            self._last_items[-1] = appended[-1]

    def _insert(self, item: tuple[UnixMicros, bytes]) -> None:
        """Inserts an item into the block whose range covers it. Splits a block that gets too long."""
        time, key = item
        at = bisect_left(self._last_items, item)
        block = self._blocks[at]
        position = _position(block, time, key)
        if block.times[position] == time and block.keys[position] == key:
            return
        block.times.insert(position, time)
        block.keys.insert(position, key)
        if block.read_times:
            block.read_times.insert(position, 0)
        self._split_if_long(at)

    def _merge_with_next(self, at: int) -> None:
        """Replaces block number `at` and the next one by a new block, which has no spare memory."""
        first, second = self._blocks[at : at + 2]
        has_reads = first.read_times or second.read_times
        read_times = _read_times(first) + _read_times(second) if has_reads else array("Q")
        self._blocks[at : at + 2] = [_Block(first.times + second.times, first.keys + second.keys, read_times)]
        del self._last_items[at]
        self._split_if_long(at)

    def _split_if_long(self, at: int) -> None:
        block = self._blocks[at]
        length = len(block.keys)
        if length > MAX_BLOCK_LENGTH:
            half = length // 2
            first = _Block(block.times[:half], block.keys[:half], block.read_times[:half])
            second = _Block(block.times[half:], block.keys[half:], block.read_times[half:])
            self._blocks[at : at + 1] = [first, second]
            self._last_items.insert(at, (first.times[-1], first.keys[-1]))

    def _find(self, key: bytes, time: UnixMicros) -> tuple[int, _Block, int] | None:
        """Returns (block number, block, position in the block) of the item (time, key); None if no block holds it."""
        at = bisect_left(self._last_items, (time, key))
        if at == len(self._blocks):
            return None
        block = self._blocks[at]
        position = bisect_left(block.times, time)
        if block.keys[position] != key:  # several keys may have this time, or the key is not in the index
            position = _position(block, time, key)
            if block.keys[position] != key:
                return None
        return (at, block, position) if block.times[position] == time else None

    def _on_removed(self, at: int) -> None:
        """Updates the last item of block number `at` after a removal, or deletes the block if it is empty."""
        block = self._blocks[at]
        if block.keys:
            self._last_items[at] = block.times[-1], block.keys[-1]
        else:
            del self._blocks[at], self._last_items[at]


class ExpiryQueue(TimeIndex):
    """Keys ordered by the time at which the store must expire or drop them. A key is due at the next whole second."""

    @property
    def first_due(self) -> UnixMicros:
        """When the earliest key is due, which is at a whole second; 0 if the queue is empty."""
        return (self.first + MICROS - 1) // MICROS * MICROS

    def is_due(self, now: UnixMicros) -> bool:
        """Returns whether any key may be due to expire or be dropped. Needs no lock."""
        return self.has_until(now // MICROS * MICROS)

    def take(self, now: UnixMicros, limit: int) -> list[bytes]:
        """Removes and returns up to `limit` keys that are due to expire or be dropped, the earliest first."""
        return self.take_until(now // MICROS * MICROS, limit)


def _read_times(block: _Block) -> array[int]:
    """Returns the read time of each key of a block; 0 for a key without one."""
    return block.read_times or array("Q", [0]) * len(block.keys)


def _position(block: _Block, time: UnixMicros, key: bytes) -> int:
    """Returns the position at which the item (time, key) belongs in `block`. It must not come after the last item."""
    position = bisect_left(block.times, time)
    if block.times[position] != time or block.keys[position] >= key:
        return position
    return bisect_left(block.keys, key, position, bisect_right(block.times, time, position))
