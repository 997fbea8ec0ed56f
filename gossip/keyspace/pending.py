"""The outcome of a command that has become a job (see `gossip.atomic`), and so waits for the peers."""

import threading
import time
from collections.abc import Callable
from typing import Any

from gossip.atomic.job import Job
from gossip.atomic.scheduler import Scheduler
from gossip.keyspace.effect import Traits
from gossip.net.blocking import about_to_block
from gossip.sync.push.acks import Acks

NO_ACKS_NEEDED = Acks(0, is_enough=True)

_UNRESOLVED = object()


class Pending[T]:
    """A command's result and acks, which are not known yet. Only one thread uses it at a time.

    A client with a pipeline adds it there. Any other client calls `start`.
    """

    def __init__(
        self,
        job: Job,
        scheduler: Scheduler,
        finish: Callable[[Pending[Any]], object],
        is_atomic: bool,
        traits: Traits,
    ) -> None:
        """`finish` sets the acks and returns the command's result, once the job is done."""
        self.job = job
        self.is_atomic = is_atomic
        """False for a plain command, which is a job only to keep its place behind an atomic one."""
        self.traits = traits
        self.created = time.monotonic()
        self.acks = NO_ACKS_NEEDED
        """The peers' acks of the command's writes, once `result` has returned. Missing ones are reported already."""
        self.has_reserved = False
        """Whether the command has run with its keys reserved, once `result` has returned."""
        self._scheduler = scheduler
        self._finish = finish
        self._value: Any = _UNRESOLVED
        self._steps: tuple[Callable[[Any], Any], ...] = ()

    def note_acks(self, acks: Acks, has_reserved: bool) -> None:
        """Notes the acks of the command's writes, and whether it has run with its keys reserved."""
        self.acks, self.has_reserved = acks, has_reserved

    def start(self) -> None:
        """Submits the job. Returns at once."""
        self._scheduler.submit([self.job])

    def then[U](self, step: Callable[[T], U]) -> Pending[U]:
        """Makes `result` pass the command's result through `step`, on the client's thread. Returns this object."""
        self._steps += (step,)
        chained: Pending[Any] = self
        return chained

    def result(self) -> T:
        """Blocks until the job is done, and returns the command's result. Raises the command's error.

        Raises NeedsThread if the rest needs a worker thread, which must then call this again.
        """
        if self._value is _UNRESOLVED:
            self._await_job()
            self._value = self._finish(self)
        while self._steps:
            self._value, self._steps = self._steps[0](self._value), self._steps[1:]
        result: T = self._value
        return result

    def _await_job(self) -> None:
        if not self.job.is_done:
            about_to_block()
            done = threading.Event()
            self.job.on_done = done.set
            if not self.job.is_done:
                done.wait()


def then[T, U](outcome: T | Pending[T], step: Callable[[T], U]) -> U | Pending[U]:
    """Returns the result of `step` for a command's outcome: now, or once a pending command is done."""
    return outcome.then(step) if isinstance(outcome, Pending) else step(outcome)
