"""What a node measures: requests, exchanges with peers, replication lag, and the process's memory and descriptors.

Counting is on the hot path, so counters take no lock: each thread adds to a cell of its own, and readers add up the
cells. Labels come from fixed sets, so that no client or peer can make the counts grow without bound.
`gossip/api/metrics.py` exports all of it.
"""

import os
from bisect import bisect_left
from threading import get_ident
from time import monotonic

DURATION_BOUNDS = (1e-4, 2.5e-4, 5e-4, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""Upper bounds of the histogram of request durations, in seconds. One more interval has no bound."""
_SHORTEST = DURATION_BOUNDS[0]

LAG_BOUNDS = (0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0, 300.0)
"""Upper bounds of the histogram of replication lag, in seconds. One more interval has no bound."""
_LAG_BOUNDS_MICROS = tuple(round(bound * 1_000_000) for bound in LAG_BOUNDS)

_METHODS = frozenset(("GET", "HEAD", "PUT", "POST", "DELETE"))
OTHER_METHOD = "other"
"""The label of all other methods, and of requests that could not be read."""


def method_label(method: str) -> str:
    return method if method in _METHODS else OTHER_METHOD


class Counter:
    """A count that many threads add to without a lock.

    A thread's identity is reused after its end, and its cell with it. So there are never more cells than there were
    threads at one time.
    """

    def __init__(self) -> None:
        self._cells: dict[int, int] = {}

    def add(self, count: int = 1) -> None:
        try:
            self._cells[get_ident()] += count
        except KeyError:
            self._cells[get_ident()] = count

    @property
    def total(self) -> int:
        return sum(self._cells.copy().values())


class LabelledCounter:
    """A counter for each of a fixed set of labels."""

    def __init__(self, *labels: str) -> None:
        self._counters = {label: Counter() for label in labels}

    def add(self, label: str, count: int = 1) -> None:
        self._counters[label].add(count)

    @property
    def totals(self) -> dict[str, int]:
        return {label: counter.total for label, counter in self._counters.items()}

    @property
    def total(self) -> int:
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
        """Counts by protocol and command, the highest first."""
        totals = {labels: counter.total for labels, counter in self._counters.copy().items()}
        return dict(sorted(totals.items(), key=lambda item: (-item[1], item[0])))


class Tally:
    """The requests that one thread answered. Only that thread changes it."""

    __slots__ = ("_earlier", "counts", "durations", "seconds", "untimed")

    def __init__(self) -> None:
        self._earlier: list[float] = []
        """When each request began that `began_earlier` was told of and that is not timed yet."""
        self.counts: dict[str, dict[int, int]] = {}
        """Number of requests by method label and status."""
        self.durations = [0] * (len(DURATION_BOUNDS) + 1)
        """Number of requests in each interval of the histogram."""
        self.seconds = 0.0
        """Sum of all durations."""
        self.untimed = 0
        """Number of other requests that are counted but not timed yet."""

    def count(self, method: str, status: int) -> None:
        self.untimed += 1
        try:
            self.counts[method][status] += 1
        except KeyError:
            self.counts.setdefault(method, {})[status] = 1

    def began_earlier(self, start: float) -> None:
        """Says when the request that was counted last began, if that was before the others that are not timed yet."""
        self.untimed -= 1
        self._earlier.append(start)

    def time(self, start: float) -> float:
        """Records that the untimed requests took from `start` until now, and returns the time now (monotonic)."""
        now = monotonic()
        if self._earlier:
            for earlier in self._earlier:
                self.durations[bisect_left(DURATION_BOUNDS, now - earlier)] += 1
                self.seconds += now - earlier
            self._earlier.clear()
        if untimed := self.untimed:
            duration = now - start
            self.durations[bisect_left(DURATION_BOUNDS, duration) if duration > _SHORTEST else 0] += untimed
            self.seconds += untimed * duration
            self.untimed = 0
        return now


class RequestMetrics:
    """Number and duration of requests, added up over all threads."""

    def __init__(self) -> None:
        self._tallies: dict[int, Tally] = {}

    @property
    def of_this_thread(self) -> Tally:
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
        """Number of requests in each interval of the histogram, and the sum of all durations in seconds."""
        tallies = self._tallies.copy().values()
        columns = zip([0] * (len(DURATION_BOUNDS) + 1), *(tally.durations for tally in tallies), strict=True)
        return [sum(column) for column in columns], sum(tally.seconds for tally in tallies)

    @property
    def good(self) -> int:
        """Number of requests answered with a status below 400."""
        return sum(count for (_, status), count in self.counts.items() if status < 400)

    @property
    def bad(self) -> int:
        """Number of requests answered with a status of 400 or more."""
        return sum(count for (_, status), count in self.counts.items() if status >= 400)


class Metrics:
    def __init__(self) -> None:
        self.requests = RequestMetrics()
        """Client requests."""
        self.commands = RequestMetrics()
        """Commands of memcached clients. They have a name instead of a method, and the status that HTTP would have."""
        self.redis_commands = RequestMetrics()
        """Commands of Redis clients, by name and by the status that HTTP would have."""
        self.refused_commands = CommandCounter()
        """Redis and memcached commands that the node does not support. The command is `unknown` if no table has it."""
        self.unacked_writes = LabelledCounter("http", "redis", "memcached")
        """Writes whose wait for peers ended with too few acks, by protocol."""
        self.evicted_clients = Counter()
        """Clients that were disconnected because all clients together held too much memory."""
        self.cache_hits = Counter()
        """Keys that clients of memcached and Redis read and that had a value."""
        self.cache_misses = Counter()
        self.exchanges_started = LabelledCounter("agreed", "complete", "partial")
        """Exchanges that this node started and finished, by result."""
        self.exchanges_failed = Counter()
        """Exchanges that this node started and that failed because of the peer."""
        self.exchanges_answered = Counter()
        """Exchanges that peers started."""
        self.bytes_sent = Counter()
        """Size of the messages sent to peers, after compression."""
        self.bytes_received = Counter()
        """Size of the messages received from peers, before decompression."""
        self.entries_sent = Counter()
        self.entries_received = Counter()
        self.pushes_sent = Counter()
        """Pushed updates that peers confirmed."""
        self.pushes_dropped = Counter()
        """Pushed updates that were not relayed, because too many were waiting. Gossip rounds deliver their entries."""


class ReplicationLag:
    """Histogram of the time from an entry's write, by its writer's clock, to its arrival here.

    The lag includes the difference between the two clocks. Entries of a full sync count from their write, too.
    There is no lock: the store adds to it under its own.
    """

    def __init__(self) -> None:
        self.counts = [0] * (len(LAG_BOUNDS) + 1)
        """Number of entries in each interval of the histogram."""
        self.total_micros = 0

    def add(self, micros: int) -> None:
        """Counts an entry. A negative lag, because clocks differ, counts as none."""
        self.counts[bisect_left(_LAG_BOUNDS_MICROS, micros)] += 1
        if micros > 0:
            self.total_micros += micros

    def percentile(self, fraction: float) -> float:
        """Returns the least bound, in seconds, within which this fraction of the entries arrived; 0 without entries."""
        counts = self.counts.copy()
        needed, arrived = fraction * sum(counts), 0
        for count, bound in zip(counts, (*LAG_BOUNDS, float("inf")), strict=True):
            arrived += count
            if arrived and arrived >= needed:
                return bound
        return 0.0


def resident_bytes() -> int | None:
    """Returns the resident memory of this process, or None if the system has no /proc."""
    try:
        with open("/proc/self/statm", "rb") as pages:
            return int(pages.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        return None


def open_descriptors() -> int | None:
    """Returns the number of open files and sockets, or None if the system has no /proc."""
    try:
        return len(os.listdir("/proc/self/fd")) - 1  # without the one that lists them
    except OSError:
        return None
