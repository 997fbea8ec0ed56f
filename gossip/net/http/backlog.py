"""The send queues of streaming clients that receive the same events, with one memory limit for all queues.

- Shared events: an event is stored and counted once, however many queues hold it. The event counts towards the limit
  until its last client has read it.
- Slowest first: when the limit is exceeded, the queues with the oldest unread events are evicted. The newest event
  never causes an eviction of its own readers, because a single event may exceed the limit.
- Bounded copies: small events are joined into chunks, whose size shrinks as the number of queues grows. Large events
  are never copied.
"""

import threading
from collections import deque
from collections.abc import Callable, Collection, Hashable
from dataclasses import dataclass, field

MAX_QUEUED_BYTES = 12 * 2**20
"""Memory limit in bytes for the unread events of all send queues together."""

_ALL_CHUNKS_BYTES = 4 * 2**20
"""Bytes of memory for the batches of events being written to sockets, divided evenly among the streaming clients."""

_MIN_CHUNK_BYTES, _MAX_CHUNK_BYTES = 4 * 1024, 64 * 1024

_EVENT_BYTES, _REFERENCE_BYTES = 140, 9
"""Estimated memory overhead in bytes of one event object, and of one queue's reference to an event."""


@dataclass(slots=True, eq=False)
class _Event:
    """Bytes to stream to clients, such as encoded pub/sub messages. `readers` counts the clients yet to get them."""

    content: bytes
    number: int
    readers: int = 0


@dataclass(eq=False)
class SendQueue:
    """The events, such as pub/sub messages, that wait to be sent to one client. Only `Backlog` modifies a queue, under
    its lock."""

    events: deque[_Event] = field(default_factory=deque)
    sending: list[_Event] = field(default_factory=list)
    """The events that make up the chunk that is currently being sent to the client."""
    size: int = 0
    """Total size in bytes of the events that wait in the queue, without those that are being sent."""
    is_evicted: bool = False
    """Whether this send queue was dropped because its client reads too slowly. The client must then be disconnected at
    once, to free the bytes that are being sent to it."""
    last_number: int = 0
    """The sequence number of the last event appended to `events`, so that this client gets no message twice."""


class Backlog:
    """The send queues of all streamed HTTP responses, under one memory limit. Thread-safe."""

    def __init__(self, on_eviction: Callable[[], None]) -> None:
        """`on_eviction` is called after a slow client's send queue was dropped to free memory, and must not block."""
        self._on_eviction = on_eviction
        self._lock = threading.Lock()
        self._queues: set[SendQueue] = set()
        self._size = 0
        self._source: object = None
        """The object, such as a batch of pub/sub messages, that was last passed to `add`. If it is added for several
        clients in a row, they share its encoded bytes."""
        self._number = 0
        """The sequence number of `_source`. It grows by 1 whenever `add` gets another `source` than in its last
        call."""
        self._newest: dict[Hashable, _Event] = {}
        """The encoded forms of `_source` that some client has yet to get, by the function that encoded them."""

    @property
    def queue_count(self) -> int:
        """Number of open send queues."""
        return len(self._queues)

    def open(self, queue: SendQueue) -> None:
        """Registers a send queue, so that `add` accepts events for it."""
        with self._lock:
            self._queues.add(queue)

    def close(self, queue: SendQueue) -> None:
        """Frees all events of a send queue and unregisters the queue, so that later events for it are ignored."""
        with self._lock:
            self._close(queue)

    def add[T](self, queue: SendQueue, source: T, encode: Callable[[T], bytes]) -> None:
        """Queues the bytes `encode(source)` for one client, unless this very `source` was just queued for it.

        `source` is what to send, such as a batch of pub/sub messages. Consecutive calls with the same `source` and
        `encode` share one copy of the bytes.
        """
        with self._lock:
            if source is not self._source:
                self._source, self._number, self._newest = source, self._number + 1, {}
            if queue not in self._queues or queue.last_number == self._number:
                return
            event = self._newest.get(encode)
            if event is None:
                event = self._newest[encode] = _Event(encode(source), self._number)
                self._size += _EVENT_BYTES + len(event.content)
            event.readers += 1
            self._size += _REFERENCE_BYTES
            queue.events.append(event)
            queue.size += len(event.content)
            queue.last_number = self._number
            if self._size > MAX_QUEUED_BYTES:
                self._evict()

    def take(self, queue: SendQueue) -> bytes:
        """Removes the next events from a send queue, and returns them as one chunk; empty if the queue is empty.

        Call this method only after the previous chunk has been sent completely.
        """
        with self._lock:
            self._release(queue.sending)
            limit = min(_MAX_CHUNK_BYTES, max(_MIN_CHUNK_BYTES, _ALL_CHUNKS_BYTES // (len(self._queues) or 1)))
            events, size = queue.events, 0
            queue.sending = []
            sending = queue.sending
            while events and (not sending or size + len(events[0].content) <= limit):
                size += len(events[0].content)
                sending.append(events.popleft())
            queue.size -= size
            # `join` returns a single event as it is, so a large event is not copied.
            return b"".join([event.content for event in sending])

    def discard_waiting(self, queue: SendQueue) -> None:
        """Frees the messages that wait in one client's send queue, except those already being written to its socket."""
        with self._lock:
            self._discard_waiting(queue)

    def _evict(self) -> None:
        """Evicts the send queues with the oldest unread events, until all queues together fit their memory limit."""
        while self._size > MAX_QUEUED_BYTES:
            slowest = min(self._queues, key=self._oldest_number)
            if self._oldest_number(slowest) == self._number:
                return
            self._close(slowest)
            slowest.is_evicted = True
            self._on_eviction()

    def _oldest_number(self, queue: SendQueue) -> int:
        unread = queue.sending or queue.events
        return unread[0].number if unread else self._number

    def _close(self, queue: SendQueue) -> None:
        self._queues.discard(queue)
        self._discard_waiting(queue)
        self._release(queue.sending)
        queue.sending = []

    def _discard_waiting(self, queue: SendQueue) -> None:
        self._release(queue.events)
        queue.events, queue.size = deque(), 0

    def _release(self, events: Collection[_Event]) -> None:
        self._size -= _REFERENCE_BYTES * len(events)
        for event in events:
            event.readers -= 1
            if not event.readers:
                self._size -= _EVENT_BYTES + len(event.content)
                if event.number == self._number:
                    self._newest = {encode: other for encode, other in self._newest.items() if other is not event}
