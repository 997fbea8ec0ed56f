"""Keys in the order of their times, compared with a plain set of pairs."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.store.retention import time_index
from gossip.store.retention.time_index import TimeIndex

keys = st.sampled_from([b"%02d" % number for number in range(30)])
times = st.integers(1, 12) | st.just(2**64 - 1)
acts = st.tuples(st.sampled_from(["add", "add", "add", "discard", "take", "read", "sort"]), keys, times)


@pytest.fixture(autouse=True, scope="module")
def small_blocks() -> None:
    """Shrinks the index's blocks, so that a few keys fill several of them."""
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(time_index, "MAX_BLOCK_LENGTH", 4)
        monkeypatch.setattr(time_index, "MIN_BLOCK_LENGTH", 2)
        monkeypatch.setattr(time_index, "MAX_UNSORTED", 5)
        yield


@given(st.lists(acts, max_size=60))
def test_index_has_what_was_added_in_order(history: list[tuple[str, bytes, int]]) -> None:
    index, model, read_keys = TimeIndex(), {}, set()
    for act, key, time in history:
        if act == "add":
            index.discard(key, model.pop(key, 0))
            index.add(key, time)
            model[key] = time
            read_keys.discard(key)
        elif act == "discard":
            index.discard(key, time)
            if model.get(key) == time:
                del model[key]
        elif act == "take":
            taken = sorted((at, name) for name, at in model.items() if at <= time)[:3]
            assert index.take_until(time, 3) == [name for _, name in taken]
            for _, name in taken:
                del model[name]
        elif act == "read":
            index.sort()
            index.set_read_time(key, model.get(key, time), 77)
            read_keys.add(key) if key in model else None
        else:
            index.sort()
        read_keys &= model.keys()
        assert index.has_until(time) or not any(at <= time for at in model.values())
    in_order = sorted((at, name) for name, at in model.items())
    assert index.until(2**64 - 1, 99) == [name for _, name in in_order]
    assert index.first == (in_order[0][0] if in_order else 0)
    for time in {at for at, _ in in_order} | {5}:
        assert index.has(time) == (time in model.values())
        assert index.until(time, 99) == [name for at, name in in_order if at <= time]
        found = [(at, name) for at, name in in_order if (at, name) > (2, b"15") and at <= time and name in read_keys]
        assert index.read_items((2, b"15"), time, 3) == found[:3]
    assert [index.time_at(rank) for rank in range(len(in_order) + 2)] == [0, *(at for at, _ in in_order), 0]
    assert all(index.read_time_of(name, at) == 77 * (name in read_keys) for at, name in in_order)


def test_keys_that_stay_behind_keep_no_blocks_of_their_own() -> None:
    """Each hundredth write is a key's last, as when its user has gone."""
    index, latest = TimeIndex(), {}
    for time in range(1, 5001):
        key = b"gone-%d" % time if time % 100 == 0 else b"%d" % (time % 20)
        index.move(key, latest.get(key, 0), time)
        latest[key] = time
    assert len(index.until(5000, 99)) == 70
    assert len(index._blocks) <= 70 / 2 + 2
