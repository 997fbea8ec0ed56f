"""A group: the jobs that share one reservation and one commit, and run one after the other on one draft.

Invariants:

- Not a transaction: each job has its own result or error. A job that fails leaves nothing on the draft.
- Deferred, never dropped: a job that can't run in this group, for example because it uses a key that is not reserved,
  leaves nothing on the draft either, and waits for a later group. So do the jobs behind it in its pipeline.
- No overtaking: if a job has found further keys (`found_keys.py`), the later jobs on its keys are deferred, too.
- Own version: a group's writes share one timestamp, and thus one version. After a reply has shown the version of a
  changed key, later jobs on that key are deferred.
- Bounded: the limits below bound the time for which a group holds its keys and its thread, and the size of its commit.
  A group also defers its remaining jobs once the work of its jobs together is slow.
"""

import math
from collections.abc import Callable, Set

from gossip.atomic.found_keys import settle_found_keys
from gossip.atomic.job import Job
from gossip.atomic.messages import fit_one_reservation
from gossip.net.blocking import blocking_allowed
from gossip.net.errors import NeedsThread
from gossip.store.draft import Draft
from gossip.store.entries.work import MAX_SHORT_WORK
from gossip.store.errors import WriteRefused, detached
from gossip.sync.push.wait_setting import WaitSetting

type View = Callable[[Draft, WaitSetting], object]
"""Returns the argument for a command that runs on a draft, given its client's wait setting."""

MAX_GROUP_JOBS, MAX_GROUP_KEYS, MAX_GROUP_KEYS_BYTES = 128, 256, 64 * 1024
"""The most jobs, keys, and bytes of keys in a group. A single job may have more keys."""

MAX_RUN_SECONDS, MAX_USED_BYTES = 0.02, 2 * 2**20
"""A group defers its remaining jobs once it has used this much CPU time, or values of this many bytes. Wall time would
cut the groups of a throttled pod short, which needs large ones most."""

MAX_GROUP_WORK = 3 * MAX_SHORT_WORK // 2
"""A group also defers its remaining jobs after this much work. Estimates take each search for a miss, so at
`MAX_SHORT_WORK`, groups on large collections would be too small to pay for their round trips."""

MAX_SHARED_REFUSALS = 2
"""After this many refusals, a job is reserved with its own keys only, because a vote doesn't say which key is busy."""


class Group:
    """The jobs of one reservation. One thread at a time uses it."""

    def __init__(self, first: Job) -> None:
        self.jobs = [first]
        self.keys = {*first.keys}
        self.needs_majority = first.needs_majority
        self.needs_consent = first.needs_consent
        self.is_slow = first.is_slow
        self.has_script = first.is_script
        self.takes_more_keys = _may_share(first)
        """Whether jobs with other keys than those of the first job may join."""
        self._key_bytes = sum(map(len, first.keys))

    def add(self, job: Job) -> bool:
        """Adds a job if it fits. Returns whether it did."""
        if self.is_slow or job.is_slow or job.needs_majority != self.needs_majority or len(self.jobs) >= MAX_GROUP_JOBS:
            return False
        if new_keys := job.keys - self.keys:
            if not (self._fits(new_keys) and self.takes_more_keys and _may_share(job)):
                return False
            self._add_keys(new_keys)
        self.jobs.append(job)
        self.has_script = self.has_script or job.is_script
        return True

    def extend(self, found_keys: Set[bytes]) -> bool:
        """Adds the keys that `run` has returned, if they fit. Returns whether it did."""
        is_large = not self._fits(found_keys)
        if (is_large and len(self.jobs) > 1) or not fit_one_reservation(self.keys | found_keys):
            return False
        self.is_slow = self.is_slow or is_large
        self._add_keys(found_keys)
        return True

    def has_found_peer_hung(self) -> bool:
        """Whether one of the jobs has found the node's only peer hung."""
        return any(job.has_found_peer_hung for job in self.jobs)

    def _fits(self, new_keys: Set[bytes]) -> bool:
        key_bytes = self._key_bytes + sum(map(len, new_keys))
        return len(self.keys) + len(new_keys) <= MAX_GROUP_KEYS and key_bytes <= MAX_GROUP_KEYS_BYTES

    def _add_keys(self, new_keys: Set[bytes]) -> None:
        self.keys |= new_keys
        self._key_bytes += sum(map(len, new_keys))

    def run(self, draft: Draft, view: View, cpu_seconds: Callable[[], float]) -> set[bytes]:
        """Runs the jobs on the draft, and notes each job's outcome in the job.

        Returns the further keys that jobs have found. Another call, with a new draft, replaces the outcomes.
        """
        self.forget_outcomes()
        ends_at, value_bytes, work = cpu_seconds() + MAX_RUN_SECONDS, 0, 0
        shown: set[bytes] = set()
        wanted: set[bytes] = set()  # the keys of the jobs that have found further ones
        # A command that could keep other jobs waiting raises NeedsThread, and gets a group of its own next time.
        with blocking_allowed(self.is_slow or (self.has_script and len(self.jobs) == 1)):
            for job in self.jobs:
                if (job.previous and not _has_taken_effect(job.previous)) or not wanted.isdisjoint(job.keys):
                    continue
                draft.begin_command(job.seed)
                extensions = job.key_extensions
                job.has_run = _try(job, draft, view) and shown.isdisjoint(draft.used_keys)
                if job.key_extensions > extensions:
                    wanted |= job.keys
                used_bytes = draft.used_bytes()
                job.pipeline_bytes = used_bytes + (job.previous.pipeline_bytes if job.previous else 0)
                if not job.has_run or job.error:
                    draft.undo_command()
                    job.late_deletes = ()
                job.has_written = draft.command_has_written
                if job.has_run and job.shows_version:
                    shown.update(filter(draft.is_changed, draft.used_keys))
                value_bytes += used_bytes
                work += draft.command_work
                # A script that is alone may have written more than the scheduler's thread should store and encode.
                self.is_slow = self.is_slow or (job.is_script and used_bytes >= MAX_USED_BYTES)
                if value_bytes >= MAX_USED_BYTES or work > MAX_GROUP_WORK or cpu_seconds() >= ends_at:
                    break
        return wanted - self.keys

    def forget_outcomes(self) -> None:
        """Marks all jobs as not run, because the draft is dropped."""
        for job in self.jobs:
            job.has_run = job.has_written = job.is_overtaken = False
            job.result = job.error = None
            job.late_deletes = ()


def _may_share(job: Job) -> bool:
    return not job.is_slow and job.refusals < MAX_SHARED_REFUSALS


def _has_taken_effect(job: Job) -> bool:
    """Whether the jobs behind this one in its pipeline would see all its writes."""
    return job.is_done or (job.has_run and not job.late_deletes)


def _try(job: Job, draft: Draft, view: View) -> bool:
    """Calls a job's command, and stores its result or error in the job. Returns False if the job must be deferred."""
    shown_time = draft.shown_time
    try:
        job.result = job.command(draft if job.takes_draft else view(draft, job.wait))
        draft.fit_into_store()
    except NeedsThread:
        job.is_slow = True
        return False
    except WriteRefused as error:
        job.error = detached(error)
    except Exception as error:
        job.error = error
    if job.error and job.is_script:  # it could not start or has exceeded a limit, so more runs would only take long
        return True
    # This also hides an error of the command, which may come from the outdated value of an unreserved key.
    if (draft.other_keys or job.optional_keys) and not settle_found_keys(job, draft):
        job.is_slow = job.is_slow or len(job.keys) > MAX_GROUP_KEYS
        job.has_read_time = draft.shown_time != shown_time
        job.deadline = math.inf  # it has had its keys, so the wait for the larger set gets the whole timeout
        return False
    job.is_overtaken = job.error is None and draft.command_is_overtaken
    return not job.is_overtaken
