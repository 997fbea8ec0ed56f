"""The pub/sub side of one Redis client: its subscriptions, and the messages that wait to be sent to it."""

import logging
from collections import deque
from collections.abc import Sequence

from gossip.command_port.memory import MIB, Account
from gossip.pubsub.batches import MAX_CHANNEL_BYTES, Publication
from gossip.pubsub.broker import SUBSCRIPTION_BYTES, Broker, Wake
from gossip.redis.replies import OverLimit, Push

MAX_SUBSCRIPTIONS = 100_000
"""Channels and patterns of one client."""

MAX_WAITING_BYTES = 32 * MIB
"""A subscriber for whom more messages are waiting is disconnected, so that it knows that it misses some. Redis has the
same limit."""

_MESSAGE_OVERHEAD_BYTES = 200
_OWN_SUBSCRIPTION_BYTES = 200
"""Bytes that a subscription takes here and in its reply, besides its name and its place in `Broker`."""

log = logging.getLogger("gossipcar.serving")


class Subscriber:
    """Only the thread that serves the client uses it, except for `push` and `discard_messages`."""

    def __init__(self, channels: Broker, account: Account, wake: Wake) -> None:
        """`wake` has the connection served. Any thread may call it."""
        self._channels = channels
        self._account = account
        self._wake = wake
        self.subscriptions: dict[tuple[bytes, bool], None] = {}
        """Subscriptions as (name, is_pattern), in the order of arrival."""
        self.size = 0
        """Memory that the subscriptions take, in bytes."""
        self.waiting: deque[tuple[tuple[Publication, ...], bytes | None]] = deque()
        """Runs of messages that were not sent yet, each with the pattern that matched."""
        self._pushed_bytes = self._taken_bytes = 0
        """Bytes of all messages so far. Each is changed by one thread at a time, so their difference is exact."""

    def subscribe(self, names: Sequence[bytes], is_pattern: bool) -> list[Push]:
        """Returns a reply for each name. Raises OverLimit or TooManySubscriptions, and subscribes to none then."""
        if max(map(len, names)) > MAX_CHANNEL_BYTES:
            raise OverLimit(f"the name of a channel is too long (limit {MAX_CHANNEL_BYTES} bytes)")
        if len(self.subscriptions) + len(names) > MAX_SUBSCRIPTIONS:
            raise OverLimit(f"too many subscriptions of one client (limit {MAX_SUBSCRIPTIONS})")
        if not self._account.reserve(sum(map(_subscription_bytes, names))):
            raise OverLimit("too many subscriptions of all clients together; use fewer or shorter channels")
        kind = b"psubscribe" if is_pattern else b"subscribe"
        replies, added = [], []
        try:
            for name in names:
                if (name, is_pattern) not in self.subscriptions:
                    self._channels.subscribe(name, self.push, is_pattern)
                    self.subscriptions[name, is_pattern] = None
                    self.size += _subscription_bytes(name)
                    added.append(name)
                replies.append(Push((kind, name, len(self.subscriptions))))
        except Exception:
            self._remove(added, is_pattern)
            raise
        return replies

    def unsubscribe(self, names: Sequence[bytes], is_pattern: bool) -> list[Push]:
        """Returns a reply for each name. Without names, it ends all subscriptions to channels, or to patterns."""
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
                self._channels.unsubscribe(name, self.push, is_pattern)

    def unsubscribe_all(self) -> None:
        if self.subscriptions:
            self._channels.unsubscribe_all(self.subscriptions, self.push)
            self.subscriptions, self.size = {}, 0

    def close(self) -> None:
        """Ends all subscriptions of a connection that has ended."""
        self.unsubscribe_all()
        self.discard_messages()
        self._wake = lambda: None  # breaks a reference cycle, which `gc.freeze` would keep for good

    def push(self, messages: tuple[Publication, ...], pattern: bytes | None) -> Wake | None:
        """Takes messages that were published. Any thread may call this, one at a time (see `Broker`)."""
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

    def take_run(self) -> tuple[tuple[Publication, ...], bytes | None]:
        """Removes and returns the next messages, with the pattern that matched; no messages if none are waiting."""
        try:
            messages, pattern = self.waiting.popleft()
        except IndexError:  # another thread has discarded them
            return (), None
        size = _size(messages)
        self._taken_bytes += size
        self._account.release(((messages, size),))
        return messages, pattern

    def discard_messages(self) -> None:
        """Frees the messages of a connection that has ended. Any thread may call this."""
        while self.waiting:
            self.take_run()


def _subscription_bytes(name: bytes) -> int:
    return len(name) + SUBSCRIPTION_BYTES + _OWN_SUBSCRIPTION_BYTES


def _size(messages: tuple[Publication, ...]) -> int:
    return sum(len(channel) + len(data) + _MESSAGE_OVERHEAD_BYTES for channel, data in messages)
