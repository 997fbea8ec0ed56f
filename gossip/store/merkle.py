"""Hash tree over the key space (Merkle 1987), as anti-entropy uses it (DeCandia et al. 2007, section 4.7).

Two nodes find out where they differ by comparing hashes from the root down, instead of comparing all keys.

`docs/protocol.md` says how subtrees are numbered, and what their fingerprints cover. A subtree's fingerprint is the
exclusive-or of its entries' fingerprints, not the usual hash of hashes. So a write updates only five numbers, also in a
large store.
"""

import struct
from collections.abc import Mapping
from hashlib import blake2b
from mmap import mmap
from zlib import crc32

from gossip.store.entry import Entry

ROOT = 0
FANOUT = 16
LEAVES = 65_536
FIRST_LEAF = 4_369
SUBTREES = FIRST_LEAF + LEAVES
"""How many subtrees there are, root and leaves included."""

_FEW_CHANGES = 50
"""For more than these, it takes less time to add them up at each level of the tree."""

_TOMBSTONE = 0xFFFF_FFFF
_ENTRY_HEAD = struct.Struct(">QQII")
_EMPTY_HASH = blake2b(digest_size=8)


def leaf_of(key: bytes) -> int:
    return FIRST_LEAF + (crc32(key) >> 16)


def is_leaf(subtree: int) -> bool:
    return subtree >= FIRST_LEAF


def children(subtree: int) -> range:
    """The numbers of the 16 children of a subtree that is not a leaf."""
    return range(FANOUT * subtree + 1, FANOUT * subtree + FANOUT + 1)


def places_below(subtree: int) -> range:
    """The places of a subtree's leaves among all leaves, which lie next to each other."""
    first = last = subtree
    while first < FIRST_LEAF:
        first, last = FANOUT * first + 1, FANOUT * last + FANOUT
    return range(first - FIRST_LEAF, last - FIRST_LEAF + 1)


def fingerprint(key: bytes, entry: Entry) -> int:
    time, node_id, value, attributes = entry
    head = _ENTRY_HEAD.pack(time, node_id, len(key), _TOMBSTONE if value is None else len(value))
    hashed = _EMPTY_HASH.copy()  # a new object would take a quarter longer
    hashed.update(b"".join((head, key, value or b"", attributes)))
    return int.from_bytes(hashed.digest(), "big")


class MerkleTree:
    """The fingerprints of all subtrees. Takes half a megabyte when full, and next to nothing when empty.

    Has no lock: the store's lock guards changes. Reading one fingerprint is atomic.
    """

    def __init__(self) -> None:
        # Pages of anonymous memory cost nothing until they are written; a dict would take ten times as much.
        self._fingerprints = memoryview(mmap(-1, 8 * SUBTREES)).cast("Q")
        self.unsettled: dict[int, int] = {}
        """What `settle` adds to subtrees above changed leaves. There are 4,096 of these at most: 1 ms of work."""

    def fingerprint(self, subtree: int) -> int:
        """The fingerprint of a subtree; 0 if it is empty."""
        return self._fingerprints[subtree]

    def summary(self, subtree: int) -> tuple[int, ...]:
        """The fingerprints of the subtree's 16 children, in order."""
        first = FANOUT * subtree + 1
        return tuple(self._fingerprints[first : first + FANOUT])

    def toggle(self, changes: Mapping[int, int]) -> None:
        """Adds fingerprints to subtrees, or removes them: it is the same operation.

        The subtrees above learn of it when somebody calls `settle`, because many leaves share them.
        """
        fingerprints, unsettled = self._fingerprints, self.unsettled
        for subtree, change in changes.items():
            fingerprints[subtree] ^= change
            if subtree:
                parent = (subtree - 1) // FANOUT
                unsettled[parent] = unsettled.get(parent, 0) ^ change

    def settle(self) -> None:
        """Brings the subtrees above changed leaves up to date."""
        while len(changes := self.unsettled) > _FEW_CHANGES:
            self.unsettled = {}
            self.toggle(changes)
        fingerprints = self._fingerprints
        for subtree, change in changes.items():
            while subtree:
                fingerprints[subtree] ^= change
                subtree = (subtree - 1) // FANOUT
            fingerprints[ROOT] ^= change
        changes.clear()
