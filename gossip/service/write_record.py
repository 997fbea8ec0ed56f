"""The record of one client's writes that peers may not have yet, and the wait for their acks."""

import math
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import islice
from typing import NamedTuple

from gossip.store.store import Store

WAIT_SECONDS, MAX_WAIT_SECONDS = 1.0, 30.0
"""How long a write waits for peers: by default, and at most."""

BATCH_KEYS = 2_000
"""Keys that are sent to the peers at a time, which takes about 0.1 s."""

MAX_UNACKED_BYTES = 16 * 1024
"""Memory for the keys of a client's earlier writes that some peer has not acked."""
_KEY_OVERHEAD_BYTES = 64

Replicate = Callable[[Collection[bytes], str, float], tuple[int, bool]]
"""Sends the entries of these keys to as many peers as named (a number, `majority` or `all`), within so many seconds.
Returns the number of acks, and whether they are enough."""


class Acks(NamedTuple):
    """The result of a wait for peers."""

    peers: int
    """How many peers have the writes."""
    is_enough: bool


class WriteRecord:
    """The keys that one client has written, until peers have acked them. Only one thread uses it at a time."""

    def __init__(self, store: Store, replicate: Replicate, count_peers: Callable[[], int]) -> None:
        self._store = store
        self._replicate = replicate
        self._count_peers = count_peers
        self.count = 0
        """Number of writes so far. A command has changed the map if it has changed this."""
        self._pending: dict[bytes, None] = {}
        """Keys that were written since the last reply."""
        self._unacked: set[bytes] = set()
        """Keys of earlier writes that some peer has not acked."""
        self._unacked_bytes = 0
        self._acks_of_unlisted = math.inf
        """How many peers are known to have the earlier writes that `_unacked` doesn't list; infinite if all do."""

    def add(self, keys: Iterable[bytes]) -> None:
        """Records one write of these keys. A flush of the cache has none."""
        self.count += 1
        for key in keys:
            self._pending[key] = None

    def replicate(self, wanted: str, seconds: float, in_batches: bool = True) -> Acks:
        """Waits until the `wanted` peers have the writes since the last reply.

        With `in_batches`, each batch of keys has `seconds`, so that a large write fails only if peers stop making
        progress. Otherwise all keys together have that time.
        """
        batches = self._batches(self._pending, BATCH_KEYS if in_batches else None)
        acks = self._send(batches, wanted, seconds, math.inf)
        if acks.peers < self._count_peers():
            self.mark_unacked()
        else:
            self.mark_acked()
        return acks

    def mark_unacked(self) -> None:
        """Notes that the client gets its reply although some peer has not acked the writes."""
        for key in self._pending:
            if key not in self._unacked:
                self._unacked.add(key)
                self._unacked_bytes += len(key) + _KEY_OVERHEAD_BYTES
            if self._unacked_bytes > MAX_UNACKED_BYTES:
                self._drop_list(acks=0)
                break
        self._pending.clear()

    def mark_acked(self) -> None:
        """Notes that no peer lacks the writes since the last reply. Peers that join later copy them."""
        self._pending.clear()

    def replicate_all(self, peers: int, seconds: float) -> int:
        """Waits until so many peers have all writes of this client, and returns how many do. 0 stands for all peers.

        If the record no longer lists writes that too few peers have acked, this sends the whole map.
        """
        self.mark_unacked()
        cluster = self._count_peers()
        needed = min(peers, cluster)
        keys: Iterable[bytes] = self._unacked
        known = self._acks_of_unlisted
        if known < (needed or cluster):
            keys, known = (key for key, _ in self._store.items()), math.inf
        count, is_enough = self._send(self._batches(keys, BATCH_KEYS), str(needed or "all"), seconds, seconds)
        count = int(min(count, known))
        if is_enough:
            self._drop_list(acks=count if count < cluster else math.inf)
        return count

    def _drop_list(self, acks: float) -> None:
        self._unacked, self._unacked_bytes, self._acks_of_unlisted = set(), 0, acks

    def _send(self, batches: Iterator[list[bytes]], wanted: str, seconds: float, total_seconds: float) -> Acks:
        deadline = time.monotonic() + total_seconds
        # The first batch goes out even without keys: each message tells the peers about a flush of the cache.
        count, is_enough = self._replicate(next(batches, []), wanted, seconds)
        for batch in batches:
            left = min(seconds, deadline - time.monotonic())
            if left <= 0 or not (is_enough or count):
                return Acks(0, False)  # no peer has acked this batch
            # After a miss, the healthy peers still get everything, but a hung one costs no further timeout.
            acks, has_enough = self._replicate(batch, wanted if is_enough else str(count), left)
            count, is_enough = min(count, acks), is_enough and has_enough
        return Acks(count, is_enough)

    def _batches(self, keys: Iterable[bytes], size: int | None) -> Iterator[list[bytes]]:
        """Yields the keys of the stored entries, which for a counter are several, for `size` keys at a time."""
        source = iter(keys)
        while batch := [*islice(source, size)]:
            yield [stored for key in batch for stored in self._store.entry_keys(key)]
