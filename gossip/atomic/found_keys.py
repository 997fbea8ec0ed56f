"""Decides what follows when a command, usually a script, uses keys that it has not declared.

The command's run is dropped, and it runs again with these *found* keys reserved. Its group first tries to *extend* its
reservation to them, so that no other command changes the values from which they were found, such as a counter of IDs.

The runs never end if a command finds more keys than fit into a reservation, or new ones each time, as when it clears a
cache that others fill. So a found key that the command only deletes is *optional*: it is reserved if possible, and
otherwise becomes a *late delete* (`late_deletes.py`). All other keys are *required*.

Invariant: a run takes effect only if all its required keys were reserved.
"""

from gossip.atomic.job import Job
from gossip.atomic.messages import keys_that_fit
from gossip.store.draft import Draft

MAX_RERUNS_FOR_DELETES = 2
"""A command that has run again this often gets no further run just to reserve optional keys."""


def settle_found_keys(job: Job, draft: Draft) -> bool:
    """Returns whether the job's run on the draft may take effect, and then moves its late deletes off the draft.

    Otherwise sets the job's keys for its next run.
    """
    only_deleted = draft.only_deleted_keys
    required = (job.keys - job.optional_keys).union(key for key in draft.used_keys if key not in only_deleted)
    optional = [key for key in only_deleted if key not in required]
    # A delete that a plain write has overtaken would have no effect, just like one without a reservation.
    missed = [key for key in draft.other_keys if key in only_deleted]
    missed += [key for key in optional if key in job.optional_keys and draft.is_overtaken(key)]
    lacks_required = any(key not in only_deleted for key in draft.other_keys)
    if not (lacks_required or missed):
        return True
    fitting = keys_that_fit(optional, beside=required)
    # If some optional keys don't fit anyway, one run with a full reservation is as good as another.
    can_improve = len(fitting) == len(optional) or bool(fitting and not job.optional_keys)
    if lacks_required or (can_improve and job.key_extensions < MAX_RERUNS_FOR_DELETES):
        job.keys, job.optional_keys = required | fitting, fitting
        job.key_extensions += 1
        return False
    job.late_deletes = missed
    draft.undo_keys(missed)
    return True
