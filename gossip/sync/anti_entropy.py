"""Anti-entropy: two nodes compare their Merkle trees and send each other the entries that differ.

A *sync* consists of one or more *comparisons*. A comparison starts at the root of the tree, and each answer
descends one level, until a node has nothing to add. Both nodes answer by the same rules, which `MessageBuilder`
implements and the section "Sync" of `docs/internals/protocol.md` specifies. This module does no I/O.

Invariants:

- Convergence: after a sync without concurrent writes or faults, both stores have the same fingerprint.
- Stateless responder: the node that answers keeps no state between the messages of a sync.
- Progress: a full message is flagged as truncated, but always has its first hashes, digest, key or entry. The
  sync then repeats the comparison, and finds fewer differences each time.
"""

import random
import time
from collections import deque
from collections.abc import Callable, Generator
from functools import lru_cache

from gossip import __version__
from gossip.clock import MICROS
from gossip.store.entries.entry import Entry
from gossip.store.merge import MergeResult
from gossip.store.merkle import ROOT
from gossip.store.store import Store
from gossip.sync import compat
from gossip.sync.bootstrap.phases import Bootstrap, Phase
from gossip.sync.bootstrap.restraint import may_remove
from gossip.sync.message_builder import MessageBuilder
from gossip.sync.staleness import StalenessGuard
from gossip.sync.wire.codec import (
    encode,
)
from gossip.sync.wire.messages import (
    MESSAGE_BUDGET,
    EvictionWatermark,
    GcWatermark,
    Message,
    NodeMeta,
    SyncResult,
    check_cluster,
)

MAX_REQUESTS = 12
"""Limit on the requests in one comparison of Merkle trees. The tree is four levels deep, so a correct peer needs at
most five."""

PUSH_META_TTL_MICROS = 5 * MICROS
"""Microseconds for which pushes reuse the same metadata about this node (`NodeMeta`: its ID, clocks, limits and flags),
so that receivers can skip decoding it again."""

Merge = Callable[[list[tuple[bytes, Entry]]], MergeResult]
"""Merges a peer's (key, entry) pairs into the store."""


class Sync:
    """A sync that this node begins. The caller sends each message and passes the answer back:

    while sync.message:
        sync.receive(send(sync.message))
    """

    def __init__(self, messages: Generator[Message, Message, None], result: SyncResult) -> None:
        self.result = result
        """The entry counts and outcome of the sync so far; updated with each answer."""
        self.message: Message | None = next(messages)
        """The next request to send to the peer; None once the sync with it is over. A request with `opening` set starts
        comparing the two maps from scratch, so the caller may stop before sending it and leaves no step half done."""
        self._messages = messages

    def receive(self, answer: Message) -> None:
        """Processes the peer's answer to `self.message`, and replaces `self.message` by the next request. Raises
        OtherCluster."""
        try:
            self.message = self._messages.send(answer)
        except StopIteration:
            self.message = None


class AntiEntropy:
    """Builds this node's messages to peers, and merges and answers the messages of peers. Safe to use from any
    thread."""

    def __init__(
        self,
        store: Store,
        bootstrap: Bootstrap,
        cluster: str,
        rng: random.Random,
        budget: int = MESSAGE_BUDGET,
        now: Callable[[], float] = time.monotonic,
        name: str = "",
        host: str = "",
    ) -> None:
        """`budget` limits the content of each message, in bytes. `name` is this node's name, which peers display.
        `host` is the IP address that this node advertises in pings."""
        self.staleness = StalenessGuard(store, bootstrap, now)
        self._store = store
        self._bootstrap = bootstrap
        self._cluster = cluster
        self._name = name
        self._host = host
        self._rng = rng
        self._budget = budget
        self._cached_ack = lru_cache(maxsize=16)(self._make_ack)
        self._push_meta: NodeMeta | None = None
        """This node's metadata as sent in its latest push; reused for up to `PUSH_META_TTL_MICROS`."""

    def begin(self, leaving: bool = False) -> Sync:
        """Returns a new sync, which runs until both nodes are in sync or it makes no progress.

        A `leaving` node may run out of time, so its sync sends a ready peer the node's most recent writes first.
        """
        result = SyncResult()
        return Sync(self._hand_off(result) if leaving else self._sync(result), result)

    def _sync(self, result: SyncResult) -> Generator[Message, Message, None]:
        """Yields the requests of one Merkle tree comparison after another while they make progress, and updates
        `result`. If the last comparison was complete, records that this node has seen all deletes up to now."""
        again = True
        while again:
            started = self._store.clock.latest
            again = (yield from self._compare(self.opening_message(), result)) and not result.in_sync
        lacks_entries = self._store.capacity.is_restrained and result.merged.refused
        if result.peer and result.is_finished and not lacks_entries:
            self.staleness.on_in_sync(result.peer.sync_window, started)

    def _hand_off(self, result: SyncResult) -> Generator[Message, Message, None]:
        """Yields the requests of a leaving node: a ping, its recent writes, then a full sync.

        A peer that is copying the map gets only the sync. A copy is fastest while whole subtrees are missing, and the
        recent writes would put a key into most of them.
        """
        recent = deque(dict.fromkeys((*self._store.recent_writes(), *self._store.outbox)))
        answer = yield self.ping_message()
        in_sync = answer.sender.fingerprint == self._store.fingerprint()
        while recent and not (in_sync or answer.sender.is_copying):
            message = self.push_message(recent)
            answer = yield message
            result.sent += len(message.entries)
            result.refused_by_peer += answer.refused
        yield from self._sync(result)

    def _compare(self, message: Message, result: SyncResult) -> Generator[Message, Message, bool]:
        """Yields the requests of one comparison of the Merkle trees. Returns whether to run another comparison.

        Another is needed if a message left data out (`truncated`), but only if this comparison transferred more entries
        than were refused: otherwise the next would only resend them. It is also needed if this node finds that it may
        have missed deletes: it then drops its old entries, so the hashes that it has sent are outdated.
        """
        progress_before = result.transferred - result.refused
        result.complete = truncated = False
        for _ in range(MAX_REQUESTS):
            reply = yield message
            result.requests += 1
            result.sent += len(message.entries)
            result.peer = reply.sender
            result.refused_by_peer += reply.refused
            self._store.clock_repair.repair(reply.sender.time)
            if self._merge_watermarks(reply):
                return True
            merged, is_stale = self._merge(reply)
            result.merged += merged
            # If the peer's reply has nothing to answer (the common case), no next request is built. The reply only
            # stands in for one, so that the `is_empty` check below ends the loop without sending it.
            message = reply if reply.is_empty else self._answer(reply, merged, is_stale)
            result.withheld += message.withheld
            truncated = truncated or message.truncated or reply.truncated
            if message.is_empty:
                result.complete = not truncated
                break
        result.in_sync = reply.sender.fingerprint == self._store.fingerprint()
        return truncated and result.transferred - result.refused > progress_before

    def answer(self, message: Message) -> tuple[Message, MergeResult]:
        """Merges the entries of a peer's request. Returns the reply and the result of the merge. Raises
        OtherCluster."""
        sender = message.sender
        self._merge_watermarks(message)
        merged, is_stale = self._merge(message)
        if message.opening:
            self._store.refresh()
        started = self._store.clock.latest
        reply = self._answer(message, merged, is_stale)
        if sender.node_id != self._store.node_id and sender.fingerprint == reply.sender.fingerprint:
            self.staleness.on_in_sync(sender.sync_window, started)
        if self._bootstrap.phase is Phase.JOINING:  # for a peer that this node's own join can't reach
            reply.sender = reply.sender._replace(joining=True)
        return reply, merged

    def _answer(self, message: Message, merged: MergeResult, is_stale: bool) -> Message:
        """Builds the answer to a message whose entries are already merged, with the result `merged`.

        If the sender `is_stale` (out of sync for so long that it may hold deleted keys), the rest of its message is
        ignored: its Merkle tree hashes, its lists of keys with their versions, and the keys that it asks for.
        """
        builder = self._builder(message.sender.max_value_bytes)
        if not is_stale:
            builder.add_keys(deque(merged.changed))
            if message.sender.fingerprint != builder.message.sender.fingerprint:
                builder.answer(message)
        builder.message.refused = sum(merged.refused.values())
        # A peer that may have missed deletes gets no answer to its description of its map. Marking the reply as
        # incomplete (`truncated`) makes that peer start comparing the maps again.
        builder.message.truncated |= is_stale
        return builder.message

    def handle_push(self, message: Message, merge: Merge | None = None) -> tuple[Message, MergeResult]:
        """Merges the entries of a push. Returns the ack and the result of the merge. Raises OtherCluster.

        The ack has no fingerprint and describes no differences. Pushes are so frequent that hashing and comparing would
        take most of the CPU time, so that work is left to gossip rounds. `merge` replaces `Store.merge`.
        """
        self._merge_watermarks(message)
        merged, _ = self._merge(message, merge)
        return self._ack(merged), merged

    def handle_repeated_push(
        self, entries: list[tuple[bytes, Entry]], merge: Merge | None = None
    ) -> tuple[Message, MergeResult]:
        """Merges the entries of a push whose sender metadata is identical to that of an earlier push, and so needs no
        processing. Returns the ack and the result of the merge. `merge` replaces `Store.merge`."""
        merged = (merge or self._store.merge)(entries) if entries else MergeResult()
        return self._ack(merged), merged

    def _ack(self, merged: MergeResult) -> Message:
        refused = sum(merged.refused.values()) if merged.refused else 0
        return self._cached_ack(self._store.draining, self._bootstrap.phase is Phase.COPYING, refused)

    def _make_ack(self, leaving: bool, is_copying: bool, refused: int) -> Message:
        """Returns an encoded ack for a push of which `refused` entries were refused. `leaving` says whether this node
        is shutting down. The ack's clock readings and hash of the map are 0, so it can be cached and reused."""
        sender = NodeMeta(
            cluster=self._cluster,
            node_id=self._store.node_id,
            time=0,
            latest_time=0,
            fingerprint=0,
            max_value_bytes=self._store.limits.peer_value_bytes,
            leaving=leaving,
            starting=is_copying,
            joining=not is_copying,
        )
        message = Message(sender, refused=refused, supports_links=True)
        message.encoded = encode(message)
        return message

    def _merge(self, message: Message, merge: Merge | None = None) -> tuple[MergeResult, bool]:
        """Merges the entries of a message into the store. Returns the result, and whether the sender is stale.

        A stale sender was out of sync for so long that it may hold deleted keys, so only the entries written after its
        last sync are merged.
        """
        sender, entries = message.sender, message.entries
        is_stale = self.is_stale(sender)
        if is_stale:
            entries = [(key, entry) for key, entry in entries if entry.stamp > sender.sync_window.until]
        merged = (merge or self._store.merge)(entries)
        if sender.latest_time > self._store.clock.latest:
            self._store.observe_time(sender.latest_time)
        return merged, is_stale

    def is_stale(self, sender: NodeMeta) -> bool:
        """Returns whether a peer was disconnected for so long that it may hold deleted keys (see
        `gossip.sync.staleness`)."""
        # A peer that doesn't read the GC watermark would never learn from it that it must discard its old entries.
        gc_watermark = self._store.tombstones.gc_watermark if compat.drops_tombstones_early(sender) else 0
        return self.staleness.is_stale(sender.sync_window, gc_watermark)

    def _merge_watermarks(self, message: Message) -> bool:
        """Adopts a peer's watermarks, the times up to which it has evicted cache entries and dropped tombstones, and
        checks whether this node is stale compared with the peer.

        Returns whether this node was stale (out of sync for so long that it may have missed deletes) and has dropped
        its old entries. Raises OtherCluster.
        """
        sender = message.sender
        check_cluster(self._cluster, sender.cluster)
        eviction, gc = compat.eviction_watermark_of(sender), compat.gc_watermark_of(sender)
        if not (counts := may_remove(sender)):
            eviction, gc = eviction._replace(until=0), gc._replace(until=0)
        self._store.cache.adopt_watermark(eviction.until, eviction.legacy_until, sender.latest_time, message.entries)
        was_stale = self.staleness.on_peer_window(sender.sync_window, gc.until, counts)
        self._store.expiry.adopt_gc_watermark(gc.until, gc.legacy_until, self.staleness.own_until)
        return was_stale

    def opening_message(self) -> Message:
        """Returns the first message of an anti-entropy comparison, which describes the root of this node's Merkle
        tree."""
        self._store.refresh()
        builder = self._builder(self._store.limits.peer_value_bytes)
        if self._name:
            builder.message.sender = builder.message.sender._replace(name=self._name, version=__version__)
        builder.message.opening = True
        builder.describe(ROOT)
        return builder.message

    def push_message(self, keys: deque[bytes]) -> Message:
        """Returns a push with the entries for as many of `keys` as fit, and pops those keys from the queue.

        Pushes reuse one description of this node (`NodeMeta`) for `PUSH_META_TTL_MICROS`, so that receivers need to
        decode only the entries. It is rebuilt at once when this node's starting or leaving flag changes, or the time up
        to which it has evicted cache entries.
        """
        store, sender = self._store, self._push_meta
        if not (
            sender
            and 0 <= store.clock.wall() - sender.time < PUSH_META_TTL_MICROS
            and (sender.leaving, sender.starting) == (store.draining, not self._bootstrap.is_ready)
            and sender.eviction_watermark == (store.cache.watermark, store.cache.legacy_until)
        ):
            sender = self._push_meta = self._node_meta()
        # Buffered counter increments become entries now, so that the push carries current values.
        store.flush_counters()
        builder = self._builder(store.limits.peer_value_bytes, sender)
        builder.add_keys(keys, is_push=True)
        return builder.message

    def ping_message(self, joining: bool = False) -> Message:
        """Returns a ping: a message with only this node's metadata, which shows that the node is alive or leaving.

        With `joining`, the ping asks the peer to include this node in its `wait=all` writes.
        """
        return Message(self._node_meta()._replace(joining=joining, host=self._host))

    def _builder(self, max_value_bytes: int, sender: NodeMeta | None = None) -> MessageBuilder:
        message = Message(sender or self._node_meta())
        return MessageBuilder(message, self._store, self._rng, budget=self._budget, max_value_bytes=max_value_bytes)

    def _node_meta(self) -> NodeMeta:
        """Returns this node's current metadata, for the header of an outgoing message."""
        store, tombstones = self._store, self._store.tombstones
        # The sync window (the period in which this node has seen all deletes) is read first. If this node drops its
        # entries meanwhile because it has missed deletes, the message must not pair the new window with the old
        # entries.
        sync_window = self.staleness.announced()
        starting = not self._bootstrap.is_ready
        return NodeMeta(
            cluster=self._cluster,
            node_id=store.node_id,
            time=store.clock.wall(),
            latest_time=store.clock.latest,
            fingerprint=store.unswept_fingerprint(),
            max_value_bytes=store.limits.peer_value_bytes,
            leaving=store.draining,
            starting=starting,
            keeps_restraint=starting,
            incomplete=self._bootstrap.incomplete_reason is not None,
            sync_window=sync_window,
            gc_watermark=GcWatermark(tombstones.gc_watermark, tombstones.legacy_until),
            eviction_watermark=EvictionWatermark(store.cache.watermark, store.cache.legacy_until),
        )
