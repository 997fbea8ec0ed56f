"""Counts the subscribers of a pub/sub channel across all nodes (see `gossip.pubsub.broker`).

A *query* is a channel whose subscriber count a client has asked for. Each node replicates a *notice*, which lists its
own queries, and its subscriber counts for the queries of all nodes. An item of a notice is `_ITEM` followed by the
channel's name. Readers ignore an incomplete item at the end.

Invariants:

- On demand: nodes send counts only for queried channels. Some applications have a channel for each of their users, and
  never ask for a count.
- Constant-time updates: a changed count re-encodes one item. The items are joined only when the notice is pushed.
- No undercount by truncation: a node's own queries always fit into its notice. Its counts for the queries of peers may
  be truncated; such a count is reported as unknown, never as too low.
- One lock: callers hold the lock of `Broker`, unless a method says otherwise.
"""

import struct
from collections import Counter
from collections.abc import Callable, Collection
from typing import NamedTuple

from gossip.clock import MICROS
from gossip.pubsub.batches import Notice
from gossip.pubsub.bridge import Bridge
from gossip.store.store import Store

ANSWER_SECONDS = 0.25
"""Seconds that the first request for a channel's subscriber count waits for peers to report their counts."""

QUERY_TTL_MICROS = 600 * MICROS
"""Microseconds for which nodes keep reporting a channel's subscriber count after a client last asked for it."""

MAX_QUERIES = 1000
"""Limit on the channels whose subscriber counts one node tracks for its clients. Beyond it, the least recently queried
channel is evicted."""

MAX_NOTICE_BYTES = 256 * 1024
"""Size limit in bytes for the subscriber counts that a node sends to its peers. They cover the channels that any node
asks about, so the limit is four times what one node may ask for. Release 0.5.0 truncates them at 64 KiB at most."""

ANNOUNCE_INTERVAL_MICROS = 3 * MICROS
"""Interval in microseconds at which a node resends its subscriber counts, so that they don't expire at its peers."""

NOTICE_TTL_MICROS = 10 * MICROS
"""Microseconds after a peer's last report of its subscriber counts at which its subscribers are no longer counted."""

_ITEM = struct.Struct(">H?I")
"""The header of one channel's record in the subscriber counts that a node sends to its peers: the length of the
channel's name, whether the node asks for the channel's count, and the number of subscribers at that node."""

ITEM_BYTES = _ITEM.size
"""Bytes that one channel takes in the subscriber counts that a node sends to its peers, without the channel's name."""


class _Query(NamedTuple):
    """When clients first and last asked for a channel's subscriber count, in microseconds on the monotonic clock."""

    first_asked_at: int
    last_asked_at: int


class _PeerNotice(NamedTuple):
    """A peer's latest report, decoded: the channels whose subscriber counts it asks for, and its own counts."""

    queries: frozenset[bytes]
    counts: dict[bytes, int]
    is_truncated: bool
    arrived_at: int


class SubscriberCounts:
    """Exchanges per-channel subscriber counts with peers, for the channels whose count a client has asked for."""

    def __init__(self, store: Store, bridge: Bridge, count_local: Callable[[bytes], int]) -> None:
        """`count_local` returns how many subscribers a channel has at this node."""
        self._bridge = bridge
        self._clock = store.clock
        self._count_local = count_local
        self.max_query_bytes = bridge.batches.max_bytes - 1
        """Limit in bytes on the list of channels whose subscriber counts this node asks its peers for: each takes its
        name plus 7 bytes. Release 0.5.0 truncates the list at the size of a batch of pub/sub messages, and a list of
        exactly that size looks truncated, so the limit is one byte less."""
        self.max_bytes = min(MAX_NOTICE_BYTES, store.limits.value_bytes)
        """Size in bytes at which this node truncates the subscriber counts that it sends to its peers."""
        self._queries: dict[bytes, _Query] = {}
        """The channels whose subscriber counts this node's clients have asked for, the least recently queried first."""
        self._pinned: Counter[bytes] = Counter()
        """For each channel: the number of clients that wait for its subscriber count, which keeps it from eviction."""
        self._peers: dict[bytes, _PeerNotice] = {}
        """The latest subscriber counts that each peer has reported, by the peer's node ID in hex."""
        self._cluster_queries: set[bytes] = set()
        """The channels whose subscriber counts are queried by this node or by any peer."""
        self._items: dict[bytes, bytes] = {}
        """The encoded subscriber counts that this node sends to its peers, by channel. A list that is too long is cut
        off at the end, so the channels whose counts this node's clients have asked for come first."""
        self._is_leaving = False
        self._announced_at = self._checked_at = 0

    # Queries of this node's clients

    def can_hold(self, channels: Collection[bytes]) -> bool:
        """Returns whether this node can ask its peers for the subscriber counts of all these channels at once, within
        the limits on the number of channels and the total length of their names."""
        return len(channels) <= MAX_QUERIES and _size(channels) <= self.max_query_bytes

    def is_answered(self, channel: bytes) -> bool:
        """Returns whether peers have had time to report a channel's subscriber count, since a client first asked this
        node for that count.

        Needs no lock.
        """
        query = self._queries.get(channel)
        return query is not None and self._clock.monotonic() >= query.first_asked_at + ANSWER_SECONDS * MICROS

    def pin(self, channels: Collection[bytes]) -> bool:
        """Asks peers for the subscriber counts of distinct channels, and keeps tracking these channels until `unpin`.

        Returns False and changes nothing if these and the already pinned channels would exceed the limits on the number
        of tracked channels or the total length of their names.
        """
        if not self.can_hold({*self._pinned, *channels}):
            return False
        self._pinned.update(channels)
        now, known = self._clock.monotonic(), len(self._queries)
        for channel in channels:
            old = self._queries.pop(channel, None)
            self._queries[channel] = _Query(first_asked_at=old.first_asked_at if old else now, last_asked_at=now)
        if len(self._queries) > known:
            self._evict_queries()
            self._rebuild()
        return True

    def unpin(self, channels: Collection[bytes]) -> None:
        """Notes that one client no longer waits for these channels' subscriber counts. Once none does, this node may
        stop asking peers about them, to make room for other channels."""
        self._pinned -= Counter(channels)

    def count_remote(self, channel: bytes) -> int | None:
        """Returns the number of a channel's subscribers at all peers.

        Returns None if a peer's list of subscriber counts was truncated, and so may lack the channel.
        """
        total = 0
        for peer in self._peers.values():
            if peer.is_truncated and channel not in peer.counts:
                return None
            total += peer.counts.get(channel, 0)
        return total

    def _evict_queries(self) -> None:
        """Stops tracking the subscriber counts of the least recently used channels, until the rest fit the limits.

        Channels whose count a client is waiting for are kept.
        """
        size = _size(self._queries)
        for channel in [*self._queries]:
            if len(self._queries) <= MAX_QUERIES and size <= self.max_query_bytes:
                return
            if channel not in self._pinned:
                del self._queries[channel]
                size -= ITEM_BYTES + len(channel)

    # Changes of subscriptions, notices of peers, and timers

    def on_count_change(self, channel: bytes) -> None:
        """Updates the subscriber count that peers are sent, after a channel has gained or lost a local subscriber.

        Does nothing unless some node has asked for the channel's count. Takes constant time.
        """
        if channel in self._cluster_queries:
            if item := self._encode_item(channel):
                self._items[channel] = item
            else:
                self._items.pop(channel, None)
            self._announce()

    def on_notice(self, notice: Notice) -> None:
        """Stores `notice`, a peer's subscriber counts and the channels whose counts the peer asks for.

        If those channels have changed, updates the counts that this node sends to its peers.
        """
        old = self._peers.get(notice.publisher)
        new = self._peers[notice.publisher] = self._decode(notice.encoded)
        if new.queries != (old.queries if old else frozenset()):
            self._rebuild()

    def tick(self) -> None:
        """Forgets the channels whose subscriber count no client has asked for lately, and peers' outdated counts.
        Resends this node's counts to its peers when due. Call it each second."""
        now = self._clock.monotonic()
        # This method is also called whenever pub/sub data arrives from peers, so limit the work to twice a second.
        if now < self._checked_at + MICROS // 2:
            return
        self._checked_at, before = now, len(self._peers) + len(self._queries)
        self._peers = {node: peer for node, peer in self._peers.items() if now < peer.arrived_at + NOTICE_TTL_MICROS}
        self._queries = {
            channel: query for channel, query in self._queries.items() if now < query.last_asked_at + QUERY_TTL_MICROS
        }
        if len(self._peers) + len(self._queries) < before:
            self._rebuild()
        if self._items and now >= self._announced_at + ANNOUNCE_INTERVAL_MICROS:
            self._announce()

    def leave(self) -> None:
        """Makes this node report zero subscribers to its peers from now on, because it is shutting down."""
        self._is_leaving = True
        self._rebuild()

    # Encoding

    def _rebuild(self) -> None:
        """Re-encodes this node's subscriber counts for the channels that any node asks for; sends them if changed."""
        self._cluster_queries = set(self._queries).union(*(peer.queries for peer in self._peers.values()))
        channels = (*self._queries, *sorted(self._cluster_queries - self._queries.keys()))
        items = {channel: item for channel in channels if (item := self._encode_item(channel))}
        is_changed, self._items = items != self._items, items
        if is_changed:
            self._announce()

    def _encode_item(self, channel: bytes) -> bytes:
        """Returns one channel's record in the subscriber counts that this node sends to its peers.

        The record is empty if this node neither asks for the channel's count nor has subscribers to report.
        """
        is_queried = channel in self._queries
        count = 0 if self._is_leaving else self._count_local(channel)
        return _ITEM.pack(len(channel), is_queried, count) + channel if is_queried or count else b""

    def _announce(self) -> None:
        self._announced_at = self._clock.monotonic()
        self._bridge.announce(self._encode)

    def _encode(self) -> bytes:
        """Returns the subscriber counts that this node sends to its peers, encoded and truncated to `max_bytes`.

        The replicator calls this without the lock of `Broker`, which is safe because copying the dict of counts is
        atomic.
        """
        return b"".join(self._items.copy().values())[: self.max_bytes]

    def _decode(self, encoded: bytes) -> _PeerNotice:
        """Decodes the subscriber counts that a peer has sent, up to the first channel whose record is cut off."""
        queries: set[bytes] = set()
        counts: dict[bytes, int] = {}
        at = 0
        while at + ITEM_BYTES <= len(encoded):
            length, is_queried, count = _ITEM.unpack_from(encoded, at)
            end = at + ITEM_BYTES + length
            if end > len(encoded):
                break
            name, at = encoded[at + ITEM_BYTES : end], end
            counts[name] = count
            if is_queried:
                queries.add(name)
        # Truncation exactly between two channels can't be seen in the data. So a list of subscriber counts that exactly
        # fills a size limit also counts as truncated.
        is_truncated = at < len(encoded) or at in (self._bridge.batches.max_bytes, self.max_bytes)
        return _PeerNotice(
            queries=frozenset(queries), counts=counts, is_truncated=is_truncated, arrived_at=self._clock.monotonic()
        )


def _size(channels: Collection[bytes]) -> int:
    return ITEM_BYTES * len(channels) + sum(map(len, channels))
