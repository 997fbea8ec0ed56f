"""Anti-entropy: two nodes compare their hash trees and send each other the entries that differ.

The section "Exchange" of `docs/protocol.md` has the rules by which both nodes answer each message, until neither has
anything left to say. Each answer leads one level down the tree. The node that answers keeps no state between messages.

**Invariant:** after an undisturbed exchange, both stores have the same fingerprint.

A message that is full leaves something out, and is marked as truncated. It still makes progress, because its first item
always fits. So an exchange repeats the comparison, and finds less each time. Each list begins at a random item.
Otherwise, entries that a peer keeps refusing could block others.
"""

import random
import time
from collections import deque
from collections.abc import Callable, Generator
from functools import lru_cache
from itertools import islice
from typing import TypeVar

from gossip import __version__
from gossip.clock import MICROS
from gossip.store.entry import NEVER, Entry, entry_size
from gossip.store.merge import MergeResult
from gossip.store.merkle import ROOT, children, fingerprint, is_leaf
from gossip.store.store import Store
from gossip.sync.bootstrap import Bootstrap
from gossip.sync.staleness import StalenessGuard
from gossip.sync.wire.codec import ENTRY_BYTES, LISTED_KEY_BYTES, LISTING_BYTES, SUMMARY_BYTES, WANT_BYTES, encode
from gossip.sync.wire.messages import (
    MESSAGE_BUDGET,
    ChildHashes,
    EvictionWatermark,
    GcWatermark,
    KeyDigest,
    KeyVersion,
    Message,
    NodeMeta,
    OtherCluster,
    SyncResult,
)

T = TypeVar("T")

MAX_REQUESTS = 12
"""Requests in one comparison. The tree is four levels deep, so an honest peer needs at most five."""

SMALL_SUBTREE = 8
"""Keys up to which a subtree is listed. The listing is about as long as a summary, and saves a request."""

MAX_LISTED_KEYS = 1_000
"""Keys in one listing. Leaves have about 15 keys at a million; only keys that were chosen to collide fill one more."""

REPEAT_MICROS = 5 * MICROS
"""For how long pushes repeat what a node says about itself."""


class Exchange:
    """An exchange that this node begins. The caller sends its messages, and hands over the answers:

    while exchange.message:
        exchange.receive(send(exchange.message))
    """

    def __init__(self, messages: Generator[Message, Message, None], result: SyncResult) -> None:
        self.result = result
        """What the exchange has done so far."""
        self.message: Message | None = next(messages)
        """What to send next; None at the end. Where it begins another comparison, the caller may also end."""
        self._messages = messages

    def receive(self, answer: Message) -> None:
        """Takes the answer to the last message. Raises OtherCluster."""
        try:
            self.message = self._messages.send(answer)
        except StopIteration:
            self.message = None


class AntiEntropy:
    """Exchanges entries with peers, on either side. Safe to use from any thread."""

    def __init__(
        self,
        store: Store,
        bootstrap: Bootstrap,
        cluster: str,
        rng: random.Random,
        budget: int = MESSAGE_BUDGET,
        now: Callable[[], float] = time.monotonic,
        name: str = "",
    ) -> None:
        """`name` is that of this node, for people."""
        self.staleness = StalenessGuard(store, bootstrap, now)
        self._store = store
        self._bootstrap = bootstrap
        self._cluster = cluster
        self._name = name
        self._rng = rng
        self._budget = budget
        self._confirmation = lru_cache(maxsize=16)(self._make_confirmation)
        self._repeated: NodeMeta | None = None
        """What this node says about itself in pushes."""

    def begin(self, leaving: bool = False) -> Exchange:
        """Returns an exchange that goes on until both nodes are in sync, or nothing moves any more.

        A node that is `leaving` may run out of time, so it first sends the latest writes made here.
        """
        result = SyncResult()
        return Exchange(self._hand_over(result) if leaving else self._sync(result), result)

    def _sync(self, result: SyncResult) -> Generator[Message, Message, None]:
        again = True
        while again:
            started = self._store.clock.latest
            again = (yield from self._compare(self.opening_message(), result)) and not result.in_sync
        if result.peer and (result.in_sync or result.complete):
            self.staleness.on_in_sync(result.peer.sync_window, started)

    def _hand_over(self, result: SyncResult) -> Generator[Message, Message, None]:
        recent = deque(dict.fromkeys((*self._store.recent_writes(), *self._store.outbox)))
        answer = yield self.greeting()
        in_sync = answer.sender.fingerprint == self._store.fingerprint()
        while recent and not in_sync:
            message = self.push_message(recent)
            answer = yield message
            result.sent += len(message.entries)
            result.refused_by_peer += answer.refused
        yield from self._sync(result)

    def _compare(self, message: Message, result: SyncResult) -> Generator[Message, Message, bool]:
        """Runs one comparison, from the root down. Returns whether another one would get further.

        It would if something was left out, unless more entries were refused than transferred: the next comparison would
        only send them again. It also would if this node was stale, because then it has dropped what it described.
        """
        progress_before = result.transferred - result.refused
        result.complete = truncated = False
        for _ in range(MAX_REQUESTS):
            reply = yield message
            result.requests += 1
            result.sent += len(message.entries)
            result.peer = reply.sender
            result.refused_by_peer += reply.refused
            self._store.clock_repair.correct(reply.sender.time)
            if self._compare_memory(reply.sender):
                return True
            merged, is_stale = self._merge(reply)
            result.merged += merged
            # Usually, nothing differs. Then there is nothing to answer.
            message = reply if reply.is_empty else self._answer(reply, merged, is_stale)
            result.withheld += message.withheld
            truncated = truncated or message.truncated or reply.truncated
            if message.is_empty:
                result.complete = not truncated
                break
        result.in_sync = reply.sender.fingerprint == self._store.fingerprint()
        return truncated and result.transferred - result.refused > progress_before

    def answer(self, message: Message) -> tuple[Message, MergeResult]:
        """Merges the entries of a message and answers the rest of it. Raises OtherCluster."""
        sender = message.sender
        self._store.clock_repair.correct(sender.time)
        self._compare_memory(sender)
        merged, is_stale = self._merge(message)
        started = self._store.clock.latest
        reply = self._answer(message, merged, is_stale)
        if sender.node_id != self._store.node_id and sender.fingerprint == reply.sender.fingerprint:
            self.staleness.on_in_sync(sender.sync_window, started)
        return reply, merged

    def _answer(self, message: Message, merged: MergeResult, is_stale: bool) -> Message:
        """Returns the answer to a message whose entries were merged. `is_stale` says whether its sender is stale."""
        builder = self._builder(message.sender.max_value_bytes)
        if not is_stale:
            builder.add_keys(deque(merged.changed))
            if message.sender.fingerprint != builder.message.sender.fingerprint:
                builder.answer(message)
        builder.message.refused = sum(merged.refused.values())
        builder.message.truncated |= is_stale  # because this node ignores what a stale peer describes
        return builder.message

    def confirm(self, message: Message) -> tuple[Message, MergeResult]:
        """Merges the entries of a push. The answer only says that they have arrived. Raises OtherCluster.

        There are so many pushes that looking for differences, or hashing what was written, would take most of the time.
        Gossip rounds do that.
        """
        self._compare_memory(message.sender)
        merged, _ = self._merge(message)
        return self._confirmation(self._store.frozen, sum(merged.refused.values())), merged

    def confirm_again(self, entries: list[tuple[bytes, Entry]]) -> tuple[Message, MergeResult]:
        """Does the same for a push whose sender says nothing new about itself."""
        merged = self._store.merge(entries)
        return self._confirmation(self._store.frozen, sum(merged.refused.values())), merged

    def _make_confirmation(self, leaving: bool, refused: int) -> Message:
        """Returns a message without times and fingerprint, so that it can be sent again."""
        max_value_bytes = self._store.limits.value_bytes
        message = Message(
            NodeMeta(self._cluster, self._store.node_id, 0, 0, 0, max_value_bytes, leaving), refused=refused
        )
        message.encoded = encode(message)
        return message

    def _merge(self, message: Message) -> tuple[MergeResult, bool]:
        """Merges the entries of a message. Also returns whether its sender is stale."""
        sender, entries = message.sender, message.entries
        is_stale = self.is_stale(sender)
        if is_stale:
            entries = [item for item in entries if item[1].stamp > sender.sync_window.until]
        merged = self._store.merge(entries)
        if sender.latest_time > self._store.clock.latest:
            self._store.observe_time(sender.latest_time)
        return merged, is_stale

    def is_stale(self, sender: NodeMeta) -> bool:
        """Whether this node accepts only the latest entries of a peer (see `gossip.sync.staleness`)."""
        # Nodes of earlier releases don't drop their entries because of what others have forgotten early.
        gc_watermark = self._store.tombstones.gc_watermark if sender.forgotten else 0
        return self.staleness.is_stale(sender.sync_window, gc_watermark)

    def _compare_memory(self, sender: NodeMeta) -> bool:
        """Agrees with the sender on which deletes to remember, and on what is evicted. Returns whether this node was
        stale. Raises OtherCluster."""
        if sender.cluster != self._cluster:
            names = " and ".join(sorted((repr(sender.cluster), repr(self._cluster))))
            raise OtherCluster(f"the nodes belong to different clusters, {names}; use the same CLUSTER_NAME")
        # Releases up to 0.3.0 don't say what is evicted. Nor do confirmations, which have no time, and senders that
        # only ask who is there, which accept no values.
        is_earlier = sender.time and sender.max_value_bytes
        self._store.cache.adopt_watermark(
            *(sender.evicted or EvictionWatermark(0, NEVER if is_earlier else 0)), sender.latest_time
        )
        forgotten = sender.forgotten or GcWatermark(0, 0)
        was_stale = self.staleness.on_peer_window(sender.sync_window, forgotten.until)
        if sender.sync_window.until and not sender.forgotten:  # it is of an earlier release
            forgotten = GcWatermark(0, NEVER)
        self._store.expiry.adopt_gc_watermark(*forgotten, self.staleness.own_until)
        return was_stale

    def opening_message(self) -> Message:
        """Returns the message that begins a comparison."""
        builder = self._builder(self._store.limits.value_bytes)
        if self._name:
            builder.message.sender = builder.message.sender._replace(name=self._name, version=__version__)
        builder.message.opening = True
        builder.describe(ROOT)
        return builder.message

    def push_message(self, keys: deque[bytes]) -> Message:
        """Returns a message with the entries of as many keys as fit. Removes these keys from the queue.

        It repeats what this node has said about itself, for some seconds, unless peers must know of a change at once.
        So they see that there is nothing new but the entries.
        """
        store, sender = self._store, self._repeated
        if not (
            sender
            and 0 <= store.clock.wall() - sender.time < REPEAT_MICROS
            and (sender.leaving, sender.starting) == (store.frozen, not self._bootstrap.is_ready)
            and sender.evicted == (store.cache.watermark, store.cache.legacy_until)
        ):
            sender = self._repeated = self._describe_node()
        store.flush_counters()  # what was added to counters since
        builder = self._builder(store.limits.value_bytes, sender)
        builder.add_keys(keys)
        return builder.message

    def greeting(self, joining: bool = False) -> Message:
        """Returns a message that only shows that this node is there, that it joins its peers, or that it is leaving."""
        return Message(self._describe_node()._replace(joining=joining))

    def _builder(self, max_value_bytes: int, sender: NodeMeta | None = None) -> "MessageBuilder":
        message = Message(sender or self._describe_node())
        return MessageBuilder(message, self._store, self._rng, self._budget, max_value_bytes)

    def _describe_node(self) -> NodeMeta:
        store, tombstones = self._store, self._store.tombstones
        sync_window = self.staleness.announced()  # before anything else, because entries may be dropped meanwhile
        return NodeMeta(
            cluster=self._cluster,
            node_id=store.node_id,
            time=store.clock.wall(),
            latest_time=store.clock.latest,
            fingerprint=store.fingerprint(),
            max_value_bytes=store.limits.value_bytes,
            leaving=store.frozen,
            starting=self._bootstrap.not_ready_reason() is not None,
            sync_window=sync_window,
            forgotten=GcWatermark(tombstones.gc_watermark, tombstones.legacy_until),
            evicted=EvictionWatermark(store.cache.watermark, store.cache.legacy_until),
        )


class MessageBuilder:
    """Fills a message from the store, up to its budget."""

    def __init__(self, message: Message, store: Store, rng: random.Random, budget: int, max_value_bytes: int) -> None:
        """`max_value_bytes` is the largest value that the peer accepts."""
        self.message = message
        self._store = store
        self._rng = rng
        self._budget = budget
        self._max_value_bytes = max_value_bytes
        self._used = 0
        self._is_full = False

    def answer(self, message: Message) -> None:
        self.add_keys(deque(message.wants))
        listings = {listing.subtree: listing for listing in message.listings}  # one each, as each may cost a long walk
        for listing in self._rotate([*listings.values()]):
            self._answer_listing(listing)
        for subtree, summary in self._rotate([*message.summaries.items()]):
            self._answer_summary(subtree, summary)

    def _answer_summary(self, subtree: int, summary: ChildHashes) -> None:
        pairs = zip(children(subtree), summary, self._store.summary(subtree), strict=True)
        for child, theirs in self._rotate([(child, theirs) for child, theirs, mine in pairs if theirs != mine]):
            if self._is_full:
                return
            if theirs:
                self.describe(child)
            else:
                self._add_missing(child, {})

    def _answer_listing(self, listing: KeyDigest) -> None:
        used_before = self._used
        for key, theirs in listing.keys.items():
            mine = self._store.get_stored(key)
            if mine is None or theirs.stamp > mine.stamp:
                self._add_want(key)
            elif theirs.stamp < mine.stamp:
                self._add_entry(key, mine)
            elif theirs.check != _check(key, mine):  # equal times, different entries: both nodes need both to decide
                self._add_entry(key, mine)
                self._add_want(key)
        if not listing.partial:
            self._add_missing(listing.subtree, listing.keys)
        elif self._used == used_before:  # the difference may be in keys that only this node has
            self._list(listing.subtree, [*self._store.items(listing.subtree)])

    def describe(self, subtree: int) -> None:
        """Adds a listing of a small subtree, or a summary of a large one."""
        items = [*islice(self._store.items(subtree), None if is_leaf(subtree) else SMALL_SUBTREE + 1)]
        if is_leaf(subtree) or len(items) <= SMALL_SUBTREE:
            self._list(subtree, items)
        elif self._reserve(SUMMARY_BYTES):
            self.message.summaries[subtree] = self._store.summary(subtree)

    def _list(self, subtree: int, items: list[tuple[bytes, Entry]]) -> None:
        if not self._reserve(LISTING_BYTES):
            return
        some = self._rotate(items) if len(items) <= MAX_LISTED_KEYS else self._rng.sample(items, MAX_LISTED_KEYS)
        listed: dict[bytes, KeyVersion] = {}
        for key, entry in some:
            if not self._reserve(LISTED_KEY_BYTES + len(key)):
                break
            listed[key] = KeyVersion(entry.stamp, _check(key, entry))
        partial = len(listed) < len(items)
        self.message.truncated |= partial
        self.message.listings.append(KeyDigest(subtree, listed, partial))

    def _add_missing(self, subtree: int, listed: dict[bytes, KeyVersion]) -> None:
        """Adds the entries of a subtree that the peer has not listed."""
        for key, entry in self._store.items(subtree, first=self._rng.getrandbits(16)):
            if key not in listed and not self._add_entry(key, entry):
                return

    def add_keys(self, keys: deque[bytes]) -> None:
        """Adds the entries of as many keys as fit. Removes these keys from the queue."""
        while keys:
            entry = self._store.get_stored(keys[0])
            if entry and not self._add_entry(keys[0], entry):
                return
            keys.popleft()

    def _add_entry(self, key: bytes, entry: Entry) -> bool:
        """Returns False if the entry doesn't fit. One that is too large for the peer is skipped."""
        if len(entry.value or b"") > self._max_value_bytes:
            self.message.withheld += 1
            return True
        if not self._reserve(ENTRY_BYTES + entry_size(key, entry)):
            return False
        self.message.entries.append((key, entry))
        return True

    def _add_want(self, key: bytes) -> None:
        if self._reserve(WANT_BYTES + len(key)):
            self.message.wants.append(key)

    def _reserve(self, size: int) -> bool:
        """Takes some bytes of the budget. The first item always gets them."""
        if self._used and self._used + size > self._budget:
            self._is_full = self.message.truncated = True
            return False
        self._used += size
        return True

    def _rotate(self, items: list[T]) -> list[T]:
        """Begins at a random item, so that each is in front one day. Shuffling would take ten times as long."""
        start = self._rng.randrange(len(items)) if items else 0
        return items[start:] + items[:start]


def _check(key: bytes, entry: Entry) -> int:
    return fingerprint(key, entry) & 0xFFFF_FFFF
