"""Logs each peer's node ID and pod name once, so that the writer of a value can be found after its pod has gone."""

import logging
import math
import threading
from collections.abc import Callable

from gossip.bounded import BoundedDict
from gossip.clock import MonotonicSeconds
from gossip.sync.wire.messages import NodeMeta

_LINES_PER_MINUTE = 200
"""Any client of the peer port can pose as many nodes. A peer beyond this limit is logged at a later sync."""

_MAX_REMEMBERED = 10_000
"""Number of logged nodes after which all are forgotten, so the running ones are logged again."""

log = logging.getLogger("gossipcar.gossip")


class NameLog:
    """The peers whose names this node has logged. Thread-safe."""

    def __init__(self, now: Callable[[], MonotonicSeconds]) -> None:
        self._now = now
        self._lock = threading.Lock()
        self._logged: BoundedDict[int, str] = BoundedDict(_MAX_REMEMBERED)
        self._minute_ends_at: MonotonicSeconds = -math.inf
        self._lines_left = 0

    def name_of(self, node_id: int) -> str:
        """Returns the pod name that was logged for a node ID; empty if none was."""
        return self._logged.get(node_id) or ""

    def note(self, peer: NodeMeta) -> None:
        """Logs the sender of a message, if the message has its name and the sender is new."""
        if not peer.name:
            return
        with self._lock:
            if self._now() >= self._minute_ends_at:
                self._minute_ends_at, self._lines_left = self._now() + 60, _LINES_PER_MINUTE
            if peer.node_id in self._logged or not self._lines_left:
                return
            self._logged[peer.node_id] = peer.name
            self._lines_left -= 1
        log.info("new peer", extra={"origin": f"{peer.node_id:016x}", "pod": peer.name})
