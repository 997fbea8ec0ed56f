"""The peer protocol without I/O: makes this node's messages, and merges and answers those of its peers.

A sync consists of one or more *comparisons*. A comparison *opens* with the root of the Merkle tree, and each answer
descends one level, until a node has nothing to add. Each message has its sender's *metadata* (`NodeMeta`). A *stale*
node was out of sync for so long that it may hold deleted keys (`gossip.sync.staleness`).

Invariants:

- Convergence: after a sync without concurrent writes or faults, both stores have the same fingerprint.
- Stateless responder: the node that answers keeps no state between the messages of a sync.
- Progress: a full message is flagged as truncated, but always has its first hashes, digest, key or entry. The
  sync then repeats the comparison, and finds fewer differences each time.
"""

import random
from collections import deque
from collections.abc import Callable, Generator
from functools import lru_cache

from gossip import __version__
from gossip.clock import MICROS
from gossip.config.settings import Settings
from gossip.store.entries.entry import Entry
from gossip.store.merge import MergeResult
from gossip.store.merkle import ROOT
from gossip.store.store import Store
from gossip.sync import compat
from gossip.sync.bootstrap.phases import Bootstrap, Phase
from gossip.sync.bootstrap.restraint import may_remove
from gossip.sync.round.diff import DiffWriter
from gossip.sync.staleness import StalenessGuard
from gossip.sync.wire.codec import encode
from gossip.sync.wire.messages import EvictionWatermark, GcWatermark, Message, NodeMeta, SyncResult, check_cluster

MAX_REQUESTS = 12
"""Limit on the requests in one comparison. The tree is four levels deep, so a correct peer needs at most five."""

PUSH_META_TTL_MICROS = 5 * MICROS
"""Microseconds for which pushes reuse the same metadata, so that peers need to decode only the entries."""

Merge = Callable[[list[tuple[bytes, Entry]]], MergeResult]
"""Merges a peer's (key, entry) pairs into the store."""


class PeerProtocol:
    """One node's side of syncs, pushes and pings. Safe to use from any thread."""

    def __init__(
        self,
        store: Store,
        bootstrap: Bootstrap,
        settings: Settings,
        rng: random.Random,
        budget: int,
    ) -> None:
        """`budget` limits the content of each message, in bytes."""
        self.staleness = StalenessGuard(store, bootstrap)
        self._store = store
        self._bootstrap = bootstrap
        self._cluster = settings.cluster_name
        self._name = settings.my_pod_name
        self._host = settings.my_pod_ip
        self._rng = rng
        self._budget = budget
        self._cached_ack = lru_cache(maxsize=16)(self._make_ack)
        self._push_meta: NodeMeta | None = None
        """This node's metadata as sent in its latest push; reused for up to `PUSH_META_TTL_MICROS`."""

    def sync_requests(self, result: SyncResult, leaving: bool = False) -> Generator[Message | None, Message, None]:
        """Yields each request of a sync, and takes its answer by `send`. Updates `result`. Raises OtherCluster.

        Yields None once both nodes are in sync, or there is no progress. The caller may stop before an opening request.
        """
        if leaving:
            yield from self._send_recent_writes(result)
        again = True
        while again:
            started = self._store.clock.latest
            again = (yield from self._compare(self.opening_message(), result)) and not result.in_sync
        lacks_entries = self._store.capacity.is_restrained and result.merged.refused
        if result.peer and result.is_finished and not lacks_entries:
            self.staleness.on_in_sync(result.peer, started)
        yield None

    def _send_recent_writes(self, result: SyncResult) -> Generator[Message, Message, None]:
        """Yields a ping, and pushes of the latest writes. These go first, because a leaving node may run out of time.

        A peer that is copying the map gets no pushes. A copy is fastest while whole subtrees are missing, and the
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

    def _compare(self, message: Message, result: SyncResult) -> Generator[Message, Message, bool]:
        """Yields the requests of one comparison. Returns whether another is needed.

        That is so if a message was truncated, unless the next comparison would only resend refused entries. It is also
        so if this node was stale: it has dropped its old entries, so the hashes that it has sent are outdated.
        """
        progress_before, resets = result.transferred - result.refused, self.staleness.resets
        result.complete = truncated = False
        for _ in range(MAX_REQUESTS):
            reply = yield message
            result.requests += 1
            result.sent += len(message.entries)
            result.peer = reply.sender
            result.refused_by_peer += reply.refused
            self._store.clock_repair.repair(reply.sender.time)
            self._merge_watermarks(reply)
            if self.staleness.resets != resets:  # another peer's request may have caused that
                return True
            merged, is_stale = self._merge(reply)
            result.merged += merged
            # An empty reply, the common case, needs no answer. Reusing it as `message` ends the loop.
            message = reply if reply.is_empty else self._answer(reply, merged, is_stale)
            result.withheld += message.withheld
            truncated = truncated or message.truncated or reply.truncated
            if message.is_empty:
                result.complete = not truncated
                break
        result.in_sync = reply.sender.fingerprint == self._store.fingerprint()
        return truncated and result.transferred - result.refused > progress_before

    def answer(self, message: Message) -> tuple[Message, MergeResult]:
        """Merges a request's entries. Returns the answer and the result of the merge. Raises OtherCluster."""
        sender = message.sender
        self._merge_watermarks(message)
        merged, is_stale = self._merge(message)
        if message.opening:
            self._store.maintenance.refresh()
        started = self._store.clock.latest
        reply = self._answer(message, merged, is_stale)
        if sender.node_id != self._store.node_id and sender.fingerprint == reply.sender.fingerprint:
            self.staleness.on_in_sync(sender, started)
        if self._bootstrap.phase is Phase.JOINING:  # for a peer that this node's own join can't reach
            reply.sender = reply.sender._replace(joining=True)
        return reply, merged

    def _answer(self, message: Message, merged: MergeResult, is_stale: bool) -> Message:
        """Returns the answer to a message whose entries are `merged`. A stale sender is told no differences."""
        writer = self._writer(message.sender.max_value_bytes)
        if is_stale:
            window = self.staleness.sync_window(for_stale_peer=True)
            writer.message.sender = writer.message.sender._replace(sync_window=window)
        else:
            writer.add_keys(deque(merged.changed))
            if message.sender.fingerprint != writer.message.sender.fingerprint:
                writer.answer(message)
        writer.message.refused = sum(merged.refused.values())
        writer.message.truncated |= is_stale  # makes the peer open another comparison
        return writer.message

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
        """Does what `handle_push` does, for a push whose metadata an earlier push has brought."""
        merged = (merge or self._store.merge)(entries) if entries else MergeResult()
        return self._ack(merged), merged

    def _ack(self, merged: MergeResult) -> Message:
        refused = sum(merged.refused.values()) if merged.refused else 0
        return self._cached_ack(self._store.draining, self._bootstrap.phase is Phase.COPYING, refused)

    def _make_ack(self, leaving: bool, is_copying: bool, refused: int) -> Message:
        """Returns an encoded ack. Its clock readings and its fingerprint are 0, so that it can be reused."""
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
        """Merges a message's entries. Returns the result, and whether the sender is stale."""
        sender, entries = message.sender, message.entries
        stale_since = self.staleness.stale_since(sender)
        if stale_since:  # its older entries may have been deleted since
            entries = [(key, entry) for key, entry in entries if entry.stamp > stale_since]
        merged = (merge or self._store.merge)(entries)
        if sender.latest_time > self._store.clock.latest:
            self._store.observe_time(sender.latest_time)
        return merged, bool(stale_since)

    def _merge_watermarks(self, message: Message) -> None:
        """Adopts a peer's watermarks, and resets this node if it is stale. Raises OtherCluster."""
        sender = message.sender
        check_cluster(self._cluster, sender.cluster)
        eviction, gc = compat.eviction_watermark_of(sender), compat.gc_watermark_of(sender)
        if not may_remove(sender):
            eviction, gc = eviction._replace(until=0), gc._replace(until=0)
        self._store.cache.adopt_watermark(eviction.until, eviction.legacy_until, sender.latest_time, message.entries)
        self.staleness.on_message(sender, brings_copy=bool(message.entries and not message.relay_to))
        self._store.expiry.adopt_gc_watermark(gc.until, gc.legacy_until, self.staleness.own_until)

    def opening_message(self) -> Message:
        """Returns the first request of a comparison."""
        self._store.maintenance.refresh()
        writer = self._writer(self._store.limits.peer_value_bytes)
        if self._name:
            writer.message.sender = writer.message.sender._replace(name=self._name, version=__version__)
        writer.message.opening = True
        writer.describe(ROOT)
        return writer.message

    def push_message(self, keys: deque[bytes]) -> Message:
        """Returns a push with the entries for as many of `keys` as fit, and pops those keys from the queue."""
        store, sender = self._store, self._push_meta
        if not (
            sender
            and 0 <= store.clock.wall() - sender.time < PUSH_META_TTL_MICROS
            and (sender.leaving, sender.starting) == (store.draining, not self._bootstrap.is_ready)
            and sender.eviction_watermark == (store.cache.watermark, store.cache.legacy_until)
        ):
            sender = self._push_meta = self._node_meta()
        # Buffered counter increments become entries now, so that the push carries current values.
        store.counters.flush()
        writer = self._writer(store.limits.peer_value_bytes, sender)
        writer.add_keys(keys, is_push=True)
        return writer.message

    def ping_message(self, joining: bool = False) -> Message:
        """Returns a ping: a message with only this node's metadata, which shows that the node is alive or leaving.

        With `joining`, the ping asks the peer to include this node in its `wait=all` writes.
        """
        return Message(self._node_meta()._replace(joining=joining, host=self._host))

    def _writer(self, max_value_bytes: int, sender: NodeMeta | None = None) -> DiffWriter:
        message = Message(sender or self._node_meta())
        return DiffWriter(message, self._store.table, self._rng, budget=self._budget, max_value_bytes=max_value_bytes)

    def _node_meta(self) -> NodeMeta:
        """Returns this node's current metadata, for the header of an outgoing message."""
        store, tombstones = self._store, self._store.tombstones
        # Read first: if this node turns out stale meanwhile, its new history must not go out with its old entries.
        history, sync_window = self.staleness.history, self.staleness.sync_window()
        starting = not self._bootstrap.is_ready
        return NodeMeta(
            cluster=self._cluster,
            node_id=store.node_id,
            time=store.clock.wall(),
            latest_time=store.clock.latest,
            fingerprint=store.maintenance.unswept_fingerprint(),
            max_value_bytes=store.limits.peer_value_bytes,
            leaving=store.draining,
            starting=starting,
            keeps_restraint=starting,
            incomplete=self._bootstrap.incomplete_reason is not None,
            history=history,
            sync_window=sync_window,
            gc_watermark=GcWatermark(tombstones.gc_watermark, tombstones.legacy_until),
            eviction_watermark=EvictionWatermark(store.cache.watermark, store.cache.legacy_until),
        )
