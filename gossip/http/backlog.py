"""Send queues of streams that get the same events, with one memory limit for all of them.

Rule 1: an event is stored and counted once, however many queues have it. It counts until its last client has read it.
Rule 2: beyond the limit, the queues with the oldest unread events are evicted. The newest event is spared, because it
        alone may exceed the limit.
Rule 3: small events are copied into pieces, which are smaller the more queues there are. Large ones are never copied.
"""

import threading
from collections import deque
from collections.abc import Callable, Collection, Hashable
from typing import TypeVar

T = TypeVar("T")

MAX_QUEUED_BYTES = 12 * 2**20
"""Memory for the events of all queues."""

_PIECES_BYTES = 4 * 2**20
"""Memory for the pieces of all queues."""

_MIN_PIECE_BYTES, _MAX_PIECE_BYTES = 4 * 1024, 64 * 1024

_EVENT_BYTES, _REFERENCE_BYTES = 140, 9
"""Memory of an event besides its content, and of its place in a queue."""


class _Event:
    __slots__ = ("content", "number", "readers")

    def __init__(self, content: bytes, number: int) -> None:
        self.content = content
        self.number = number
        self.readers = 0


class SendQueue:
    """The events that wait to be sent to one client. Only `Backlog` modifies a queue, under its lock."""

    def __init__(self) -> None:
        self.events: deque[_Event] = deque()
        self.sending: list[_Event] = []
        """The events in the piece that is being sent."""
        self.size = 0
        """Bytes of content in `events`."""
        self.is_evicted = False
        """Whether the client must be disconnected at once, to free the piece that is being sent."""
        self.last_number = 0
        """The sequence number of the last event added, so that the queue gets no event twice."""


class Backlog:
    """The send queues of all streams. Thread-safe."""

    def __init__(self, on_eviction: Callable[[], None]) -> None:
        """`on_eviction` is called when a queue was evicted. It must not block."""
        self._on_eviction = on_eviction
        self._lock = threading.Lock()
        self._queues: set[SendQueue] = set()
        self._size = 0
        self._source: object = None
        """The object last passed to `add`. Queues that get the same object share its encoded bytes."""
        self._number = 0
        """The sequence number of `_source`."""
        self._newest: dict[Hashable, _Event] = {}
        """The unread events encoded from `_source`, by encoding function."""

    def open(self, queue: SendQueue) -> None:
        """Lets a queue take events."""
        with self._lock:
            self._queues.add(queue)

    def close(self, queue: SendQueue) -> None:
        """Frees all events of a queue. It takes no more."""
        with self._lock:
            self._close(queue)

    def add(self, queue: SendQueue, source: T, encode: Callable[[T], bytes]) -> None:
        """Adds an event, unless the queue has just got the same source object. Queues share it if `encode` is equal."""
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
        """Returns the next piece, which may be empty. The previous piece must be sent."""
        with self._lock:
            self._release(queue.sending)
            limit = min(_MAX_PIECE_BYTES, max(_MIN_PIECE_BYTES, _PIECES_BYTES // (len(self._queues) or 1)))
            events, size = queue.events, 0
            queue.sending = []
            sending = queue.sending
            while events and (not sending or size + len(events[0].content) <= limit):
                size += len(events[0].content)
                sending.append(events.popleft())
            queue.size -= size
            return b"".join([event.content for event in sending])  # which doesn't copy a single one

    def discard_waiting(self, queue: SendQueue) -> None:
        """Frees the events of a queue, except those that are being sent."""
        with self._lock:
            self._discard_waiting(queue)

    def _evict(self) -> None:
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
