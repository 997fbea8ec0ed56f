"""The queue of the jobs that wait at this node: decides which of them can start now, and in which groups.

Invariants:

- One group per key: a key is in at most one of this node's running groups, as participants assume.
- No head-of-line blocking: a job whose keys are busy stays in the queue, and delays only later jobs on these keys.
- No starvation: jobs on a key start in the order of arrival, except that a job may join an earlier job's group.
- Pipeline order: a job starts in the group of its pipeline's previous job, or after that job is settled.
- Fresh votes: a job is in its group before the group asks the peers. So it sees each write that was answered earlier.
"""

import itertools
import math
from collections.abc import Callable, Collection, Set
from dataclasses import dataclass, field
from operator import attrgetter

from gossip.atomic.coordinator import LocalNode
from gossip.atomic.errors import KeysChanging, TooManyKeys
from gossip.atomic.group import Group
from gossip.atomic.job import Job
from gossip.atomic.messages import MAX_KEYS, MAX_KEYS_BYTES, fit_one_reservation
from gossip.clock import MonotonicSeconds
from gossip.store.errors import StoreDraining, WriteRefused

MAX_KEY_EXTENSIONS = 10
"""The most runs of a command that keeps using unreserved keys."""


@dataclass
class _Forming:
    """The groups that one pass over the queue has formed so far."""

    groups: list[Group] = field(default_factory=list)
    by_key: dict[bytes, Group] = field(default_factory=dict)
    by_job: dict[Job, Group] = field(default_factory=dict)
    shared: dict[bool, Group] = field(default_factory=dict)
    """The latest group that takes jobs with any keys, by whether it needs a majority."""
    passed_keys: set[bytes] = field(default_factory=set)
    """The keys of the jobs that stay in the queue."""


class JobQueue:
    """The waiting jobs, in the order of their arrival. Only the scheduler's thread uses it, except for `awaits`."""

    def __init__(self, node: LocalNode, fail: Callable[[Job, WriteRefused], None]) -> None:
        """`fail` gets each job that leaves the queue without a group, with its error."""
        self._node = node
        self._fail = fail
        self.jobs: list[Job] = []
        self._arrivals = itertools.count()
        self._running_keys: set[bytes] = set()
        self._awaited_keys: set[bytes] = set()
        """The keys that jobs wait for because other nodes have them, or have their turn."""
        self.due_at: MonotonicSeconds = math.inf
        """When a job's backoff or timeout, a lease, or another node's turn ends, so that `take_groups` is due."""

    def awaits(self, keys: Collection[bytes]) -> bool:
        """Whether a job waits for another node to release one of the keys. Thread-safe."""
        return bool(self._awaited_keys) and not self._awaited_keys.isdisjoint(keys)

    def add(self, job: Job) -> None:
        """Puts a new job at the end of the queue."""
        job.arrival = next(self._arrivals)
        self.jobs.append(job)

    def extend_group(self, group: Group, keys: Set[bytes]) -> bool:
        """Gives a running group further keys, unless they are busy or it is not its turn. Returns whether it did."""
        node, arrival = self._node, group.jobs[0].arrival
        is_busy = not self._running_keys.isdisjoint(keys) or node.reservations.is_reserved(keys)
        has_earlier_job = any(job.arrival < arrival and not job.keys.isdisjoint(keys) for job in self.jobs)
        if is_busy or has_earlier_job or node.turns.seconds_until_turn(keys) > 0 or not group.extend(keys):
            return False
        self._running_keys |= keys
        return True

    def end_group(self, group: Group, unfinished: Collection[Job]) -> None:
        """Frees the keys of a group that has ended, and puts its unfinished jobs back in their places.

        Restarts the timeout of each queued job whose previous job has run in the group.
        """
        self._running_keys -= group.keys
        # A group's timeouts start together. After refusals, its jobs run one by one, and the last would time out.
        have_run = {job for job in group.jobs if job.has_run}
        for job in self.jobs:
            if job.previous in have_run:
                job.deadline = math.inf
        if unfinished:  # not at the head, where jobs that have just found a hot key would keep passing the older ones
            self.jobs = sorted([*self.jobs, *unfinished], key=attrgetter("arrival"))

    def take_groups(self, now: MonotonicSeconds) -> list[Group]:
        """Removes the jobs that can start now, and returns them in groups. Fails the jobs that never will."""
        jobs, self.jobs, forming = self.jobs, [], _Forming()
        self._awaited_keys, self.due_at = set(), math.inf
        for job in jobs:
            previous = job.previous if job.previous and not job.previous.is_settled else None
            if previous and previous not in forming.by_job:
                self.jobs.append(job)
                continue
            deadline = min(job.deadline, now + job.timeout_seconds)
            if error := self._error_of(job, now):
                if previous:  # fails later, because the jobs behind it must not pass the previous job
                    self.jobs.append(job)
                else:
                    self._fail(job, error)
            elif self._place(job, previous, forming, now):
                job.deadline = deadline
            else:
                self.jobs.append(job)
                if not previous:  # otherwise the job now waits for its pipeline, and not yet for its keys
                    job.deadline, self.due_at = deadline, min(self.due_at, deadline)
                    forming.passed_keys |= job.keys
        self._running_keys.update(forming.by_key)
        return forming.groups

    def _error_of(self, job: Job, now: MonotonicSeconds) -> WriteRefused | None:
        if not fit_one_reservation(job.keys):
            return TooManyKeys(f"an atomic command may use at most {MAX_KEYS} keys of {MAX_KEYS_BYTES} bytes in all")
        if job.key_extensions >= MAX_KEY_EXTENSIONS and job.has_read_time:
            return TooManyKeys("the command reads or writes other keys each time; pass all its keys as arguments")
        if job.key_extensions >= MAX_KEY_EXTENSIONS:
            return KeysChanging()
        if self._node.store.draining:
            return StoreDraining()
        return job.failure() if now >= job.deadline or job.is_withdrawn else None

    def _place(self, job: Job, previous: Job | None, forming: _Forming, now: MonotonicSeconds) -> bool:
        """Puts a job into the group of `previous` or of its keys, or else any. Returns False if the job must wait."""
        required = {forming.by_job[previous]} if previous else set()
        new_keys = []
        for key in job.keys:
            if key in forming.by_key:
                required.add(forming.by_key[key])
            else:
                new_keys.append(key)
        if len(required) > 1 or (new_keys and not self._may_ask(job, new_keys, forming, now)):
            return False
        group = next(iter(required), None) or forming.shared.get(job.needs_majority)
        if not (group and group.add(job)):
            if required:
                return False
            forming.groups.append(group := Group(job))
            if group.takes_more_keys:
                forming.shared[job.needs_majority] = group
        forming.by_job[job] = group
        for key in new_keys:
            forming.by_key[key] = group
        return True

    def _may_ask(self, job: Job, keys: list[bytes], forming: _Forming, now: MonotonicSeconds) -> bool:
        """Whether this node may ask the peers for these keys of a job now."""
        if not (self._running_keys.isdisjoint(keys) and forming.passed_keys.isdisjoint(keys)):
            return False
        node = self._node
        # The commands of all nodes reserve at this node, so its own table shows which keys are busy.
        if busy := node.reservations.reserved_among(keys):
            node.turns.note_waiting(busy, node.store.node_id)
        elif job.retry_at <= now and node.turns.seconds_until_turn(keys) <= 0:
            return True
        self._awaited_keys.update(keys)
        # Read after the keys are awaited, so that no release in between goes unnoticed.
        seconds = max(node.reservations.seconds_until_free(keys), node.turns.seconds_until_turn(keys))
        self.due_at = min(self.due_at, max(now + seconds, job.retry_at))
        return False
