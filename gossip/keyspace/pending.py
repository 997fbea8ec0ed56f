"""The executor's promise of a result, for a command that waits for its keys and for the peers without a thread."""

import threading
import time
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from gossip.atomic.job import Job

T = TypeVar("T")
U = TypeVar("U")

_UNRESOLVED = object()


class Pending(Generic[T]):
    """A command that has become a job (see `gossip.atomic`). `Executor.submit` starts it.

    Only one thread uses it at a time.
    """

    __slots__ = ("_resolve", "_steps", "_value", "is_atomic", "job", "started")

    def __init__(self, job: Job, resolve: Callable[["Pending[Any]"], object], is_atomic: bool) -> None:
        """`resolve` returns the command's result once the job is done."""
        self.job = job
        self.is_atomic = is_atomic
        """False for a plain command, which is a job only to keep its place behind an atomic one."""
        self.started = time.monotonic()
        self._resolve = resolve
        self._value = _UNRESOLVED
        self._steps: tuple[Callable[[Any], Any], ...] = ()

    def then(self, step: Callable[[T], U]) -> "Pending[U]":
        """Makes `result` pass the command's result through `step`, on the client's thread. Returns this object."""
        self._steps += (step,)
        chained: Pending[Any] = self
        return chained

    def wait(self) -> None:
        """Blocks until the submitted job is done. Replaces the job's `on_done` callback."""
        done = threading.Event()
        self.job.on_done = done.set
        if not self.job.is_done:
            done.wait()

    def result(self) -> T:
        """Returns the result of a job that is done, or raises its error.

        Raises NeedsThread if the rest of the command needs a worker thread, which must then call this again.
        """
        if self._value is _UNRESOLVED:
            self._value = self._resolve(self)
        while self._steps:
            self._value, self._steps = self._steps[0](self._value), self._steps[1:]
        result: Any = self._value
        return result  # type: ignore[no-any-return]


def ready(result: T) -> Pending[T]:
    """Returns a result that is known already, so that it can wait in line with those of jobs. It is not submitted."""
    job = Job(keys=set(), command=id, needs_majority=False, timeout_seconds=0, is_done=True, has_run=True)
    return Pending(job, lambda _: result, is_atomic=False)


def then(outcome: T | Pending[T], step: Callable[[T], U]) -> U | Pending[U]:
    """Returns the result of `step` for a command's outcome: now, or once a pending command is done."""
    return outcome.then(step) if isinstance(outcome, Pending) else step(outcome)
