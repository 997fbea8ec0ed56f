"""A client's pipeline: its commands that have become jobs (see `gossip.atomic`), and are not answered yet.

A job takes two round trips to the peers, which would dominate the time of a pipeline. So the commands that have arrived
behind a job become jobs, too, and all start together. Invariants:

- No waiting: only commands that have arrived already are added. Once they have started, the client runs no further
  command until all of them are answered.
- Order: commands take effect, and are answered, in the order in which they have arrived.
"""

import time
from collections import deque
from collections.abc import Callable, Collection
from typing import Any

from gossip.atomic.job import Job
from gossip.atomic.scheduler import Scheduler
from gossip.keyspace.pending import Pending
from gossip.net.blocking import about_to_block
from gossip.store.entries.work import Work, is_slow_work
from gossip.sync.peers.silence import SILENCE_SECONDS

MAX_PIPELINED_JOBS, MAX_UNANSWERED = 100, 500
"""The most jobs in a pipeline; and the most commands, with those that need no job, such as MULTI."""

MAX_PLAIN_JOBS = 32
"""The most plain commands in a row that become jobs. Further ones wait, and then run on the local replica, which is
cheaper for each command."""

_OVERHEAD_BYTES = 512


class MustWait(Exception):
    """A command can't follow the unanswered ones. It has changed nothing, and must run again once they are answered."""


class Pipeline:
    """The unanswered commands of one client, oldest first. Not thread-safe."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self.unanswered: deque[tuple[Any, Any]] = deque()
        """Each command's outcome, which is its result or a `Pending`, and the front end's tag for the command."""
        self.has_started = False
        """Whether the unanswered commands have started, so that no more can be added."""
        self.held_bytes = 0
        """Memory that the unanswered commands hold, in bytes."""
        self._unstarted: list[Pending[Any]] = []
        self._keys: set[bytes] = set()
        self._plain_in_a_row = 0
        self._is_mixed = False
        """Whether a plain command has had to wait for jobs since the client's input was last processed in full."""
        self._work: Work = 0
        """The work of the client's commands since its input was last processed in full, or it last left the loop."""

    # Adding commands

    @property
    def has_room(self) -> bool:
        """Whether another command may follow the unanswered ones."""
        is_full = len(self._unstarted) >= MAX_PIPELINED_JOBS or len(self.unanswered) >= MAX_UNANSWERED
        return not (is_full or self._unstarted[-1].traits.changes_session)

    def job_before(self, keys: Collection[bytes], is_atomic: bool) -> Job:
        """Returns the job behind which a further short command on these keys runs. Raises MustWait.

        A plain command follows only if the jobs have its keys already, or if the pipeline alternates between plain and
        atomic commands. Otherwise a plain read would reserve a hot key, and all nodes would queue for it.
        """
        may_be_plain = self._plain_in_a_row < MAX_PLAIN_JOBS and (self._is_mixed or self._keys.issuperset(keys))
        if not (is_atomic or may_be_plain):
            self._is_mixed = True
            raise MustWait
        return self._unstarted[-1].job

    def add(self, outcome: object, tag: object) -> None:
        """Adds the outcome of the client's latest command: a `Pending`, or a result that must wait behind one."""
        self.unanswered.append((outcome, tag))
        self.held_bytes += _held_bytes(outcome)
        if isinstance(outcome, Pending):
            self._unstarted.append(outcome)
            self._keys |= outcome.job.keys
            self._plain_in_a_row = 0 if outcome.is_atomic else self._plain_in_a_row + 1

    def spend(self, work: Work) -> None:
        """Counts the work of a command that is about to run. Raises NeedsThread once the pipeline's work is slow.

        A command behind unanswered ones is not counted, because it will run in a group.
        """
        if not self.unanswered:
            self._work += work
            if is_slow_work(self._work):
                self._work = 0
                about_to_block()

    def on_input_processed(self) -> None:
        """Notes that no further command has arrived."""
        self._is_mixed, self._work = False, 0

    # Running and answering them

    def start(self, on_done: Callable[[], object]) -> None:
        """Starts the commands, unless they have started. `on_done` is called for each, on another thread."""
        if not self.has_started:
            jobs = [pending.job for pending in self._unstarted]
            for job in jobs:
                job.on_done = on_done
            self._scheduler.submit(jobs)
            self.has_started, self._unstarted, self._keys = True, [], set()

    @property
    def can_answer(self) -> bool:
        """Whether the oldest command is done."""
        if not self.unanswered:
            return False
        outcome, _ = self.unanswered[0]
        return not isinstance(outcome, Pending) or outcome.job.is_done

    def remove_oldest(self) -> None:
        """Forgets the oldest command, which has got its reply, so that the jobs behind it may run."""
        outcome, _ = self.unanswered.popleft()
        self.held_bytes -= _held_bytes(outcome)
        if isinstance(outcome, Pending):
            self._scheduler.on_answered(outcome.job)
        self.has_started = bool(self.unanswered)

    def on_client_closed(self) -> None:
        """Withdraws the commands that still wait for their keys, if the client has given up on them.

        Such a client sends them again, so they would run twice. A client that closes its side right after its command,
        as `nc` does, or that reads no reply, hasn't given up.
        """
        overdue = time.monotonic() - SILENCE_SECONDS
        for outcome, _ in self.unanswered:
            if isinstance(outcome, Pending) and outcome.created <= overdue and not outcome.traits.is_quiet:
                self._scheduler.withdraw(outcome.job)

    def close(self) -> None:
        """Forgets all commands, because the connection ends. Those that have started still run."""
        self._unstarted = []
        while self.unanswered:
            self.remove_oldest()


def _held_bytes(outcome: object) -> int:
    return _OVERHEAD_BYTES + (outcome.traits.held_bytes if isinstance(outcome, Pending) else 0)
