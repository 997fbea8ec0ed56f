"""Runs blocking code in virtual time. Each thread is a greenlet that runs until it blocks, so a seed fixes the order.

The monotonic clock moves from one event to the next. The wall clock can run faster. So days pass for tombstones and
sync windows, while the nodes see seconds between their rounds, and no timeout ends early.
"""

import heapq
import math
import queue
from itertools import count

from greenlet import getcurrent, greenlet

from gossip.clock import MICROS
from tests.support.fakes import NOON


class Timeline:
    """The clocks, and the events that are due."""

    def __init__(self):
        self.now = 0.0
        """The monotonic clock, in seconds."""
        self.age = 0.0
        """The wall clock, in seconds since the life began."""
        self.speed = 1.0
        """Seconds on the wall clock for each second on the monotonic clock."""
        self.running = None
        """The process whose code runs now; None for the model's own."""
        self.after_step = lambda process: None
        self._events = []
        self._order = count()

    def monotonic(self):
        return self.now

    def wall_micros(self):
        return NOON + round(self.age * MICROS)

    def call_later(self, seconds, act, process=None):
        """Calls `act`, which must not block. A `process` delays the call while it is paused, and cancels it if dead."""
        heapq.heappush(self._events, (self.now + seconds, next(self._order), act, process))

    def run(self, seconds):
        self._run_to(self.now + seconds)

    def _run_to(self, end):
        while self._events and self._events[0][0] <= end:
            at, _, act, process = heapq.heappop(self._events)
            self._advance(at)
            if process is None:
                act()
            elif process.is_paused:
                process.postponed.append(act)
            elif process.is_alive:
                self.running = process
                act()
                self.running = None
                self.after_step(process)
        self._advance(end)

    def run_until(self, is_done, seconds):
        """Runs until the instant at which `is_done` returns a true value, for at most `seconds`. Returns that value."""
        end = self.now + seconds
        while not (result := is_done()) and self._events[0][0] <= end:
            self._run_to(self._events[0][0])
        return result

    def _advance(self, to):
        self.age += (to - self.now) * self.speed
        self.now = to


class Process:
    """The threads of one process. It takes the place of `gossip.threads.Threads`."""

    def __init__(self, timeline):
        self.timeline = timeline
        self.is_alive = True
        self.is_paused = False
        self.resumed_at = timeline.now
        self.postponed = []
        self.greenlets = set()

    def pause(self):
        self.is_paused = True

    def resume(self):
        self.is_paused, self.resumed_at = False, self.timeline.now
        for act in self.postponed:
            self.timeline.call_later(0, act, self)
        self.postponed = []

    def kill(self):
        self.is_alive = False
        for each in [*self.greenlets]:
            each.throw()

    def new_thread(self, name, run):
        return _Thread(self, run)

    def new_event(self):
        return _Event(self)

    def new_lock(self):
        return _Lock(self)

    def new_queue(self):
        return _Queue(self)

    def sleep(self, seconds):
        self.new_event().wait(seconds)


class _Event:
    def __init__(self, process):
        self._process = process
        self._is_set = False
        self._waiters = []

    def is_set(self):
        return self._is_set

    def set(self):
        self._is_set = True
        for wake in self._waiters:
            self._process.timeline.call_later(0, wake, self._process)

    def clear(self):
        self._is_set = False

    def wait(self, timeout=math.inf):
        if self._is_set:
            return True
        thread, waiters = getcurrent(), self._waiters

        def wake():
            if wake in waiters:
                waiters.remove(wake)
                thread.switch()

        waiters.append(wake)
        if timeout < math.inf:
            # As on a real clock, even the shortest wait takes some time.
            self._process.timeline.call_later(timeout + 1e-6, wake, self._process)
        thread.parent.switch()
        return self._is_set


class _Queue(_Event):
    def put(self, item):
        self.set()

    def get(self, timeout):
        if not self.wait(timeout):
            raise queue.Empty


class _Lock:
    def __init__(self, process):
        self._released = _Event(process)
        self._released.set()

    def __enter__(self):
        while not self._released.wait():
            pass
        self._released.clear()

    def __exit__(self, *_):
        self._released.set()


class _Thread:
    def __init__(self, process, run):
        self._process = process
        self._run = run
        self._has_started = False
        self._ended = _Event(process)

    def start(self):
        self._has_started = True
        self._process.timeline.call_later(0, lambda: greenlet(self._main).switch(), self._process)

    def is_alive(self):
        return self._has_started and not self._ended.is_set()

    def join(self, timeout=math.inf):
        self._ended.wait(timeout)

    def _main(self):
        self._process.greenlets.add(getcurrent())
        try:
            self._run()
        finally:
            self._process.greenlets.remove(getcurrent())
            self._ended.set()
