"""Rate limits that all nodes share: a sliding-window counter per limit, to which each node adds its own hits.

A *hit* is one unit of an allowed request's cost. Time is divided into *windows* of the limit's length, which are
numbered from the Unix epoch, and so are the same on all nodes. A request is allowed if its cost still fits into the
quota, together with

    hits of the current window + hits of the previous window x the fraction of it that is less than a window ago

This takes two integers per limit, however many hits there are. It is an estimate, because the hits of the previous
window count as if they were spread evenly. Under constant load, it allows exactly the quota in each window.

Invariants:

- One writer: a node's hits are an ordinary entry under an internal key, which only that node writes. So last write wins
  is enough, and the sum over all nodes is what the cluster has allowed, except for hits still being replicated.
- Self-cleaning: the entry expires when its hits no longer count.
- Monotonic windows: windows end by a clock that never goes back, so no hit counts for longer than it should. If the
  wall clock is set back, the monotonic clock decides.
- Shared windows: a node stores its hits under the window that contains the entry's timestamp. Timestamps come from the
  hybrid logical clock, which keeps up with peers, so a node whose wall clock is behind still uses their window. Hits of
  a window that has not begun on this node yet count from now on.
"""

import math
import re
from typing import NamedTuple

from gossip.clock import MICROS, HybridClock, UnixMicros
from gossip.store.counters.pn_counter import MAX_COUNTER_KEY_BYTES
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry

MAX_WINDOW_SECONDS = 86_400
"""The longest window of a rate limit: one day."""

_KEY = re.compile(rb"\0#[0-9a-f]{16}:(([1-9][0-9]{0,4}):.+)", re.DOTALL)
"""Matches the internal key of a node's rate-limit hits. Group 1 is the limit's name, group 2 its window in seconds."""
MAX_LIMIT_BYTES = MAX_COUNTER_KEY_BYTES - len(b"%d:" % MAX_WINDOW_SECONDS)
"""Maximum length in bytes of the key that a client may give a rate limit."""

_HITS = re.compile(rb"([0-9]{1,18}) ([0-9]{1,18}) ([0-9]{1,18})")
"""Matches the value of an entry with a node's hits: the window number, the current hits and the previous hits."""


class NodeHits(NamedTuple):
    """The hits that one node has counted for one rate limit."""

    window: int
    """The number of the window in which the hits were counted."""
    current: int
    """The node's hits in `window`."""
    previous: int
    """The node's hits in the window before."""

    def at(self, window: int) -> tuple[int, int]:
        """Returns the node's hits in `window` and in the window before. `window` must be at least `self.window`."""
        if window == self.window:
            return self.current, self.previous
        return 0, self.current if window == self.window + 1 else 0


NO_HITS = NodeHits(window=0, current=0, previous=0)


def encode_hits(hits: NodeHits, micros: int) -> tuple[bytes, bytes]:
    """Returns the (value, attributes) of the entry for a node's hits. It expires when the hits no longer count.

    `micros` is the length of the window.
    """
    return b"%d %d %d" % hits, encode_attributes((hits.window + 2) * micros)


def decode_hits(entry: Entry | None, micros: int) -> NodeHits:
    """Returns the hits in a node's entry. `micros` is the length of the window.

    Returns `NO_HITS` if the entry is missing or malformed, or if its window begins after the entry's timestamp.
    """
    match = _HITS.fullmatch(entry.value or b"") if entry else None
    if not entry or not match or int(match[1]) * micros > entry.stamp:
        return NO_HITS
    return NodeHits(int(match[1]), int(match[2]), int(match[3]))


class SharedHits:
    """The sum of all nodes' hits for one rate limit, in the latest window and in the window before."""

    __slots__ = ("current", "nodes", "previous", "unwritten", "window")

    def __init__(self, window: int) -> None:
        self.window = window
        self.current = 0
        self.previous = 0
        self.unwritten = 0
        """Hits of the current window that this node has counted in memory, but not yet stored."""
        self.nodes = 0
        """Number of nodes that have a stored entry for this rate limit."""

    def advance(self, window: int) -> None:
        """Moves the limit on to `window`, if that is later. The caller must first store the `unwritten` hits."""
        if window > self.window:
            self.previous = self.current if window == self.window + 1 else 0
            self.current = 0
            self.window = window

    def replace_node_hits(self, before: NodeHits, after: NodeHits, window: int) -> None:
        """Replaces one node's stored hits in the sum, as they count in `window`. NO_HITS stands for no entry."""
        (current, previous), (old_current, old_previous) = after.at(window), before.at(window)
        self.current += current - old_current
        self.previous += previous - old_previous
        if before is NO_HITS:
            self.nodes += 1
        elif after is NO_HITS:
            self.nodes -= 1

    def take_unwritten(self) -> NodeHits:
        """Removes the `unwritten` hits from the sum, and returns them."""
        taken = NodeHits(self.window, current=self.unwritten, previous=0)
        self.current -= self.unwritten
        self.unwritten = 0
        return taken

    def count(self, quota: int, micros: int, cost: int, now: UnixMicros) -> tuple[bool, int, int]:
        """Counts a request as `cost` hits if it fits into `quota` hits per window of length `micros`.

        A cost of 0 is checked like 1, but not counted. Returns (is allowed, remaining quota, seconds until more quota
        is available). After a refusal, the seconds are those until the same request would be allowed.
        """
        left = (self.window + 1) * micros - now  # microseconds until the rate limit's current window ends
        used = self.current
        if self.previous:
            used += math.ceil(self.previous * left / micros - 0.5)  # rounds to the nearest whole hit
        needed = cost or 1
        is_allowed = used + needed <= quota
        if is_allowed:
            self.current += cost
            self.unwritten += cost
            used += cost
        if used <= 0:
            return is_allowed, quota, micros // MICROS
        # The wait ends when `used`, which falls as requests age, has dropped by at least 1 and leaves room for
        # `needed`. Because `used` is rounded, that happens when its exact value is 0.5 higher.
        target = min(used - 1, quota - needed) + 0.5
        if target < self.current:
            wait = left + micros - micros * target / self.current
        else:
            wait = left - micros * (target - self.current) / self.previous
        return is_allowed, max(0, quota - used), max(1, math.ceil(wait / MICROS))


class RateLimits:
    """The cluster-wide hits of all rate limits. The store's lock guards them."""

    def __init__(self, node_id: int, clock: HybridClock) -> None:
        self.by_name: dict[bytes, SharedHits] = {}
        """The hits of each rate limit, by its name: `<window length in seconds>:<client's key>`. The quota is not
        stored, because each request brings its own."""
        self._node_id = node_id
        self._clock = clock
        self._offset = 0

    def now(self) -> UnixMicros:
        """Returns the current time. Unlike the wall clock, this time never goes back."""
        # Read the wall clock first: if it were read second, a pause between the two reads would be added to `_offset`,
        # and all later results would be ahead of the real time.
        wall = self._clock.wall()
        now = self._clock.monotonic() + self._offset
        if wall > now:
            self._offset += wall - now
            return wall
        return now

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> None:
        """Updates a rate limit's shared hits after a node's entry for it was stored, replaced or removed."""
        match = _KEY.fullmatch(key)
        if not match:
            return
        name, micros = match[1], int(match[2]) * MICROS
        before, after = decode_hits(old, micros), decode_hits(new, micros)
        if before is NO_HITS and after is NO_HITS:
            return
        window = self.now() // micros
        hits = self.by_name.get(name)
        if hits is None:
            hits = self.by_name[name] = SharedHits(window)
        elif window > hits.window:
            hits.advance(window)
        # If a peer's clock is ahead, its new entry may be for a time window that has not begun here yet.
        latest = max(self._clock.wall() // micros, after.window)
        hits.replace_node_hits(before, after, latest)
        if not hits.nodes and not hits.unwritten:
            del self.by_name[name]

    def make_entry(self, key: bytes, old: Entry | None) -> Entry | None:
        """Returns a new entry with this node's hits for a rate limit: those stored in `old` plus the unwritten ones.

        The caller must store the entry. This method subtracts the unwritten hits from the limit's total, and storing
        the entry adds them back, through `on_change`.
        """
        match = _KEY.fullmatch(key)
        assert match, "this node made the key"
        hits, micros = self.by_name[match[1]], int(match[2]) * MICROS
        issued = self._clock.issue()
        # Use the time window of the new entry's timestamp, because peers ignore an entry for a later window.
        window = issued // micros
        current, previous = decode_hits(old, micros).at(window)
        # Storing the entry adds its hits to this total, so take the unwritten ones out, or they would count twice.
        new, late = hits.take_unwritten().at(self.now() // micros)
        value, attributes = encode_hits(NodeHits(window, current + new, previous + late), micros)
        return Entry(issued, self._node_id, value, attributes)
