"""The outbox: which keys wait to be sent to peers, and in which order."""

import pytest

from gossip.store.entries.entry import Entry
from gossip.store.outbox import BATCH_KEYS
from tests.support.fakes import NOON, make_store


def test_outbox_has_each_key_written_here_once() -> None:
    store = make_store()
    woken: list[int] = []
    store.outbox.start(lambda: woken.append(store.entries))
    for key in (b"a", b"b", b"a"):
        store.put(key, b"1")
    store.merge([(b"from a peer", Entry(NOON, 9, b"1"))])
    assert woken == [1], "only the first write wakes the push thread"
    assert store.outbox.take() == [b"a", b"b"]
    assert store.outbox.take() == []
    store.put(b"a", b"2")
    assert len(woken) == 2
    assert store.outbox.take() == [b"a"]


def test_outbox_stays_empty_until_pushes_start() -> None:
    store = make_store()
    store.put(b"a", b"1")
    assert store.outbox.take() == []


def test_outbox_gives_the_latest_batch_first() -> None:
    store = make_store()
    store.outbox.start(lambda: None)
    for number in range(2 * BATCH_KEYS + 1):
        store.put(b"%d" % number, b"")
    assert store.outbox.take() == [b"300"]
    store.put(b"late", b"")
    assert store.outbox.take() == [b"%d" % number for number in range(150, 300)], "full batches have their turn"
    store.put(b"later", b"")
    assert store.outbox.take() == [b"late", b"later"]
    assert store.outbox.take() == [b"%d" % number for number in range(150)]
    assert store.outbox.take() == []


def test_single_writes_overtake_large_ones() -> None:
    store = make_store()
    store.outbox.start(lambda: None)
    store.put(b"before", b"")
    many = {b"%d" % number: (b"", b"") for number in range(100)}
    store.put_all(many)
    store.put(b"after", b"")
    assert store.outbox.take() == [b"before", b"after"]
    assert store.outbox.take() == [*many]


@pytest.mark.slow
def test_thousands_of_keys_written_together_are_sent_once() -> None:
    store = make_store()
    store.outbox.start(lambda: None)
    store.put_all({b"%d" % number: (b"", b"") for number in range(5000)})
    assert [len(keys) for keys in iter(store.outbox.take, [])] == [50] + [150] * 33


def test_writes_that_no_peer_accepted_are_sent_first() -> None:
    store = make_store()
    store.outbox.start(lambda: None)
    store.put(b"a", b"")
    keys = store.outbox.take()
    store.put(b"b", b"")
    store.outbox.requeue(keys)
    assert store.outbox.take() == [b"a", b"b"]


def test_claimed_keys_are_left_out_until_they_are_released() -> None:
    store = make_store()
    store.outbox.start(lambda: None)
    for key in (b"a", b"b", b"c"):
        store.put(key, b"1")
    store.outbox.claim([b"a", b"b"])
    assert ([*store.outbox], store.outbox.take()) == ([b"c", b"a", b"b"], [b"c"])
    store.outbox.discard([b"a"])
    store.outbox.release([b"a", b"b"])
    assert store.outbox.take() == [b"b"]
