"""Detects which features a peer supports, so that a cluster can mix releases during a rolling update.

Support is inferred from the fields in the peer's messages, never from its version number.

| a peer can | since | otherwise, this node |
| --- | --- | --- |
| drop tombstones early | 0.3 | keeps tombstones for the whole `TOMBSTONE_TTL`, as far as they fit |
| evict cache entries | 0.4 | evicts nothing |
| tell its version | 0.5 | shows the version as `<0.5` |
| accept a link from each of 64 peers | 0.6 | keeps fewer idle links, and paces signed pushes |
| say in its acks whether it is copying the map | 0.9 | goes by its other messages, or up to 0.5 waits for it |
| vote on atomic commands | 0.6 | counts the peer's ack as a yes |
| rebuild values from deltas | 0.9 | sends it the whole values of each commit |
| restrain itself while it copies the map | 0.10 | ignores its watermarks meanwhile (`bootstrap/restraint.py`) |
| name its pod to another cluster | 0.11 | goes by the names in its `/peers` (`bootstrap/renames.py`) |
| tell its gaps, and which map it has | 0.12 | compares sync windows with it (`staleness.py`) |
| withdraw the GC watermark of a wrong clock | 0.13 | removes no value with a TTL for it (`doubt.py`) |
| send reason codes | 0.14 | infers them from its sentences |

One more capability comes with entries instead: a counter shard says whether its node keeps increments across a TTL
change (see `gossip.store.retention.ttl`). Whatever all peers get alike for the sake of earlier releases is explained
where it is sent.
"""

import re
from collections.abc import Mapping

from gossip.net.http import reasons
from gossip.store.entries.entry import NEVER
from gossip.sync.wire.http_heads import ResponseHead
from gossip.sync.wire.messages import EvictionWatermark, GcWatermark, History, Kind, Message, NodeMeta

MAX_LEGACY_PEERS = 32
"""Number of peers up to which idle links stay open unless each peer `accepts_links`. Any other peer accepts only 64
connections, health probes included."""

LEGACY_SIGNED_RATE = 1_200
"""Signed pushes per second that all nodes together send to a peer, unless it `accepts_links`. Any other peer refuses
more than 1,600."""


def resets_for_gc_watermark(sender: NodeMeta) -> bool:
    """Returns whether a peer always resets if it is stale by a GC watermark. That came with eviction, in 0.4."""
    return sender.eviction_watermark is not None


def gc_watermark_of(sender: NodeMeta) -> GcWatermark:
    """Returns a peer's GC watermark. For a peer that can't drop tombstones early, it makes all nodes keep theirs."""
    if sender.gc_watermark is not None:
        return sender.gc_watermark
    # Messages without a sync window, such as acks, have no watermark in any release.
    return GcWatermark(until=0, legacy_until=NEVER if sender.sync_window.until else 0)


def had_clock_ahead(sender: NodeMeta) -> bool:
    """Returns whether a peer has expired values by a clock that was ahead, as far as its GC watermark shows that."""
    return gc_watermark_of(sender).until > sender.time


def history_of(sender: NodeMeta) -> History:
    """Returns a peer's history. A peer that sends only a sync window may have adopted it without getting the map."""
    return sender.history or History(sender.sync_window.since if sender.has_map else 0, sender.sync_window.until)


def eviction_watermark_of(message: Message) -> EvictionWatermark:
    """Returns the eviction watermark of a message's sender. One that can't evict suspends eviction on all nodes."""
    if message.sender.eviction_watermark is not None:
        return message.sender.eviction_watermark
    lacks_eviction = message.kind not in (Kind.ACK, Kind.ID_QUESTION)  # these have no watermark in any release
    return EvictionWatermark(until=0, legacy_until=NEVER if lacks_eviction else 0)


def version_of(opening: Message) -> str:
    """Returns the release of the peer that has sent the first message of a gossip round, for display."""
    return opening.sender.version or "<0.5"


def accepts_links(ack: Message) -> bool:
    """Returns whether the sender of an ack accepts a link from each of 64 peers, and pushes at any rate."""
    return ack.supports_links


def votes(ack: Message) -> bool:
    """Returns whether a peer has voted in its ack of an atomic command's request.

    Any other peer takes the request for a plain push: it stores the entries, and objects to none.
    """
    return bool(ack.atomic)


def accepts_deltas(ack: Message) -> bool:
    """Returns whether a peer's vote announces support for deltas. A peer without it would skip their section."""
    return ack.accepts_deltas


def is_copying(ack: Message) -> bool | None:
    """Returns whether writes may skip the sender of an ack, because it is copying the map; None if the ack doesn't say.

    Releases up to 0.4 serve reads without a join. Their acks can't be told from those of 0.5.
    """
    if not accepts_links(ack):
        return False
    return ack.sender.is_copying if ack.sender.starting or ack.sender.joining else None


# The sentences of releases up to 0.13. Frozen: these are the words of released nodes, and don't follow this release's.

_OTHER_CLUSTER = (
    "this node belongs to another cluster",
    "the nodes belong to different clusters",  # 0.3 to 0.5
    "the peer's cluster is",  # 0.2
)


def reason_of_refusal(head: ResponseHead, text: str) -> str:
    """Returns the reason code of a response that refuses a peer's request; empty if it has none, like a proxy's."""
    if head.reason:
        return head.reason
    if head.status == 403 and text.startswith(_OTHER_CLUSTER):
        return reasons.OTHER_CLUSTER
    if "discovery does not list the sender (PEER_ADMISSION=discovered)" in text:
        return reasons.NOT_ADMITTED
    return reasons.BUSY if head.has_node_text and head.status == 503 and "; try again" in text else ""


def reason_of_unreadiness(head: ResponseHead, text: str) -> str:
    """Returns the reason code of a response to `GET /readyz`; empty if it has none, like a proxy's."""
    if head.reason or not head.has_node_text:
        return head.reason
    if head.status == 403 and text.startswith(_OTHER_CLUSTER):
        return reasons.OTHER_CLUSTER
    if text.startswith("this node is stopping"):
        return reasons.STOPPING
    if text.startswith("this node has copied the map"):
        return reasons.COPIED
    is_starting = re.search("this node|known addresses|no peer has been found", text) and "; try again" not in text
    return reasons.STARTING if head.status == 503 and is_starting else ""


def is_held_by_policy(stats: Mapping[str, str]) -> bool:
    """Returns whether an unready node's `/stats` say that it waits because of BOOTSTRAP_POLICY=strict."""
    if "heldByPolicy" in stats:
        return stats["heldByPolicy"] == "yes"
    return "BOOTSTRAP_POLICY" in stats["notReadyBecause"]
