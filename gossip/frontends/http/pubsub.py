"""Pub/sub over HTTP: `POST /publish` sends a message to all pods, and `GET /subscribe` streams server-sent events.

Server-sent events are text whose only line break is `\\n`. A message that would not survive this format unchanged is
sent in base64, as an event of another type. With `format=json`, each event also names the channel.

- Subscribed before connected: a client's subscriptions are active before the client reads the `connected` comment.
- Encode once: an event is encoded and stored once, however many clients get it (see `gossip.net.http.backlog`).
"""

import base64
import json
import logging
from collections.abc import Callable
from functools import lru_cache

from gossip.frontends.http.formats.negotiation import asks_for_json
from gossip.frontends.http.parameters import CHANNEL, CHANNELS, PATTERNS
from gossip.frontends.http.services import ApiServices
from gossip.frontends.http.watch import KEEPALIVE_SECONDS, STREAM
from gossip.net.blocking import about_to_block
from gossip.net.http.backlog import SendQueue
from gossip.net.http.request import BodyLimit, Request
from gossip.net.http.response import HttpError, Response
from gossip.pacing import Pacer, tokens_for
from gossip.pubsub.batches import Publication
from gossip.pubsub.broker import MAX_UNREAD_BYTES, SUBSCRIPTION_BYTES, TooManySubscriptions, Wake

_BOOTSTRAP_POLL_SECONDS = 0.1

_PAUSE_SECONDS = 0.005
"""Under a lasting load: seconds from one batch of a subscriber's messages to the next."""

_NAME_BYTES = SUBSCRIPTION_BYTES + 100
"""Estimated memory overhead in bytes of one subscribed channel or pattern, in the broker and the HTTP stream."""


_CONNECTED = b": connected\n\n"
"""The server-sent events comment that tells a client that its subscriptions are active."""
_KEEPALIVE = b":\n\n"
"""An empty server-sent events comment, which keeps proxies from closing an idle stream."""
_TOO_SLOW = b'event: disconnect\ndata: "too many messages were waiting for you; connect again, and read faster"\n\n'
"""The last event for a subscriber that reads too slowly. Its data is a JSON string, for clients that expect JSON."""

_SENT = Response(204)

log = logging.getLogger("gossipcar.streams")


def message_limit(services: ApiServices) -> BodyLimit:
    """Returns the size limit for the body of `POST /publish`."""
    bridge = services.broker.bridge
    return BodyLimit(bridge.max_message_bytes, bridge.too_long)


def publish(services: ApiServices, request: Request) -> Response:
    """Publishes the request body to a channel's subscribers in all pods. Waits if the broker applies backpressure."""
    broker, channel = services.broker, _parse_channel(request.head.query)
    if broker.try_publish(channel, request.body) is None:
        about_to_block()  # the replicator must make room
        broker.publish(channel, request.body)
    return _SENT


def subscribe(services: ApiServices, request: Request) -> Response:
    """Subscribes the client to channels and patterns, and raises the StreamResponse that streams their messages."""
    names = {(name, False): None for name in CHANNELS.read_all(request.head.query)}
    names |= {(pattern, True): None for pattern in PATTERNS.read_all(request.head.query)}
    if not names:
        raise HttpError(422, "name channels or patterns: GET /subscribe?channel=<name>&pattern=<pattern>")
    if any(is_pattern for _, is_pattern in names):
        about_to_block()  # one pattern can take 10 ms to compile
    encode = _encode_all_as_json if asks_for_json(request.head) else _encode_all_as_text
    subscription = Subscription(services, [*names], encode)
    feed_bytes = sum(_NAME_BYTES + len(name) for name, _ in names)
    try:
        if request.head.method != "HEAD":
            # Subscribe here, because an error needs an HTTP status, and glob patterns compile slowly.
            subscription.subscribe()
        stream = services.streamer.open(request.head, STREAM, subscription, feed_bytes, subscription.queue)
    except TooManySubscriptions as error:
        subscription.close()
        raise HttpError(503, str(error), (("Retry-After", "1"),)) from None
    except Exception:
        subscription.close()
        raise
    raise stream


@lru_cache(maxsize=128)
def _parse_channel(query: bytes) -> bytes:
    """Returns the one channel that the query of `POST /publish` names. Raises HttpError 422 otherwise."""
    names = CHANNEL.read_all(query)
    if len(names) != 1:
        raise HttpError(422, "name one channel: POST /publish?channel=<name>")
    return names[0]


class Subscription:
    """One HTTP pub/sub subscriber: queues the broker's messages, and yields them as server-sent events."""

    def __init__(
        self, services: ApiServices, names: list[tuple[bytes, bool]], encode: Callable[[tuple[Publication, ...]], bytes]
    ) -> None:
        """Prepares a stream for the channels and patterns in `names`, given as (name, is_pattern).

        `encode` turns pub/sub messages into server-sent events.
        """
        self._broker = services.broker
        self._executor = services.executor
        self._backlog = services.streamer.backlog
        self._wake = services.streamer.reschedule
        self._names = names
        self._encode = encode
        self.queue = SendQueue()
        self._is_connected = False
        """Whether the subscriber was sent `: connected`, its stream's first line. Earlier messages are dropped."""
        self._is_too_slow = False
        self._is_awake = False
        """Whether the streaming thread is already due to call `next_chunk`, so that a new message need not wake it."""
        self._keepalive_at = 0.0
        """When to send a keep-alive comment unless a message is sent earlier, in monotonic seconds."""
        self._pacer = Pacer()
        self.ended = False

    @property
    def deadline(self) -> float:
        """When the next batch of messages, or else the next keep-alive comment, is due, in monotonic seconds."""
        return self._pacer.next_at if self._is_awake else self._keepalive_at

    def subscribe(self) -> None:
        """Registers the subscriptions with the broker. Raises TooManySubscriptions; `close` must be called even
        then.
        """
        # Each use of `self._receive` creates a new bound method object. Create it once, so that all subscriptions of
        # this client store the same callback, which saves memory.
        receive = self._receive
        for name, is_pattern in self._names:
            self._broker.subscribe(name, receive, is_pattern)

    def next_chunk(self, now: float) -> bytes:
        """Returns the next events for the subscriber, a keep-alive comment, or empty bytes.

        `now` is in monotonic seconds. Nothing is sent until the node's bootstrap is complete, because the bootstrap
        also copies old messages.
        """
        if not self._is_connected:
            return self._connect(now)
        if now >= self._pacer.next_at:
            # Mark this subscriber as needing a wake-up before reading its queue. A message that arrives after the read
            # then makes `_receive` wake the streaming thread, instead of going unnoticed.
            self._is_awake = False
        if self._is_too_slow:
            log.warning("subscriber disconnected, because too many messages were waiting for it")
            self._backlog.close(self.queue)
            self.ended = True
            return _TOO_SLOW
        chunk = self._backlog.take(self.queue) or (_KEEPALIVE if now >= self._keepalive_at else b"")
        if chunk:
            # If this chunk closely follows the previous one, more messages are likely. `_is_awake` then makes the
            # streaming thread call `next_chunk` again after the pause, so that publishers need not wake it.
            self._is_awake = now < self._pacer.next_at + _PAUSE_SECONDS
            self._keepalive_at = now + KEEPALIVE_SECONDS
            self._pacer.pause(now, _PAUSE_SECONDS)
            self._pacer.charge(now, tokens_for(self._backlog.queue_count))  # all subscribers may get the batch
        return chunk

    def _connect(self, now: float) -> bytes:
        if self._executor.read_delay_reason():
            self._keepalive_at = now + _BOOTSTRAP_POLL_SECONDS
            return b""
        self._backlog.open(self.queue)
        self._is_connected = True
        self._keepalive_at = now + KEEPALIVE_SECONDS
        return _CONNECTED

    def sleep(self, wake: Callable[[], object]) -> bool:
        """Returns False, because other threads change a subscriber's deadline."""
        return False

    def close(self) -> None:
        """Ends the subscriptions, and frees the unread messages."""
        self._broker.unsubscribe_all(self._names, self._receive)
        self._backlog.close(self.queue)

    def _receive(self, messages: tuple[Publication, ...], _: bytes | None) -> Wake | None:
        """Queues pub/sub messages for the subscriber. Returns a callback that wakes the streaming thread, if needed.

        The broker calls this method on any thread, but never concurrently.
        """
        if not self._is_connected or self._is_too_slow:
            return None
        if self.queue.size > MAX_UNREAD_BYTES:
            self._is_too_slow = True
            self._backlog.discard_waiting(self.queue)
        else:
            self._backlog.add(self.queue, messages, self._encode)
        if self._is_awake:
            return None
        self._is_awake = True
        return self._wake


def _encode_all_as_text(messages: tuple[Publication, ...]) -> bytes:
    return b"".join(map(_encode_text, messages))


def _encode_all_as_json(messages: tuple[Publication, ...]) -> bytes:
    return b"".join(map(_encode_json, messages))


def _encode_text(message: Publication) -> bytes:
    data = message.data
    if b"\r" not in data:
        try:
            data.decode()
            return b"data: %b\n\n" % data.replace(b"\n", b"\ndata: ")
        except UnicodeDecodeError:
            pass
    return b"event: base64\ndata: %b\n\n" % base64.b64encode(data)


def _encode_json(message: Publication) -> bytes:
    content = {"channel": message.channel.decode(errors="replace")}
    try:
        content["value"] = message.data.decode()
    except UnicodeDecodeError:
        content["base64"] = base64.b64encode(message.data).decode()
    return b"data: %b\n\n" % json.dumps(content).encode()
