"""Messages: `POST /publish` sends one to all pods, `GET /subscribe` streams them as server-sent events.

Events are text, and their only line break is `\\n`. So a browser gets a message as it was sent, or else in base64 as an
event of another type. With `format=json`, each event also names the channel.

Rule 1: a client is subscribed before it reads that it is connected.
Rule 2: an event is encoded once, however many clients get it.
"""

import base64
import json
import logging
from collections import deque
from collections.abc import Callable
from functools import lru_cache

from gossip.api.json import asks_for_json
from gossip.api.parameters import all_values
from gossip.api.services import Services
from gossip.api.watch import KEEPALIVE_SECONDS, PAGE_BYTES, STREAM
from gossip.api.writes import write_error
from gossip.http.request import BodyLimit, Request
from gossip.http.response import HttpError, Response
from gossip.store.batches import MAX_CHANNEL_BYTES, Message
from gossip.store.channels import MAX_UNREAD_BYTES, Channels, Wake
from gossip.store.errors import MessageTooLong, TooManyMessages, WriteRefused
from gossip.sync.first_sync import FirstSync

_FIRST_SYNC_CHECK_SECONDS = 0.1

_COLLECT_SECONDS = 0.005
"""After each piece, a subscriber gets the next one after this time. So a burst of messages costs few sends."""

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


def message_limit(services: Services) -> BodyLimit:
    return BodyLimit(services.store.max_message_bytes, _TOO_LONG)


def publisher_must_wait(services: Services, request: Request) -> bool:
    try:
        return services.channels.must_wait(_parse_channel(request.head.query), request.body)
    except WriteRefused:
        return False  # the endpoint says why


def publish(services: Services, request: Request) -> Response:
    """Sends the body to the subscribers of a channel, in all pods. Waits for room, except on the event loop."""
    store, channels, channel = services.store, services.channels, _parse_channel(request.head.query)
    send = channels.publish if request.may_block else channels.publish_now
    try:
        send(channel, request.body)
    except MessageTooLong:
        raise HttpError(413, _TOO_LONG.format(store.max_message_bytes - len(channel))) from None
    except TooManyMessages:
        raise HttpError(503, _TOO_MANY, (("Retry-After", "1"),)) from None
    except WriteRefused as error:
        raise write_error(store, error) from None
    return _SENT


def subscribe(services: Services, request: Request) -> Response:
    """Hands the connection to the streaming thread, by raising StreamResponse."""
    names = {(name, False): None for name in _parse_names(request.head.query, "channel")}
    names |= {(pattern, True): None for pattern in _parse_names(request.head.query, "pattern")}
    if not names:
        raise HttpError(422, "name channels or patterns: GET /subscribe?channel=<name>&pattern=<pattern>")
    encode = _encode_json if asks_for_json(request.head) else _encode_text
    subscription = Subscription(services.channels, [*names], encode, services.first_sync, services.streamer.look)
    raise services.streamer.open(request.head, STREAM, subscription)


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
        self,
        channels: Channels,
        names: list[tuple[bytes, bool]],
        encode: Callable[[Message], bytes],
        first_sync: FirstSync,
        wake: Callable[[], None],
    ) -> None:
        """`names` are channels, and patterns with True. `wake` has the streaming thread ask for the next piece."""
        self._channels = channels
        self._names = names
        self._encode = encode
        self._first_sync = first_sync
        self._wake = wake
        self._is_subscribed = False
        self._events: deque[bytes] = deque()
        self._bytes_added = self._bytes_taken = 0
        """Of events, since the start. Two numbers, because each is changed by another thread."""
        self._last_messages: tuple[Message, ...] = ()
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

    def next_piece(self, now: float) -> bytes:
        """Returns the next events. There are none before the end of the first sync, which brings old messages."""
        if not self._is_subscribed:
            return self._subscribe(now)
        if now >= self._next_at:
            self._is_awake = False  # before it looks for messages, so that none is overlooked
        if self._is_too_slow:
            log.warning("subscriber disconnected, because too many messages were waiting for it")
            self.ended = True
            return _TOO_SLOW
        piece = self._take_events() or (_KEEPALIVE if now >= self._comment_at else b"")
        if piece:
            self._is_awake = now < self._next_at + _COLLECT_SECONDS  # more will come, so it looks without being woken
            self._comment_at, self._next_at = now + KEEPALIVE_SECONDS, now + _COLLECT_SECONDS
        return piece

    def _subscribe(self, now: float) -> bytes:
        if self._first_sync.missing():
            self._comment_at = now + _FIRST_SYNC_CHECK_SECONDS
            return b""
        self._is_subscribed = True
        for name, is_pattern in self._names:
            self._channels.subscribe(name, self._receive, is_pattern)
        self._comment_at = now + KEEPALIVE_SECONDS
        return _CONNECTED

    def close(self) -> None:
        """Ends the subscriptions."""
        for name, is_pattern in self._names:
            self._channels.unsubscribe(name, self._receive, is_pattern)

    def _take_events(self) -> bytes:
        """Returns as many events as make a good piece."""
        waiting, events, size = self._events, [], 0
        while waiting and size < PAGE_BYTES:
            event = waiting.popleft()
            events.append(event)
            size += len(event)
        self._bytes_taken += size
        return events[0] if len(events) == 1 else b"".join(events)

    def _receive(self, messages: tuple[Message, ...], _: bytes | None) -> Wake | None:
        """Adds messages to the queue. `Channels` calls this on any thread, but never twice at the same time."""
        if messages is self._last_messages or self._is_too_slow:
            return None  # they match several subscriptions
        self._last_messages = messages
        if self._bytes_added - self._bytes_taken > MAX_UNREAD_BYTES:
            self._is_too_slow = True
        else:
            events = _encode_all(self._encode, messages)
            self._bytes_added += len(events)
            self._events.append(events)
        if self._is_awake:
            return None
        self._is_awake = True
        return self._wake


@lru_cache(maxsize=2)
def _encode_all(encode: Callable[[Message], bytes], messages: tuple[Message, ...]) -> bytes:
    return b"".join(map(encode, messages))


def _encode_text(message: Message) -> bytes:
    data = message.data
    if b"\r" not in data:
        try:
            data.decode()
            return b"data: %b\n\n" % data.replace(b"\n", b"\ndata: ")
        except UnicodeDecodeError:
            pass
    return b"event: base64\ndata: %b\n\n" % base64.b64encode(data)


def _encode_json(message: Message) -> bytes:
    content = {"channel": message.channel.decode(errors="replace")}
    try:
        content["value"] = message.data.decode()
    except UnicodeDecodeError:
        content["base64"] = base64.b64encode(message.data).decode()
    return b"data: %b\n\n" % json.dumps(content).encode()
