"""Checks a history and the nodes' final contents against the guarantees. No I/O.

- Convergence: all nodes end with the same entries.
- Integrity: an entry has the key, the value and the node ID of a requested write, and a timestamp belongs to one write.
  Only memcached clients' deletes may share one, because they are atomic commands, which run in groups.
- Durability: a write survives while a process that had it lives. A process that stops hands over what it had before,
  and all its own writes; from then on its successor counts. What only killed processes had may be lost.
- Confirmed writes: what n peers confirmed survives while fewer than n of the processes that were up, or their
  successors, are dead.
- Replication: what existed when a quiet period began is everywhere at its end, and survives while one process does.
- Monotonic timestamps: a key's timestamp never goes backwards at a process, and an acknowledged write's timestamp is
  above all that its process had.
- Deletes: all of this holds for deletes as for values, so no deleted key returns. Expired keys have no value. Nodes may
  forget both, because a missing key has no value either.
- Counters: each acknowledged addition counts once, unless it may be lost as above. Others count once or not at all.
- Cache entries may be evicted at any time, so only convergence and integrity hold for them, and for what clients read.
"""

from collections import defaultdict
from collections.abc import Iterator, Set
from itertools import chain
from typing import NamedTuple

from gossip.store.counters.pn_counter import COUNTER, client_key, decode_shard, shard_key_of
from gossip.store.entries.attributes import expiry_of
from gossip.store.entries.entry import Entry
from tests.system.chaos.history import (
    Add,
    CacheRead,
    CacheWrite,
    Contents,
    CounterRead,
    Ended,
    Healed,
    History,
    Process,
    Read,
    Settled,
    Snapshot,
    Started,
    Stopping,
    Timestamp,
    Write,
    is_forgettable,
    timestamp_of,
)


def check(history: History, contents: Contents) -> list[str]:
    """Return a sentence for each violation."""
    replay = Replay(history)
    return [
        *replay.violations,
        *_circular_handoffs(replay),
        *_divergence(contents),
        *_unrequested_entries(history, contents),
        *_shared_timestamps(history, contents),
        *_lost_writes(replay, contents),
        *_unexpired_values(contents),
        *_wrong_replica_counts(replay, contents),
        *_wrong_totals(history, contents),
    ]


class Survivor(NamedTuple):
    """The oldest timestamp that a key may end with, and the reason."""

    timestamp: Timestamp
    reason: str


class Replicated(NamedTuple):
    """Writes of which at least `copies` of the candidates had a copy."""

    timestamps: dict[bytes, Timestamp]
    copies: int
    candidates: Set[Process]
    reason: str


class Replay:
    """Goes through a history event by event. Collects violations, and what must have survived at the end."""

    def __init__(self, history: History) -> None:
        self.violations: list[str] = []
        self.deletes: set[tuple[bytes, Timestamp]] = set()
        self._forgettable: set[tuple[bytes, Timestamp]] = set()
        """Deletes, and values that expire."""
        self.additions = Additions()
        self.successors: dict[Process, Process | None] = {}
        """For each process that ended, the one that it handed over to."""
        self._durable: dict[Process, dict[bytes, Timestamp]] = defaultdict(dict)
        """What each process must keep while it lives, and hand over when it stops."""
        self._replicated: list[Replicated] = []
        self._seen: dict[Process, dict[bytes, Timestamp]] = defaultdict(dict)
        """The oldest timestamps that the next reads may show."""
        self._clocks: dict[Process, int] = defaultdict(int)
        """The greatest time that each process had: its next write must be above it."""
        self._handoffs: dict[Process, list[tuple[int, Process]]] = defaultdict(list)
        """For each successor, the indexes of the handoffs in the history, and who handed over."""
        self._started = {event.process: event.since for event in history if isinstance(event, Started)}
        self._stopping: set[Process] = set()
        self._ended: dict[Process, int] = {}
        self._before_quiet: dict[bytes, Timestamp] = {}
        for index, event in enumerate(history):
            self._apply(event, index)

    def living_successor(self, process: Process) -> Process | None:
        """Return the living process that must have this one's data, perhaps itself; None when all of them are dead."""
        last = self.last_successor(process)
        return None if last in self.successors else last

    def last_successor(self, process: Process) -> Process | None:
        """Return the end of the chain of handoffs; None if it was killed. It has ended only in a circular chain."""
        last: Process | None = process
        for _ in self.successors:
            if last is None or last not in self.successors:
                break
            last = self.successors[last]
        return last

    def survivors(self) -> dict[bytes, Survivor]:
        """Return what must exist now, by key."""
        newest: dict[bytes, Survivor] = {}

        def demand(timestamps: dict[bytes, Timestamp], reason: str) -> None:
            for key, timestamp in timestamps.items():
                if key not in newest or newest[key].timestamp < timestamp:
                    newest[key] = Survivor(timestamp, reason)

        for process, timestamps in self._durable.items():
            successor = self.living_successor(process)
            if successor is not None:
                demand(timestamps, f"{process:x} had it, and {successor:x} lives")
        for group in self._replicated:
            dead = sum(self.living_successor(process) is None for process in group.candidates)
            if dead < group.copies:
                demand(group.timestamps, f"{group.reason}, of which {dead} died")
        return newest

    def is_older(self, key: bytes, entry: Timestamp, demanded: Timestamp) -> bool:
        """Return whether this is less than what a node must have for a key."""
        is_forgotten = entry == (0, 0) and (key, demanded) in self._forgettable
        return entry < demanded and not is_forgotten

    def _apply(self, event: object, index: int) -> None:
        match event:
            case Write():
                self._on_write(event, index)
            case Add():
                self.additions.record(event)
                self._on_write(event.write, index)
            case Read():
                self._on_read(event)
            case Snapshot():
                self._on_snapshot(event)
            case Stopping():
                self._stopping.add(event.process)
            case Ended():
                self._on_end(event, index)
            case Healed():
                self._before_quiet = {key: survivor.timestamp for key, survivor in self.survivors().items()}
            case Settled():
                running = self._running(index, index)
                reason = f"replicated to {len(running)} nodes in a quiet period"
                self._replicated.append(Replicated(self._before_quiet, len(running), running, reason))

    def _on_write(self, write: Write, index: int) -> None:
        process = write.process
        if not write.acknowledged or process is None:
            return
        self._clocks[process] += 1
        timestamp = self._clocks[process], 0  # its timestamp is unknown until it is read, but not below this one
        _advance(self._seen[process], write.key, timestamp)
        _advance(self._durable[process], write.key, timestamp)
        if write.value is None:
            self.deletes.add((write.key, timestamp))
        if write.value is None or write.expires:
            self._forgettable.add((write.key, timestamp))
        if write.confirmed:
            peers = self._running(write.since, index) - {process}
            reason = f"confirmed to {process:x} by {write.confirmed} of {len(peers)} peers"
            self._replicated.append(Replicated({write.key: timestamp}, write.confirmed, peers, reason))

    def _on_read(self, read: Read) -> None:
        process, key, timestamp = read.process, read.key, timestamp_of(read.entry)
        before = self._seen[process].get(key, (0, 0))
        if self.is_older(key, timestamp, before):
            times = f"{_show_timestamp(timestamp)} after {_show_timestamp(before)}"
            self.violations.append(f"{_show_key(key)} went backwards at {process:x}: {times}")
        _advance(self._seen[process], key, timestamp)
        self._clocks[process] = max(self._clocks[process], timestamp[0])
        if read.entry:
            if process not in self._stopping or read.entry.origin == process:
                _advance(self._durable[process], key, timestamp)
            if read.entry.value is None and not expiry_of(read.entry.attributes):
                self.deletes.add((key, timestamp))
            if is_forgettable(read.entry):
                self._forgettable.add((key, timestamp))
        if key != client_key(key) and _owner(key) == process:
            self.violations += self.additions.check(key, read.entry, complete=True)

    def _on_snapshot(self, snapshot: Snapshot) -> None:
        self._forgettable |= {(key, snapshot.timestamps[key]) for key in snapshot.forgettable}
        for index, process in self._handoffs[snapshot.process]:
            if index < snapshot.since:
                promised = self._durable[process].items()
                had = snapshot.timestamps
                missing = [key for key, timestamp in promised if self.is_older(key, had.get(key, (0, 0)), timestamp)]
                if missing:
                    keys = f"{len(missing)} keys, such as {_show_key(min(missing))}"
                    self.violations.append(f"{snapshot.process:x} lacks what {process:x} handed over: {keys}")
        if snapshot.process not in self._stopping:
            for key, timestamp in snapshot.timestamps.items():
                _advance(self._durable[snapshot.process], key, timestamp)

    def _on_end(self, end: Ended, index: int) -> None:
        self.successors[end.process] = end.successor
        self._ended[end.process] = index
        if end.successor is not None:
            self._handoffs[end.successor].append((index, end.process))
        own_writes = [key for key, (_, node_id) in self._durable[end.process].items() if node_id == end.process]
        if end.silent and own_writes:  # a node says nothing if it loses only copies
            key = _show_key(min(own_writes))
            self.violations.append(f"{end.process:x} stopped without logging a handoff, and had {key}")

    def _running(self, first: int, last: int) -> set[Process]:
        """Return the processes that may have been up between two indexes of the history."""
        started = {process for process, index in self._started.items() if index <= last}
        return {process for process in started if self._ended.get(process, first) >= first}


class Additions:
    """The additions to counters, by the process that made them, and what each part may therefore be."""

    def __init__(self) -> None:
        self._acknowledged: dict[tuple[Process, bytes], list[int]] = defaultdict(list)
        self._unknown: dict[tuple[Process | None, bytes], set[int]] = defaultdict(lambda: {0})
        """The sums of all subsets of the additions whose outcome is unknown."""

    def record(self, add: Add) -> None:
        if add.acknowledged and add.process is not None:
            self._acknowledged[add.process, add.counter].append(add.amount)
        else:
            sums = self._unknown[add.process, add.counter]
            sums |= {sum_ + add.amount for sum_ in sums}

    def check(self, key: bytes, entry: Entry | None, complete: bool) -> Iterator[str]:
        """Yield what is wrong with a part. Unless `complete`, the last acknowledged additions may be lost."""
        process, counter = _owner(key), client_key(key)
        part = decode_shard(key, entry) if entry else None
        amount = part.amount if part else 0
        added = self._acknowledged[process, counter]
        sums = [sum(added[:number]) for number in range(len(added) + 1)]
        # An addition during a restart may have been made by either process.
        unknown = {a + b for a in self._unknown[process, counter] for b in self._unknown[None, counter]}
        if not any(amount - sum_ in unknown for sum_ in (sums[-1:] if complete else sums)):
            outcomes = f"{sums[-1]} was acknowledged, up to {max(unknown)} is unknown"
            yield f"{counter.decode()} is wrong: {process:x} counts {amount}; {outcomes}"

    def part_keys(self) -> set[bytes]:
        """Return the keys of the parts of counters that must exist."""
        return {shard_key_of(COUNTER, process, counter) for process, counter in self._acknowledged}


def _circular_handoffs(replay: Replay) -> Iterator[str]:
    for process in replay.successors:
        if replay.last_successor(process) in replay.successors:
            yield f"the data of {process:x} was handed over in a circle"


def _divergence(contents: Contents) -> Iterator[str]:
    first, *others = contents
    for node in others:
        for key in sorted({*contents[first], *contents[node]}):
            here, there = contents[first].get(key), contents[node].get(key)
            # The nodes are read one after the other, and may forget a tombstone in between.
            stored = here or there
            is_forgotten = None in (here, there) and stored and stored.value is None
            if here != there and not is_forgotten:
                yield f"{_show_key(key)} differs: {_show(here)} at {first:x}, {_show(there)} at {node:x}"


def _unrequested_entries(history: History, contents: Contents) -> Iterator[str]:
    writers: dict[tuple[bytes, bytes | None], set[Process | None]] = defaultdict(set)
    for event in history:
        if isinstance(event, Write | CacheWrite):
            writers[event.key, event.value].add(event.process)
        if isinstance(event, Write) and event.expires:
            writers[event.key, None].add(event.process)
    deleted = {event.key for event in history if isinstance(event, CacheWrite) and event.value is None}
    for event in history:
        # A value that has replaced a blind tombstone leaves a tombstone when it is evicted.
        if isinstance(event, CacheWrite) and event.key in deleted:
            writers[event.key, None].add(event.process)
        if isinstance(event, CacheRead) and (event.key, event.value) not in writers:
            yield f"{_show_key(event.key)} was read as {event.value[:40]!r}, which was never written"
    for key, entry in _all_entries(history, contents):
        # `Additions` knows which values a part may have.
        processes = writers[key, entry.value] if client_key(key) == key else {_owner(key)}
        if not processes:
            yield f"{_show_key(key)} was never written as {_show(entry)}"
        elif not processes & {None, entry.origin}:
            names = ", ".join(sorted(f"{process:x}" for process in processes if process is not None))
            yield f"{_show_key(key)} was written at {names}, not as {_show(entry)}"


def _shared_timestamps(history: History, contents: Contents) -> Iterator[str]:
    known: dict[Timestamp, tuple[bytes, Entry]] = {}
    atomic_deletes = {(event.key, None) for event in history if isinstance(event, CacheWrite) and event.value is None}
    for key, entry in _all_entries(history, contents):
        other_key, other = known.setdefault(timestamp_of(entry), (key, entry))
        # Nodes add attributes when an entry replaces another one, and remove the value when it expires.
        same = other.value == entry.value or (entry.attributes and None in (other.value, entry.value))
        is_one_group = {(key, entry.value), (other_key, other.value)} <= atomic_deletes
        if (other_key != key or not same) and not is_one_group:
            writes = f"{_show_key(other_key)} as {_show(other)}, {_show_key(key)} as {_show(entry)}"
            yield f"two writes have one timestamp: {writes}"


def _all_entries(history: History, contents: Contents) -> list[tuple[bytes, Entry]]:
    """Return each distinct entry that was ever read, with its key."""
    read = ((event.key, event.entry) for event in history if isinstance(event, Read) and event.entry)
    stored = chain.from_iterable(entries.items() for entries in contents.values())
    return [*dict.fromkeys(chain(read, stored))]


def _lost_writes(replay: Replay, contents: Contents) -> Iterator[str]:
    for key, (timestamp, reason) in replay.survivors().items():
        for node, entries in contents.items():
            entry = entries.get(key)
            if replay.is_older(key, timestamp_of(entry), timestamp):
                returned = (key, timestamp) in replay.deletes and entry and entry.value is not None
                end = f"{node:x} has {_show_timestamp(timestamp_of(entry))} instead of {_show_timestamp(timestamp)}"
                yield f"{_show_key(key)} {'returned after its delete' if returned else 'was lost'}: {end}; {reason}"
                break


def _unexpired_values(contents: Contents) -> Iterator[str]:
    for node, entries in contents.items():
        for key, entry in entries.items():
            if expiry_of(entry.attributes) and entry.value is not None:
                yield f"{_show_key(key)} has not expired at {node:x}: {_show(entry)}"


def _wrong_replica_counts(replay: Replay, contents: Contents) -> Iterator[str]:
    entries = next(iter(contents.values()))
    for key in sorted(replay.additions.part_keys() | {key for key in entries if client_key(key) != key}):
        complete = replay.living_successor(_owner(key)) is not None
        yield from replay.additions.check(key, entries.get(key), complete)


def _wrong_totals(history: History, contents: Contents) -> Iterator[str]:
    for event in history:
        if isinstance(event, CounterRead):
            entries = contents[event.process].items()
            parts = [decode_shard(*item) for item in entries if item[0] != event.counter == client_key(item[0])]
            total = sum(part.amount for part in parts if part) if parts else None
            if event.total != total:
                counter = event.counter.decode()
                yield f"{counter} reads {event.total} at {event.process:x}, but its counts add up to {total}"


def _advance(timestamps: dict[bytes, Timestamp], key: bytes, timestamp: Timestamp) -> None:
    timestamps[key] = max(timestamps.get(key, (0, 0)), timestamp)


def _owner(key: bytes) -> Process:
    """Return the process that a part belongs to."""
    return int(key[2:18], 16)


def _show_key(key: bytes) -> str:
    counter = client_key(key)
    return key.decode() if counter == key else f"the count of {_owner(key):x} in {counter.decode()}"


def _show_timestamp(timestamp: Timestamp) -> str:
    return f"{timestamp[0]}/{timestamp[1]:x}" if timestamp[0] else "nothing"


def _show(entry: Entry | None) -> str:
    return f"{entry.value and entry.value[:40]!r}@{_show_timestamp(timestamp_of(entry))}" if entry else "nothing"
