"""Messages: `POST /publish` sends one to all pods, `GET /subscribe` streams them as server-sent events.

Events are text, and their only line break is `\\n`. So a browser gets a message as it was sent, or else in base64 as an
event of another type. With `format=json`, each event also names the channel.

Rule 1: a client is subscribed before it reads that it is connected.
Rule 2: an event is encoded and stored once, however many clients get it (see `gossip.http.backlog`).
"""

import base64
import json
import logging
from collections.abc import Callable
from functools import lru_cache

from gossip.api.parameters import all_values
from gossip.api.serialization import asks_for_json
from gossip.api.services import ApiServices
from gossip.api.watch import KEEPALIVE_SECONDS, STREAM
from gossip.api.writes import write_error
from gossip.http.backlog import SendQueue
from gossip.http.request import BodyLimit, Request
from gossip.http.response import HttpError, Response
from gossip.pubsub.batches import MAX_CHANNEL_BYTES, Publication
from gossip.pubsub.broker import MAX_UNREAD_BYTES, SUBSCRIPTION_BYTES, TooManySubscriptions, Wake
from gossip.pubsub.errors import MessageTooLong, TooManyMessages
from gossip.store.errors import WriteRefused

_FIRST_SYNC_CHECK_SECONDS = 0.1

_COLLECT_SECONDS = 0.005
"""After each piece, a subscriber gets the next one after this time. So a burst of messages costs few sends."""

_NAME_BYTES = SUBSCRIPTION_BYTES + 100
"""Memory for a channel or pattern of a stream, besides the name: in the broker, and in the feed."""

_TOO_LONG = "the message is too long (limit {} bytes); write it to the map, and publish its key"
_TOO_MANY = (
    "too many messages: those of the last two seconds may take a sixteenth of MAX_STORE_BYTES; publish fewer, or raise "
    "it on all nodes"
)
_CONNECTED = b": connected\n\n"
"""A comment that says that the client is subscribed from now on."""
_KEEPALIVE = b":\n\n"
"""An empty one, which keeps proxies from closing the connection."""
_TOO_SLOW = b'event: disconnect\ndata: "too many messages were waiting for you; connect again, and read faster"\n\n'
"""The data is a text in JSON, for clients that expect JSON."""

_SENT = Response(204)

log = logging.getLogger("gossipcar.streams")


def message_limit(services: ApiServices) -> BodyLimit:
    return BodyLimit(services.broker.bridge.max_message_bytes, _TOO_LONG)


def publisher_must_wait(services: ApiServices, request: Request) -> bool:
    try:
        return services.broker.must_wait(_parse_channel(request.head.query), request.body)
    except WriteRefused:
        return False  # the endpoint says why


def publish(services: ApiServices, request: Request) -> Response:
    """Sends the body to the subscribers of a channel, in all pods. Waits for room, except on the event loop."""
    store, channels, channel = services.store, services.broker, _parse_channel(request.head.query)
    send = channels.publish if request.may_block else channels.publish_now
    try:
        send(channel, request.body)
    except MessageTooLong:
        raise HttpError(413, _TOO_LONG.format(services.broker.bridge.max_message_bytes - len(channel))) from None
    except TooManyMessages:
        raise HttpError(503, _TOO_MANY, (("Retry-After", "1"),)) from None
    except WriteRefused as error:
        raise write_error(store, error) from None
    return _SENT


def subscribe(services: ApiServices, request: Request) -> Response:
    """Hands the connection to the streaming thread, by raising StreamResponse."""
    names = {(name, False): None for name in _parse_names(request.head.query, "channel")}
    names |= {(pattern, True): None for pattern in _parse_names(request.head.query, "pattern")}
    if not names:
        raise HttpError(422, "name channels or patterns: GET /subscribe?channel=<name>&pattern=<pattern>")
    encode = _encode_all_as_json if asks_for_json(request.head) else _encode_all_as_text
    subscription = Subscription(services, [*names], encode)
    feed_bytes = sum(_NAME_BYTES + len(name) for name, _ in names)
    try:
        if request.head.method != "HEAD":
            subscription.subscribe()  # here, because a refusal needs a status, and compiling patterns takes long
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
    """Returns the channel to publish to. Raises HttpError 422."""
    names = _parse_names(query, "channel")
    if len(names) != 1:
        raise HttpError(422, "name one channel: POST /publish?channel=<name>")
    return names[0]


def _parse_names(query: bytes, parameter: str) -> tuple[bytes, ...]:
    """Returns all values of a parameter. Raises HttpError 422."""
    names = all_values(query, parameter)
    for name in names:
        if not name or len(name.encode()) > MAX_CHANNEL_BYTES or "\ufffd" in name:
            raise HttpError(422, f"a {parameter} must have 1 to {MAX_CHANNEL_BYTES} bytes of valid UTF-8")
    return tuple(name.encode() for name in names)


class Subscription:
    """The feed of one client's stream."""

    def __init__(
        self, services: ApiServices, names: list[tuple[bytes, bool]], encode: Callable[[tuple[Publication, ...]], bytes]
    ) -> None:
        """`names` are the subscriptions as (name, is_pattern)."""
        self._channels = services.broker
        self._bootstrap = services.bootstrap
        self._backlog = services.streamer.backlog
        self._wake = services.streamer.look
        self._names = names
        self._encode = encode
        self.queue = SendQueue()
        self._is_connected = False
        """Whether the client was told that it is subscribed. Earlier messages are ignored."""
        self._is_too_slow = False
        self._is_awake = False
        """Whether the streaming thread is going to ask for a piece."""
        self._comment_at = 0.0
        """When to send a comment if there are no messages until then."""
        self._next_at = 0.0
        """When to send the next messages."""
        self.ended = False

    @property
    def deadline(self) -> float:
        return self._next_at if self._is_awake else self._comment_at

    def subscribe(self) -> None:
        """Raises TooManySubscriptions. Call `close` in any case."""
        receive = self._receive  # one object for all names
        for name, is_pattern in self._names:
            self._channels.subscribe(name, receive, is_pattern)

    def next_piece(self, now: float) -> bytes:
        """Returns the next events. There are none before the end of the first sync, which brings old messages."""
        if not self._is_connected:
            return self._connect(now)
        if now >= self._next_at:
            self._is_awake = False  # before it looks for messages, so that none is overlooked
        if self._is_too_slow:
            log.warning("subscriber disconnected, because too many messages were waiting for it")
            self._backlog.close(self.queue)
            self.ended = True
            return _TOO_SLOW
        piece = self._backlog.take(self.queue) or (_KEEPALIVE if now >= self._comment_at else b"")
        if piece:
            self._is_awake = now < self._next_at + _COLLECT_SECONDS  # more will come, so it looks without being woken
            self._comment_at, self._next_at = now + KEEPALIVE_SECONDS, now + _COLLECT_SECONDS
        return piece

    def _connect(self, now: float) -> bytes:
        if self._bootstrap.read_delay_reason():
            self._comment_at = now + _FIRST_SYNC_CHECK_SECONDS
            return b""
        self._backlog.open(self.queue)
        self._is_connected = True
        self._comment_at = now + KEEPALIVE_SECONDS
        return _CONNECTED

    def close(self) -> None:
        """Ends the subscriptions, and frees the unread messages."""
        self._channels.unsubscribe_all(self._names, self._receive)
        self._backlog.close(self.queue)

    def _receive(self, messages: tuple[Publication, ...], _: bytes | None) -> Wake | None:
        """Adds messages to the queue. `Broker` calls this on any thread, but never twice at the same time."""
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
