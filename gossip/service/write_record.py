"""The record of one client's writes that peers may not have yet, and the wait for their acks."""

import math
import time
from collections.abc import Callable, Collection, Iterable
from itertools import islice

from gossip.store.outbox import BATCH_KEYS
from gossip.store.store import Store
from gossip.sync.acks import Acks, PendingWrite

WAIT_SECONDS, MAX_WAIT_SECONDS = 1.0, 30.0
"""How long a write waits for peers: by default, and at most."""

MAX_UNACKED_BYTES = 16 * 1024
"""Memory for the keys of a client's earlier writes that some peer has not acked."""
_KEY_OVERHEAD_BYTES = 64

Replicate = Callable[[PendingWrite], None]
"""Sends a write to the peers, and finishes it once enough of them have acked. Returns at once."""


class WriteRecord:
    """The keys that one client has written, until peers have acked them. Only one thread uses it at a time."""

    def __init__(self, store: Store, replicate: Replicate, count_peers: Callable[[], int]) -> None:
        self._store = store
        self._replicate = replicate
        self._count_peers = count_peers
        self.count = 0
        """Number of writes so far. A command has changed the map if it has changed this."""
        self._pending: dict[bytes, None] = {}
        """Keys that were written, and are neither claimed nor sent yet."""
        self._claimed: dict[bytes, None] = {}
        """Keys of the entries that `claim` has taken out of the outbox, until they are sent."""
        self._unacked: set[bytes] = set()
        """Keys of earlier writes that some peer has not acked."""
        self._unacked_bytes = 0
        self._acks_of_unlisted = math.inf
        """How many peers are known to have the earlier writes that `_unacked` doesn't list; infinite if all do."""

    def add(self, keys: Iterable[bytes]) -> None:
        """Records one write of these keys. A flush of the cache has no keys."""
        self.count += 1
        for key in keys:
            self._pending[key] = None

    def claim(self) -> None:
        """Announces that the client will wait for its writes so far, so that the outbox doesn't push them as well."""
        entry_keys = [stored for key in self._pending for stored in self._store.entry_keys(key)]
        self._pending.clear()
        self._store.outbox.claim(entry_keys)
        for key in entry_keys:
            self._claimed[key] = None

    @property
    def is_large(self) -> bool:
        """Whether the claimed writes need several batches, so that `replicate` must be used instead of `start`."""
        return len(self._claimed) > BATCH_KEYS

    def start(self, wanted: str, deadline: float, on_done: Callable[[], object] | None = None) -> PendingWrite:
        """Sends the writes since the last wait to the `wanted` peers. Returns at once; pass the result to `finish`."""
        write = PendingWrite(self._take_claimed(), wanted, deadline, on_done)
        self._replicate(write)
        return write

    def finish(self, write: PendingWrite) -> Acks:
        """Returns the acks of a write that `start` has sent. Blocks until the write is done."""
        acks = write.wait()
        if acks.peers < self._count_peers():
            self._note_unacked(write.keys)
        return acks

    def replicate(self, wanted: str, seconds: float) -> Acks:
        """Waits until the `wanted` peers have the writes since the last wait.

        Each batch of keys gets `seconds`, so that a large write fails only if the peers stop making progress.
        """
        keys = self._take_claimed()
        acks = self._send(keys, wanted, seconds, math.inf)
        if acks.peers < self._count_peers():
            self._store.outbox.release(keys)  # the batches after a failed one were not sent
            self._note_unacked(keys)
        return acks

    def _take_claimed(self) -> Collection[bytes]:
        if self._pending:
            self.claim()
        keys, self._claimed = self._claimed, {}
        return keys

    def mark_unacked(self) -> None:
        """Notes that the client gets its reply without a wait for acks. The outbox pushes its writes."""
        if self._claimed:
            self._store.outbox.release(self._claimed)
            self._note_unacked(self._claimed)
            self._claimed = {}
        self._note_unacked(self._pending)
        self._pending.clear()

    def mark_acked(self) -> None:
        """Notes that no peer lacks the writes since the last wait. Peers that join later copy them."""
        self._pending.clear()

    def _note_unacked(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            if key not in self._unacked:
                self._unacked.add(key)
                self._unacked_bytes += len(key) + _KEY_OVERHEAD_BYTES
            if self._unacked_bytes > MAX_UNACKED_BYTES:
                self._drop_list(acks=0)
                return

    def replicate_all(self, peers: int, seconds: float) -> int:
        """Waits until so many peers have all writes of this client, and returns how many do. 0 stands for all peers.

        If the record no longer lists writes that too few peers have acked, this sends the whole map.
        """
        self.mark_unacked()
        cluster = self._count_peers()
        needed = min(peers, cluster)
        keys: Iterable[bytes] = (stored for key in self._unacked for stored in self._store.entry_keys(key))
        known = self._acks_of_unlisted
        if known < (needed or cluster):
            keys, known = (key for key, _ in self._store.items()), math.inf
        count, is_enough = self._send(keys, str(needed or "all"), seconds, seconds)
        count = int(min(count, known))
        if is_enough:
            self._drop_list(acks=count if count < cluster else math.inf)
        return count

    def _drop_list(self, acks: float) -> None:
        self._unacked, self._unacked_bytes, self._acks_of_unlisted = set(), 0, acks

    def _send(self, keys: Iterable[bytes], wanted: str, seconds: float, total_seconds: float) -> Acks:
        """Sends entries one batch after the other, with a time limit for each batch and one for all together."""
        deadline, source = time.monotonic() + total_seconds, iter(keys)
        # The first batch goes out even without keys: each message tells the peers about a flush of the cache.
        count, is_enough = self._send_batch([*islice(source, BATCH_KEYS)], wanted, seconds)
        while batch := [*islice(source, BATCH_KEYS)]:
            left = min(seconds, deadline - time.monotonic())
            if left <= 0 or not (is_enough or count):
                return Acks(0, False)  # no peer has acked this batch
            # After a miss, the healthy peers still get everything, but a hung one costs no further timeout.
            acks, has_enough = self._send_batch(batch, wanted if is_enough else str(count), left)
            count, is_enough = min(count, acks), is_enough and has_enough
        return Acks(count, is_enough)

    def _send_batch(self, keys: list[bytes], wanted: str, seconds: float) -> Acks:
        write = PendingWrite(keys, wanted, time.monotonic() + seconds)
        self._replicate(write)
        return write.wait()
