"""Notices: how nodes count the subscribers of a channel in all pods (see `gossip.pubsub.broker`).

A node's notice lists the channels that its clients ask about, and its subscriber counts for the channels that any node
asks about. An item is `_ITEM` and the channel's name. Readers ignore an incomplete item at the end.

Rule 1: nodes send counts only for channels that a client asks about. Some applications have a channel for each of their
        users, and never ask.
Rule 2: a new count changes one item. The items are joined when the notice is pushed.
Rule 3: a node's questions always fit into its notice. Its counts for other nodes may be truncated; a count is then
        reported as unknown, never as too low.
Rule 4: the lock of `Broker` guards everything here.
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
"""How long the first question about a channel waits for the notices of peers."""

ASKED_MICROS = 600 * MICROS
"""For how long nodes count the subscribers of a channel after the last question."""

MAX_ASKED = 1000
"""Channels that the clients of one node may ask about. The least recently asked one makes room for another."""

MAX_NOTICE_BYTES = 256 * 1024
"""Holds the longest questions of four nodes. Nodes of 0.5.0 truncate their notices at `Batches.max_bytes`."""

RENEWAL_MICROS, GONE_MICROS = 3 * MICROS, 10 * MICROS
"""How often a node repeats its notice, and after how much silence its subscribers don't count any more."""

_ITEM = struct.Struct(">H?I")
"""The length of the name, whether the node asks about the channel, and its number of subscribers."""

ITEM_BYTES = _ITEM.size
"""The size of one channel's item in a notice, without the channel's name."""


class _Question(NamedTuple):
    """When clients first and last asked about a channel, on the steady clock."""

    first: int
    last: int


class _PeerNotice(NamedTuple):
    """A peer's latest notice, decoded: the channels that it asks about, and its subscriber count per channel."""

    asked: frozenset[bytes]
    counts: dict[bytes, int]
    is_truncated: bool
    arrival: int


class SubscriberCounts:
    """This node's notice, and the latest notice of each peer."""

    def __init__(self, store: Store, bridge: Bridge, count_local: Callable[[bytes], int]) -> None:
        """`count_local` returns how many subscribers a channel has at this node."""
        self._bridge = bridge
        self._clock = store.clock
        self._count_local = count_local
        self.max_asked_bytes = bridge.batches.max_bytes - 1
        """The size of this node's questions together, with `ITEM_BYTES` for each. Less than a truncated notice has."""
        self.max_bytes = min(MAX_NOTICE_BYTES, store.limits.value_bytes)
        """The size of a whole notice."""
        self._asked: dict[bytes, _Question] = {}
        """This node's questions by channel, the least recently asked first."""
        self._pinned: Counter[bytes] = Counter()
        """How many clients wait for the count of each channel."""
        self._peers: dict[bytes, _PeerNotice] = {}
        """By node ID."""
        self._wanted: set[bytes] = set()
        """The channels that any node asks about."""
        self._items: dict[bytes, bytes] = {}
        """The encoded items of this node's notice by channel, its questions first."""
        self._is_leaving = False
        self._sent_at = self._checked_at = 0

    # Questions of this node's clients

    def can_hold(self, channels: Collection[bytes]) -> bool:
        """Whether this node can ask about all these channels at once."""
        return len(channels) <= MAX_ASKED and _size(channels) <= self.max_asked_bytes

    def is_answered(self, channel: bytes) -> bool:
        """Whether peers have had the time to answer a question about a channel. Needs no lock."""
        question = self._asked.get(channel)
        return question is not None and self._clock.monotonic() >= question.first + ANSWER_SECONDS * MICROS

    def pin(self, channels: Collection[bytes]) -> bool:
        """Asks about distinct channels, and keeps the questions until `unpin`. False if pinned ones leave no room."""
        if not self.can_hold({*self._pinned, *channels}):
            return False
        self._pinned.update(channels)
        now, known = self._clock.monotonic(), len(self._asked)
        for channel in channels:
            old = self._asked.pop(channel, None)
            self._asked[channel] = _Question(old.first if old else now, now)
        if len(self._asked) > known:
            self._evict_questions()
            self._rebuild()
        return True

    def unpin(self, channels: Collection[bytes]) -> None:
        self._pinned -= Counter(channels)

    def count_remote(self, channel: bytes) -> int | None:
        """Returns how many subscribers a channel has at other nodes; None if a truncated notice may lack some."""
        total = 0
        for peer in self._peers.values():
            if peer.is_truncated and channel not in peer.counts:
                return None
            total += peer.counts.get(channel, 0)
        return total

    def _evict_questions(self) -> None:
        size = _size(self._asked)
        for channel in [*self._asked]:
            if len(self._asked) <= MAX_ASKED and size <= self.max_asked_bytes:
                return
            if channel not in self._pinned:
                del self._asked[channel]
                size -= ITEM_BYTES + len(channel)

    # Events

    def on_count_change(self, channel: bytes) -> None:
        """A channel has got or lost a subscriber at this node. Takes constant time."""
        if channel in self._wanted:
            if item := self._encode_item(channel):
                self._items[channel] = item
            else:
                self._items.pop(channel, None)
            self._send()

    def on_notice(self, notice: Notice) -> None:
        """A peer's notice has arrived."""
        old = self._peers.get(notice.publisher)
        new = self._peers[notice.publisher] = self._decode(notice.encoded)
        if new.asked != (old.asked if old else frozenset()):
            self._rebuild()

    def tend(self) -> None:
        """Drops old questions and the notices of silent peers, and renews this node's notice. Call this each second."""
        now = self._clock.monotonic()
        if now < self._checked_at + MICROS // 2:  # it is also called after each merge with messages
            return
        self._checked_at, before = now, len(self._peers) + len(self._asked)
        self._peers = {node: peer for node, peer in self._peers.items() if now < peer.arrival + GONE_MICROS}
        self._asked = {channel: asked for channel, asked in self._asked.items() if now < asked.last + ASKED_MICROS}
        if len(self._peers) + len(self._asked) < before:
            self._rebuild()
        if self._items and now >= self._sent_at + RENEWAL_MICROS:
            self._send()

    def leave(self) -> None:
        """Reports no subscribers from now on."""
        self._is_leaving = True
        self._rebuild()

    # Encoding

    def _rebuild(self) -> None:
        self._wanted = set(self._asked).union(*(peer.asked for peer in self._peers.values()))
        channels = (*self._asked, *sorted(self._wanted - self._asked.keys()))
        items = {channel: item for channel in channels if (item := self._encode_item(channel))}
        is_changed, self._items = items != self._items, items
        if is_changed:
            self._send()

    def _encode_item(self, channel: bytes) -> bytes:
        """Returns no bytes if peers need no item for the channel."""
        is_asked, count = channel in self._asked, 0 if self._is_leaving else self._count_local(channel)
        return _ITEM.pack(len(channel), is_asked, count) + channel if is_asked or count else b""

    def _send(self) -> None:
        self._sent_at = self._clock.monotonic()
        self._bridge.announce(self._encode)

    def _encode(self) -> bytes:
        """The store calls this without the lock of `Broker`. Copying a dict is atomic."""
        return b"".join(self._items.copy().values())[: self.max_bytes]

    def _decode(self, encoded: bytes) -> _PeerNotice:
        """Reads a notice up to the first incomplete item."""
        asked: set[bytes] = set()
        counts: dict[bytes, int] = {}
        at = 0
        while at + ITEM_BYTES <= len(encoded):
            length, is_asked, count = _ITEM.unpack_from(encoded, at)
            end = at + ITEM_BYTES + length
            if end > len(encoded):
                break
            name, at = encoded[at + ITEM_BYTES : end], end
            counts[name] = count
            if is_asked:
                asked.add(name)
        # a notice may also be truncated between two items
        is_truncated = at < len(encoded) or at in (self._bridge.batches.max_bytes, self.max_bytes)
        return _PeerNotice(frozenset(asked), counts, is_truncated, self._clock.monotonic())


def _size(channels: Collection[bytes]) -> int:
    return ITEM_BYTES * len(channels) + sum(map(len, channels))
