"""Rate limits that all nodes share: a sliding-window counter for each limit, to which each node adds its own hits.

Time is divided into windows as long as the limit's, the same ones at all nodes. A request is allowed if its cost still
fits into the quota, together with

    the hits of the current window + the hits of the previous window x the part of it that is less than a window ago

This takes two numbers for each limit, however many hits there are. It is an estimate, because the hits of the previous
window count as if they were spread evenly. Under constant load, it admits exactly the quota in each window.

Rule 1: a node's hits are an ordinary entry under an internal key, which only this node writes. So last write wins is
        enough, and the sum over all nodes is what the cluster has admitted, but for hits that are still on their way.
Rule 2: the entry expires when its hits no longer count.
Rule 3: windows end by a clock that never goes back, so no hit counts for longer than it should. If the wall clock is
        set back, the steady clock decides.
Rule 4: a node's entry names the window of its timestamp. So a node whose clock is behind counts in the windows of its
        peers. If a window has not begun here yet, its hits count from now on.
"""

import math
import re
from typing import NamedTuple

from gossip.clock import MICROS, HybridClock
from gossip.store.entry import Entry, encode_attributes
from gossip.store.pn_counter import MAX_NAME_BYTES

MAX_WINDOW_SECONDS = 86_400
"""The longest window of a limit: a day."""

_KEY = re.compile(rb"\0#[0-9a-f]{16}:(([1-9][0-9]{0,4}):.+)", re.DOTALL)
"""The internal key of a node's hits: its ID, and the name of the limit, which begins with the length of a window."""
MAX_LIMIT_BYTES = MAX_NAME_BYTES - len(b"%d:" % MAX_WINDOW_SECONDS)
"""The longest key of a limit."""

_HITS = re.compile(rb"([0-9]{1,18}) ([0-9]{1,18}) ([0-9]{1,18})")
"""The value of its entry, in the order of `NodeHits`."""


class NodeHits(NamedTuple):
    """What one node has counted for a limit."""

    window: int
    """The number of the window since the Unix epoch."""
    current: int
    """The cost of the requests in this window."""
    previous: int
    """The cost of the requests in the window before."""

    def at(self, window: int) -> tuple[int, int]:
        """Returns what `current` and `previous` are in this window or a later one."""
        if window == self.window:
            return self.current, self.previous
        return 0, self.current if window == self.window + 1 else 0


NO_HITS = NodeHits(0, 0, 0)


def encode_hits(hits: NodeHits, micros: int) -> tuple[bytes, bytes]:
    """The value and attributes of the entry for these hits, which expires with them (Rule 2)."""
    return b"%d %d %d" % hits, encode_attributes((hits.window + 2) * micros)


def decode_hits(entry: Entry | None, micros: int) -> NodeHits:
    """The hits in an entry; none if it is malformed, or names a window that begins after it was written."""
    match = _HITS.fullmatch(entry.value or b"") if entry else None
    if not entry or not match or int(match[1]) * micros > entry.stamp:
        return NO_HITS
    return NodeHits(int(match[1]), int(match[2]), int(match[3]))


class SharedHits:
    """The hits of all nodes for one limit, in the latest window and in the one before."""

    __slots__ = ("current", "nodes", "previous", "unwritten", "window")

    def __init__(self, window: int) -> None:
        self.window = window
        self.current = 0
        self.previous = 0
        self.unwritten = 0
        """Hits in `current` that this node's entry doesn't include yet."""
        self.nodes = 0
        """The number of nodes that have an entry for this limit."""

    def advance(self, window: int) -> None:
        """Begins this window, unless it has begun. There must be no unwritten hits."""
        if window > self.window:
            self.previous = self.current if window == self.window + 1 else 0
            self.current = 0
            self.window = window

    def count(self, quota: int, micros: int, cost: int, now: int) -> tuple[bool, int, int]:
        """Counts a request if it is within the limit. A cost of 0 is treated like 1, but not counted.

        Returns whether the request is within the limit, the quota that is still available, and the seconds until there
        is more; after a refusal, until there is enough for the same request.
        """
        left = (self.window + 1) * micros - now  # of this window
        used = self.current
        if self.previous:
            used += math.ceil(self.previous * left / micros - 0.5)  # rounded to the nearest
        needed = cost or 1
        is_allowed = used + needed <= quota
        if is_allowed:
            self.current += cost
            self.unwritten += cost
            used += cost
        if used <= 0:
            return is_allowed, quota, micros // MICROS
        target = min(used - 1, quota - needed) + 0.5  # there is more when the estimate has fallen to this
        if target < self.current:
            wait = left + micros - micros * target / self.current
        else:
            wait = left - micros * (target - self.current) / self.previous
        return is_allowed, max(0, quota - used), max(1, math.ceil(wait / MICROS))


class RateLimits:
    """The shared hits of all limits. The store's lock guards them."""

    def __init__(self, node_id: int, clock: HybridClock) -> None:
        self.by_name: dict[bytes, SharedHits] = {}
        """The name of a limit is `<seconds>:<key>`. The quota isn't part of it, so it may differ between requests."""
        self._node_id = node_id
        self._clock = clock
        self._offset = 0

    def now(self) -> int:
        """The time in microseconds since the Unix epoch, by a clock that never goes back (Rule 3)."""
        wall = self._clock.wall()  # before the steady clock: a pause in between must not put this clock ahead
        now = self._clock.monotonic() + self._offset
        if wall > now:
            self._offset += wall - now
            return wall
        return now

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        """The store has replaced the entry of an internal key, or has removed it."""
        match = _KEY.fullmatch(key)
        if not match:
            return
        name, micros = match[1], int(match[2]) * MICROS
        before, after = decode_hits(old, micros), decode_hits(new, micros)
        if before is after:  # neither counts
            return
        window = self.now() // micros
        hits = self.by_name.get(name)
        if hits is None:
            hits = self.by_name[name] = SharedHits(window)
        hits.advance(window)
        latest = max(self._clock.wall() // micros, after.window)  # see Rule 4
        (current, previous), (old_current, old_previous) = after.at(latest), before.at(latest)
        hits.current += current - old_current
        hits.previous += previous - old_previous
        hits.nodes += (after is not NO_HITS) - (before is not NO_HITS)
        if not hits.nodes and not hits.unwritten:
            del self.by_name[name]

    def make_entry(self, key: bytes, old: Entry | None) -> Entry | None:
        """The entry for this node's hits that were counted in memory. The store calls `on_change` with it."""
        match = _KEY.fullmatch(key)
        assert match, "this node made the key"
        hits, micros = self.by_name[match[1]], int(match[2]) * MICROS
        issued = self._clock.issue()
        window = issued // micros  # see Rule 4
        current, previous = decode_hits(old, micros).at(window)
        new, late = NodeHits(hits.window, hits.unwritten, 0).at(self.now() // micros)
        hits.current -= hits.unwritten  # `on_change` adds them again
        hits.unwritten = 0
        value, attributes = encode_hits(NodeHits(window, current + new, previous + late), micros)
        return Entry(issued, self._node_id, value, attributes)
