"""The pub/sub side of one Redis client: its subscriptions, and the messages that wait to be sent to it."""

import logging
from collections import deque
from collections.abc import Sequence

from gossip.frontends.connection.memory import MIB, Account
from gossip.frontends.redis.resp.replies import OverLimit, Push
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.pubsub.batches import MAX_CHANNEL_BYTES, Publication
from gossip.pubsub.broker import SUBSCRIPTION_BYTES, Broker, Wake

MAX_SUBSCRIPTIONS = 100_000
"""The most channels and patterns that one client may subscribe to."""

MAX_WAITING_BYTES = 32 * MIB
"""A subscriber with more bytes of undelivered messages is disconnected, so that it knows that it has missed messages.
Redis has the same limit."""

_MAX_SHORT_SUBSCRIPTIONS = 200
"""Ending and confirming this many subscriptions takes about a millisecond."""

_MESSAGE_OVERHEAD_BYTES = 200
_OWN_SUBSCRIPTION_BYTES = 200
"""Bytes that a subscription takes in `Subscriber` and in the reply to SUBSCRIBE, without the channel's name and the
pub/sub broker's own record."""

log = logging.getLogger("gossipcar.serving")


class Subscriber:
    """One client's subscriptions and undelivered pub/sub messages.

    Only the thread that serves the client may use it, except for `push` and `discard_messages`.
    """

    def __init__(self, broker: Broker, account: Account, wake: Wake) -> None:
        """`wake` makes the event loop serve the client's connection, and must be thread-safe."""
        self._broker = broker
        self._account = account
        self._wake = wake
        self.subscriptions: dict[tuple[bytes, bool], None] = {}
        """Subscriptions as (name, is_pattern), in the order of arrival."""
        self.size = 0
        """Memory that the subscriptions take, in bytes."""
        self.waiting: deque[tuple[tuple[Publication, ...], bytes | None]] = deque()
        """The undelivered messages, in batches, each with the pattern that matched; None for a channel subscription."""
        self._pushed_bytes = self._taken_bytes = 0
        """Running totals of the message bytes queued and dequeued; their difference is the size of the queue. Two
        totals need no lock, because each has only one writer at a time."""

    @property
    def has_many(self) -> bool:
        """Whether ending all subscriptions is too slow for the event loop."""
        return len(self.subscriptions) > _MAX_SHORT_SUBSCRIPTIONS

    def subscribe(self, names: Sequence[bytes], is_pattern: bool) -> list[Push]:
        """Subscribes to channels or patterns, and returns a confirmation for each name.

        Raises OverLimit or TooManySubscriptions, and then subscribes to none of the names.
        """
        if max(map(len, names)) > MAX_CHANNEL_BYTES:
            raise OverLimit(f"the name of a channel is too long (limit {MAX_CHANNEL_BYTES} bytes)")
        if len(self.subscriptions) + len(names) > MAX_SUBSCRIPTIONS:
            raise OverLimit(f"too many subscriptions of one client (limit {MAX_SUBSCRIPTIONS})")
        if not self._account.charge(sum(map(_subscription_bytes, names))):
            raise OverLimit("too many subscriptions of all clients together; use fewer or shorter channels")
        kind = b"psubscribe" if is_pattern else b"subscribe"
        replies, added = [], []
        try:
            for name in names:
                if (name, is_pattern) not in self.subscriptions:
                    self._broker.subscribe(name, self.push, is_pattern)
                    self.subscriptions[name, is_pattern] = None
                    self.size += _subscription_bytes(name)
                    added.append(name)
                replies.append(Push((kind, name, len(self.subscriptions))))
        except Exception:
            self._remove(added, is_pattern)
            raise
        near_limit.note(Limit.SUBSCRIPTIONS, len(self.subscriptions), MAX_SUBSCRIPTIONS)
        return replies

    def unsubscribe(self, names: Sequence[bytes], is_pattern: bool) -> list[Push]:
        """Ends subscriptions, and returns a confirmation for each name.

        Without names, ends all channel subscriptions, or with `is_pattern` all pattern subscriptions.
        """
        kind = b"punsubscribe" if is_pattern else b"unsubscribe"
        names = names or [name for name, is_own_pattern in self.subscriptions if is_own_pattern == is_pattern]
        replies = []
        for name in names:
            self._remove((name,), is_pattern)
            replies.append(Push((kind, name, len(self.subscriptions))))
        return replies or [Push((kind, None, len(self.subscriptions)))]

    def _remove(self, names: Sequence[bytes], is_pattern: bool) -> None:
        for name in names:
            if (name, is_pattern) in self.subscriptions:
                del self.subscriptions[name, is_pattern]
                self.size -= _subscription_bytes(name)
                self._broker.unsubscribe(name, self.push, is_pattern)

    def unsubscribe_all(self) -> None:
        """Ends all subscriptions to channels and patterns, without confirmations."""
        if self.subscriptions:
            self._broker.unsubscribe_all(self.subscriptions, self.push)
            self.subscriptions, self.size = {}, 0

    def close(self) -> None:
        """Ends all subscriptions of a connection that has ended."""
        self.unsubscribe_all()
        self.discard_messages()
        # `_wake` references the connection, which references this object. Break that cycle, because the garbage
        # collector never frees cycles among objects that existed when `gc.freeze` was called.
        self._wake = lambda: None

    def push(self, messages: tuple[Publication, ...], pattern: bytes | None) -> Wake | None:
        """Queues published messages for this client, or disconnects the client if its queue is full.

        `pattern` is the subscribed pattern that matched; None for a channel subscription. Returns a function that wakes
        the connection if the queue was empty. The broker calls this method from any thread, one call at a time.
        """
        account = self._account
        if account.is_closed:
            return None
        if self._pushed_bytes - self._taken_bytes > MAX_WAITING_BYTES:
            log.warning("subscriber disconnected, because too many messages were waiting for it")
            account.close()
            account.disconnect()
            return None
        size = _size(messages)
        account.hold(((messages, size),))
        self._pushed_bytes += size
        self.waiting.append((messages, pattern))
        wake = self._wake if len(self.waiting) == 1 else None
        account.enforce_limit()
        return wake

    def take_batch(self) -> tuple[tuple[Publication, ...], bytes | None]:
        """Dequeues the oldest batch of messages, and returns (messages, pattern); no messages if the queue is empty.

        `pattern` is the subscribed pattern that matched their channel, or None for a subscription by channel name.
        """
        try:
            messages, pattern = self.waiting.popleft()
        except IndexError:  # another thread has disconnected the client and emptied the queue
            return (), None
        size = _size(messages)
        self._taken_bytes += size
        self._account.release(((messages, size),))
        return messages, pattern

    def discard_messages(self) -> None:
        """Frees the undelivered messages of a connection that has ended. Thread-safe."""
        while self.waiting:
            self.take_batch()


def _subscription_bytes(name: bytes) -> int:
    return len(name) + SUBSCRIPTION_BYTES + _OWN_SUBSCRIPTION_BYTES


def _size(messages: tuple[Publication, ...]) -> int:
    return sum(len(channel) + len(data) + _MESSAGE_OVERHEAD_BYTES for channel, data in messages)
