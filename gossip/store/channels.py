"""Channels: each message that a client publishes goes to the clients of all nodes that subscribe to its channel.

Messages travel in batches (see `gossip.store.batches`).

Rule 1: a client gets a message at most once, and those of one node in the order in which they were published.
Rule 2: so if a batch is late, the next ones of its node wait for it, but not for long. What arrives after that is
        dropped.
Rule 3: subscribers are called one after the other, on whichever thread has the message. So they only put it into a
        queue, and a slow client delays nobody.
Rule 4: nodes tell each other how many subscribers a channel has only if somebody asks for it. Some applications have a
        channel for each of their users, and nobody ever asks.
Rule 5: the store's lock may be taken while this one is held, but never the other way round.
Rule 6: a publisher whose message has no room waits, in FIFO order. So small messages don't starve a large one.
"""

import logging
import re
import struct
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from operator import itemgetter
from typing import NamedTuple

from gossip.clock import MICROS
from gossip.store.batches import MAX_CHANNEL_BYTES, WAIT_MICROS, Batch, Message, Notice
from gossip.store.errors import TooManyMessages
from gossip.store.patterns import compile_pattern
from gossip.store.store import Store

Wake = Callable[[], object]

Subscriber = Callable[[tuple[Message, ...], bytes | None], Wake | None]
"""Gets messages of one channel, and the pattern that this matches; None if the client has named the channel itself.
With several matching subscriptions, it gets the same object several times in a row.

It may return what wakes the thread that sends messages to the client. That is called once all messages that arrived
together are in their queues, and once for all subscribers that return the same."""

MAX_UNREAD_BYTES = 4 * 2**20
"""A subscriber for whom more than this is waiting is disconnected, so that it knows that it misses messages."""

FORGET_MICROS = 300 * MICROS
"""How long the number of a node's last batch is remembered. The node has emptied its batches long before."""

ANSWER_SECONDS = 0.25
"""How long the first question for a channel's subscribers takes."""

ASKED_MICROS = 600 * MICROS
"""For how long nodes count the subscribers of a channel after somebody has asked."""

MAX_ASKED, MAX_ASKED_BYTES = 1000, 32 * 1024
"""Channels that the clients of one node may ask about, and the length of their names together: nodes send them to each
other in each notice. The one asked about longest ago makes room."""

RENEWAL_MICROS, GONE_MICROS = 3 * MICROS, 10 * MICROS
"""How often a node repeats its notice, and after how much silence its subscribers don't count any more."""

MAX_STALL_MICROS = 30 * MICROS
"""Waiting publishers give up if none of them got room for this long. Normally, there is room within 3 s."""

_POLL_SECONDS = 0.01
"""How often the first waiting publisher looks for room, which comes with time and with the merges of other threads."""

_COUNT = struct.Struct(">H?I")

log = logging.getLogger("gossipcar.streams")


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


class _Notice(NamedTuple):
    """What another node says about its subscribers."""

    asked: frozenset[bytes]
    """The channels that its clients ask about."""
    counts: dict[bytes, int]
    """How many subscribers it has for channels that anybody asks about."""
    arrival: int


class Channels:
    """The subscriptions of this node's clients. Safe to use from any thread."""

    def __init__(self, store: Store, is_alone: Callable[[], bool] = lambda: False) -> None:
        """`is_alone` returns whether the node has no peers. Its publishers then never wait."""
        self._store = store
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
        self._patterns: dict[bytes, re.Pattern[bytes]] = {}
        self._publishers: dict[bytes, _Publisher] = {}
        """The other nodes that publish, by node ID."""
        self._waiting: dict[_Publisher, None] = {}
        """Those with batches that were not delivered yet."""
        self._notices: dict[bytes, _Notice] = {}
        """By node ID."""
        self._asked: dict[bytes, tuple[int, int]] = {}
        """The channels that clients of this node ask about, with the first and the last time."""
        self._is_leaving = False
        self._last_notice = b""
        self._notice_at = self._checked_at = 0
        """When the last notice was sent, and when this node last looked whether another is due."""
        store.receive_batches(self._on_arrival)

    # Publishing

    def try_publish(self, channel: bytes, data: bytes) -> int | None:
        """Publishes like `publish`, but never blocks: returns None and sends nothing if the publisher must wait."""
        message = Message(channel, data)
        with self._lock:
            if self._turns and self.must_wait(channel, data):
                return None
            try:
                self._store.publish(message)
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
            extra={"limit": self._store.batches.limit},
        )
        message, turn = Message(channel, data), threading.Condition(self._lock)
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
        has_room = self._store.has_room_for(Message(channel, data)) and not self._turns
        return not (has_room or self._is_alone())

    def publish_now(self, channel: bytes, data: bytes) -> int:
        """Publishes like `publish`, but exceeds the room instead of blocking. Later publishers wait longer for it.

        For a caller that has asked `must_wait`, and can't wait if another thread has taken the room since.
        """
        count = self.try_publish(channel, data)
        if count is not None:
            return count
        with self._lock:
            return self._send(Message(channel, data))

    def _wait_for_room(self, message: Message, turn: threading.Condition) -> None:
        began = self._clock.steady()
        turn.wait_for(lambda: self._turns[0] is turn)
        while not self._store.has_room_for(message):
            if self._clock.steady() >= max(began, self._progress_at) + MAX_STALL_MICROS:
                raise TooManyMessages
            turn.wait(_POLL_SECONDS)
        self._progress_at = self._clock.steady()

    def _send(self, message: Message) -> int:
        self._store.publish(message, force=True)
        return self._send_locally(message)

    def _send_locally(self, message: Message) -> int:
        self.published += 1
        return self._deliver([(message,)])

    # Subscribing

    def subscribe(self, name: bytes, subscriber: Subscriber, is_pattern: bool = False) -> None:
        """Calls a subscriber for each message from now on, in this channel or in all that match a pattern.

        Wait for the first sync before this, or messages from before the start may arrive again.
        """
        compiled = compile_pattern(name) if is_pattern else None
        with self._lock:
            if compiled:
                self._patterns[name] = compiled
            self._table(is_pattern).setdefault(name, {})[subscriber] = None
            self._tell_subscribers()

    def unsubscribe(self, name: bytes, subscriber: Subscriber, is_pattern: bool = False) -> None:
        """Ends a subscription, if there is one. The subscriber is not called again once this returns."""
        with self._lock:
            table = self._table(is_pattern)
            subscribers = table.get(name, {})
            subscribers.pop(subscriber, None)
            if not subscribers:
                table.pop(name, None)
                if is_pattern:
                    self._patterns.pop(name, None)
            self._tell_subscribers()

    @property
    def subscriptions(self) -> int:
        """The number of subscriptions of this node's clients."""
        with self._lock:
            return sum(map(len, (*self._by_channel.values(), *self._by_pattern.values())))

    def is_counted(self, channel: bytes) -> bool:
        """Whether `subscribers` can answer at once."""
        times = self._asked.get(channel)
        return times is not None and self._clock.steady() >= times[0] + ANSWER_SECONDS * MICROS

    def subscribers(self, *channels: bytes) -> list[int]:
        """Returns how many subscribers each channel has in all pods, without those with patterns.

        Blocks for up to a quarter of a second, unless all are counted. A name that is too long has none.
        """
        asked = [channel for channel in dict.fromkeys(channels) if len(channel) <= MAX_CHANNEL_BYTES]
        with self._lock:
            now = self._clock.steady()
            for channel in asked:
                first, _ = self._asked.pop(channel, (now, now))
                self._asked[channel] = first, now
            while len(self._asked) > MAX_ASKED or sum(map(len, self._asked)) > MAX_ASKED_BYTES:
                del self._asked[next(iter(self._asked))]
            self._tell_subscribers()
        if not all(map(self.is_counted, asked)):
            time.sleep(ANSWER_SECONDS)
        with self._lock:
            return [
                len(self._by_channel.get(channel, ()))
                + sum(notice.counts.get(channel, 0) for notice in self._notices.values())
                for channel in channels
            ]

    def names(self, pattern: bytes = b"*") -> list[bytes]:
        """Returns the channels that clients of this node have named, if they match a pattern."""
        matches = compile_pattern(pattern).fullmatch
        return [name for name in [*self._by_channel] if matches(name)]

    def leave(self) -> None:
        """Tells the other nodes not to count the subscribers of this one any more. These still get messages."""
        with self._lock:
            self._is_leaving = True
            self._tell_subscribers()

    def _table(self, is_pattern: bool) -> dict[bytes, dict[Subscriber, None]]:
        return self._by_pattern if is_pattern else self._by_channel

    def _deliver(self, runs: Iterable[tuple[Message, ...]]) -> int:
        """Calls the subscribers for each run of messages in one channel, and returns how many they got."""
        count = 0
        wakes: set[Wake | None] = set()
        find, patterns = self._by_channel.get, [*self._patterns.items()]
        for run in runs:
            channel = run[0].channel
            for subscriber in [*find(channel, ())]:  # it may leave
                wakes.add(subscriber(run, None))
                count += len(run)
            for pattern, compiled in patterns:
                if compiled.fullmatch(channel):
                    for subscriber in [*self._by_pattern.get(pattern, ())]:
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
        arrived, now = self._store.batches.arrived, self._clock.steady()
        with self._lock:
            has_notice = False
            while arrived:
                news = arrived.popleft()
                if isinstance(news, Notice):
                    self._notices[news.publisher] = _decode_notice(news, now)
                    has_notice = True
                    continue
                publisher = self._publishers.get(news.publisher)
                if publisher is None:
                    self._forget_silent_publishers(now)
                    publisher = self._publishers[news.publisher] = _Publisher()
                publisher.add(news, now)
                self._waiting[publisher] = None
            if self._waiting:
                self._deliver_waiting(now)
            if has_notice or now >= self._checked_at + MICROS:
                self._tell_subscribers()

    def _deliver_waiting(self, now: int) -> None:
        has_subscribers = bool(self._by_channel or self._by_pattern)
        size = sum(len(batch.encoded) for publisher in self._waiting for batch in publisher.waiting.values())
        is_patient = has_subscribers and size <= self._store.batches.limit
        # a client may get a message by its channel and by a pattern, and then both before the next message
        key: Callable[[Message], object] = id if self._patterns else itemgetter(0)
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

    # How many subscribers there are

    def _tell_subscribers(self) -> None:
        """Tells the other nodes how many subscribers there are here, if somebody asks and the answer is new or old."""
        if not (self._asked or self._notices or self._last_notice):
            return  # the usual case
        self._checked_at = now = self._clock.steady()
        self._notices = {node: notice for node, notice in self._notices.items() if now < notice.arrival + GONE_MICROS}
        self._asked = {name: times for name, times in self._asked.items() if now < times[1] + ASKED_MICROS}
        names = self._asked.keys() | {name for notice in self._notices.values() for name in notice.asked}
        counted = {} if self._is_leaving else self._by_channel
        encoded = _encode_notice((name, name in self._asked, len(counted.get(name, ()))) for name in names)
        notice = encoded[: self._store.batches.max_bytes]  # readers ignore an incomplete item
        if notice != self._last_notice or (notice and now >= self._notice_at + RENEWAL_MICROS):
            self._last_notice, self._notice_at = notice, now
            self._store.tell_subscribers(lambda: notice)


def _encode_notice(counts: Iterable[tuple[bytes, bool, int]]) -> bytes:
    """Encodes channels, each with whether this node asks about it, and how many subscribers it has here."""
    relevant = sorted(item for item in counts if item[1] or item[2])
    return b"".join(_COUNT.pack(len(name), is_asked, count) + name for name, is_asked, count in relevant)


def _decode_notice(notice: Notice, now: int) -> _Notice:
    """Reads a notice up to the first malformed item."""
    encoded, at = notice.encoded, 0
    asked: set[bytes] = set()
    counts: dict[bytes, int] = {}
    while at + _COUNT.size <= len(encoded):
        length, is_asked, count = _COUNT.unpack_from(encoded, at)
        start = at + _COUNT.size
        at = start + length
        if at > len(encoded):
            break
        name = encoded[start:at]
        counts[name] = count
        if is_asked:
            asked.add(name)
    return _Notice(frozenset(asked), counts, now)
