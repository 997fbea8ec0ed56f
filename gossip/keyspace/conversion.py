"""Converts the values that Redis clients wrote under another eviction policy (`policy.py`), in the background.

Nodes can't just read old entries by the new policy: nodes that differ would evict different entries, and an old value
would be below the eviction watermark at once. So a conversion is a replicated revision, and counts as a use.

The *announcement* is an internal entry. Nodes with `allkeys-lru` keep writing their policy's name into it, as a
heartbeat. A node with `volatile-lru` writes its own there once it has converted the map back. It converts each
value to the policy of its key, so cache keys stay evictable.

Invariants:

- No lost changes: a revision loses to each newer write and delete. It could beat a concurrent TTL change, which is a
  revision too, so each batch is an atomic command. It needs a majority, so a node that is cut off converts nothing.
- No flapping: while nodes differ, `allkeys-lru` wins. A node converts back only after the heartbeat has ended. Nodes of
  earlier releases replicate the announcement, and convert nothing.
- Idle is free: a node scans the map only if it knows of values to convert. A cluster that has never used `allkeys-lru`
  has no announcement.
- Bounded: a batch has a limit on keys and on bytes, and the conversion rests for longer than it works.
"""

import logging
import math
import random
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from gossip.atomic.errors import KeysBusy, OutOfTime
from gossip.clock import MonotonicSeconds
from gossip.keyspace.effect import ATOMIC, READ
from gossip.keyspace.executor import Client, Executor
from gossip.keyspace.keyspace import MAX_SHORT_WRITES, SCAN_CURSORS, Keyspace
from gossip.keyspace.pending import Pending
from gossip.keyspace.policy import ALLKEYS_LRU, POLICIES, policy_by_key
from gossip.keyspace.write_record import WriteRecord
from gossip.store.counters.pn_counter import client_key
from gossip.store.entries.entry import Entry, WriteId
from gossip.store.errors import WriteRefused
from gossip.store.store import Store
from gossip.sync.push.wait_setting import MAJORITY

ANNOUNCEMENT_KEY = b"\0policy"
_HEARTBEAT = ALLKEYS_LRU.name.encode()

SILENT_ROUNDS, MIN_SILENT_TICKS = 30, 3
"""The heartbeat has ended if it has not changed for this many gossip rounds, and at least this many ticks. A tick is
a second. Ticks are counted, so that neither clock skew nor a pause of the process looks like silence."""
_HEARTBEATS_PER_SILENCE = 6

MAX_NOTED_KEYS = 10_000
"""Number of keys to convert that a node remembers. If more arrive, it scans the map instead."""
_BATCH_BYTES = 256 * 1024
"""A batch ends with the value at which it reaches this size, because a revision is replicated with its value."""
_REST_FACTOR, _MAX_REST_SECONDS = 2, 1.0
"""After each step, the conversion sleeps this multiple of the time that the step took, but at most so long."""

log = logging.getLogger("gossipcar.policy")


class Converter:
    """Keeps the map's values in line with this node's EVICTION_POLICY. One thread calls `tick`."""

    def __init__(self, store: Store, executor: Executor, record: WriteRecord, gossip_interval: float) -> None:
        """Call this while the store is empty. `executor` is the node's, and `record` is a new one."""
        self._store = store
        self._policy = POLICIES[store.eviction_policy]
        self._policy_of = policy_by_key(store.eviction_policy, store.cache_prefixes)
        self._executor = executor.for_client(Client(MAJORITY, record, on_missing_acks=lambda *_: None))
        self._silence_ticks = max(MIN_SILENT_TICKS, math.ceil(SILENT_ROUNDS * gossip_interval))
        self._heartbeat: WriteId | None = None
        """The latest heartbeat that this node has seen."""
        self._quiet_ticks = 0
        """Number of ticks since then."""
        self._noted: set[bytes] = set()
        """Keys whose values have arrived with the other policy's attributes. The store's lock guards the set."""
        self._needs_scan = False
        """Whether the map may have values to convert besides those in `_noted`."""
        self._worker: threading.Thread | None = None
        if self._policy.evicts_all:
            store.on_change(self._note)

    def _note(self, key: bytes, _: Entry | None, new: Entry | None) -> None:
        if new and new.value is not None and self._policy.must_convert(new):
            if len(self._noted) < MAX_NOTED_KEYS:
                self._noted.add(client_key(key))
            else:
                self._needs_scan = True

    # On the sweeper's thread

    def tick(self) -> None:
        """Sends or follows the heartbeat, and starts a thread if there are values to convert. Call this each second."""
        if self._executor.read_delay_reason() or self._store.draining:
            return
        announcement = self._store.get_stored(ANNOUNCEMENT_KEY)
        heartbeat = announcement.write_id if announcement and announcement.value == _HEARTBEAT else None
        self._quiet_ticks += 1
        if heartbeat and heartbeat != self._heartbeat:
            self._heartbeat, self._quiet_ticks = heartbeat, 0
            if not self._policy.evicts_all:
                self._needs_scan = True
        if self._policy.evicts_all and (
            not heartbeat or self._quiet_ticks + 1 >= self._silence_ticks // _HEARTBEATS_PER_SILENCE
        ):
            self._announce()
        if (self._noted or self._needs_scan) and self._may_convert and not (self._worker and self._worker.is_alive()):
            self._worker = threading.Thread(target=self._work, name="convert", daemon=True)
            with suppress(RuntimeError):  # the system allows no more threads; the next tick tries again
                self._worker.start()

    @property
    def _may_convert(self) -> bool:
        return not self._store.draining and (self._policy.evicts_all or self._quiet_ticks >= self._silence_ticks)

    def _announce(self) -> None:
        with self._store.lock:
            self._store.write_internal(ANNOUNCEMENT_KEY, self._policy.name.encode(), attributes=b"")
            self._store.outbox.add(ANNOUNCEMENT_KEY)

    # On the conversion's thread

    def _work(self) -> None:
        with self._store.lock:
            noted, self._noted = [*self._noted], set()
            scans, self._needs_scan = self._needs_scan, False
        if scans:
            log.info("converting the values of Redis clients", extra={"policy": self._policy.name})
        is_complete = False
        try:
            is_complete = self._convert_all(self._scan() if scans else _slices(noted))
        except WriteRefused:  # the node is stopping, or has lost contact with its peers
            pass
        except Exception:
            log.exception("converting values failed")
        if not is_complete:
            self._needs_scan = True
        elif scans:
            log.info("converted the values of Redis clients", extra={"policy": self._policy.name})
            if not self._policy.evicts_all:
                self._announce()

    def _scan(self) -> Iterator[Sequence[bytes]]:
        """Yields all keys in slices. Each node begins at a random key, so that nodes seldom want the same keys."""
        first = random.randrange(SCAN_CURSORS)
        for cursor, end in ((first, SCAN_CURSORS), (0, first)):
            while cursor < end:
                keys, cursor = self._executor.replica_for(READ).scan(cursor, MAX_SHORT_WRITES)
                yield keys
                cursor = cursor or SCAN_CURSORS

    def _convert_all(self, slices: Iterable[Sequence[bytes]]) -> bool:
        """Converts the values of these keys. Returns False if some are left for another try. Raises WriteRefused."""
        is_complete, started = True, time.monotonic()
        for keys in slices:
            for batch in self._batches(keys):
                if not self._may_convert:
                    return False
                is_complete &= self._convert(batch)
                started = _rest(started)
            started = _rest(started)
        return is_complete and self._may_convert

    def _batches(self, keys: Sequence[bytes]) -> Iterator[list[bytes]]:
        """Yields those of the keys whose values need converting, in batches."""
        keyspace, batch, size = self._executor.replica_for(READ), [], 0
        for key in keys:
            if (entry := keyspace.peek(key)) and self._policy_of(key).must_convert(entry):
                batch.append(key)
                size += len(key) + len(entry.value or b"")
                if size >= _BATCH_BYTES:
                    yield batch
                    batch, size = [], 0
        if batch:
            yield batch

    def _convert(self, keys: Sequence[bytes]) -> bool:
        """Converts a batch. Returns False if other commands have kept its keys busy. Raises WriteRefused."""
        pending = self._executor.run(partial(_convert_on, keys), keys, ATOMIC, is_slow=True)
        assert isinstance(pending, Pending), "a slow atomic command is always a job"
        pending.start()
        try:
            pending.result()
        except (KeysBusy, OutOfTime):
            return False
        return True


def _convert_on(keys: Iterable[bytes], draft: Keyspace) -> None:
    for key in keys:
        policy = draft.policy_of(key)
        if (entry := draft.peek(key)) and policy.must_convert(entry):
            draft.change_attributes(key, policy.converted)


def _slices(keys: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    return (keys[start : start + MAX_SHORT_WRITES] for start in range(0, len(keys), MAX_SHORT_WRITES))


def _rest(started: MonotonicSeconds) -> MonotonicSeconds:
    """Sleeps after a step that began at `started`, and returns when the next one begins."""
    time.sleep(min(_REST_FACTOR * (time.monotonic() - started), _MAX_REST_SECONDS))
    return time.monotonic()
