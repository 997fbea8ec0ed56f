"""Carries publications between the broker and the store, through which they reach other nodes.

Invariant: a subscriber should not get a publication before the writes that preceded it. Pushes and gossip rounds send
only what is in the store, so a publication is kept out of the store at first. The replicator *seals* the queued
publications, sees to it that this node's earlier writes are on their way, and only then stores the publications
(`write_sealed`).
"""

from collections.abc import Callable

from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.pubsub.batches import BATCH, HEAD_BYTES, MAX_CHANNEL_BYTES, NOTICE, Batches, Publication
from gossip.pubsub.errors import PublicationTooLong, PublishBufferFull
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.store.errors import StoreDraining
from gossip.store.store import Store


class Bridge:
    """Turns publications into replicated entries of the store, and such entries back into batches. Thread-safe."""

    tags: tuple[bytes, ...] = (BATCH, NOTICE)

    def __init__(self, store: Store, on_arrival: Callable[[], None]) -> None:
        """`on_arrival` is called when peers' batches or notices are queued in `batches.arrived`, and must empty it."""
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
        """Maximum bytes of a publication's payload and channel name together."""
        setting = "MAX_VALUE_BYTES" if limits.value_bytes <= self.batches.limit else "MAX_STORE_BYTES"
        self.too_long = (
            f"the message is too long (limit {self.max_message_bytes} bytes with its channel); publish a shorter "
            f"one, or raise {setting}"
        )
        """The error message for a longer publication."""
        self._store = store
        self._on_arrival = on_arrival
        self._wake: Callable[[], None] = lambda: None
        store.extension.attach(self)

    # For the broker

    def has_capacity_for(self, publication: Publication) -> bool:
        """Returns whether the pub/sub buffer has capacity for a publication.

        Raises StoreDraining while the node shuts down, or PublicationTooLong.
        """
        with self._store.lock:
            self._check(publication)
            return self.batches.has_capacity(publication)

    def publish(self, publication: Publication, force: bool = False) -> None:
        """Queues a publication for all other nodes.

        Raises StoreDraining while the node shuts down, PublicationTooLong, or PublishBufferFull if the buffer is full
        and `force` is not set.
        """
        with self._store.lock:
            self._check(publication)
            if not (force or self.batches.has_capacity(publication)):
                raise PublishBufferFull
            self.batches.add(publication)
        near_limit.note(Limit.MESSAGE_BYTES, len(publication.channel) + len(publication.data), self.max_message_bytes)
        self._wake()

    def _check(self, publication: Publication) -> None:
        channel, data = publication
        if len(channel) > MAX_CHANNEL_BYTES:
            raise PublicationTooLong(f"the name of the channel is too long (limit {MAX_CHANNEL_BYTES} bytes)")
        if len(channel) + len(data) > self.max_message_bytes:
            raise PublicationTooLong(self.too_long)
        if self._store.draining:
            raise StoreDraining

    def announce(self, encode_counts: Callable[[], bytes]) -> None:
        """Queues this node's notice for all other nodes. It is encoded when it is sent."""
        with self._store.lock:
            if not self._store.draining:
                self.batches.queue_notice(encode_counts)
        self._wake()

    def retire_old_batches(self) -> None:
        """Retires this node's old batches, which frees capacity in the pub/sub buffer. Call this every second."""
        with self._store.lock:
            self.batches.retire_old()
        if self.has_changes:
            self._wake()

    # For the replicator

    def start(self, wake: Callable[[], None]) -> None:
        """Registers the replicator's `wake`, which must not block. It is called whenever `has_changes` may be True."""
        self._wake = wake

    @property
    def has_changes(self) -> bool:
        """Whether there is anything to replicate: new publications, a changed notice, or retired batches."""
        return self.batches.has_changes

    def seal(self) -> int:
        """Seals the publications queued so far, for `write_sealed` to store. Returns their size in bytes."""
        with self._store.lock:
            return self.batches.seal()

    def write_sealed(self) -> list[bytes]:
        """Stores the sealed publications and a changed notice, and empties the entries of retired batches.

        Returns the keys of all written entries.
        """
        with self._store.lock:
            values = self.batches.take()
            attributes = encode_attributes(self._store.clock.wall() + self.batches.lifetime)
            for key, value in values.items():
                self._store.write_internal(key, value, attributes)
        return [*values]

    # For the store

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> tuple[int, int]:
        """Accounts for the changed entry of a batch or notice.

        Returns the change in the (bytes, entries) that don't count against the store's limits.
        """
        return self.batches.on_change(key, old, new)

    def after_change(self) -> None:
        """Notifies the broker if a merge has brought batches or notices from peers."""
        if self.batches.arrived:
            self._on_arrival()
