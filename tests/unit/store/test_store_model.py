"""The store compared with a model: a plain dict with a naive second implementation of the store's rules."""

from collections import defaultdict

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from gossip.clock import HybridClock
from gossip.store.entries.attributes import blind_mark_of, encode_blind_mark
from gossip.store.entries.entry import Entry, entry_size
from gossip.store.errors import StoreDraining, StoreFull
from gossip.store.merge import newest
from gossip.store.merkle import FANOUT, FIRST_LEAF, ROOT, children, fingerprint, is_leaf, leaf_index
from gossip.store.store import Store
from gossip.store.table import StoreLimits
from tests.unit.strategies import Items

START = 1_000
LIMITS = StoreLimits(store_bytes=60, peer_value_bytes=20, skew_micros=50)
ORIGIN = 2

keys = st.sampled_from([b"a", b"b", b"c", b"dd", b"a longer key", "é".encode()])
values = st.binary(max_size=22)
entries = st.builds(
    Entry,
    stamp=st.integers(START - 20, START + 90),
    origin=st.integers(1, 3),
    value=st.none() | st.sampled_from([b"", b"x", b"y", b"z" * 20, b"z" * 21]),
    attributes=st.sampled_from([b"", b"", b"extra"]),
)


class StoreMachine(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.wall = START
        self.store = Store(ORIGIN, HybridClock(lambda: self.wall), LIMITS)
        self.store.expiry.purge_tombstones = lambda: None  # the model has no tombstone GC
        self.model: dict[bytes, Entry] = {}
        self.remembered: dict[bytes, int] = {}
        """The timestamp of each delete that has found no value, until an older value arrives."""
        self.latest = 0
        self.draining = False
        self.issued: set[int] = set()
        self.stamps: dict[bytes, tuple[int, int]] = {}

    def bytes_with(self, key: bytes, entry: Entry) -> int:
        return sum(entry_size(k, e) for k, e in {**self.model, key: entry}.items())

    @property
    def bytes_held(self) -> int:
        return sum(entry_size(k, e) for k, e in self.model.items())

    @rule(micros=st.integers(-30, 60))
    def move_the_wall_clock(self, micros: int) -> None:
        self.wall += micros

    @rule(key=keys, value=values)
    def put(self, key: bytes, value: bytes) -> None:
        if self.draining:
            return self.put_refused(key, value, StoreDraining)
        time = max(self.wall, self.latest + 1)
        entry = Entry(time, ORIGIN, value)
        live_bytes = sum(entry_size(k, e) for k, e in {**self.model, key: entry}.items() if e.value is not None)
        if self.bytes_with(key, entry) > self.bytes_held and live_bytes > LIMITS.store_bytes:
            return self.put_refused(key, value, StoreFull)
        self.latest = time
        had_none = key not in self.model or self.model[key].value is None
        assert self.store.put(key, value) is had_none
        assert self.store.get_stored(key) == entry
        assert entry.stamp not in self.issued
        self.issued.add(entry.stamp)
        self.model[key] = entry
        return None

    def put_refused(self, key: bytes, value: bytes, error: type[Exception]) -> None:
        try:
            self.store.put(key, value)
        except error:
            return
        raise AssertionError("it was taken")

    @rule(chosen=st.sets(keys, max_size=3))
    def delete(self, chosen: set[bytes]) -> None:
        if self.draining:
            return
        present = {key for key in chosen if key in self.model and self.model[key].value is not None}
        assert self.store.delete(chosen) == len(present)
        for key in chosen:
            if key in present:
                self.latest = max(self.wall, self.latest + 1)
                self.issued.add(self.latest)
                self.model[key] = Entry(self.latest, ORIGIN, None)
        if chosen - present:  # the blind deletes share a timestamp
            self.latest = max(self.wall, self.latest + 1)
            self.remembered |= dict.fromkeys(chosen - present, self.latest)

    @rule(items=st.lists(st.tuples(keys, entries), max_size=6))
    def apply(self, items: Items) -> None:
        news = stale = 0
        refused: dict[str, int] = defaultdict(int)
        for key, entry in items:
            if entry.value is not None and entry.stamp < self.remembered.get(key, 0):
                self.write_blind_tombstone(key, self.remembered.pop(key))
        for key, entry in items:
            reason = self.refusal(key, entry)
            if reason == "stale":
                stale += 1
            elif reason:
                refused[reason] += 1
            else:
                news += 1
                self.model[key] = entry
                self.latest = max(self.latest, entry.stamp)
        merged = self.store.merge(items)
        assert (merged.applied, merged.ignored, merged.refused) == (news, stale, refused)
        assert [(kind, count) for kind, _, count in merged.faults()] == [
            (f"entry refused, {reason}", count) for reason, count in refused.items()
        ]

    def write_blind_tombstone(self, key: bytes, stamp: int) -> None:
        old, last_delete = self.model.get(key), 0
        if old and old.stamp >= stamp:
            return
        if old and old.value is None:
            mark = blind_mark_of(old.attributes)
            last_delete = old.stamp if mark is None else mark
        self.model[key] = Entry(stamp, ORIGIN, None, encode_blind_mark(last_delete))

    def refusal(self, key: bytes, entry: Entry) -> str | None:
        old = self.model.get(key)
        if old is not None and newest(old, entry) == old:
            return "stale"
        if entry.stamp > self.wall + LIMITS.skew_micros:
            return "future"
        if entry.value is not None and len(entry.value) > LIMITS.peer_value_bytes:
            return "large"
        after = self.bytes_with(key, entry)
        return "full" if after > self.bytes_held and after > 2 * LIMITS.store_bytes else None

    @rule(key=keys)
    def get(self, key: bytes) -> None:
        assert self.store.get_stored(key) == self.model.get(key)

    @rule()
    def freeze(self) -> None:
        self.store.start_draining()
        self.draining = True

    @invariant()
    def holds_what_the_model_holds(self) -> None:
        assert dict(self.store.items()) == self.model
        assert self.store.entries == len(self.model)
        assert self.store.tombstones.count == sum(entry.value is None for entry in self.model.values())
        assert self.store.total_bytes == self.bytes_held
        assert self.store.clock.latest == self.latest
        assert self.store.draining is self.draining

    @invariant()
    def stamps_never_go_backwards(self) -> None:
        for key, entry in self.store.items():
            stamp = (entry.stamp, entry.origin)
            assert stamp >= self.stamps.get(key, (0, 0))
            self.stamps[key] = stamp

    @invariant()
    def the_digest_is_what_one_made_from_scratch_would_be(self) -> None:
        parts: dict[int, int] = defaultdict(int)
        for key, entry in self.model.items():
            part = FIRST_LEAF + leaf_index(key)
            while True:
                parts[part] ^= fingerprint(key, entry)
                if part == ROOT:
                    break
                part = (part - 1) // FANOUT
        assert self.store.fingerprint() == parts[ROOT]
        for part in parts:
            if not is_leaf(part):
                assert self.store.table.merkle_tree.child_hashes(part) == tuple(
                    parts.get(child, 0) for child in children(part)
                )


TestStore = StoreMachine.TestCase
TestStore.settings = settings(stateful_step_count=40)
