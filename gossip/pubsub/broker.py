"""Channels: each message that a client publishes goes to the clients of all nodes that subscribe to its channel.

Messages travel in batches (see `gossip.pubsub.batches`), subscriber counts in notices (`gossip.pubsub.subscriber_counts`).

Rule 1: a client gets a message at most once, and those of one node in the order in which they were published.
Rule 2: so if a batch is late, the next ones of its node wait for it, but not for long. What arrives after that is
        dropped.
Rule 3: subscribers are called one after the other, on whichever thread has the message. So they only put it into a
        queue, and a slow client delays nobody.
Rule 4: no request holds the lock for more than some milliseconds: its work is bounded, or done in slices.
Rule 5: the store's lock may be taken while this one is held, but never the other way round.
Rule 6: a publisher whose message has no room waits, in FIFO order. So small messages don't starve a large one.
"""

import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import groupby
from operator import itemgetter

from gossip.clock import MICROS
from gossip.pubsub.batches import MAX_CHANNEL_BYTES, WAIT_MICROS, Batch, Notice, Publication
from gossip.pubsub.bridge import Bridge
from gossip.pubsub.errors import TooManyMessages
from gossip.pubsub.subscriber_counts import ANSWER_SECONDS, ITEM_BYTES, MAX_ASKED, SubscriberCounts
from gossip.store.patterns import PatternIndex, compile_pattern, discard_and_shrink
from gossip.store.store import Store

Wake = Callable[[], object]

Subscriber = Callable[[tuple[Publication, ...], bytes | None], Wake | None]
"""Gets messages of one channel, and the pattern that this matches; None if the client has named the channel itself.
With several matching subscriptions, it gets the same object several times in a row.

It may return what wakes the thread that sends messages to the client. That is called once all messages that arrived
together are in their queues, and once for all subscribers that return the same."""

MAX_UNREAD_BYTES = 4 * 2**20
"""A subscriber for whom more than this is waiting is disconnected, so that it knows that it misses messages."""

FORGET_MICROS = 300 * MICROS
"""How long the number of a node's last batch is remembered. The node has emptied its batches long before."""

SUBSCRIPTION_BYTES = 400
"""The broker's memory for a subscription at most, besides the name. The first one of a channel takes the most."""

MAX_PATTERN_SUBSCRIPTIONS = 10_000
"""Subscriptions to patterns, of all clients together. A message may match all of them."""

_SLICE = 500
"""Subscriptions that end per acquisition of the lock, about 1 ms."""

_QUESTION_TRIES = 20
"""How often a question about subscribers waits `ANSWER_SECONDS` for the questions of other clients to end."""

MAX_STALL_MICROS = 30 * MICROS
"""Waiting publishers give up if none of them got room for this long. Normally, there is room within 3 s."""

_POLL_SECONDS = 0.01
"""How often the first waiting publisher looks for room, which comes with time and with the merges of other threads."""

log = logging.getLogger("gossipcar.streams")


class TooManySubscriptions(Exception):
    """A subscription was not made, because it would exceed a limit of the node. The text names the limit."""


class TooManyChannels(Exception):
    """The subscribers of so many channels can't be counted. The text names the limit."""


class _Publisher:
    """What this node has of another node's batches."""

    def __init__(self) -> None:
        self.next = 0
        """The number of the batch to deliver next; 0 if it is unknown."""
        self.waiting: dict[int, Batch] = {}
        """Batches that were not delivered yet, by number."""
        self.waiting_since = 0
        self.last_arrival = 0

    def add(self, batch: Batch, now: int) -> None:
        self.last_arrival = now
        if batch.number >= self.next:
            if not self.waiting:
                self.waiting_since = now
            self.waiting[batch.number] = batch

    def take(self, now: int, is_patient: bool) -> Iterator[tuple[Batch, int]]:
        """Removes and yields what can be delivered, each with the number of batches that are missing before it.

        A patient caller waits for these.
        """
        while self.waiting:
            number = min(self.waiting)
            is_late = now >= self.waiting_since + WAIT_MICROS
            if is_patient and not is_late and number != self.next and self.waiting[number].follows:
                return
            missing = number - self.next if self.next else 0
            self.next = number + 1
            self.waiting_since = now
            yield self.waiting.pop(number), missing


class Broker:
    """The subscriptions of this node's clients. Safe to use from any thread."""

    def __init__(self, store: Store, is_alone: Callable[[], bool] = lambda: False) -> None:
        """`is_alone` returns whether the node has no peers. Its publishers then never wait."""
        self.bridge = Bridge(store, self._on_arrival)
        """The way to and from other nodes."""
        self._is_alone = is_alone
        self._clock = store.clock
        self._lock = threading.RLock()
        self._turns: deque[threading.Condition] = deque()
        """A condition for each publisher that waits for room, in the order of arrival."""
        self._progress_at = 0
        """When a waiting publisher last got room, on the steady clock."""
        self.published = 0
        """Messages of this node's clients."""
        self.delivered = 0
        """Messages that this node's clients got, counted for each subscription."""
        self.missed_batches = 0
        """Batches of other nodes that did not arrive in time, while there were subscribers."""
        self._by_channel: dict[bytes, dict[Subscriber, None]] = {}
        self._by_pattern: dict[bytes, dict[Subscriber, None]] = {}
        self._patterns = PatternIndex()
        self._channel_subscriptions = self._pattern_subscriptions = 0
        self._publishers: dict[bytes, _Publisher] = {}
        """The other nodes that publish, by node ID."""
        self._waiting: dict[_Publisher, None] = {}
        """Those with batches that were not delivered yet."""
        self._notices = SubscriberCounts(store, self.bridge, self._count_local)

    def tick(self) -> None:
        """Does the work that is due by time, such as giving up on a late batch. Call this each second."""
        self.bridge.retire_old_batches()
        self._on_arrival()

    # Publishing

    def try_publish(self, channel: bytes, data: bytes) -> int | None:
        """Publishes like `publish`, but never blocks: returns None and sends nothing if the publisher must wait."""
        message = Publication(channel, data)
        with self._lock:
            if self._turns and self.must_wait(channel, data):
                return None
            try:
                self.bridge.publish(message)
            except TooManyMessages:
                if not self._is_alone():
                    return None
            return self._send_locally(message)

    def publish(self, channel: bytes, data: bytes) -> int:
        """Sends a message to the subscribers in all pods, and returns how many this node has.

        Blocks until there is room. Raises MessageTooLong, StoreFrozen, or TooManyMessages after `MAX_STALL_MICROS`.
        """
        count = self.try_publish(channel, data)
        if count is not None:
            return count
        log.warning(
            "publishers are slowed down, because messages of the last 2 s fill their buffer; see MAX_STORE_BYTES",
            extra={"limit": self.bridge.batches.limit},
        )
        message, turn = Publication(channel, data), threading.Condition(self._lock)
        with self._lock:
            self._turns.append(turn)
            try:
                self._wait_for_room(message, turn)
                return self._send(message)
            finally:
                self._turns.remove(turn)
                if self._turns:
                    self._turns[0].notify()

    def must_wait(self, channel: bytes, data: bytes) -> bool:
        """Whether `publish` would block now. Raises MessageTooLong or StoreFrozen."""
        has_room = self.bridge.has_room_for(Publication(channel, data)) and not self._turns
        return not (has_room or self._is_alone())

    def publish_now(self, channel: bytes, data: bytes) -> int:
        """Publishes like `publish`, but exceeds the room instead of blocking. Later publishers wait longer for it.

        For a caller that has asked `must_wait`, and can't wait if another thread has taken the room since.
        """
        count = self.try_publish(channel, data)
        if count is not None:
            return count
        with self._lock:
            return self._send(Publication(channel, data))

    def _wait_for_room(self, message: Publication, turn: threading.Condition) -> None:
        began = self._clock.monotonic()
        turn.wait_for(lambda: self._turns[0] is turn)
        while not self.bridge.has_room_for(message):
            if self._clock.monotonic() >= max(began, self._progress_at) + MAX_STALL_MICROS:
                raise TooManyMessages
            turn.wait(_POLL_SECONDS)
        self._progress_at = self._clock.monotonic()

    def _send(self, message: Publication) -> int:
        self.bridge.publish(message, force=True)
        return self._send_locally(message)

    def _send_locally(self, message: Publication) -> int:
        self.published += 1
        return self._deliver([(message,)])

    # Subscribing

    def subscribe(self, name: bytes, subscriber: Subscriber, is_pattern: bool = False) -> None:
        """Calls a subscriber for each message from now on, in this channel or in all that match a pattern.

        Wait for the first sync before this, or messages from before the start may arrive again. Raises
        TooManySubscriptions, only for a pattern.
        """
        if is_pattern:
            self._subscribe_to_pattern(name, subscriber)
            return
        with self._lock:
            subscribers = self._by_channel.setdefault(name, {})
            if subscriber not in subscribers:
                subscribers[subscriber] = None
                self._channel_subscriptions += 1
                self._notices.on_count_change(name)

    def _subscribe_to_pattern(self, pattern: bytes, subscriber: Subscriber) -> None:
        compiled = None if pattern in self._by_pattern else compile_pattern(pattern)  # slow, so without the lock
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
                self._notices.on_count_change(name)
                return
            self._pattern_subscriptions -= 1
            if not subscribers:
                self._patterns.remove(name)

    def unsubscribe_all(self, subscriptions: Iterable[tuple[bytes, bool]], subscriber: Subscriber) -> None:
        """Ends subscriptions, given as (name, is_pattern). A subscriber may call this while it gets messages."""
        ending = list(subscriptions)  # another thread may change the caller's collection
        for start in range(0, len(ending), _SLICE):
            if start:
                time.sleep(0)  # lets waiting threads run; releasing the lock alone does not
            with self._lock:
                for name, is_pattern in ending[start : start + _SLICE]:
                    self.unsubscribe(name, subscriber, is_pattern)

    # Counting

    @property
    def subscriptions(self) -> int:
        """The number of subscriptions of this node's clients."""
        return self._channel_subscriptions + self._pattern_subscriptions

    @property
    def pattern_count(self) -> int:
        """The number of distinct patterns that this node's clients subscribe to."""
        return len(self._by_pattern)

    def is_counted(self, channel: bytes) -> bool:
        """Whether `subscribers` can answer at once."""
        return self._notices.is_answered(channel)

    def subscribers(self, *channels: bytes) -> list[int]:
        """Returns how many subscribers each channel has in all pods, without those with patterns.

        Blocks for a quarter of a second unless all are counted, and for up to 5 s while other clients ask about many
        channels. A name that is too long has none. Raises TooManyChannels.
        """
        asked = [channel for channel in dict.fromkeys(channels) if len(channel) <= MAX_CHANNEL_BYTES]
        self._pin_questions(asked)
        try:
            if not all(map(self.is_counted, asked)):
                time.sleep(ANSWER_SECONDS)
            with self._lock:
                counts = {channel: self._count_all(channel) for channel in asked}
        finally:
            with self._lock:
                self._notices.unpin(asked)
        return [counts.get(channel, 0) for channel in channels]

    def _pin_questions(self, channels: Collection[bytes]) -> None:
        for _ in range(_QUESTION_TRIES if self._notices.can_hold(channels) else 0):
            with self._lock:
                if self._notices.pin(channels):
                    return
            time.sleep(ANSWER_SECONDS)
        limit = f"{MAX_ASKED} channels; {self._notices.max_asked_bytes} bytes for their names, plus {ITEM_BYTES} each"
        raise TooManyChannels(f"too many channels to count at once (limit {limit}); ask about fewer")

    def _count_local(self, channel: bytes) -> int:
        return len(self._by_channel.get(channel, ()))

    def _count_all(self, channel: bytes) -> int:
        remote = self._notices.count_remote(channel)
        if remote is None:
            raise TooManyChannels(
                "the clients of all pods together have asked about more channels than a node can report "
                f"(limit {self._notices.max_bytes} bytes of names in the last 10 minutes); ask about fewer"
            )
        return remote + self._count_local(channel)

    def names(self, pattern: bytes = b"*") -> list[bytes]:
        """Returns the channels that clients of this node have named, if they match a pattern."""
        matches = compile_pattern(pattern).fullmatch
        return [name for name in [*self._by_channel] if matches(name)]

    def leave(self) -> None:
        """Tells the other nodes not to count the subscribers of this one any more. These still get messages."""
        with self._lock:
            self._notices.leave()

    # Delivering

    def _deliver(self, runs: Iterable[tuple[Publication, ...]]) -> int:
        """Calls the subscribers for each run of messages in one channel, and returns how many they got."""
        count = 0
        wakes: set[Wake | None] = set()
        for run in runs:
            channel = run[0].channel
            groups: list[tuple[bytes | None, Collection[Subscriber]]] = [(None, self._by_channel.get(channel, ()))]
            if self._by_pattern:
                groups += [(pattern, self._by_pattern[pattern]) for pattern in self._patterns.matching(channel)]
            for pattern, subscribers in groups:
                for subscriber in [*subscribers]:
                    if subscriber in subscribers:  # an earlier call may have ended the subscription
                        wakes.add(subscriber(run, pattern))
                        count += len(run)
        self.delivered += count
        for wake in filter(None, wakes):
            wake()
        return count

    # What other nodes send

    def _on_arrival(self) -> None:
        """Delivers what has arrived, as far as it is in order. Called after each merge that brings something, and each
        second."""
        arrived, now = self.bridge.batches.arrived, self._clock.monotonic()
        with self._lock:
            while arrived:
                news = arrived.popleft()
                if isinstance(news, Notice):
                    self._notices.on_notice(news)
                    continue
                publisher = self._publishers.get(news.publisher)
                if publisher is None:
                    self._forget_silent_publishers(now)
                    publisher = self._publishers[news.publisher] = _Publisher()
                publisher.add(news, now)
                self._waiting[publisher] = None
            if self._waiting:
                self._deliver_waiting(now)
            self._notices.tend()

    def _deliver_waiting(self, now: int) -> None:
        has_subscribers = bool(self._by_channel or self._by_pattern)
        size = sum(len(batch.encoded) for publisher in self._waiting for batch in publisher.waiting.values())
        is_patient = has_subscribers and size <= self.bridge.batches.limit
        # a client may get a message by its channel and by a pattern, and then both before the next message
        key: Callable[[Publication], object] = id if self._by_pattern else itemgetter(0)
        for publisher in [*self._waiting]:
            for batch, missing in publisher.take(now, is_patient):
                if has_subscribers:
                    self.missed_batches += missing
                    self._deliver(tuple(run) for _, run in groupby(batch.messages(), key))
            if not publisher.waiting:
                del self._waiting[publisher]

    def _forget_silent_publishers(self, now: int) -> None:
        for node_id, publisher in [*self._publishers.items()]:
            if now >= publisher.last_arrival + FORGET_MICROS and not publisher.waiting:
                del self._publishers[node_id]
