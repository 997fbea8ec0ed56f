"""The container's memory limit: reads it from the cgroup, and warns if it is too low for a full map, or is near.

All pods hold the same map, so they reach the limit together, and the map is lost with them. The node only warns. It
doesn't shrink its map, because its evictions would apply to all pods. It still starts, because the map may never fill.
"""

import logging
import math

from gossip.config.settings import Settings, default_value_bytes
from gossip.container import cgroup
from gossip.observability import near_limit
from gossip.observability.metrics import anonymous_bytes
from gossip.observability.near_limit import Limit
from gossip.parsing.units import format_size

_MIB = 2**20
_STORE_FACTOR, _BASE_BYTES = 6, 64 * _MIB
"""A node needs this multiple of MAX_STORE_BYTES, plus these bytes (`docs/operate/sizing.md`)."""
_SMALL_MAP_BYTES, _SMALL_MAP_EXTRA_BYTES = 64 * _MIB, 64 * _MIB
"""A map below 64 MiB needs 64 MiB more, for the doctor and for connections; but no more than a map of 64 MiB."""
_LARGE_VALUE_BYTES, _LARGE_VALUE_EXTRA_BYTES = 8 * _MIB, 128 * _MIB
"""A MAX_VALUE_BYTES above 8 MiB needs 128 MiB more."""
_THREAD_BYTES = 48 * 1024
"""The memory of a request that blocks, with its thread, of which the kernel takes half."""
_THREADS_SHARE, _MIN_THREADS = 1 / 8, 600
"""The part of the needed memory that is for clients' threads. The minimum covers the default MAX_CONNECTIONS at one
bind address."""
_UNLIMITED = 2**60
"""Cgroup v1 shows the lack of a limit as a number above this."""

log = logging.getLogger("gossipcar.limits")


class MemoryLimit:
    """The memory limit of this process. One thread calls `check`."""

    def __init__(self, settings: Settings) -> None:
        """Reads the limit."""
        self._settings = settings
        self._files = cgroup.find_files("memory", "memory.max", "memory.limit_in_bytes")
        self.bytes = _read_limit(self._files)
        """The limit at the latest check; None if there is none. Kubernetes can change it while the pod runs."""
        self._logged_warning = ""
        self._base = _BASE_BYTES + (_LARGE_VALUE_EXTRA_BYTES if settings.max_value_bytes > _LARGE_VALUE_BYTES else 0)

    def max_client_threads(self) -> float:
        """Returns how many threads for clients fit into the limit beside a full map."""
        room = (self.bytes or math.inf) - (1 - _THREADS_SHARE) * (
            _STORE_FACTOR * self._settings.max_store_bytes + self._base
        )
        return max(_MIN_THREADS, room / _THREAD_BYTES)

    @property
    def warning(self) -> str:
        """A sentence that says how to make a full map fit into the limit; empty if it fits."""
        settings, needed = self._settings, self._needed_for(self._settings.max_store_bytes)
        if self.bytes is None or self.bytes >= needed:
            return ""
        advice = f"raise the limit to {format_size(needed)}"
        extra = _SMALL_MAP_EXTRA_BYTES if self.bytes < self._needed_for(_SMALL_MAP_BYTES) else 0
        fitting = (self.bytes - self._base - extra) // _STORE_FACTOR // _MIB * _MIB
        is_value_limit_set = "max_value_bytes" in settings.explicit
        if fitting >= (settings.max_value_bytes if is_value_limit_set else default_value_bytes(fitting)):
            advice += f", or set MAX_STORE_BYTES={format_size(fitting)} on all pods"
        else:
            advice += "; a lower MAX_STORE_BYTES is not enough"
        limit = format_size(self.bytes // _MIB * _MIB)
        size = format_size(settings.max_store_bytes)
        return f"the memory limit of {limit} can't hold a full map of {size}, so all pods may be killed: {advice}"

    def _needed_for(self, store_bytes: int) -> int:
        """Returns the lowest limit that holds a full map of this size, in whole MiB."""
        for_map = _STORE_FACTOR * store_bytes
        if store_bytes < _SMALL_MAP_BYTES:
            for_map = min(for_map + _SMALL_MAP_EXTRA_BYTES, _STORE_FACTOR * _SMALL_MAP_BYTES)
        return math.ceil((for_map + self._base) / _MIB) * _MIB

    def check(self) -> None:
        """Reads the limit again, logs a new `warning`, and reports how near the limit is. Call this each second."""
        self.bytes = _read_limit(self._files)
        if (warning := self.warning) and warning != self._logged_warning:
            log.warning("the memory limit is too low", extra={"problem": warning})
        self._logged_warning = warning
        if self.bytes:
            near_limit.note(Limit.MEMORY, anonymous_bytes() or 0, self.bytes)


def _read_limit(files: list[str]) -> int | None:
    """Returns the lowest limit in these files; None if there is none, for which cgroup v2 writes `max`.

    An ancestor's limit may be shared with other processes, whose memory the node doesn't count.
    """
    limits = [int(word) for name in files for word in cgroup.read_words(name) if word.isdecimal()]
    return min((limit for limit in limits if limit < _UNLIMITED), default=None)
