"""Carries publications between the broker and the store, through which they reach other nodes.

Invariant: a publication becomes an entry only when the replicator asks for it (`seal`, then `write_sealed`). So neither
a push nor a gossip round can carry it before the earlier writes of this node are on their way.
"""

from collections.abc import Callable

from gossip.pubsub.batches import BATCH, HEAD_BYTES, MAX_CHANNEL_BYTES, NOTICE, Batches, Publication
from gossip.pubsub.errors import MessageTooLong, TooManyMessages
from gossip.store.entry import Entry, encode_attributes
from gossip.store.errors import StoreDraining
from gossip.store.store import Store


class Bridge:
    """The pub/sub entries of a store, as its `Extension`. Safe to use from any thread."""

    tags: tuple[bytes, ...] = (BATCH, NOTICE)

    def __init__(self, store: Store, on_arrival: Callable[[], None]) -> None:
        """`on_arrival` is called after a merge has added to `batches.arrived`, and must empty that queue."""
        limits = store.limits
        self.batches = Batches(
            store.node_id,
            store.clock,
            store_bytes=limits.store_bytes,
            value_bytes=limits.value_bytes,
            max_entries=limits.entries,
            skew_micros=limits.skew_micros,
        )
        self.max_message_bytes = min(limits.value_bytes, self.batches.limit) - HEAD_BYTES
        """How long a message and the name of its channel may be together."""
        self._store = store
        self._on_arrival = on_arrival
        self._wake: Callable[[], None] = lambda: None
        store.attach(self)

    # For the broker

    def has_room_for(self, publication: Publication) -> bool:
        """Whether a publication fits into this node's batches now. Raises StoreDraining or MessageTooLong."""
        with self._store.lock:
            self._check(publication)
            return self.batches.has_room(publication)

    def publish(self, publication: Publication, force: bool = False) -> None:
        """Queues a publication for all other nodes.

        Raises StoreDraining, MessageTooLong, or TooManyMessages if there is no room and `force` is not set.
        """
        with self._store.lock:
            self._check(publication)
            if not (force or self.batches.has_room(publication)):
                raise TooManyMessages
            self.batches.add(publication)
        self._wake()

    def _check(self, publication: Publication) -> None:
        channel, data = publication
        if len(channel) > MAX_CHANNEL_BYTES or len(channel) + len(data) > self.max_message_bytes:
            raise MessageTooLong
        if self._store.frozen:
            raise StoreDraining

    def announce(self, encode_counts: Callable[[], bytes]) -> None:
        """Queues this node's subscriber counts for all other nodes. They are encoded when they are sent."""
        with self._store.lock:
            if not self._store.frozen:
                self.batches.notice = encode_counts
        self._wake()

    def retire_old_batches(self) -> None:
        """Frees the room of batches that no peer waits for any more. Call this each second."""
        with self._store.lock:
            self.batches.retire_old()
        if self.has_changes:
            self._wake()

    # For the replicator

    def start(self, wake: Callable[[], None]) -> None:
        """Calls `wake`, which must not block, whenever `has_changes` may have become true."""
        self._wake = wake

    @property
    def has_changes(self) -> bool:
        """Whether there are publications, subscriber counts or retired batches to send."""
        return self.batches.has_changes

    def seal(self) -> int:
        """Selects the publications so far for the next `write_sealed`. Returns their size in bytes."""
        with self._store.lock:
            return self.batches.seal()

    def write_sealed(self) -> list[bytes]:
        """Stores the sealed publications, subscriber counts and retired batches as entries. Returns their keys."""
        with self._store.lock:
            values = self.batches.take()
            attributes = encode_attributes(self._store.clock.wall() + self.batches.lifetime)
            for key, value in values.items():
                self._store.write_internal(key, value, attributes)
        return [*values]

    # For the store

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> tuple[int, int]:
        """Notes a change of a batch or notice. Returns the change in quota-exempt (bytes, entries)."""
        return self.batches.on_change(key, old, new)

    def after_change(self) -> None:
        """Passes the batches and notices that a merge has brought to the broker."""
        if self.batches.arrived:
            self._on_arrival()
