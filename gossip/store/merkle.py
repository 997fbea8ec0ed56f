"""A Merkle tree over the key space (Merkle 1987), as anti-entropy uses it (DeCandia et al. 2007, section 4.7).

Two nodes find out where they differ by comparing hashes from the root down, instead of comparing all keys.
`docs/internals/protocol.md` says how subtrees are numbered, and what their fingerprints cover.

Invariants:

- XOR of entries: a subtree's fingerprint is the XOR of its entries' fingerprints, not the usual hash of hashes. So a
  write updates only five integers, however large the store is.
"""

import struct
from collections.abc import Iterable, Mapping
from functools import cached_property
from hashlib import blake2b
from mmap import mmap
from zlib import crc32

from gossip.store.entries.entry import Entry

ROOT = 0
FANOUT = 16
LEAVES = 65_536
LEAF_SHIFT = 16
"""The bits by which a key's CRC-32 is shifted to give the index of its leaf."""
FIRST_LEAF = 4_369
"""The subtree number of the first leaf. Subtrees are numbered level by level, and the root is 0."""
SUBTREES = FIRST_LEAF + LEAVES
"""Number of subtrees in the Merkle tree, including the root and the leaves."""

_FEW_CHANGES = 50
"""Above this number of changed Merkle subtrees, XORing their changes level by level beats walking each to the root."""

MIN_HASHED_WRITE_BYTES = 64 * 1024
"""Size of a value from which its hash is worth keeping as a `HashedWrite`. Hashing it again would take over 0.1 ms."""

_TOMBSTONE = 0xFFFF_FFFF
"""The value length that stands for a tombstone in the hashed form of an entry."""
_ENTRY_HEAD = struct.Struct(">QQII")
_EMPTY_HASH = blake2b(digest_size=8)


def leaf_index(key: bytes) -> int:
    """Returns the index of the Merkle leaf that holds the key, from 0 to 65,535."""
    return crc32(key) >> LEAF_SHIFT


def keys_of_leaves(keys: Iterable[bytes], first: int, stop: int) -> list[bytes]:
    """Returns those of the keys whose `leaf_index` is from `first` up to `stop`."""
    return [key for key in keys if first <= crc32(key) >> LEAF_SHIFT < stop]


def is_leaf(subtree: int) -> bool:
    """Returns whether the subtree with this number is a leaf."""
    return subtree >= FIRST_LEAF


def children(subtree: int) -> range:
    """Returns the subtree numbers of the 16 children of a subtree that is not a leaf."""
    return range(FANOUT * subtree + 1, FANOUT * subtree + FANOUT + 1)


def leaf_indexes(subtree: int) -> range:
    """Returns the indexes, from 0 to 65,535, of all leaves below a subtree."""
    first = last = subtree
    while first < FIRST_LEAF:
        first, last = FANOUT * first + 1, FANOUT * last + FANOUT
    return range(first - FIRST_LEAF, last - FIRST_LEAF + 1)


def fingerprint(key: bytes, entry: Entry) -> int:
    """Returns the 64-bit hash of a key together with all fields of its entry."""
    stamp, origin, value, attributes = entry
    if value and len(value) >= MIN_HASHED_WRITE_BYTES:
        return HashedWrite(key, entry).fingerprint(attributes)
    head = _ENTRY_HEAD.pack(stamp, origin, len(key), _TOMBSTONE if value is None else len(value))
    hashed = _EMPTY_HASH.copy()  # copying a hash object is a fifth faster than creating one
    hashed.update(b"".join((head, key, value or b"", attributes)))
    return int.from_bytes(hashed.digest(), "big")


class HashedWrite:
    """The hashes of a key's large value, which are kept so that a renewal need not read the value again.

    The attributes come last in a fingerprint, so the hash's state after the value is good for any attributes.
    """

    def __init__(self, key: bytes, entry: Entry) -> None:
        stamp, origin, value, _ = entry
        assert value is not None
        self._stamp, self._origin, self._value = stamp, origin, value
        self._hashed = _EMPTY_HASH.copy()
        for part in (_ENTRY_HEAD.pack(stamp, origin, len(key), len(value)), key, value):
            self._hashed.update(part)

    def covers(self, entry: Entry) -> bool:
        """Whether an entry of the same key is the hashed entry, or a copy of it with other attributes."""
        # A renewal shares the value's object. With `==`, this hash could keep a second copy of the value in memory.
        return entry.value is self._value and entry.stamp == self._stamp and entry.origin == self._origin

    @cached_property
    def checksum(self) -> int:
        """The CRC-32 of the value."""
        return crc32(self._value)

    def fingerprint(self, attributes: bytes) -> int:
        """Returns the fingerprint of the hashed entry with these attributes. Thread-safe."""
        hashed = self._hashed.copy()
        hashed.update(attributes)
        return int.from_bytes(hashed.digest(), "big")


class MerkleTree:
    """The 64-bit hashes (fingerprints) of all subtrees. Takes half a megabyte when full, and almost nothing when empty.

    The tree has no lock of its own: the store's lock guards changes, and reading one fingerprint is atomic.
    """

    def __init__(self) -> None:
        # One 8-byte hash for each subtree of the Merkle tree, by subtree number. An anonymous mmap takes no memory
        # until its pages are written. A dict of all these hashes would take ten times as much.
        self._fingerprints = memoryview(mmap(-1, 8 * SUBTREES)).cast("Q")
        self.pending: dict[int, int] = {}
        """For each Merkle subtree with a changed child: the number that has yet to be XORed into its hash and those of
        its ancestors. The 65,536 leaves have 4,096 parents, so there are at most that many, or 1 ms of work."""

    def fingerprint(self, subtree: int) -> int:
        """Returns the hash of the Merkle subtree with this number; 0 if the subtree is empty."""
        return self._fingerprints[subtree]

    def child_hashes(self, subtree: int) -> tuple[int, ...]:
        """Returns the hashes of a Merkle subtree's 16 children, in order."""
        first = FANOUT * subtree + 1
        return tuple(self._fingerprints[first : first + FANOUT])

    def toggle(self, changes: Mapping[int, int]) -> None:
        """XORs a delta into each of the given subtrees, which adds or removes the fingerprints of entries.

        Their ancestors are updated later by `propagate`, because many leaves share the same ancestors.
        """
        fingerprints, pending = self._fingerprints, self.pending
        for subtree, change in changes.items():
            fingerprints[subtree] ^= change
            if subtree:
                parent = (subtree - 1) // FANOUT
                pending[parent] = pending.get(parent, 0) ^ change

    def propagate(self) -> None:
        """Applies the pending XOR deltas of changed Merkle leaves to the hashes of their ancestors, up to the root."""
        while len(changes := self.pending) > _FEW_CHANGES:
            self.pending = {}
            self.toggle(changes)
        fingerprints = self._fingerprints
        for subtree, change in changes.items():
            while subtree:
                fingerprints[subtree] ^= change
                subtree = (subtree - 1) // FANOUT
            fingerprints[ROOT] ^= change
        changes.clear()
