"""The commands of one connection that have become jobs (see `gossip.atomic`), and are not answered yet.

A job takes two round trips to the peers, which would dominate the time of a pipeline. So the commands that have arrived
behind a job become jobs, too, and all are submitted together. Invariants:

- No waiting: only commands that have arrived already are added. Once they are submitted, the connection runs no further
  command until all of them are answered.
- Order: jobs take effect, and are answered, in the order of their commands.
"""

from collections import deque
from collections.abc import Callable, Collection
from typing import Generic, TypeVar

from gossip.frontends.connection.replies import Call
from gossip.keyspace.effect import Effect
from gossip.keyspace.executor import PLAIN, Executor, Traits
from gossip.keyspace.keyspace import Keyspace
from gossip.keyspace.pending import Pending

T = TypeVar("T")
Reply = TypeVar("Reply")

MAX_PIPELINED_JOBS, MAX_UNANSWERED = 100, 500
"""The most jobs that a connection has at a time; and the most with the replies that are `ready`, as to MULTI."""

_OVERHEAD_BYTES = 512

MAX_PLAIN_JOBS = 32
"""The most plain commands in a row that become jobs. Further ones wait, and then run on the local replica, which is
cheaper for each command."""


class Jobs(Generic[Reply]):
    """One connection's unanswered jobs, each with the details of its command. Not thread-safe."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self.unanswered: deque[tuple[Pending[Reply], Call]] = deque()
        self.is_submitted = False
        """Whether the scheduler has the unanswered jobs, so that no more can be added."""
        self.held_bytes = 0
        """Memory that the unanswered jobs hold, in bytes."""
        self._unsubmitted: list[Pending[Reply]] = []
        self._keys: set[bytes] = set()
        self._plain_in_a_row = 0
        self._is_mixed = False
        """Whether a plain command of the current pipeline has had to wait for jobs."""

    def add(self, pending: Pending[Reply], call: Call) -> None:
        """Adds the job of a command that was just dispatched, or a reply that is `ready` behind a job."""
        self.unanswered.append((pending, call))
        self.held_bytes += _OVERHEAD_BYTES + call.held_bytes
        if not pending.job.is_done:
            self._unsubmitted.append(pending)
            self._keys |= pending.job.keys
            self._plain_in_a_row = 0 if pending.is_atomic else self._plain_in_a_row + 1

    @property
    def take_more(self) -> bool:
        """Whether another command may follow the unanswered jobs."""
        has_room = len(self._unsubmitted) < MAX_PIPELINED_JOBS and len(self.unanswered) < MAX_UNANSWERED
        return has_room and not self.unanswered[-1][1].is_barrier

    def follow(
        self, command: Callable[[Keyspace], T], keys: Collection[bytes], effect: Effect, traits: Traits = PLAIN
    ) -> Pending[T] | None:
        """Returns a job for a short command, to `add` behind the others; None if the command should wait for them.

        A plain command follows only if the jobs have its keys already, or if the pipeline alternates between plain and
        atomic commands. Otherwise a key that all nodes read would be reserved, and they would take turns on it.
        """
        may_be_plain = self._plain_in_a_row < MAX_PLAIN_JOBS and (self._is_mixed or self._keys.issuperset(keys))
        if not (self._executor.is_atomic(effect) or may_be_plain):
            self._is_mixed = True
            return None
        return self._executor.run_behind(self._unsubmitted[-1], command, keys, effect, traits)

    def end_pipeline(self) -> None:
        """Notes that all of the client's input is processed."""
        self._is_mixed = False

    def submit(self, on_done: Callable[[], object]) -> None:
        """Starts the jobs, unless they were started before. `on_done` is called for each, on another thread."""
        if not self.is_submitted:
            self._executor.submit(self._unsubmitted, on_done)
            self.is_submitted, self._unsubmitted, self._keys = True, [], set()

    @property
    def can_answer(self) -> bool:
        """Whether the oldest job is done."""
        return bool(self.unanswered) and self.unanswered[0][0].job.is_done

    def remove_oldest(self) -> None:
        """Forgets the oldest job, whose command has got its reply."""
        pending, call = self.unanswered.popleft()
        self.held_bytes -= _OVERHEAD_BYTES + call.held_bytes
        self._executor.dismiss(pending)
        self.is_submitted = bool(self.unanswered)

    def close(self) -> None:
        """Forgets all jobs, because the client has gone. Jobs that were submitted still run."""
        self._unsubmitted = []
        while self.unanswered:
            self.remove_oldest()
