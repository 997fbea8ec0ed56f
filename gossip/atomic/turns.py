"""Fair turns on a hot key: the node that has waited longest asks for the key first.

All nodes see each reservation, so they rank each other alike, without messages of their own. After a release, a node
lets one *turn* pass for each node that ranks before it. Turns only delay requests; safety doesn't depend on them.
"""

import threading
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from gossip.bounded import BoundedDict
from gossip.clock import MonotonicSeconds

ROUND_TRIPS_PER_TURN = 3
"""The length of a turn, in which a node's request must reach the other nodes, as a multiple of the shortest recent
round trip. The minimum is used so that a throttled pod doesn't lengthen each turn."""
SHORTEST_TURN, LONGEST_TURN = 0.003, 0.03
"""Bounds on a turn, in seconds."""

_RECENT_ROUND_TRIPS = 8

CONTENTION_SECONDS = 0.25
"""Seconds for which a key counts as contended after a command had to wait for it, and a node as waiting for the key
after its last request."""

_MAX_KEYS = 1024
"""The most contended keys that a node remembers. The keys of a larger command are never remembered."""


@dataclass(slots=True)
class _Line:
    """The nodes that take turns on one key."""

    contended_at: MonotonicSeconds
    released_at: MonotonicSeconds = 0.0
    nodes: dict[int, MonotonicSeconds] = field(default_factory=dict)
    """When each node last asked for the key, by node ID. The node whose turn is next comes first."""


class Turns:
    """The order in which nodes get contended keys, as this node sees it. Thread-safe."""

    def __init__(self, node_id: int, now: Callable[[], MonotonicSeconds]) -> None:
        self._node_id = node_id
        self._now = now
        self._lock = threading.Lock()
        self._lines: BoundedDict[int, _Line] = BoundedDict(_MAX_KEYS)
        """The lines by the hash of their key, so that long keys take no more memory than short ones."""
        self._round_trips = deque([0.0], maxlen=_RECENT_ROUND_TRIPS)

    def note_round_trip(self, seconds: float) -> None:
        """Notes how long the peers took to answer a request of this node. Only the scheduler's thread calls this."""
        self._round_trips.append(seconds)

    def note_waiting(self, keys: Collection[bytes], node_id: int) -> None:
        """Notes that a node can't have the keys now. If the node has had no turn lately, it is next."""
        if len(keys) > _MAX_KEYS:
            return
        with self._lock:
            now = self._now()
            for hashed in map(hash, keys):
                line = self._lines.get(hashed) or _Line(now)
                line.contended_at, self._lines[hashed] = now, line
                line.nodes = {node: at for node, at in line.nodes.items() if at > now - CONTENTION_SECONDS}
                line.nodes = {node_id: now} | line.nodes if node_id not in line.nodes else line.nodes | {node_id: now}

    def note_release(self, keys: Collection[bytes], node_id: int) -> None:
        """Notes that a node has had its turn on the keys, and so goes to the end of their lines."""
        if self._lines:
            with self._lock:
                now = self._now()
                for line in self._lines_of(keys, now):
                    line.nodes.pop(node_id, None)
                    line.released_at = line.nodes[node_id] = now

    def is_contended(self, keys: Collection[bytes]) -> bool:
        """Whether a command has lately had to wait for one of the keys."""
        if not self._lines:
            return False
        with self._lock:
            return bool(self._lines_of(keys, self._now()))

    def seconds_until_turn(self, keys: Collection[bytes]) -> float:
        """Returns the seconds for which this node leaves the free keys to other nodes; 0 or less if it may ask now."""
        if not self._lines:
            return 0.0
        with self._lock:
            now = self._now()
            turn = min(max(SHORTEST_TURN, ROUND_TRIPS_PER_TURN * min(self._round_trips)), LONGEST_TURN)
            starts = [line.released_at + turn * self._rank(line, now) for line in self._lines_of(keys, now)]
            return max(starts, default=now) - now

    def _lines_of(self, keys: Collection[bytes], now: MonotonicSeconds) -> list[_Line]:
        """Returns the lines of the contended keys, and forgets those of the other keys."""
        lines = []
        for hashed in self._lines.keys() & map(hash, keys):
            if self._lines[hashed].contended_at > now - CONTENTION_SECONDS:
                lines.append(self._lines[hashed])
            else:
                del self._lines[hashed]
        return lines

    def _rank(self, line: _Line, now: MonotonicSeconds) -> int:
        waiting = [node for node, at in line.nodes.items() if at > now - CONTENTION_SECONDS]
        return waiting.index(self._node_id) if self._node_id in waiting else 0
