"""The history of a chaos run: what clients, nodes and faults did, as far as the checker needs it.

1. An event is recorded when it is over. Only `Stopping` is recorded before its signal is sent, and `Healed` when a
   quiet period begins. So everything before a `Stopping` was over when the process began to stop.
2. A process has one client, which does one thing at a time: events of a process are in the order they happened.
3. Each value is written once in the whole run, so a value identifies its write. A tombstone does not.
"""

from typing import NamedTuple

from gossip.store.counters.pn_counter import COUNTER, shard_key_of
from gossip.store.entries.attributes import expiry_of
from gossip.store.entries.entry import Entry

Process = int
"""One run of a node, from its start to its end, by its node ID."""

Timestamp = tuple[int, int]
"""The time and the node ID of an entry."""

CACHED = b"cached-"
"""Keys with this prefix are written only by memcached clients, so their values may be evicted. No others are."""


class Started(NamedTuple):
    """A process is up."""

    process: Process
    since: int = 0
    """The length of the history when the process was started: it may have received data from then on."""


class Write(NamedTuple):
    """A client's put or delete, whether it was acknowledged or not."""

    process: Process | None
    """None when the node was restarted during the request, so that either process may have served it."""
    key: bytes
    value: bytes | None
    """None for a delete."""
    acknowledged: bool
    """When false, the outcome is unknown: the write may have been made, or may still be made."""
    confirmed: int = 0
    """The number of peers that confirmed it."""
    since: int = 0
    """The length of the history when the request was sent."""
    expires: bool = False


class Add(NamedTuple):
    """A client's addition to a counter."""

    process: Process | None
    counter: bytes
    amount: int
    acknowledged: bool
    confirmed: int = 0
    since: int = 0

    @property
    def write(self) -> Write:
        """The write that this is in the store: one to the process's own part of a counter."""
        key = shard_key_of(COUNTER, self.process or 0, self.counter)
        return Write(self.process, key, b"", self.acknowledged, self.confirmed, self.since)


class CounterRead(NamedTuple):
    """What a client read of a counter at the end; None where there is none."""

    process: Process
    counter: bytes
    total: int | None


class CacheWrite(NamedTuple):
    """A memcached client's set or delete, whether it was acknowledged or not."""

    process: Process | None
    key: bytes
    value: bytes | None


class CacheRead(NamedTuple):
    """The value that a memcached client read."""

    key: bytes
    value: bytes


class Read(NamedTuple):
    """What a process had for a key."""

    process: Process
    key: bytes
    entry: Entry | None


class Snapshot(NamedTuple):
    """The timestamps of everything that a process had, except for cache entries."""

    process: Process
    timestamps: dict[bytes, Timestamp]
    since: int
    """The length of the history when the snapshot was begun: it reflects all events before."""
    forgettable: frozenset[bytes] = frozenset()
    """The keys that were deleted or that expire."""


class Stopping(NamedTuple):
    """A process is about to get SIGTERM."""

    process: Process


class Ended(NamedTuple):
    """A process was killed, or has stopped."""

    process: Process
    successor: Process | None
    """The process that it handed its data over to; None when it was killed or found none."""
    silent: bool = False
    """Whether it was stopped and did not log the outcome of its handoff."""


class Healed(NamedTuple):
    """A quiet period begins: all faults are healed, and all processes are up."""


class Settled(NamedTuple):
    """The quiet period was long enough for all processes to receive what was written before it."""


Event = (
    Started | Write | Add | CounterRead | CacheWrite | CacheRead | Read | Snapshot | Stopping | Ended | Healed | Settled
)
History = list[Event]
"""Threads append to it, which is atomic."""

Contents = dict[Process, dict[bytes, Entry]]
"""Everything that the nodes have at the end."""


def is_forgettable(entry: Entry) -> bool:
    """Return whether nodes may forget this entry: it is a tombstone, or expires."""
    return entry.value is None or bool(expiry_of(entry.attributes))


def timestamp_of(entry: Entry | None) -> Timestamp:
    """Return the entry's timestamp. Absence is before every timestamp."""
    return (entry.stamp, entry.origin) if entry else (0, 0)
