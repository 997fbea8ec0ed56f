"""Counts the subscribers of a pub/sub channel across all nodes (see `gossip.pubsub.broker`).

A *query* is a channel whose subscriber count a client has asked for. It is *pinned* while a client waits for the count.
A node's notice lists its own queries, and its subscriber counts for the queries of all nodes. An *item* of a notice is
`_ITEM` followed by the channel's name. Readers ignore an incomplete item at the end.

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

from gossip.clock import MICROS, MonotonicMicros
from gossip.pubsub.batches import Notice
from gossip.pubsub.bridge import Bridge
from gossip.store.store import Store

ANSWER_SECONDS = 0.25
"""How long a new query waits for peers to report their counts."""

QUERY_TTL_MICROS = 600 * MICROS
"""How long a query lasts after a client last asked for its count."""

MAX_QUERIES = 1000
"""Limit on one node's queries. Beyond it, the least recently used query is evicted."""

MAX_NOTICE_BYTES = 256 * 1024
"""Size limit for a notice. A notice covers the queries of all nodes, so the limit is four times what one node may
query."""

ANNOUNCE_INTERVAL_MICROS = 3 * MICROS
"""Interval at which a node resends its notice, so that the notice doesn't expire at its peers."""

NOTICE_TTL_MICROS = 10 * MICROS
"""Time after a peer's last notice at which its subscribers are no longer counted."""

_ITEM = struct.Struct(">H?I")
"""The header of an item: the length of the channel's name, whether the channel is a query of the notice's node, and the
number of subscribers at that node."""

ITEM_BYTES = _ITEM.size
"""Bytes that an item takes without the channel's name."""


class _Query(NamedTuple):
    """When clients first and last asked for a channel's subscriber count."""

    first_asked_at: MonotonicMicros
    last_asked_at: MonotonicMicros


class _PeerNotice(NamedTuple):
    """A peer's latest notice, decoded."""

    queries: frozenset[bytes]
    counts: dict[bytes, int]
    is_truncated: bool
    arrived_at: MonotonicMicros


class SubscriberCounts:
    """Keeps this node's queries, and exchanges notices with peers."""

    def __init__(self, store: Store, bridge: Bridge, count_local: Callable[[bytes], int]) -> None:
        """`count_local` returns how many subscribers a channel has at this node."""
        self._bridge = bridge
        self._clock = store.clock
        self._count_local = count_local
        self.max_query_bytes = bridge.batches.max_bytes
        """Limit on the items of this node's queries together."""
        self.max_bytes = min(MAX_NOTICE_BYTES, store.limits.value_bytes)
        """Size at which this node truncates its notice."""
        self._queries: dict[bytes, _Query] = {}
        """This node's queries, the least recently used first."""
        self._pinned: Counter[bytes] = Counter()
        """For each pinned query, the number of clients that wait for its count."""
        self._peers: dict[bytes, _PeerNotice] = {}
        """The latest notice of each peer, by the peer's node ID in hex."""
        self._cluster_queries: set[bytes] = set()
        """The queries of this node and of all peers."""
        self._items: dict[bytes, bytes] = {}
        """The items of this node's notice, by channel. Its own queries come first, because truncation cuts the end."""
        self._is_leaving = False
        self._announced_at = self._checked_at = 0

    # Queries of this node's clients

    def can_hold(self, channels: Collection[bytes]) -> bool:
        """Returns whether these channels, as queries, fit `MAX_QUERIES` and `max_query_bytes` all at once."""
        return len(channels) <= MAX_QUERIES and _size(channels) <= self.max_query_bytes

    def is_answered(self, channel: bytes) -> bool:
        """Returns whether the channel has been a query for long enough that peers could answer. Needs no lock."""
        query = self._queries.get(channel)
        return query is not None and self._clock.monotonic() >= query.first_asked_at + ANSWER_SECONDS * MICROS

    def pin(self, channels: Collection[bytes]) -> bool:
        """Makes distinct channels queries of this node, and keeps them from eviction until `unpin`.

        Returns False and changes nothing if these and the already pinned queries would exceed the limits of `can_hold`.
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
        """Notes that one client no longer waits for these queries. Once none does, they may be evicted."""
        self._pinned -= Counter(channels)

    def count_remote(self, channel: bytes) -> int | None:
        """Returns a channel's number of subscribers at all peers; None if a truncated notice lacks the channel."""
        total = 0
        for peer in self._peers.values():
            if peer.is_truncated and channel not in peer.counts:
                return None
            total += peer.counts.get(channel, 0)
        return total

    def _evict_queries(self) -> None:
        """Evicts the least recently used queries that are not pinned, until the rest fit the limits."""
        size = _size(self._queries)
        for channel in [*self._queries]:
            if len(self._queries) <= MAX_QUERIES and size <= self.max_query_bytes:
                return
            if channel not in self._pinned:
                del self._queries[channel]
                size -= ITEM_BYTES + len(channel)

    # Changes of subscriptions, notices of peers, and timers

    def on_count_change(self, channel: bytes) -> None:
        """Updates this node's notice after a channel has gained or lost a local subscriber.

        Does nothing unless the channel is a query of some node. Takes constant time.
        """
        if channel in self._cluster_queries:
            if item := self._encode_item(channel):
                self._items[channel] = item
            else:
                self._items.pop(channel, None)
            self._announce()

    def on_notice(self, notice: Notice) -> None:
        """Stores a peer's notice. If the peer's queries have changed, updates this node's notice."""
        old = self._peers.get(notice.publisher)
        new = self._peers[notice.publisher] = self._decode(notice.encoded)
        if new.queries != (old.queries if old else frozenset()):
            self._rebuild()

    def tick(self) -> None:
        """Drops expired queries and peers' expired notices, and resends this node's when due. Call it each second."""
        now = self._clock.monotonic()
        # This method is also called whenever batches or notices arrive, so limit the work to twice a second.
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
        """Re-encodes the items of this node's notice for the queries of all nodes, and sends the notice if changed."""
        self._cluster_queries = set(self._queries).union(*(peer.queries for peer in self._peers.values()))
        channels = (*self._queries, *sorted(self._cluster_queries - self._queries.keys()))
        items = {channel: item for channel in channels if (item := self._encode_item(channel))}
        is_changed, self._items = items != self._items, items
        if is_changed:
            self._announce()

    def _encode_item(self, channel: bytes) -> bytes:
        """Returns a channel's item; empty if this node neither queries the channel nor has subscribers to report."""
        is_queried = channel in self._queries
        count = 0 if self._is_leaving else self._count_local(channel)
        return _ITEM.pack(len(channel), is_queried, count) + channel if is_queried or count else b""

    def _announce(self) -> None:
        self._announced_at = self._clock.monotonic()
        self._bridge.announce(self._encode)

    def _encode(self) -> bytes:
        """Returns this node's notice, encoded and truncated to `max_bytes`.

        The replicator calls this without the lock of `Broker`, which is safe because copying `_items` is atomic.
        """
        return b"".join(self._items.copy().values())[: self.max_bytes]

    def _decode(self, encoded: bytes) -> _PeerNotice:
        """Decodes a peer's notice, up to the first item that is cut off."""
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
        # Truncation exactly between two items can't be seen in the data. So a notice that exactly fills the size limit
        # also counts as truncated.
        is_truncated = at < len(encoded) or at == self.max_bytes
        return _PeerNotice(
            queries=frozenset(queries), counts=counts, is_truncated=is_truncated, arrived_at=self._clock.monotonic()
        )


def _size(channels: Collection[bytes]) -> int:
    return ITEM_BYTES * len(channels) + sum(map(len, channels))
