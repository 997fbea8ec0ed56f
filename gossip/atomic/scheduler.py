"""Group commit for atomic commands: starts groups of the waiting jobs, and drives their coordinators.

The replicator's thread calls `step`, so a job needs no thread while it waits for its keys or for the peers. Invariants:

- Batching: jobs gather into groups by the rule of `gossip.sync.push.gathering`.
- Non-blocking: a step of a coordinator that may block or take long runs on a thread of its own. So does a script
  or a slow command, whose coordinator meanwhile goes on to renew the lease.
- At most once: a job is queued again only if its group has stored nothing of it.
- Always an outcome: each submitted job ends with a result or an error.
"""

import math
import random
from collections import deque
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import batched, chain
from typing import Any

from gossip.atomic.coordinator import (
    MAX_BACKOFF_SECONDS,
    MIN_BACKOFF_SECONDS,
    Ask,
    Claim,
    Commit,
    Coordinator,
    Execute,
    KeysRefused,
    LocalNode,
    Replies,
    Sleep,
    Steps,
)
from gossip.atomic.errors import EntriesRefused, KeysBusy, NoMajority, OutOfTime
from gossip.atomic.execution import Execution
from gossip.atomic.folding import Folder
from gossip.atomic.group import MAX_SHARED_REFUSALS, Group, View
from gossip.atomic.job import Job
from gossip.atomic.job_queue import JobQueue
from gossip.atomic.late_deletes import MAX_BATCH_KEYS, LateDeletes
from gossip.atomic.log_sweep import LogSweeper
from gossip.atomic.participant import Participant
from gossip.atomic.pings import Pings, only_peer_hangs
from gossip.atomic.reservations import Reservations
from gossip.atomic.round_trip import RoundTrip, Send
from gossip.atomic.turns import Turns
from gossip.clock import MonotonicSeconds
from gossip.store.draft import Draft
from gossip.store.errors import StoreDraining, StoreFull, WriteRefused, detached
from gossip.store.store import Store
from gossip.sync.peers.membership import Membership
from gossip.sync.push.acks import Acks
from gossip.sync.push.gathering import Gathering
from gossip.sync.push.renewals import Renewals
from gossip.sync.round.protocol import PeerProtocol

MIN_ATTEMPT_SECONDS = 0.5
"""Seconds that a group has at least to reserve its keys, even if a job's deadline is earlier. Otherwise, under
overload, the oldest job would end each attempt, and none would succeed."""

type _Progress = RoundTrip | Sleep | Execute | Claim | Commit | Exception
"""The next action of a coordinator, or the way in which it has ended."""


@dataclass(frozen=True, kw_only=True)
class Environment:
    """The clocks, threads, links and locks that atomic commands use, which a simulation replaces."""

    now: Callable[[], MonotonicSeconds]
    rng: random.Random
    send: Send
    """Sends pushes. Called from `Scheduler.step` or an ack callback. Ack callbacks must run on the scheduler's thread,
    and be followed by a step."""
    wake: Callable[[], object]
    """Makes the scheduler's thread call `Scheduler.step` soon. Thread-safe."""
    start_thread: Callable[[Callable[[], None]], object]
    """Calls a function on another thread."""
    mutex: AbstractContextManager[object]
    consents: Callable[[Collection[bytes], int], bool]
    """`Participant` explains `mutex` and `consents`."""
    isolate: Callable[[Collection[bytes]], AbstractContextManager[object]]
    keys_are_locked: Callable[[], bool]
    """Whether `LocalNode.isolate` may block now."""
    cpu_seconds: Callable[[], float]
    """Returns the CPU time of the calling thread."""
    view: View
    on_group: Callable[[], object]
    """Is called for each group that starts."""


@dataclass(slots=True, eq=False)
class _Running:
    """A group whose coordinator has started, and the event that the coordinator waits for."""

    group: Group
    steps: Steps[Commit]
    round_trip: RoundTrip | None = None
    execution: Execution[Any] | None = None
    """The latest execution that was started on another thread."""
    awaits_execution: bool = False
    sent_at: MonotonicSeconds = 0.0
    resume_at: MonotonicSeconds = math.inf
    """When the coordinator's wait ends at the latest; infinite while the coordinator works."""

    @property
    def has_executed(self) -> bool:
        """Whether the coordinator waits for an execution that is done."""
        return self.awaits_execution and self.execution is not None and self.execution.is_done


class Scheduler:
    """Runs the atomic commands of this node's clients. Only one thread calls `step`; other methods are thread-safe."""

    def __init__(
        self,
        store: Store,
        peers: Membership,
        protocol: PeerProtocol,
        renewals: Renewals,
        environment: Environment,
    ) -> None:
        """Assembles the parts of this package."""
        now, rng = environment.now, environment.rng
        reservations, turns = Reservations(now, lambda: peers.view().silent_node_ids), Turns(store.node_id, now)
        participant = Participant(
            store,
            reservations,
            turns,
            protocol,
            renewals,
            environment.mutex,
            self.on_release,
            self.check_holders,
            environment.consents,
        )
        self.node = node = LocalNode(store, peers, reservations, turns, participant, environment.isolate, now, rng)
        self.folder = Folder(store, peers, self.submit, now, rng)
        self.log_sweeper = LogSweeper(store, participant.misses_peer, self.submit, rng)
        self._protocol = protocol
        self._renewals = renewals
        self._environment = environment
        self._submitted: deque[Job] = deque()
        self._queue = JobQueue(node, self._fail)
        self._running: dict[_Running, None] = {}
        self._from_threads: deque[tuple[_Running, _Progress]] = deque()
        """The progress that coordinators have made on other threads."""
        self._deleted_locally: deque[Job] = deque()
        """The jobs whose late deletes have fallen back to the local replica on other threads."""
        self._done: deque[Job] = deque()
        """The jobs that the current step has finished. Their clients are woken together at its end."""
        self._gathering = Gathering()
        self._pings = Pings(node, protocol, environment.send, self._on_failed_request)
        self._has_changed = False
        """Whether groups must be formed again, because a job has arrived, or a group has ended while jobs wait."""
        self._is_urgent = False
        """Whether to form groups without gathering, because a job would otherwise miss its turn."""

    def submit(self, jobs: Collection[Job]) -> None:
        """Queues jobs, and returns at once."""
        for job in jobs:
            self._renewals.hurry_long(job.keys)  # or each vote would have the whole value
        self._submitted.extend(jobs)
        if not (self._has_changed and self._gathering.wants_more(self._waiting)):
            self._environment.wake()

    def on_answered(self, job: Job) -> None:
        """Notes that a job's client has taken its outcome, or has gone."""
        job.is_answered = True
        if job.is_done:
            job.error = None  # its context may refer to the job, a reference cycle
        if job.waits_for_client:
            self._wake_urgently()

    def withdraw(self, job: Job) -> None:
        """Makes a job fail instead of waiting for its keys any longer. An attempt that is under way goes on."""
        job.is_withdrawn = True
        self._wake_urgently()

    def on_release(self, keys: Collection[bytes]) -> None:
        """Notes that a reservation of these keys has ended at this node."""
        if self._queue.awaits(keys):
            self._wake_urgently()

    def check_holders(self) -> None:
        """Pings the nodes that have held keys here for a while, because a command waits for a reservation."""
        if not self.node.reservations.is_empty:
            self._pings.should_ping_holders = True
            self._environment.wake()

    @property
    def _waiting(self) -> int:
        return len(self._submitted) + len(self._queue.jobs)

    def _wake_urgently(self) -> None:
        self._is_urgent = True
        self._environment.wake()

    def step(self, now: MonotonicSeconds) -> MonotonicSeconds:
        """Resumes the groups that can go on, and starts new ones. Returns when to call this again at the latest."""
        queue = self._queue
        if not (
            self._submitted or self._running or queue.jobs or self._deleted_locally or self._pings.should_ping_holders
        ):
            return math.inf
        while self._from_threads:
            self._proceed(*self._from_threads.popleft())
        while self._deleted_locally:
            self._finish_late(self._deleted_locally.popleft())
        for running in [*self._running]:
            round_trip = running.round_trip
            if round_trip and round_trip.is_answered:
                self.node.turns.note_round_trip(now - running.sent_at)
                if None in (replies := round_trip.replies()).values():
                    self._on_failed_request(now - running.sent_at)
                self._resume(running, replies)
            elif now >= running.resume_at or running.has_executed:
                self._resume(running, round_trip.replies() if round_trip else {})
        self._start_groups(now)
        self._wake_clients()
        # A job that a peer keeps refusing is in the queue only for moments.
        has_waiting_jobs = bool(queue.jobs) or any(running.group.jobs[0].refusals for running in self._running)
        ping_at = self._pings.step(now, has_waiting_jobs)
        due_at = min([queue.due_at, ping_at, *[running.resume_at for running in self._running]])
        if self._submitted or self._has_changed:
            return min(due_at, max(now, self._gathering.due_at(self._waiting)))
        return due_at

    def _on_failed_request(self, seconds: float) -> None:
        """Handles a request or a ping that has failed after `seconds`."""
        if only_peer_hangs(self.node.peers, seconds):
            for job in chain(self._queue.jobs, *(running.group.jobs for running in self._running)):
                job.has_found_peer_hung = True
        if self._queue.jobs:  # the silent peer's leases end early
            self._wake_urgently()

    # Starting

    def _start_groups(self, now: MonotonicSeconds) -> None:
        queue = self._queue
        while self._submitted:
            queue.add(self._submitted.popleft())
            self._has_changed = True
        is_gathering = now < self._gathering.due_at(self._waiting)
        if not (self._is_urgent or now >= queue.due_at or (self._has_changed and not is_gathering)):
            return
        self._has_changed = self._is_urgent = False
        for group in queue.take_groups(now):
            self._start(group, now)

    def _start(self, group: Group, now: MonotonicSeconds) -> None:
        node = self.node
        deadline = max(min([job.deadline for job in group.jobs]), now + MIN_ATTEMPT_SECONDS)
        is_contended = node.turns.is_contended(group.keys)
        run = partial(self._run, group)
        keys = sorted(group.keys)
        coordinator = Coordinator(
            node,
            keys,
            run,
            group.needs_majority,
            deadline,
            is_contended,
            group.needs_consent,
            group.has_found_peer_hung,
        )
        running = _Running(group, coordinator.run())
        self._running[running] = None
        if not group.is_slow:
            self._gathering.on_start(group, now)
        self._environment.on_group()
        self._resume(running, None)

    def _run(self, group: Group, draft: Draft) -> set[bytes]:
        return group.run(draft, self._environment.view, self._environment.cpu_seconds)

    # Driving a coordinator

    def _resume(self, running: _Running, replies: Replies | None) -> None:
        """Passes the result of its last action to a coordinator, or None to start it, and begins its next action."""
        running.round_trip, running.awaits_execution, running.resume_at = None, False, math.inf
        if running.group.is_slow or self._environment.keys_are_locked():
            self._environment.start_thread(partial(self._advance_on_thread, running, replies))
        else:
            self._proceed(running, self._advance(running, replies))

    def _advance_on_thread(self, running: _Running, replies: Replies | None) -> None:
        self._from_threads.append((running, self._advance(running, replies)))
        self._environment.wake()

    def _advance(self, running: _Running, replies: Replies | None) -> _Progress:
        try:
            action = next(running.steps) if replies is None else running.steps.send(replies)
            return RoundTrip(action, self._protocol) if isinstance(action, Ask) else action
        except StopIteration as stop:
            commit: Commit = stop.value
            return commit
        except (KeysRefused, WriteRefused) as error:
            return detached(error)
        except Exception as error:
            return error

    def _proceed(self, running: _Running, progress: _Progress) -> None:
        if isinstance(progress, RoundTrip):
            progress.start(self._environment.send)
            running.round_trip, running.sent_at, running.resume_at = progress, self.node.now(), progress.deadline
            if progress.is_answered:
                self._resume(running, progress.replies())
        elif isinstance(progress, Execute):
            self._execute(running, *progress)
        elif isinstance(progress, Claim):
            progress.is_granted = self._queue.extend_group(running.group, progress.keys)
            self._resume(running, {})
        elif isinstance(progress, Sleep):
            running.resume_at = self.node.now() + progress.seconds
        else:
            self._end(running, progress)

    def _execute(self, running: _Running, execution: Execution[Any], seconds: float) -> None:
        if execution is not running.execution:
            if execution.is_slow or running.group.is_slow or running.group.has_script:
                running.execution, execution.on_done = execution, self._environment.wake
                self._environment.start_thread(execution)
            else:
                execution()
        if execution.is_done:
            self._resume(running, {})
        else:
            running.awaits_execution, running.resume_at = True, self.node.now() + seconds

    # Ending

    def _end(self, running: _Running, outcome: Commit | Exception) -> None:
        group = running.group
        if isinstance(outcome, Commit):
            self._on_commit(group, outcome)
        else:
            self._on_failure(group, outcome)
        del self._running[running]
        self._gathering.on_end(group, len(group.jobs) + self._waiting, self.node.now())
        self._queue.end_group(group, unfinished=[job for job in group.jobs if not (job.has_run or job.is_done)])
        self._has_changed = bool(self._queue.jobs)
        # On a contended key, this node's place in the line has changed.
        self._is_urgent = self._is_urgent or self.node.turns.is_contended(group.keys)

    def _on_commit(self, group: Group, commit: Commit) -> None:
        for job in group.jobs:
            job.skipped_peers = commit.skipped_peers if job.has_run else ()
            is_enough = True
            if job.has_written:
                job.is_confirmed = commit.is_confirmed
                is_enough = commit.is_confirmed and job.wait.is_enough(commit.acked_by, commit.roster)
            job.acks = Acks(len(commit.acked_by), is_enough)
            if job.late_deletes:
                self._submit_batch(LateDeletes(job))
            elif job.has_run:
                self._finish(job)
            elif not job.is_overtaken:
                job.deadline = math.inf  # the job has had its keys, so its time must not run out behind other jobs

    def _on_failure(self, group: Group, error: Exception) -> None:
        """Decides for each job of a group that has stored nothing whether the job fails, or waits for another group."""
        node = self.node
        group.forget_outcomes()
        if isinstance(error, KeysRefused):
            node.turns.note_waiting(group.keys, node.store.node_id)
            share = node.rng.random()
            for job in group.jobs:
                longest = min(MIN_BACKOFF_SECONDS * 2 ** min(job.refusals, 10), MAX_BACKOFF_SECONDS)
                job.retry_at = node.now() + share * longest
                job.failure, job.refusals = KeysBusy, job.refusals + 1
        elif isinstance(error, (KeysBusy, NoMajority, OutOfTime)):
            for job in group.jobs:
                job.failure = type(error)
        elif isinstance(error, EntriesRefused):
            # Any key may be the cause, so each job tries again with its own keys.
            for job in group.jobs:
                job.failure, job.refusals = EntriesRefused, MAX_SHARED_REFUSALS
            if group.jobs[0].keys == group.keys:
                self._fail(group.jobs[0], EntriesRefused())
        # After StoreFull or StoreDraining, the next attempt gives each job its own error.
        elif not isinstance(error, (StoreFull, StoreDraining)):
            for job in group.jobs:
                self._fail(job, error)

    def _fail(self, job: Job, error: Exception) -> None:
        job.error = error
        self._finish(job)

    def _finish(self, job: Job) -> None:
        job.previous, job.is_done = None, True
        if job.is_answered:
            job.error = None
        self._done.append(job)

    def _wake_clients(self) -> None:
        while self._done:  # a batch's callback may finish a further job
            job = self._done.popleft()
            if on_done := job.on_done:
                job.on_done = None  # refers to the client's connection, which refers to the job
                on_done()

    # Late deletes

    def _submit_batch(self, deletes: LateDeletes) -> None:
        batch = deletes.next_batch()
        batch.on_done = partial(self._on_batch_done, deletes, batch)
        self._submitted.append(batch)
        self._is_urgent = True

    def _on_batch_done(self, deletes: LateDeletes, batch: Job) -> None:
        if not deletes.note_outcome(batch):
            self._environment.start_thread(partial(self._delete_locally, deletes))
        elif deletes.remaining:
            self._submit_batch(deletes)
        else:
            self._finish_late(deletes.job)

    def _delete_locally(self, deletes: LateDeletes) -> None:
        """Makes the remaining deletes as plain writes, as DEL does if it can't reserve its keys. Blocks."""
        try:
            with suppress(WriteRefused):  # the node is stopping, and the job is unconfirmed already
                for keys in batched(deletes.remaining, MAX_BATCH_KEYS):
                    with self.node.isolate(keys):
                        self.node.store.delete(keys)
        finally:
            self._deleted_locally.append(deletes.job)
            self._environment.wake()

    def _finish_late(self, job: Job) -> None:
        self._finish(job)
        self._has_changed = bool(self._queue.jobs)  # the job's pipeline may go on
