"""Drops the member logs (`gossip.store.entries.member_log`) of idle collections, once a fault has ended.

A log may go when all pods have the same members. An atomic command proves that: it merges the entries of all
participants, and their votes say that none of them misses a peer. So a client's next change drops a collection's log,
too.

Invariants:

- No write: the log goes by a revision, so the collection keeps its timestamp and its version.
- Bounded: batches have a limit on keys and on bytes, and run one after the other.
"""

import random
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from itertools import islice

from gossip.atomic.folding import RESERVE_SECONDS
from gossip.atomic.job import Job
from gossip.store.draft import Draft
from gossip.store.entries.entry import entry_size
from gossip.store.store import Store
from gossip.sync.push.wait_setting import ALL

CALM_TICKS = 3
"""Ticks without a fault before a sweep, and after one that has failed. Syncs merge most collections meanwhile."""

BATCH_KEYS, BATCH_BYTES, BATCHES_PER_TICK = 100, 256 * 1024, 20
"""A batch ends with the collection at which it reaches one of the first two limits."""


class LogSweeper:
    """One thread calls `tick`."""

    def __init__(
        self,
        store: Store,
        misses_peer: Callable[[], bool],
        submit: Callable[[Collection[Job]], object],
        rng: random.Random,
    ) -> None:
        """`submit` passes jobs to the node's scheduler."""
        self._store = store
        self._misses_peer = misses_peer
        self._submit = submit
        self._rng = rng
        self._calm_ticks = 0
        self._jobs: list[Job] = []

    def tick(self) -> None:
        """Submits the next batches, if a sweep is due. Call this each second while the node has the whole map."""
        if not all(job.is_done for job in self._jobs):
            return
        has_failed, self._jobs = not all(job.result for job in self._jobs), []
        keys = self._store.member_logs.keys
        self._calm_ticks = 0 if has_failed or not keys or self._misses_peer() else self._calm_ticks + 1
        if self._calm_ticks <= CALM_TICKS:
            return
        candidates = [*keys.copy()]
        first = self._rng.randint(0, len(candidates))  # so that nodes seldom want the same keys
        for batch in islice(self._batches(candidates[first:] + candidates[:first]), BATCHES_PER_TICK):
            self._jobs.append(_new_job(batch, previous=self._jobs[-1] if self._jobs else None))
        self._submit(self._jobs)

    def _batches(self, keys: Iterable[bytes]) -> Iterator[set[bytes]]:
        batch: set[bytes] = set()
        size = 0
        for key in keys:
            if not (entry := self._store.get_stored(key)):
                continue
            batch.add(key)
            size += entry_size(key, entry) + len(key)  # keys count twice, so that they fit into one reservation
            if len(batch) >= BATCH_KEYS or size >= BATCH_BYTES:
                yield batch
                batch, size = set(), 0
        if batch:
            yield batch


def _new_job(keys: set[bytes], previous: Job | None) -> Job:
    return Job(
        keys={*keys},
        command=partial(_drop_logs, keys),
        takes_draft=True,
        wait=ALL,
        timeout_seconds=RESERVE_SECONDS,
        is_slow=True,
        previous=previous,
        is_answered=True,  # no client takes the outcome, so the next batch need not wait for one
    )


def _drop_logs(keys: Iterable[bytes], draft: Draft) -> bool:
    """Drops the keys' logs, unless a participant misses a peer. Returns whether it did."""
    if not draft.misses_peer:
        for key in keys:
            draft.drop_member_log(key)
    return not draft.misses_peer
