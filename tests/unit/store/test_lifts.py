"""Lifts end, and all stores agree: with lost and repeated messages, expiry, full logs, and nodes that never lift."""

import random
from itertools import permutations

import pytest

from gossip.clock import MICROS
from gossip.store import member_logs
from gossip.store.draft import Draft
from gossip.store.entries.attributes import encode_attributes, replace_lineage_times, replace_member_log
from gossip.store.entries.collection import Fields
from gossip.store.entries.entry import Entry
from gossip.store.entries.value_types import HASH
from tests.support.fakes import NOON, FakeWallClock, make_store

KEYS = b"session:1", b"hash"


def edit(store, key, changes, ttl=900):
    draft = Draft(store, [key], store.issue_timestamp(), misses_peer=True)
    old = draft.get(key)
    fields = Fields(old.value if old and old.value_type is HASH else None).without([*changes])
    fields = fields.updated({name: b"%d" % draft.stamp for name, is_set in changes.items() if is_set})
    attributes = encode_attributes(store.clock.wall() + ttl * MICROS, HASH.content_type)
    draft.edit(key, fields.encoded if fields else None, attributes, changes)
    draft.apply()


def take_random_step(rng, stores):
    store, key, ttl = rng.choice(stores), rng.choice(KEYS), rng.choice([3, 900])
    match rng.choice(["edit"] * 4 + ["delete", "write", "expire", "merge", "merge"]):
        case "edit":
            edit(store, key, {b"%d" % rng.randrange(9): rng.random() < 0.6 for _ in range(2)}, ttl)
        case "delete":
            store.delete([key])
        case "write":
            store.write(key, b"text", encode_attributes(store.clock.wall() + ttl * MICROS))
        case "expire":
            store.set_expiry(key, store.clock.wall() + ttl * MICROS)
        case "merge":
            store.merge(rng.choice(stores).get_all_stored([key]))


@pytest.mark.parametrize("seed", range(4))
def test_stores_agree_after_a_few_rounds(seed, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setattr(member_logs, "MAX_LOG_BYTES", 40 if seed % 2 else 60_000)
    for _ in range(40):
        wall = FakeWallClock()
        stores = [make_store(node_id, wall=wall) for node_id in range(1, 5)]
        if rng.random() < 0.3:
            monkeypatch.setattr(stores[0].lifts, "combine", lambda key, winner, loser, now: winner)
        for _ in range(30):
            wall.now += rng.choice([1, MICROS])
            take_random_step(rng, stores)
        wall.now += MICROS - wall.now % MICROS  # values expire at whole seconds
        for receiver, sender in [*permutations(stores, 2)] * 3:
            receiver.merge(sender.items())
        assert len({store.fingerprint() for store in stores}) == 1


@pytest.mark.parametrize("seed", range(2))
def test_any_lineage_and_log_of_a_peer_is_merged_and_can_be_changed(seed):
    rng = random.Random(seed)
    for _ in range(150):
        wall = FakeWallClock()
        store, peer = make_store(1, wall=wall), make_store(2, wall=wall)
        edit(store, b"session:1", {b"mine": True})
        wall.now += MICROS
        edit(peer, b"session:1", {b"theirs": True, b"gone": False})
        stamp, origin, value, attributes = peer.get_stored(b"session:1")
        damaged = bytearray(attributes[-70:])
        damaged[rng.randrange(len(damaged))] = rng.choice([0, 0xF5, 0xF6, 0xF7, 0xFF])
        attributes = replace_member_log(attributes, rng.choice([bytes(damaged), rng.randbytes(rng.randrange(60))]))
        times = (rng.choice([0, 1, NOON, 2**64 - 1]) for _ in range(3))
        entry = Entry(stamp, origin, value, replace_lineage_times(attributes, *times))
        assert not store.merge([(b"session:1", entry)]).refused
        wall.now += 2 * MICROS
        edit(store, b"session:1", {b"later": True})
        assert Fields(store.get(b"session:1").value).get(b"later")
