"""Detects that this process or its machine was paused, for example by SIGSTOP or a frozen VM.

Invariants:

- Any thread is a heartbeat: the process was paused if no thread has called `check` for `MIN_PAUSE_SECONDS`. So a
  heartbeat thread that is late under load causes no false alarm, as long as requests are served.
- Report before serving: after a pause, the ports' threads may wake before the heartbeat thread, with queued requests.
  So each calls `check` before it serves a request, and no call returns before the pause has been reported.
- Both clocks: the monotonic clock may stand still while a machine is suspended. So a forward jump of the wall clock
  counts as a pause, too.
"""

import logging
import math
import queue
import threading
from collections.abc import Callable

from gossip.clock import MICROS, MonotonicSeconds
from gossip.sync.peers.silence import SILENCE_SECONDS
from gossip.threads import SYSTEM_THREADS, Daemon, Threads

HEARTBEAT_SECONDS = 0.5 * SILENCE_SECONDS
"""Seconds between the heartbeats that the pause detector's own thread records, so that an idle process doesn't look
paused."""

_RECORD_SECONDS = 0.1 * SILENCE_SECONDS
"""Minimum seconds between two heartbeats: the clock readings that `PauseDetector.check` stores, and whose gaps show
that the process was frozen. A call within this interval returns without taking the lock."""

MIN_PAUSE_SECONDS = 0.8 * SILENCE_SECONDS
"""A longer gap between two heartbeats counts as a process pause. Peers answer their clients without this node once its
ack is `SILENCE_SECONDS` late. After a shorter pause, the node has the rest of that time to ack."""

log = logging.getLogger("gossipcar.gossip")


class PauseDetector(Daemon):
    """Detects pauses of this process from gaps between heartbeats, and reports each pause once. Safe to use from any
    thread."""

    def __init__(
        self,
        on_pause: Callable[[float], object],
        now: Callable[[], float],
        wall: Callable[[], int],
        threads: Threads = SYSTEM_THREADS,
    ) -> None:
        """`on_pause` gets the seconds for which this process was frozen, on the thread that noticed it. It must not
        block."""
        self._on_pause = on_pause
        self._now = now
        self._wall = wall
        self._lock = threading.Lock()
        self._last_monotonic = self._last_wall = math.inf
        """Time of the last heartbeat on the monotonic clock (seconds) and the wall clock (microseconds); infinite
        before the first, so that the first heartbeat reports no process pause."""
        self._due = self._wall_due = -math.inf
        """The earliest time at which the method `check` again stores the clock readings whose gaps reveal a pause: on
        the monotonic clock (seconds) and on the wall clock (microseconds)."""
        self._paused = 0.0, math.inf
        """The total seconds of all pauses, and the time of the last heartbeat. It is a pair, to be read at once."""
        self._wake_ups = threads.new_queue()
        """Ends the heartbeat thread's sleep at a stop."""
        super().__init__("pause-detector", self._run, lambda: self._wake_ups.put(None), threads)

    def check(self) -> None:
        """Records a heartbeat, and calls `on_pause` if the process was paused since the last one. Most calls only read
        two clocks."""
        if self._now() < self._due and self._wall() < self._wall_due:
            return
        with self._lock:
            now, wall = self._now(), self._wall()
            gap = max(now - self._last_monotonic, (wall - self._last_wall) / MICROS)
            self._last_monotonic, self._last_wall, self._paused = now, wall, (self._paused_seconds(now), now)
            if gap > MIN_PAUSE_SECONDS and not self._stopping.is_set():
                try:
                    self._on_pause(gap)
                # A bug in the `on_pause` callback must not end the thread that called `check`.
                except Exception:
                    log.exception("catching up after a pause failed")
            # Set last: while these times are in the past, other threads miss the early return above and wait for the
            # lock, so none goes on before `on_pause` has returned.
            self._due, self._wall_due = now + _RECORD_SECONDS, wall + _RECORD_SECONDS * MICROS

    def running_time(self) -> MonotonicSeconds:
        """Returns the time on a monotonic clock that stands still during pauses, even before they are reported."""
        now = self._now()
        return now - self._paused_seconds(now)

    def _paused_seconds(self, now: MonotonicSeconds) -> float:
        earlier, last_heartbeat = self._paused
        return earlier if self._stopping.is_set() else earlier + max(0.0, now - last_heartbeat - MIN_PAUSE_SECONDS)

    def _run(self) -> None:
        while not self._stopping.is_set():
            self.check()
            try:
                self._wake_ups.get(timeout=HEARTBEAT_SECONDS)
            except queue.Empty:
                pass
