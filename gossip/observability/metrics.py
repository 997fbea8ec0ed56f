"""A node's metrics: requests, syncs with peers, replication lag, and the process's memory and file descriptors.

`gossip/frontends/http/reports/metrics.py` exports them. Invariants:
- Lock-free counting: counting is on the hot path, so each thread adds to its own cell, and readers sum the cells.
- Bounded cardinality: labels come from fixed sets, so that no client or peer can make the metrics grow without bound.
"""

import os
from bisect import bisect_left
from threading import get_ident
from time import monotonic
from typing import override

DURATION_BOUNDS = (1e-4, 2.5e-4, 5e-4, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""Upper bounds, in seconds, of the buckets of the duration histograms. A final bucket (+Inf) is implied."""

LAG_BOUNDS = (0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0, 300.0)
"""Upper bounds, in seconds, of the buckets of the replication lag histogram. A final bucket (+Inf) is implied."""
_LAG_BOUNDS_MICROS = tuple(round(bound * 1_000_000) for bound in LAG_BOUNDS)

_METHODS = frozenset(("GET", "HEAD", "PUT", "POST", "DELETE"))
OTHER_METHOD = "other"
"""The `method` label for HTTP methods other than GET, HEAD, PUT, POST and DELETE, and for unparsable requests."""


def method_label(method: str) -> str:
    """Returns the metric label for an HTTP method: the method itself if the API uses it, else "other"."""
    return method if method in _METHODS else OTHER_METHOD


class Counter:
    """A counter that many threads increment without a lock: with the GIL, no other thread runs within the addition."""

    def __init__(self) -> None:
        self.total = 0

    def add(self, count: int = 1) -> None:
        self.total += count


class LabelledCounter:
    """A lock-free counter for each label of a fixed set, such as the protocols or the results of a sync."""

    def __init__(self, *labels: str) -> None:
        self._counters = {label: Counter() for label in labels}

    def add(self, label: str, count: int = 1) -> None:
        self._counters[label].add(count)

    @property
    def totals(self) -> dict[str, int]:
        """This metric's current count for each label value, such as each protocol."""
        return {label: counter.total for label, counter in self._counters.items()}

    @property
    def total(self) -> int:
        """This metric's count, summed over all label values."""
        return sum(self.totals.values())


class CommandCounter:
    """A counter for each protocol and command name, created at its first use.

    Callers take the names from a fixed table, never from a client's bytes.
    """

    def __init__(self) -> None:
        self._counters: dict[tuple[str, str], Counter] = {}

    def add(self, protocol: str, command: str) -> None:
        self._counters.setdefault((protocol, command), Counter()).add()

    @property
    def totals(self) -> dict[tuple[str, str], int]:
        """The count of each (protocol, command) pair, sorted by descending count."""
        totals = {labels: counter.total for labels, counter in self._counters.copy().items()}
        return dict(sorted(totals.items(), key=lambda item: (-item[1], item[0])))


class DurationHistogram:
    """A lock-free histogram of durations, with the buckets of DURATION_BOUNDS."""

    def __init__(self) -> None:
        self._buckets = [Counter() for _ in range(len(DURATION_BOUNDS) + 1)]
        self._micros = Counter()

    def add(self, seconds: float) -> None:
        self._buckets[bisect_left(DURATION_BOUNDS, seconds)].add()
        self._micros.add(round(seconds * 1_000_000))

    @property
    def durations(self) -> tuple[list[int], float]:
        """The histogram's data: (number of durations in each bucket, sum of all durations in seconds)."""
        return [bucket.total for bucket in self._buckets], self._micros.total / 1_000_000


class Tally:
    """Counts and durations of the requests that one thread has answered. It needs no lock: only that thread writes.

    `count` records each request. One later call of `time` records the duration of the whole batch, which saves a clock
    reading per request.
    """

    __slots__ = ("_own_starts", "counts", "durations", "seconds", "timed_at", "untimed")

    def __init__(self) -> None:
        self._own_starts: list[float] = []
        """Monotonic start times, in seconds, of answered requests that began before the current batch of requests, such
        as those that waited for acks. The next call of `time` records their durations."""
        self.counts: dict[str, dict[int, int]] = {}
        """Number of requests by method label and status."""
        self.durations = [0] * (len(DURATION_BOUNDS) + 1)
        """Number of requests in each bucket of the duration histogram (DURATION_BOUNDS)."""
        self.seconds = 0.0
        """Sum of the durations of all timed requests, in seconds."""
        self.timed_at = monotonic()
        """Monotonic time of the latest call of `time`. A request that began earlier needs `set_own_start`."""
        self.untimed = 0
        """Number of requests in the current batch: answered, but not yet in the duration histogram."""

    def count(self, method: str, status: int) -> None:
        """Counts one answered request by method label and status. The next call of `time` records its duration."""
        self.untimed += 1
        try:
            self.counts[method][status] += 1
        except KeyError:
            self.counts.setdefault(method, {})[status] = 1

    def set_own_start(self, start: float) -> None:
        """Makes the duration of the request just passed to `count` begin at `start`, in monotonic seconds.

        Without this call, a request's duration begins when its batch of requests began.
        """
        self.untimed -= 1
        self._own_starts.append(start)

    def time(self, start: float) -> None:
        """Records the durations of the requests answered since the last call.

        Each request is taken to have run from the monotonic time `start` until now, unless an earlier start was
        recorded for it with `set_own_start`.
        """
        self.timed_at = now = monotonic()
        if self._own_starts:
            for own_start in self._own_starts:
                self.durations[bisect_left(DURATION_BOUNDS, now - own_start)] += 1
                self.seconds += now - own_start
            self._own_starts.clear()
        if untimed := self.untimed:
            duration = now - start
            self.durations[bisect_left(DURATION_BOUNDS, duration)] += untimed
            self.seconds += untimed * duration
            self.untimed = 0


class _SharedTally(Tally):
    """Counts and durations of requests that are timed one by one. All threads share it, as they do a `Counter`."""

    __slots__ = ()

    @override
    def count(self, method: str, status: int) -> None:
        try:
            self.counts[method][status] += 1
        except KeyError:
            self.counts.setdefault(method, {}).setdefault(status, 0)
            self.count(method, status)

    @override
    def time(self, start: float) -> None:
        seconds = monotonic() - start
        self.durations[bisect_left(DURATION_BOUNDS, seconds)] += 1
        self.seconds += seconds


class RequestMetrics:
    """Number and duration of requests, added up over all threads."""

    def __init__(self) -> None:
        shared = _SharedTally()
        self._tallies: dict[int | None, Tally] = {None: shared}
        self.count = shared.count
        """Counts one answered request by method label and status. Thread-safe."""
        self.time = shared.time
        """Records the duration of one request, from the monotonic time `start` until now. Thread-safe."""

    @property
    def of_this_thread(self) -> Tally:
        """The calling thread's own counters, for an event loop or its workers, which time commands in batches."""
        tally = self._tallies.get(get_ident())
        if tally is None:
            tally = self._tallies[get_ident()] = Tally()
        return tally

    @property
    def counts(self) -> dict[tuple[str, int], int]:
        """Number of requests by method label and status."""
        totals: dict[tuple[str, int], int] = {}
        for tally in self._tallies.copy().values():
            for method, by_status in tally.counts.copy().items():
                for status, count in by_status.copy().items():
                    totals[method, status] = totals.get((method, status), 0) + count
        return totals

    @property
    def durations(self) -> tuple[list[int], float]:
        """The duration histogram over all threads: (number of requests in each bucket, sum of durations in seconds)."""
        tallies = self._tallies.copy().values()
        columns = zip([0] * (len(DURATION_BOUNDS) + 1), *(tally.durations for tally in tallies), strict=True)
        return [sum(column) for column in columns], sum(tally.seconds for tally in tallies)

    @property
    def total(self) -> int:
        """Number of requests answered."""
        return sum(self.counts.values())

    @property
    def succeeded(self) -> int:
        """Number of requests answered with a status below 400."""
        return sum(count for (_, status), count in self.counts.items() if status < 400)

    @property
    def failed(self) -> int:
        """Number of requests answered with a status of 400 or more."""
        return sum(count for (_, status), count in self.counts.items() if status >= 400)


class Metrics:
    """All counters and histograms of one node, except replication lag, which the store records."""

    def __init__(self) -> None:
        self.requests = RequestMetrics()
        """Counts and durations of HTTP requests from clients."""
        self.commands = RequestMetrics()
        """Counts and durations of memcached commands, by command name and equivalent HTTP status."""
        self.redis_commands = RequestMetrics()
        """Counts and durations of Redis commands, by command name and equivalent HTTP status."""
        self.redis_connections = Counter()
        """Number of connections that the Redis port has accepted."""
        self.refused_commands = CommandCounter()
        """Number of refused commands that Redis or memcached would have run, such as unsupported ones. An unrecognized
        name is counted as `unknown`."""
        self.refused_writes = LabelledCounter("http", "redis", "memcached")
        """Number of writes that were refused because the store is full, by protocol."""
        self.unacked_writes = LabelledCounter("http", "redis", "memcached")
        """Number of writes whose wait for replication ended with too few acks from peers, by protocol."""
        self.atomic_commands = LabelledCounter("ok", "busy", "no_majority", "unconfirmed", "entry_refused")
        """Number of atomic commands that this node ran for its clients, by outcome. Each outcome but `ok` stands for an
        exception of `gossip/atomic/errors.py`."""
        self.atomic_fallbacks = LabelledCounter("busy", "no_majority", "entry_refused", "too_many_keys")
        """Number of commands such as INCR that ran on the local replica because their reservation failed, by reason."""
        self.atomic_skips = Counter()
        """Number of atomic commands that have run without the vote of a peer that may be running."""
        self.atomic_groups = Counter()
        """Number of attempts to reserve keys, each for a group of this node's atomic commands."""
        self.atomic_seconds = DurationHistogram()
        """Durations of atomic commands, from the request for their keys to the last ack of their writes."""
        self.evicted_clients = Counter()
        """Number of clients that were disconnected because all client connections together used too much memory."""
        self.cache_hits = Counter()
        """Number of keys that memcached and Redis clients read and that had a value."""
        self.cache_misses = Counter()
        """Number of keys that memcached and Redis clients read and that had no value."""
        self.syncs_started = LabelledCounter("agreed", "complete", "partial")
        """Number of syncs that this node initiated and finished, by result: `agreed` (equal stores),
        `complete` (equal but for writes made meanwhile) or `partial` (entries were left out or refused)."""
        self.syncs_failed = Counter()
        """Number of syncs that this node initiated and that failed because of the peer."""
        self.syncs_answered = Counter()
        """Number of syncs that peers initiated with this node."""
        self.bytes_sent = Counter()
        """Total bytes of the messages sent to peers, after compression."""
        self.bytes_received = Counter()
        """Total bytes of the messages received from peers, before decompression."""
        self.entries_sent = Counter()
        self.entries_received = Counter()
        self.pushes_sent = Counter()
        """Number of replication pushes that peers have acked."""
        self.links_opened = Counter()
        """Number of connections that the replicator has opened to peers."""
        self.own_pushes_dropped = Counter()
        """Number of replication pushes that were not sent, because too many were queued for a slow peer."""
        self.pushes_dropped = Counter()
        """Number of peers' replication pushes that were not relayed to other peers, because the relay queue was full.
        Anti-entropy delivers their entries later."""


class ReplicationLag:
    """Histogram of replication lag: the time from an entry's timestamp to the entry's arrival at this node.

    The lag includes the clock skew between the two nodes. Entries that arrive in a full sync are also measured from
    their original write. The histogram has no lock: the store updates it under the store's lock.
    """

    def __init__(self) -> None:
        self.counts = [0] * (len(LAG_BOUNDS) + 1)
        """Number of entries in each bucket of the replication lag histogram (LAG_BOUNDS)."""
        self.total_micros = 0

    def add(self, micros: int) -> None:
        """Records one entry's replication lag, in microseconds.

        A negative lag, caused by clock skew, counts as zero.
        """
        self.counts[bisect_left(_LAG_BOUNDS_MICROS, micros)] += 1
        if micros > 0:
            self.total_micros += micros

    def percentile(self, fraction: float) -> float:
        """Returns the upper bound, in seconds, of the bucket that holds the lag percentile `fraction` (0.99 for p99).

        Returns 0 if no entry was recorded.
        """
        counts = self.counts.copy()
        needed, arrived = fraction * sum(counts), 0
        for count, bound in zip(counts, (*LAG_BOUNDS, float("inf")), strict=True):
            arrived += count
            if arrived and arrived >= needed:
                return bound
        return 0.0


def resident_bytes() -> int | None:
    """Returns the resident memory (RSS) of this process in bytes, or None if the system has no /proc."""
    try:
        with open("/proc/self/statm", "rb") as pages:
            return int(pages.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        return None


def anonymous_bytes() -> int | None:
    """Returns the resident memory without the pages of files, which the kernel can reclaim; None without /proc."""
    try:
        with open("/proc/self/statm", "rb") as pages:
            _, resident, of_files, *_ = pages.read().split()
    except OSError:
        return None
    return (int(resident) - int(of_files)) * os.sysconf("SC_PAGE_SIZE")


def open_descriptors() -> int | None:
    """Returns the number of open files and sockets, or None if the system has no /proc."""
    try:
        # Subtract the file descriptor that `listdir` itself opens.
        return len(os.listdir("/proc/self/fd")) - 1
    except OSError:
        return None
