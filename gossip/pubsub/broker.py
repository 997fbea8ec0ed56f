"""The pub/sub broker: delivers each publication to the subscribers of its channel, on all nodes.

Publications travel between nodes in batches (`gossip.pubsub.batches`), and subscriber counts in notices
(`gossip.pubsub.subscriber_counts`).

Invariants:

- At most once, in order: a subscription gets a publication at most once, and gets the publications of one node in the
  order in which they were published. So a late batch holds back the later batches of its node for a short time, and is
  dropped if it arrives after that (`gossip.pubsub.reorder_buffer`).
- Non-blocking subscribers: subscribers are called one after another, on whichever thread has the publication. So they
  only queue the publication, and a slow client delays no other client.
- Short lock holds: no request holds the broker's lock for more than some milliseconds. Its work is bounded or chunked.
- Lock order: the store's lock may be taken while the broker's lock is held, but never the other way round.
- Fair backpressure: publishers wait for capacity in FIFO order, so small publications don't starve a large one.
"""

import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import batched, groupby
from operator import attrgetter

from gossip.clock import MICROS, MonotonicMicros
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.pubsub.batches import MAX_CHANNEL_BYTES, Notice, Publication
from gossip.pubsub.bridge import Bridge
from gossip.pubsub.errors import PublishBufferFull
from gossip.pubsub.reorder_buffer import ReorderBuffer
from gossip.pubsub.subscriber_counts import ANSWER_SECONDS, ITEM_BYTES, MAX_QUERIES, SubscriberCounts
from gossip.store.keys.patterns import PatternIndex, compile_pattern, discard_and_shrink
from gossip.store.store import Store

type Wake = Callable[[], object]
"""A callback that wakes the thread that sends a client's queued publications."""

type Subscriber = Callable[[tuple[Publication, ...], bytes | None], Wake | None]
"""A callback that gets consecutive publications of one channel, and the pattern that matched the channel; the pattern
is None for a subscription by channel name. If several of its subscriptions match, it is called once for each, with the
same tuple.

It may return a `Wake`. The broker calls each distinct `Wake` once, after all publications that arrived together are
queued.
"""

type _Run = tuple[tuple[Publication, ...], Collection[bytes]]
"""Consecutive publications to one channel, and the patterns that match the channel."""

MAX_UNREAD_BYTES = 8 * 2**20
"""Limit in bytes on the publications queued for one subscriber. A slower client is disconnected, so that it knows that
it has missed publications."""

REORDER_BUFFER_TTL_MICROS = 300 * MICROS
"""How long the sequence number of a peer's last batch is remembered, to drop duplicates. The peer has retired its
batches long before this time ends."""

SUBSCRIPTION_BYTES = 400
"""Upper bound in bytes on the broker's memory for one subscription, without the channel's name. The first subscription
to a channel takes the most."""

MAX_PATTERN_SUBSCRIPTIONS = 10_000
"""Limit on the pattern subscriptions of all clients of this node together. It bounds the work for one publication,
which may match all of them."""

_MAX_SHORT_MATCHES = 1_000
"""A delivery to more pattern subscriptions is *long*: it takes over about 2 ms. Subscriptions by name don't count,
because a connection has only one for each channel."""

_UNSUBSCRIBE_CHUNK = 500
"""Number of subscriptions that `unsubscribe_all` ends per acquisition of the lock, which takes about 1 ms."""

_PIN_ATTEMPTS = 20
"""Number of attempts, 0.25 s apart, to pin a client's queries. An attempt fails while other waiting clients use up the
node's limit on queries."""

MAX_STALL_MICROS = 30 * MICROS
"""How long publishers wait for the pub/sub buffer before they get an error, if none of them has been able to publish.
Capacity normally frees up within 3 s."""

_POLL_SECONDS = 0.01
"""Interval at which the longest-waiting publisher checks the pub/sub buffer. It polls, because capacity frees up
without a signal: as batches age, and as other threads merge peers' entries."""

log = logging.getLogger("gossipcar.streams")


class TooManySubscriptions(Exception):
    """A subscription was not made, because it would exceed a limit of the node. The text names the limit."""


class TooManyChannels(Exception):
    """A client asked for the subscriber counts of more channels than the nodes can track. The text names the limit."""


class Broker:
    """Keeps the subscriptions of this node's clients, and delivers local and remote publications. Thread-safe."""

    def __init__(
        self,
        store: Store,
        is_alone: Callable[[], bool],
        is_ready: Callable[[], bool],
        give_way: Callable[[], object] = lambda: None,
    ) -> None:
        """`is_alone` returns whether the node has no peers. Publishers then never wait for the pub/sub buffer.
        `is_ready` returns whether the node has finished its bootstrap. `give_way` is called in a long delivery, so that
        another thread takes over the caller's port. It must not raise."""
        self.bridge = Bridge(store, self._on_arrival)
        """Carries batches and notices to and from peers, as entries in the store."""
        self._is_alone = is_alone
        self._is_ready = is_ready
        self._give_way = give_way
        self._clock = store.clock
        self._started_at = store.clock.wall()
        self._lock = threading.RLock()
        self._waiting_publishers: deque[threading.Condition] = deque()
        """FIFO queue with one condition variable for each publisher that waits for room in the pub/sub buffer."""
        self._progress_at: MonotonicMicros = 0
        """When a blocked publisher last got room in the pub/sub buffer."""
        self.published = 0
        """Number of publications by this node's clients."""
        self.delivered = 0
        """Number of publications delivered to this node's clients, counted once per matching subscription."""
        self.missed_batches = 0
        """Number of peers' batches that were skipped for arriving too late, while this node had subscribers."""
        self._by_channel: dict[bytes, dict[Subscriber, None]] = {}
        self._by_pattern: dict[bytes, dict[Subscriber, None]] = {}
        self._patterns = PatternIndex()
        self._channel_subscriptions = self._pattern_subscriptions = 0
        self._reorder_buffers: dict[bytes, ReorderBuffer] = {}
        """The reorder buffer of each peer that has published recently, by the peer's node ID in hex."""
        self._pending_buffers: dict[ReorderBuffer, None] = {}
        """Ordered set of the reorder buffers that hold undelivered batches."""
        self._counts = SubscriberCounts(store, self.bridge, self._count_local)

    def tick(self) -> None:
        """Retires old batches, stops waiting for late ones, and resends this node's notice. Call it each second."""
        self.bridge.retire_old_batches()
        self._on_arrival()

    # Publishing

    def try_publish(self, channel: bytes, data: bytes, may_be_long: bool = True) -> int | None:
        """Publishes without blocking, and returns the number of local subscriptions that got the publication.

        Returns None and sends nothing if the publisher would have to wait for room in the pub/sub buffer; also for a
        long delivery, unless it `may_be_long`.
        """
        publication = Publication(channel, data)
        with self._lock:
            if self._waiting_publishers and self.must_wait(channel, data):
                return None
            patterns = self._patterns.matching(channel) if self._by_pattern else ()
            if patterns and not may_be_long and self._count_matches(patterns) > _MAX_SHORT_MATCHES:
                return None
            try:
                self.bridge.publish(publication)
            except PublishBufferFull:
                if not self._is_alone():
                    return None
            return self._send_locally(publication, patterns)

    def publish(self, channel: bytes, data: bytes) -> int:
        """Sends a publication to the subscribers on all nodes. Returns the number of local subscriptions that got it.

        Blocks until the pub/sub buffer has capacity. Raises PublicationTooLong, StoreDraining while the node shuts
        down, or PublishBufferFull after 30 s without progress (`MAX_STALL_MICROS`).
        """
        count = self.try_publish(channel, data)
        if count is not None:
            return count
        log.warning(
            "publishers are slowed down, because messages of the last 2 s fill their buffer; see MAX_STORE_BYTES",
            extra={"limit": self.bridge.batches.limit},
        )
        publication, turn = Publication(channel, data), threading.Condition(self._lock)
        with self._lock:
            self._waiting_publishers.append(turn)
            try:
                self._wait_for_capacity(publication, turn)
                return self._send(publication)
            finally:
                self._waiting_publishers.remove(turn)
                if self._waiting_publishers:
                    self._waiting_publishers[0].notify()

    def count_receivers(self, channel: bytes) -> int:
        """Returns the number of local subscriptions that would get a publication to the channel now."""
        with self._lock:
            patterns = self._patterns.matching(channel) if self._by_pattern else ()
            return len(self._by_channel.get(channel, ())) + self._count_matches(patterns)

    def _count_matches(self, patterns: Iterable[bytes]) -> int:
        return sum(len(self._by_pattern[each]) for each in patterns)

    def must_wait(self, channel: bytes, data: bytes) -> bool:
        """Returns whether `publish` would block now, because the pub/sub buffer has no capacity for the publication.

        Raises PublicationTooLong, or StoreDraining while the node shuts down.
        """
        has_room = self.bridge.has_capacity_for(Publication(channel, data)) and not self._waiting_publishers
        return not (has_room or self._is_alone())

    def _wait_for_capacity(self, publication: Publication, turn: threading.Condition) -> None:
        """Blocks until the publisher is first in the queue, and its publication fits into the pub/sub buffer.

        `turn` is the publisher's place in the queue. Raises PublishBufferFull after 30 s without progress.
        """
        began = self._clock.monotonic()
        turn.wait_for(lambda: self._waiting_publishers[0] is turn)
        while not self.bridge.has_capacity_for(publication):
            if self._clock.monotonic() >= max(began, self._progress_at) + MAX_STALL_MICROS:
                raise PublishBufferFull
            turn.wait(_POLL_SECONDS)
        self._progress_at = self._clock.monotonic()

    def _send(self, publication: Publication) -> int:
        self.bridge.publish(publication, force=True)
        return self._send_locally(publication, self._patterns.matching(publication.channel))

    def _send_locally(self, publication: Publication, patterns: Collection[bytes]) -> int:
        self.published += 1
        return self._deliver([((publication,), patterns)])

    # Subscribing

    def subscribe(self, name: bytes, subscriber: Subscriber, is_pattern: bool = False) -> None:
        """Calls `subscriber` for each later publication to the channel `name`, or to any channel that matches the
        pattern `name`.

        Wait for the bootstrap before subscribing; otherwise the copy of the map may deliver publications from before
        the node started. Raises TooManySubscriptions, only for a pattern.
        """
        if is_pattern:
            self._subscribe_to_pattern(name, subscriber)
            return
        with self._lock:
            subscribers = self._by_channel.setdefault(name, {})
            if subscriber not in subscribers:
                subscribers[subscriber] = None
                self._channel_subscriptions += 1
                self._counts.on_count_change(name)

    def _subscribe_to_pattern(self, pattern: bytes, subscriber: Subscriber) -> None:
        # Compiling a pattern is slow, so it happens before the lock is taken.
        compiled = None if pattern in self._by_pattern else compile_pattern(pattern)
        with self._lock:
            subscribers = self._by_pattern.get(pattern, {})
            if subscriber in subscribers:
                return
            limit = "" if subscribers else self._patterns.exceeded_limit(pattern)
            if self._pattern_subscriptions >= MAX_PATTERN_SUBSCRIPTIONS:
                limit = f"{MAX_PATTERN_SUBSCRIPTIONS} subscriptions to patterns"
            if limit:
                raise TooManySubscriptions(
                    f"the clients of this node have too many patterns (limit {limit}); subscribe to channels instead"
                )
            if not subscribers:
                self._patterns.add(pattern, compiled or compile_pattern(pattern))
                self._by_pattern[pattern] = subscribers
            subscribers[subscriber] = None
            self._pattern_subscriptions += 1
            near_limit.note(Limit.PATTERNS, self._pattern_subscriptions, MAX_PATTERN_SUBSCRIPTIONS)

    def unsubscribe(self, name: bytes, subscriber: Subscriber, is_pattern: bool = False) -> None:
        """Ends a subscription, if there is one. The subscriber is not called for it again once this returns."""
        table = self._by_pattern if is_pattern else self._by_channel
        with self._lock:
            subscribers = table.get(name, {})
            if subscriber not in subscribers:
                return
            discard_and_shrink(subscribers, subscriber)
            if not subscribers:
                del table[name]
            if not is_pattern:
                self._channel_subscriptions -= 1
                self._counts.on_count_change(name)
                return
            self._pattern_subscriptions -= 1
            if not subscribers:
                self._patterns.remove(name)

    def unsubscribe_all(self, subscriptions: Iterable[tuple[bytes, bool]], subscriber: Subscriber) -> None:
        """Ends a subscriber's subscriptions, given as (name, is_pattern). A subscriber may call this from within its
        callback."""
        # The subscriptions are copied, because another thread may change the caller's collection.
        for number, ending in enumerate(batched(list(subscriptions), _UNSUBSCRIBE_CHUNK)):
            if number:
                # Yields the GIL, so that waiting threads get the lock. Releasing the lock alone doesn't ensure that.
                time.sleep(0)
            with self._lock:
                for name, is_pattern in ending:
                    self.unsubscribe(name, subscriber, is_pattern)

    # Counting subscriptions

    @property
    def subscriptions(self) -> int:
        """The number of subscriptions of this node's clients."""
        return self._channel_subscriptions + self._pattern_subscriptions

    @property
    def pattern_count(self) -> int:
        """The number of distinct patterns that this node's clients subscribe to."""
        return len(self._by_pattern)

    def is_counted(self, channel: bytes) -> bool:
        """Returns whether the peers' counts for a channel are known, so that `subscribers` need not wait for them."""
        return self._counts.is_answered(channel)

    def subscribers(self, *channels: bytes) -> list[int]:
        """Returns each channel's number of subscribers across all nodes, not counting pattern subscriptions.

        Waits 0.25 s (`ANSWER_SECONDS`) for the peers' counts if no client has asked for a channel recently, and up to 5
        s while other clients use up the limit on tracked channels. A channel whose name is too long counts as 0. Raises
        TooManyChannels.
        """
        asked = [channel for channel in dict.fromkeys(channels) if len(channel) <= MAX_CHANNEL_BYTES]
        self._pin_queries(asked)
        try:
            if not all(map(self.is_counted, asked)):
                time.sleep(ANSWER_SECONDS)
            with self._lock:
                counts = {channel: self._count_all(channel) for channel in asked}
        finally:
            with self._lock:
                self._counts.unpin(asked)
        return [counts.get(channel, 0) for channel in channels]

    def _pin_queries(self, channels: Collection[bytes]) -> None:
        """Asks peers for these channels' subscriber counts, and keeps other clients' queries from evicting them.

        Retries while other clients use up the node's limit on queries. Raises TooManyChannels.
        """
        for _ in range(_PIN_ATTEMPTS if self._counts.can_hold(channels) else 0):
            with self._lock:
                if self._counts.pin(channels):
                    return
            time.sleep(ANSWER_SECONDS)
        limit = f"{MAX_QUERIES} channels; {self._counts.max_query_bytes} bytes for their names, plus {ITEM_BYTES} each"
        raise TooManyChannels(f"too many channels to count at once (limit {limit}); ask about fewer")

    def _count_local(self, channel: bytes) -> int:
        return len(self._by_channel.get(channel, ()))

    def _count_all(self, channel: bytes) -> int:
        remote = self._counts.count_remote(channel)
        if remote is None:
            raise TooManyChannels(
                "the clients of all pods together have asked about more channels than a node can report "
                f"(limit {self._counts.max_bytes} bytes of names in the last 10 minutes); ask about fewer"
            )
        return remote + self._count_local(channel)

    def names(self, pattern: bytes = b"*") -> list[bytes]:
        """Returns the channels that match a glob pattern and that this node's clients subscribe to by name."""
        matches = compile_pattern(pattern).fullmatch
        return [name for name in [*self._by_channel] if matches(name)]

    def leave(self) -> None:
        """Tells the peers to stop counting this node's subscribers, at shutdown. The subscribers still get
        publications."""
        with self._lock:
            self._counts.leave()

    # Delivering publications to local subscribers

    def _deliver(self, runs: Iterable[_Run]) -> int:
        """Passes each run to its subscribers. Returns the number of deliveries. The caller holds the lock."""
        count = matches = 0
        wakes: set[Wake | None] = set()
        for run, patterns in runs:
            channel = run[0].channel
            groups: list[tuple[bytes | None, Collection[Subscriber]]] = [(None, self._by_channel.get(channel, ()))]
            for each in patterns:
                matched = self._by_pattern.get(each, ())
                groups.append((each, matched))
                matches += len(matched)
            if matches > _MAX_SHORT_MATCHES:
                matches = 0
                self._give_way()
            for pattern, subscribers in groups:
                for subscriber in [*subscribers]:
                    # The callback of an earlier subscriber may have ended this subscription.
                    if subscriber in subscribers:
                        wakes.add(subscriber(run, pattern))
                        count += len(run)
        self.delivered += count
        for wake in filter(None, wakes):
            wake()
        return count

    # Batches and notices from peers

    def _on_arrival(self) -> None:
        """Processes the batches and notices from peers, and delivers the batches that are next in order.

        Called after each merge that brings any, and each second.
        """
        arrived, now = self.bridge.batches.arrived, self._clock.monotonic()
        with self._lock:
            while arrived:
                arrival = arrived.popleft()
                if isinstance(arrival, Notice):
                    self._counts.on_notice(arrival)
                    continue
                buffer = self._reorder_buffers.get(arrival.publisher)
                if buffer is None:
                    self._drop_idle_buffers(now)
                    buffer = self._reorder_buffers[arrival.publisher] = ReorderBuffer()
                # The copy of the map has old batches, which a client may have got before this node restarted. They are
                # emptied instead of skipped, or the reorder buffer would wait for them.
                is_replay = arrival.stamp < self._started_at and not self._is_ready()
                buffer.add(arrival._replace(encoded=b"") if is_replay else arrival, now)
                self._pending_buffers[buffer] = None
            if self._pending_buffers:
                self._deliver_pending(now)
            self._counts.tick()

    def _deliver_pending(self, now: MonotonicMicros) -> None:
        """Delivers peers' batches in sequence order. Waits for a missing batch only if this node has subscribers, and
        the undelivered batches are within the size of the pub/sub buffer."""
        has_subscribers = bool(self._by_channel or self._by_pattern)
        size = sum(len(batch.encoded) for buffer in self._pending_buffers for batch in buffer.pending.values())
        wait_for_gaps = has_subscribers and size <= self.bridge.batches.limit
        for buffer in [*self._pending_buffers]:
            for batch, skipped in buffer.take(now, wait_for_gaps):
                if has_subscribers:
                    self.missed_batches += skipped
                    self._deliver(self._split_into_runs(batch.publications()))
            if not buffer.pending:
                del self._pending_buffers[buffer]

    def _split_into_runs(self, publications: list[Publication]) -> Iterator[_Run]:
        """Groups consecutive publications to the same channel, so that a subscriber gets each group in one call."""
        if self._by_pattern:
            # A client that subscribes by channel and by pattern must get both copies of a publication before the next
            # publication, so each publication is a group of its own.
            return (((each,), self._patterns.matching(each.channel)) for each in publications)
        return ((tuple(run), ()) for _, run in groupby(publications, attrgetter("channel")))

    def _drop_idle_buffers(self, now: MonotonicMicros) -> None:
        for node_id, buffer in [*self._reorder_buffers.items()]:
            if now >= buffer.last_arrival + REORDER_BUFFER_TTL_MICROS and not buffer.pending:
                del self._reorder_buffers[node_id]
