"""Makes the keys under one of MANAGED_PREFIXES follow SEED_FILE. `receipts.py` says which pod's file wins.

A node *applies* a file that wins: it makes all keys equal to the file, and writes a receipt. While its file is the
applied one, it restores the keys that differ from the file, unless they were changed *by hand*: written after the
receipt, or given another TTL.

Invariants:

- A change by hand lasts until another file is applied, or until it expires.
- The file's value then takes the timestamp just after the expired write. So it undoes no later write or delete that
  this node has missed, as in a partition, and all nodes make the same entry.
- Only keys that differ are written, so an idle cluster writes nothing.
- The receipt is dated after its keys. So if nodes apply different files at once, the receipt that wins is later than
  the other file's keys, which are then restored.
- A map that merely has its seeds gets a receipt that loses to each other one, as seeds do. So a pod that has started
  without the map undoes nothing when it meets the map.
- The work grows with the file and the keys under the prefix, not with the map.
"""

import logging
from collections.abc import Collection, Iterable
from itertools import filterfalse

from gossip.clock import UnixMicros
from gossip.seeds.mounted import Content, Seed, file_fields
from gossip.seeds.receipts import Digests, Receipt, decode_receipt
from gossip.store.counters.pn_counter import client_key
from gossip.store.entries.attributes import has_revision
from gossip.store.entries.entry import MAX_ORIGIN, RESTORED_ORIGIN, REVISED_SEED_TIME, SEED_TIME, Entry
from gossip.store.errors import ConditionFailed, StoreFull
from gossip.store.store import Store

RECEIPT_PREFIX = b"\0applied/"

log = logging.getLogger("gossipcar.node")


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
        return decode_receipt(entry.value) if entry and entry.value else None

    @property
    def by_hand(self) -> set[bytes]:
        """The keys that clients have changed, if this node's file is the applied one."""
        receipt = self.receipt
        return self.differing - self.refused if receipt and receipt.digest == self._content.digest else set()

    def rivals(self) -> Digests | None:
        """Returns the files that must be gone for the file of the latest `compare` to win; None if that is moot."""
        content, receipt = self._content, self.receipt
        if not receipt or receipt.digest == content.digest or receipt.is_outdated_by(content):
            return None
        return receipt.rivals_of(content)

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

    def follow(self, gone: Collection[Digests]) -> None:
        """Acts on the file of the latest `compare`. Raises StoreDraining.

        `gone` has the earlier results of `rivals` that are gone.
        """
        content, receipt = self._content, self.receipt
        self.refused = set()
        if receipt and receipt.digest == content.digest:
            self._restore(receipt)
        elif not receipt and not self.differing:
            self._write_first_receipt()
        elif self._wins(receipt, gone):
            self._apply(replaced=receipt)

    def _wins(self, receipt: Receipt | None, gone: Collection[Digests]) -> bool:
        if not receipt or receipt.is_outdated_by(self._content):
            return True
        return self.rivals() in gone and not receipt.may_yet_replace(self._content, self._store.clock.wall())

    def keys_to_delete(self, gone: Collection[Digests]) -> list[bytes]:
        """Returns the keys that `follow` would delete now."""
        receipt = self.receipt
        unwanted = [key for key in self.differing if not self._wanted(key) and self._store.get(key)]
        if receipt and receipt.digest == self._content.digest:
            until = self._applied_at(receipt)
            return [key for key in unwanted if self._is_outdated(key, until) and not self._is_renewed(key)]
        return unwanted if self._wins(receipt, gone) else []

    def keeps_key(self) -> bool:
        """Returns whether the file of the latest `compare` has a key that the map has."""
        return any(self._wanted(key) and self._store.get(key) for key in self._seeds)

    def _wanted(self, key: bytes) -> Seed | None:
        seed = self._seeds.get(key)
        return None if seed and 0 < seed.expires_at <= self._store.clock.wall() else seed

    def _differs(self, key: bytes) -> bool:
        entry, seed = self._store.get(key), self._wanted(key)
        if not (entry and seed):
            return bool(entry or seed)
        return file_fields(entry) != file_fields(seed) or entry.is_flushable

    def _write_first_receipt(self) -> None:
        now = self._store.clock.wall()
        value = self._new_receipt(None, now).encode()
        # Of two such receipts, the older one wins by its origin.
        self._store.merge([(self._receipt_key, Entry(SEED_TIME, MAX_ORIGIN - now, value))])

    def _apply(self, replaced: Receipt | None) -> None:
        changed = self._write_keys(self.differing, until=self._store.issue_timestamp())
        self._write_receipt(self._new_receipt(replaced, self._store.issue_timestamp()))
        log.info("applied SEED_FILE", extra={"prefix": self.prefix.decode(), "changed": changed})

    def _new_receipt(self, replaced: Receipt | None, now: UnixMicros) -> Receipt:
        if replaced:
            return replaced.replaced_by(self._content, now, self._pod)
        return Receipt(self._content.digest, self._content.written_at, now, self._pod)

    def _applied_at(self, receipt: Receipt) -> UnixMicros:
        """Returns the time after which a write is by hand."""
        entry = self._store.get_stored(self._receipt_key)
        # A clock that was ahead repairs the entry's timestamp, but not the time in its value.
        return max(min(receipt.applied_at, entry.stamp if entry else 0), REVISED_SEED_TIME)

    def _restore(self, receipt: Receipt) -> None:
        for key in [*self.differing]:
            self._replace_if_lapsed(key)
        if self._write_keys(filterfalse(self._is_renewed, self.differing), self._applied_at(receipt)):
            self._write_receipt(receipt)

    def _is_renewed(self, key: bytes) -> bool:
        """Returns whether a client has changed the TTL of the file's value. That leaves the timestamp as it was."""
        seed, entry = self._seeds.get(key), self._store.get(key)
        if not (seed and entry and (entry.value, entry.content_type) == (seed.value, seed.content_type)):
            return False
        return has_revision(entry.attributes) or 0 < seed.expires_at < entry.expires_at

    def _replace_if_lapsed(self, key: bytes) -> None:
        """Gives the key the file's value, with the next timestamp, if its entry has lapsed."""
        seed, entry = self._wanted(key), self._store.get_stored(key)
        if not (seed and entry and self._has_lapsed(key, entry)):
            return
        if self._store.merge([(key, Entry(entry.stamp + 1, RESTORED_ORIGIN, seed.value, seed.attributes))]).refused:
            self.refused.add(key)
        elif not self._differs(key):
            self.differing.discard(key)

    def _has_lapsed(self, key: bytes, entry: Entry) -> bool:
        """Returns whether the key's value has expired or was evicted. A delete doesn't count."""
        return not self._store.get(key) and (0 < entry.expires_at <= self._store.clock.wall() or entry.is_evictable)

    def _write_keys(self, keys: Iterable[bytes], until: UnixMicros) -> int:
        """Makes the keys equal the file, except those written after `until`. Returns how many it changed."""
        outdated = [key for key in keys if self._is_outdated(key, until)]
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
            self._store.write_internal(self._receipt_key, receipt.encode(), attributes=b"")
            self._store.outbox.add(self._receipt_key)
