"""Capabilities of peers, as their messages show them. `tests/compat` checks them with the earlier releases."""

import pytest

from gossip.store.entries.entry import NEVER
from gossip.sync import compat
from gossip.sync.wire import codec
from gossip.sync.wire.messages import EvictionWatermark, GcWatermark, Kind, Message, NodeMeta, SyncWindow

OF_0_2 = NodeMeta("cars", 2, 50, 50, fingerprint=1, max_value_bytes=1000, leaving=False, sync_window=SyncWindow(10, 40))
OF_0_3 = OF_0_2._replace(gc_watermark=GcWatermark(0, 0))
OF_0_5 = OF_0_2._replace(gc_watermark=GcWatermark(20, 0), eviction_watermark=EvictionWatermark(30, 0), version="0.5.0")
IN_AN_ACK = NodeMeta("cars", 2, 0, 0, fingerprint=0, max_value_bytes=1000, leaving=False)
IN_A_REQUEST_FOR_THE_ID = NodeMeta("cars", 2, 50, 0, fingerprint=1, max_value_bytes=0, leaving=False)


@pytest.mark.parametrize(
    ("sender", "gc", "eviction"),
    [
        (OF_0_2, (0, NEVER), (0, NEVER)),
        (OF_0_3, (0, 0), (0, NEVER)),
        (OF_0_5, (20, 0), (30, 0)),
        (IN_AN_ACK, (0, 0), (0, 0)),
        (IN_A_REQUEST_FOR_THE_ID, (0, 0), (0, 0)),
    ],
)
def test_only_a_release_that_lacks_a_feature_suspends_it(sender, gc, eviction):
    message = codec.decode(codec.encode(Message(sender)))
    assert (compat.gc_watermark_of(message.sender), compat.eviction_watermark_of(message)) == (gc, eviction)


def test_peer_without_a_version_is_older_than_0_5():
    assert [compat.version_of(Message(sender, kind=Kind.OPENING)) for sender in (OF_0_3, OF_0_5)] == ["<0.5", "0.5.0"]
