"""Makes the keys under one of MANAGED_PREFIXES follow SEED_FILE: of the files that running pods have, the newest wins.

The map has a *receipt* for the prefix: an internal entry that names the applied file. A node compares it with its own
file. The first row that matches says what the node does:

| the node's file | the node |
| --- | --- |
| is the applied one | mends the keys that differ from it, unless they were written after it was applied |
| is newer than the applied one, or there is no receipt | applies it |
| is older, and no running pod has the applied one, as after a failed release | applies it |
| is older | waits for its mount |

A kubelet writes a mounted file when it learns of a change, so modification times order the files of different pods.

Invariants:

- A write by hand lasts until another file is applied, because it is later than the receipt.
- Only keys that differ are written, so an idle cluster writes nothing.
- The receipt is dated after its keys. So if nodes apply different files at once, the receipt that wins is later than
  the other file's keys, which the first row then mends.
- A map that merely has its seeds gets a receipt that loses to each other one, as seeds do. So a pod that has started
  without the map undoes nothing when it meets the map.
- The work grows with the file and the keys under the prefix, not with the map.
"""

import json
import logging
from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.seeds.mounted import Content, Seed, essence
from gossip.store.counters.pn_counter import client_key
from gossip.store.entries.entry import MAX_ORIGIN, REVISED_SEED_TIME, SEED_TIME, Entry
from gossip.store.errors import ConditionFailed, StoreFull
from gossip.store.store import Store

RECEIPT_PREFIX = b"\0applied/"

log = logging.getLogger("gossipcar.node")


class Receipt(NamedTuple):
    """Which file was applied. Its entry has these fields as a JSON object."""

    digest: str
    written_at: UnixMicros
    """When the file reached `pod`."""
    applied_at: UnixMicros
    pod: str


class ManagedPrefix:
    """The keys under one prefix. One thread at a time calls its methods."""

    def __init__(self, store: Store, prefix: bytes, pod: str) -> None:
        """Call this while the store is empty. `pod` is this node's name."""
        self.prefix = prefix
        self._store = store
        self._pod = pod
        self._receipt_key = RECEIPT_PREFIX + prefix
        self._content = Content({}, 0)
        self._seeds: dict[bytes, Seed] = {}
        """The part of `_content` under the prefix."""
        self._changed: set[bytes] = set()
        """The keys whose entries have changed since they were compared with the file. The store's lock guards it."""
        self.differing: set[bytes] = set()
        """The keys that differed from this node's file at the latest `compare`."""
        self.refused: set[bytes] = set()
        """The keys of the applied file for which the map had no room at the latest `follow`."""
        store.on_change(self._on_change)

    def _on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        if (name := client_key(key)).startswith(self.prefix):
            self._changed.add(name)

    @property
    def receipt(self) -> Receipt | None:
        """The map's receipt; None if it has none, or one that this release can't read."""
        entry = self._store.get_stored(self._receipt_key)
        with suppress(LookupError, TypeError, ValueError):
            if entry and entry.value:
                fields = json.loads(entry.value)
                written_at, applied_at = int(fields["written_at"]), int(fields["applied_at"])
                return Receipt(str(fields["digest"]), written_at, applied_at, str(fields["pod"]))
        return None

    def compare(self, content: Content) -> None:
        """Updates `differing`, for the keys that have changed in the map or in the file."""
        with self._store.lock:
            keys, self._changed = self._changed, set()
        if content is not self._content:
            seeds = {key: seed for key, seed in content.seeds.items() if key.startswith(self.prefix)}
            keys.update(self.differing, self._seeds, seeds)  # a key with a value is among these
            self._content, self._seeds = content, seeds
        self.differing -= keys
        self.differing.update(filter(self._differs, keys))

    def follow(self, gone: Collection[str]) -> None:
        """Acts on the file of the latest `compare`, by the table above. Raises StoreDraining.

        `gone` has the digests of files that no running pod has.
        """
        content, receipt = self._content, self.receipt
        self.refused = set()
        if receipt and receipt.digest == content.digest:
            self._mend(receipt)
        elif not receipt and not self.differing:
            self._write_first_receipt()
        elif not receipt or content.written_at > receipt.written_at or receipt.digest in gone:
            self._apply()

    def _wanted(self, key: bytes) -> Seed | None:
        seed = self._seeds.get(key)
        return None if seed and 0 < seed.expires_at <= self._store.clock.wall() else seed

    def _differs(self, key: bytes) -> bool:
        entry, seed = self._store.get(key), self._wanted(key)
        if not (entry and seed):
            return bool(entry or seed)
        return essence(entry) != essence(seed) or entry.is_flushable

    def _write_first_receipt(self) -> None:
        now = self._store.clock.wall()
        value = _encode(Receipt(self._content.digest, self._content.written_at, now, self._pod))
        # Of two such receipts, the older one wins by its origin.
        self._store.merge([(self._receipt_key, Entry(SEED_TIME, MAX_ORIGIN - now, value))])

    def _apply(self) -> None:
        changed = self._write_keys(until=self._store.issue_timestamp())
        applied_at = self._store.issue_timestamp()
        self._write_receipt(Receipt(self._content.digest, self._content.written_at, applied_at, self._pod))
        log.info("applied SEED_FILE", extra={"prefix": self.prefix.decode(), "changed": changed})

    def _mend(self, receipt: Receipt) -> None:
        entry = self._store.get_stored(self._receipt_key)
        # A clock that was ahead repairs the entry's timestamp, but not the time in its value.
        applied_at = min(receipt.applied_at, entry.stamp if entry else 0)
        if self._write_keys(max(applied_at, REVISED_SEED_TIME)):
            self._write_receipt(receipt)

    def _write_keys(self, until: UnixMicros) -> int:
        """Makes the differing keys equal the file, except those written after `until`. Returns how many it changed."""
        outdated = [key for key in self.differing if self._is_outdated(key, until)]
        # Deletes come first, because they make room.
        outdated.sort(key=lambda key: self._wanted(key) is not None)
        changed = sum(self._write_key(key, until) for key in outdated)
        self.compare(self._content)
        return changed

    def _is_outdated(self, key: bytes, until: UnixMicros) -> bool:
        entry = self._store.get(key) or self._store.get_stored(key)
        return (entry is None or entry.stamp <= until) and self._differs(key)

    def _write_key(self, key: bytes, until: UnixMicros) -> bool:
        """Returns whether it has changed the key. Keys are written one by one, so a full map takes those that fit."""

        def is_still_outdated(_: Entry | None) -> bool:
            return self._is_outdated(key, until)

        try:
            if seed := self._wanted(key):
                self._store.write(key, seed.value or b"", seed.attributes, is_still_outdated, by_client=False)
            else:
                self._store.delete([key], is_still_outdated, by_client=False)
        except ConditionFailed:  # a client has just written the key
            return False
        except StoreFull:
            self.refused.add(key)
            return False
        return True

    def _write_receipt(self, receipt: Receipt) -> None:
        with self._store.lock:
            self._store.write_internal(self._receipt_key, _encode(receipt), attributes=b"")
            self._store.outbox.add(self._receipt_key)


def _encode(receipt: Receipt) -> bytes:
    return json.dumps(receipt._asdict()).encode()
