"""Any messages arrive as they were published, and whatever peers and clients send does no harm."""

import re

from hypothesis import given
from hypothesis import strategies as st

from gossip.clock import HybridClock
from gossip.pubsub.batches import BATCH, NOTICE, Publication
from gossip.pubsub.broker import Broker
from gossip.store.counters.pn_counter import shard_key_of
from gossip.store.entries.entry import Entry
from gossip.store.keys.patterns import compile_pattern
from gossip.store.store import Store
from tests.support.fakes import write_publications
from tests.unit.strategies import NOW

names = st.binary(max_size=5)
messages = st.builds(Publication, names, st.binary(max_size=30))
glob_like = st.lists(st.sampled_from([b"*", b"?", b"[", b"]", b"^", b"-", b"\\", b"a", b"b", b"z"])).map(b"".join)


def make_broker(node_id: int) -> tuple[Store, Broker]:
    store = Store(node_id, HybridClock(lambda: NOW, lambda: NOW))
    return store, Broker(store, is_alone=lambda: False, is_ready=lambda: True)


@given(st.lists(st.lists(messages)))
def test_messages_arrive_as_they_were_published(pushes: list[list[Publication]]) -> None:
    (here, channels), (there, others) = make_broker(1), make_broker(2)
    received: list[Publication] = []
    others.subscribe(b"*", lambda run, _: received.extend(run), is_pattern=True)
    for push in pushes:
        for message in push:
            channels.publish(*message)
        write_publications(channels)
        there.merge(here.items())
    assert received == [message for push in pushes for message in push]


@given(st.lists(st.tuples(st.sampled_from([BATCH, NOTICE]), st.integers(1, 3), names, st.binary(max_size=40))))
def test_malformed_entries_do_no_harm(items: list[tuple[bytes, int, bytes, bytes]]) -> None:
    store, channels = make_broker(1)
    channels.subscribe(b"*", lambda *_: None, is_pattern=True)
    for number, (mark, node_id, name, value) in enumerate(items):
        store.merge([(shard_key_of(mark, node_id, name), Entry(NOW + number, node_id, value))])
    channels.tick()
    channels.publish(b"news", b"hello")
    assert store.entries <= len(items)


@given(glob_like, st.binary(max_size=10))
def test_any_pattern_can_be_compiled(pattern: bytes, name: bytes) -> None:
    compile_pattern(pattern).fullmatch(name)
    escaped = re.sub(rb"([*?\[\\])", rb"\\\1", name)
    assert compile_pattern(escaped).fullmatch(name)
    assert compile_pattern(b"*%b*" % escaped).fullmatch(pattern + name + pattern)
