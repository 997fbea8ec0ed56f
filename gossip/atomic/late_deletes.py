"""Makes a job's late deletes (`found_keys.py`) after its commit, in batches that are jobs of their own.

Invariants:

- Before the reply: the job is done only after its last batch, so its pipeline and its messages wait for the deletes.
- Independent of the client: the batches go on if the client has gone. The commit may have removed the only list of
  their keys, so a second call of the script could not make up for them.
- Bounded: a key is tried at most twice, however often plain writes overtake its delete.
"""

from functools import partial

from gossip.atomic.job import Job
from gossip.atomic.messages import keys_that_fit
from gossip.store.draft import Draft
from gossip.sync.push.acks import Acks

MAX_BATCH_KEYS = 1000
"""The most keys in a batch. This bounds the time for which its reservation and its commit delay other clients."""


class LateDeletes:
    """The late deletes of one job that are still to be made. One thread at a time uses it."""

    def __init__(self, job: Job) -> None:
        self.job = job
        self.remaining = [*job.late_deletes]
        self._retried: set[bytes] = set()

    def next_batch(self) -> Job:
        """Takes the next keys out of `remaining`, and returns the job that deletes them."""
        keys = keys_that_fit(self.remaining[:MAX_BATCH_KEYS])
        del self.remaining[: len(keys)]
        return Job(
            keys=keys,
            command=partial(_delete, keys),
            takes_draft=True,
            wait=self.job.wait,
            timeout_seconds=self.job.timeout_seconds,
            is_slow=True,
        )

    def note_outcome(self, batch: Job) -> bool:
        """Adds the outcome of a batch that is done to the job's own.

        Returns False if the batch has failed. Its keys are then in `remaining` again, and the job is unconfirmed.
        """
        job = self.job
        if not isinstance(batch.result, set) or batch.error:
            self.remaining += batch.keys
            job.is_confirmed = False
            return False
        job.has_written = job.has_written or batch.has_written
        job.is_confirmed = job.is_confirmed and batch.is_confirmed
        job.acks = Acks(min(job.acks.peers, batch.acks.peers), job.acks.is_enough and batch.acks.is_enough)
        # The second ballot is above each write that the first batch has seen. A write that overtakes it, too, has
        # begun after the job's commit, and may stay.
        overtaken = batch.result - self._retried
        self._retried |= overtaken
        self.remaining += overtaken
        return True


def _delete(keys: set[bytes], draft: Draft) -> set[bytes]:
    """Deletes the keys, except those that a plain write has overtaken. Returns these."""
    overtaken = {*filter(draft.is_overtaken, keys)}
    for key in keys - overtaken:
        draft.delete(key)
    return overtaken
