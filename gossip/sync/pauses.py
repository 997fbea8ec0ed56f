"""Detects that this process or its machine was paused, for example by SIGSTOP or a frozen VM.

Rule 1: the process was paused if no thread has called `check` for `MIN_PAUSE_SECONDS`. So a heartbeat thread that is
        late under load is no pause, as long as an event loop runs.
Rule 2: after a pause, event loops may wake before the heartbeat thread, with requests that have queued up. So each of
        them calls `check` before it serves any, and no call returns before the pause has been reported.
Rule 3: the monotonic clock may stand still while a machine is suspended. So a forward jump of the wall clock counts as
        a pause, too.
"""

import logging
import math
import threading
import time
from collections.abc import Callable

from gossip.clock import MICROS, wall_micros

HEARTBEAT_SECONDS = 0.5
"""How often the heartbeat thread calls `check`, because event loops may be idle."""

_RECORD_SECONDS = 0.1
"""The shortest time between two heartbeats. Earlier calls of `check` take no lock."""

MIN_PAUSE_SECONDS = 1.25
"""The gap between two heartbeats that counts as a pause. By then, the writes of peers may have stopped waiting for this
node (see `gossip.sync.membership`)."""

log = logging.getLogger("gossipcar.gossip")


class PauseDetector:
    """Reports each pause once. Safe to use from any thread."""

    def __init__(
        self,
        on_pause: Callable[[float], object],
        now: Callable[[], float] = time.monotonic,
        wall: Callable[[], int] = wall_micros,
    ) -> None:
        """`on_pause` gets the length of the pause in seconds, on the thread that has noticed it. It must not block."""
        self._on_pause = on_pause
        self._now = now
        self._wall = wall
        self._lock = threading.Lock()
        self._last = math.inf, math.inf
        """The last heartbeat on the monotonic clock and the wall clock; infinite before the first."""
        self._due = self._wall_due = -math.inf
        """When the next heartbeat is due, on each clock."""
        self._stopping = threading.Event()

    def start(self) -> None:
        threading.Thread(target=self._run, name="pulse", daemon=True).start()

    def stop(self) -> None:
        self._stopping.set()

    def check(self) -> None:
        """Reports a pause if there was one since the last heartbeat. Usually it only reads two clocks."""
        if self._now() < self._due and self._wall() < self._wall_due:
            return
        with self._lock:
            now, wall = self._now(), self._wall()
            gap = max(now - self._last[0], (wall - self._last[1]) / MICROS)
            self._last = now, wall
            if gap > MIN_PAUSE_SECONDS and not self._stopping.is_set():
                try:
                    self._on_pause(gap)
                except Exception:  # a bug may cost a catch-up, never an event loop
                    log.exception("catching up after a pause failed")
            # last, so that other threads wait for the lock until the pause is reported
            self._due, self._wall_due = now + _RECORD_SECONDS, wall + _RECORD_SECONDS * MICROS

    def _run(self) -> None:
        self.check()
        while not self._stopping.wait(HEARTBEAT_SECONDS):
            self.check()
