"""The outcome of a command that waits for the peers: for a reservation, for acks, or for both."""

import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from gossip.atomic.job import Job
from gossip.atomic.scheduler import Scheduler
from gossip.keyspace.ack_waits import AckWaits
from gossip.keyspace.effect import Traits
from gossip.net.blocking import require_worker
from gossip.sync.push.acks import Acks

T = TypeVar("T")
U = TypeVar("U")

NO_ACKS_NEEDED = Acks(0, is_enough=True)

_UNRESOLVED = object()


class Pending(ABC, Generic[T]):
    """A command's result and acks, which are not known yet. Only one thread uses it at a time.

    A client with a pipeline adds it there. Any other client calls `start`.
    """

    acks = NO_ACKS_NEEDED
    """The peers' acks of the command's writes, once `result` has returned. Missing ones are reported already."""
    has_reserved = False
    """Whether the command has run with its keys reserved, once `result` has returned."""
    _value: Any = _UNRESOLVED
    _steps: tuple[Callable[[Any], Any], ...] = ()

    @abstractmethod
    def start(self) -> None:
        """Begins the wait. Returns at once."""

    @property
    @abstractmethod
    def is_done(self) -> bool:
        """Whether the wait has ended."""

    @abstractmethod
    def _resolve(self) -> object:
        """Waits until `is_done`, sets the acks, and returns the command's own result."""

    def then(self, step: Callable[[T], U]) -> "Pending[U]":
        """Makes `result` pass the command's result through `step`, on the client's thread. Returns this object."""
        self._steps += (step,)
        chained: Pending[Any] = self
        return chained

    def result(self) -> T:
        """Blocks until the wait has ended, and returns the command's result. Raises the command's error.

        Raises NeedsThread if the rest needs a worker thread, which must then call this again.
        """
        if self._value is _UNRESOLVED:
            self._value = self._resolve()
        while self._steps:
            self._value, self._steps = self._steps[0](self._value), self._steps[1:]
        result: T = self._value
        return result


class PendingJob(Pending[T]):
    """A command that has become a job (see `gossip.atomic`)."""

    def __init__(
        self,
        job: Job,
        scheduler: Scheduler,
        finish: Callable[["PendingJob[Any]"], object],
        is_atomic: bool,
        traits: Traits,
    ) -> None:
        """`finish` sets the acks and returns the command's result, once the job is done."""
        self.job = job
        self.is_atomic = is_atomic
        """False for a plain command, which is a job only to keep its place behind an atomic one."""
        self.traits = traits
        self.created = time.monotonic()
        self._scheduler = scheduler
        self._finish = finish

    def note_acks(self, acks: Acks, has_reserved: bool) -> None:
        """Notes the acks of the command's writes, and whether it has run with its keys reserved."""
        self.acks, self.has_reserved = acks, has_reserved

    def start(self) -> None:
        self._scheduler.submit([self.job])

    @property
    def is_done(self) -> bool:
        return self.job.is_done

    def _resolve(self) -> object:
        if not self.job.is_done:
            require_worker()
            done = threading.Event()
            self.job.on_done = done.set
            if not self.job.is_done:
                done.wait()
        return self._finish(self)


class PendingAcks(Pending[T]):
    """A plain write that is made, and waits for its acks."""

    def __init__(self, result: T, waits: AckWaits, report: Callable[[Acks], object]) -> None:
        """`waits` has this write and no other. `report` gets the acks."""
        self._result: Any = result
        self._waits = waits
        self._report = report

    def start(self) -> None:
        self._waits.send()

    @property
    def is_done(self) -> bool:
        return self._waits.can_finish

    def then(self, step: Callable[[T], U]) -> Pending[U]:
        """Passes the result through `step` at once, so that the wait holds only what `step` returns."""
        self._result = step(self._result)
        chained: Pending[Any] = self
        return chained

    def _resolve(self) -> object:
        if not self.is_done:
            require_worker()
        self.acks, _ = self._waits.finish_oldest()
        self._report(self.acks)
        return self._result


def then(outcome: T | Pending[T], step: Callable[[T], U]) -> U | Pending[U]:
    """Returns the result of `step` for a command's outcome: now, or once a pending command is done."""
    return outcome.then(step) if isinstance(outcome, Pending) else step(outcome)
