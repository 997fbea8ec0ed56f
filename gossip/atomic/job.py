"""A job: one client's atomic command, as the client's thread hands it to the scheduler and gets it back."""

import math
import random
from collections.abc import Callable, Collection, Set
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from gossip.atomic.errors import AtomicFailed, KeysBusy
from gossip.clock import MonotonicSeconds
from gossip.parsing.address import Address
from gossip.sync.push.acks import Acks
from gossip.sync.push.wait_setting import MAJORITY, WaitSetting

MAX_UNANSWERED_BYTES = 2 * 2**20
"""Once a pipeline's jobs have used values of this many bytes, its next jobs wait until the client has the replies."""


@dataclass(eq=False, slots=True, kw_only=True)
class Job:
    """One atomic command. While it is submitted, its client changes only `on_done` and the last two fields."""

    keys: set[bytes]
    """The keys to reserve. The scheduler adds each further key that the command turns out to use."""
    command: Callable[[Any], object]
    """Gets a view of a draft. It may be called several times, so it must change nothing else."""
    takes_draft: bool = False
    """Whether the command gets the draft itself instead of a view."""
    wait: WaitSetting
    needs_consent: bool = False
    """Whether each node must consent, as for a fold (`folding.py`). Such a job must be slow, so that it runs alone."""
    timeout_seconds: float
    """Seconds for which the job may wait for its keys."""
    is_slow: bool = False
    """Whether the command may take more than about a millisecond. It then gets a group and a thread of its own."""
    is_script: bool = False
    """Whether the command runs a client's code, which must not run on the scheduler's thread."""
    shows_version: bool = False
    """Whether the reply may have the version of a value: an ETag or a CAS ID."""
    seed: int = field(default_factory=partial(random.getrandbits, 64))
    """The seed for the command's random choices. They repeat in each run, so that they lead to the same keys."""
    previous: Job | None = None
    """The job before this one in the client's pipeline, which must take effect first."""
    on_done: Callable[[], object] | None = None
    """Is called on the scheduler's thread when the job is done, and must not block."""

    # The state of the job while it waits

    arrival: int = 0
    """The job's place in the order in which jobs have entered the queue."""
    deadline: MonotonicSeconds = math.inf
    """The deadline for the reservation, counted from when the job joins a group or `previous` stops blocking it."""
    failure: type[AtomicFailed] = KeysBusy
    """The error that the job gets at its deadline."""
    refusals: int = 0
    """How often a participant has refused the keys of the job's group."""
    retry_at: MonotonicSeconds = 0.0
    """When the backoff after the latest refusal ends."""
    has_found_peer_hung: bool = False
    """Whether the node's only peer has timed out since the job arrived. With `all`, the job then goes on alone, because
    a second wait for that peer would exceed the client's timeout."""
    key_extensions: int = 0
    """How often the command has used keys that were not reserved."""
    has_read_time: bool = False
    """Whether the latest run that used unreserved keys has asked for the time, which may be the cause."""
    optional_keys: Set[bytes] = frozenset()
    """The subset of `keys` that the command did not declare, and has only deleted (`found_keys.py`)."""

    # The outcome

    is_done: bool = False
    result: object = None
    error: Exception | None = None
    """The command's own exception, or the reason why it has not run. The job has written nothing then."""
    has_run: bool = False
    """Whether `result` or `error` comes from the command itself."""
    is_overtaken: bool = False
    """Whether the latest run was dropped, because a plain write with a later timestamp would have won over it."""
    late_deletes: Collection[bytes] = ()
    """The keys that the command has deleted without a reservation. Their deletes follow its commit."""
    has_written: bool = False
    is_confirmed: bool = True
    """False if the job's writes were sent after their reservation had ended, or reached no required majority; or if
    its late deletes could not reserve their keys."""
    acks: Acks = Acks(0, is_enough=True)  # noqa: RUF009 - immutable
    """The peers' acks of the job's writes."""
    skipped_peers: Collection[Address] = ()
    """The peers that may be running, but had not reserved the keys when the job ran."""
    pipeline_bytes: int = 0
    """Bytes of the values that this job and the jobs before it in the pipeline have used."""
    is_answered: bool = False
    """Whether the client has taken the outcome, or has gone. Only the client's thread sets this."""
    is_withdrawn: bool = False
    """Whether the client has given up waiting, so that the job must neither begin an attempt nor fall back."""

    @property
    def needs_majority(self) -> bool:
        """Whether the job fails if only a minority reserves its keys."""
        return self.wait is MAJORITY

    @property
    def waits_for_client(self) -> bool:
        """Whether the pipeline's next job must wait until this job `is_answered`.

        A failed job may still fall back, and must do so before the next job runs. Large replies must not pile up.
        """
        return not self.has_run or self.is_slow or self.pipeline_bytes > MAX_UNANSWERED_BYTES

    @property
    def is_settled(self) -> bool:
        """Whether the pipeline's next job may run."""
        return self.is_done and (self.is_answered or not self.waits_for_client)
