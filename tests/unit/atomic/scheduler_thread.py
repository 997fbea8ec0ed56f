"""Stands in for the replicator's thread, which drives the scheduler of atomic commands in a real node."""

import math
import threading
import time
from contextlib import contextmanager


class SchedulerThread:
    """Calls `step` when it is woken or due. The thread exists only while the scheduler has something to do."""

    def __init__(self, step) -> None:
        self._step = step
        self._changed = threading.Condition()
        self._is_woken = self._is_running = False
        self._stepping = threading.Lock()

    def wake(self) -> None:
        with self._changed:
            self._is_woken = True
            self._changed.notify()
            if not self._is_running:
                self._is_running = True
                threading.Thread(target=self._run, daemon=True).start()

    @contextmanager
    def held(self):
        """Keeps the scheduler from running during the `with` block, so that jobs queue up."""
        with self._stepping:
            yield

    def _run(self) -> None:
        due_at = math.inf
        while True:
            with self._changed:
                if not self._is_woken and due_at == math.inf:
                    self._is_running = False
                    return
                if not self._is_woken:
                    self._changed.wait(due_at - time.monotonic())
                self._is_woken = False
            with self._stepping:
                due_at = self._step(time.monotonic())
