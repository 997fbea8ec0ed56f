"""The Merkle tree: which leaf holds a key, how subtrees nest, and which hashes a change updates."""

from itertools import combinations

import pytest

from gossip.store.entries.entry import Entry
from gossip.store.merkle import (
    FIRST_LEAF,
    ROOT,
    SUBTREES,
    MerkleTree,
    children,
    fingerprint,
    is_leaf,
    leaf_index,
    leaf_indexes,
)

LAST_LEAF = FIRST_LEAF + 65_535


def test_upper_half_of_the_crc_gives_the_leaf() -> None:
    assert leaf_index(b"a") == 0xE8B7  # CRC-32 of "a" is E8B7BE43
    assert leaf_index(b"") == 0


def test_subtrees_are_numbered_as_in_a_heap() -> None:
    assert list(children(ROOT)) == list(range(1, 17))
    assert list(children(1)) == list(range(17, 33))
    assert children(4_368)[-1] == LAST_LEAF == SUBTREES - 1
    assert SUBTREES == 69_905


@pytest.mark.parametrize(("subtree", "leaf"), [(0, False), (4_368, False), (4_369, True), (69_904, True)])
def test_last_subtrees_are_leaves(subtree: int, leaf: bool) -> None:
    assert is_leaf(subtree) is leaf


def test_fingerprints_never_change_between_versions() -> None:
    """Nodes of different releases compare fingerprints, so the hash function is part of the protocol."""
    assert fingerprint(b"k", Entry(1, 2, b"v")) == 4_149_743_834_740_828_504
    assert fingerprint(b"k", Entry(1, 2, None)) == 1_620_939_469_010_736_848
    assert fingerprint(b"k", Entry(1, 2, b"")) == 15_954_229_971_906_191_793


def test_fingerprint_covers_every_field() -> None:
    entries = [
        (b"k", Entry(1, 2, b"v")),
        (b"l", Entry(1, 2, b"v")),
        (b"k", Entry(2, 2, b"v")),
        (b"k", Entry(1, 1, b"v")),
        (b"k", Entry(1, 2, b"w")),
        (b"k", Entry(1, 2, b"")),
        (b"k", Entry(1, 2, None)),
        (b"kv", Entry(1, 2, b"")),
        (b"k", Entry(1, 2, b"v", b"x")),
        (b"k", Entry(1, 2, b"vx")),
    ]
    for (key, entry), (other_key, other) in combinations(entries, 2):
        assert fingerprint(key, entry) != fingerprint(other_key, other)


def test_change_updates_the_leaf_and_its_four_ancestors() -> None:
    tree = MerkleTree()
    tree.toggle({FIRST_LEAF: 0xAB})
    tree.propagate()
    touched = [subtree for subtree in range(SUBTREES) if tree.fingerprint(subtree)]
    assert touched == [0, 1, 17, 273, FIRST_LEAF]
    assert {tree.fingerprint(subtree) for subtree in touched} == {0xAB}


def test_fingerprints_combine_by_exclusive_or() -> None:
    tree = MerkleTree()
    tree.toggle({FIRST_LEAF: 0b1100})
    tree.toggle({LAST_LEAF: 0b1010})
    tree.propagate()
    assert tree.fingerprint(ROOT) == 0b0110
    assert tree.fingerprint(1) == 0b1100
    assert tree.fingerprint(16) == 0b1010


def test_removing_an_entry_restores_the_empty_tree() -> None:
    tree = MerkleTree()
    for _ in range(2):
        tree.toggle({FIRST_LEAF: 0xAB})
        tree.propagate()
    assert tree.fingerprint(ROOT) == 0
    assert not any(map(tree.fingerprint, range(SUBTREES)))


@pytest.mark.parametrize(
    ("subtree", "expected"),
    [
        (ROOT, range(65_536)),
        (1, range(4_096)),
        (16, range(61_440, 65_536)),
        (18, range(256, 512)),
        (4_368, range(65_520, 65_536)),
        (FIRST_LEAF, range(1)),
        (LAST_LEAF, range(65_535, 65_536)),
    ],
)
def test_leaves_of_a_subtree_lie_next_to_each_other(subtree: int, expected: range) -> None:
    assert leaf_indexes(subtree) == expected
