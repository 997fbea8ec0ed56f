"""The executor: the one place that decides how a client's command runs, for HTTP, Redis and memcached.

A front end names the command's keys, its `Effect`, and whether its own work is slow. The executor decides:

| effect      | waits for the bootstrap | is atomic                                    | with a fallback |
| ----------- | ----------------------- | -------------------------------------------- | --------------- |
| NONE        | no                      | no                                           |                 |
| OVERWRITE   | no                      | no                                           |                 |
| READ        | yes                     | no                                           |                 |
| IN_PLACE    | yes                     | no                                           |                 |
| INCREMENT   | yes                     | with all or majority, and ATOMIC_COUNTERS=on | yes             |
| CHECKED     | yes                     | with all or majority                         | yes             |
| CONDITIONAL | yes                     | with all or majority                         | if too large    |
| ATOMIC      | yes                     | always                                       | no              |

An atomic command runs on a draft, with its keys reserved at all nodes. It becomes a job, and its client gets a
`Pending`. If the reservation fails, a command with a *fallback* runs on the local replica instead.

A plain command runs on the local replica; from IN_PLACE on, only while no atomic command has reserved its keys. It may
become a job with a fallback, too: if its keys are reserved, or if it follows a job in a pipeline.

A command gets a worker thread if it is slow or has to block (`gossip.net.blocking`). The reply to a write then waits
for the acks that the client's wait setting asks for: a job has them when it is done, and for a plain write the
connection holds the reply back if `needs_acks` says so.

Invariants:

- Decide first: NeedsThread and NotBootstrapped are raised before the command has changed anything.
- Bootstrap first: whether a node is alone is decided after its bootstrap, because it may not know its peers before.
- At most once: a command falls back only if its job has written nothing.
- One path: a node without peers runs CONDITIONAL and ATOMIC commands on a draft, too, and skips only the reservation.
  Its increments and deletes need no draft, because its replica is the only one.
"""

import time
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any, NamedTuple, TypeVar

from gossip import near_limit
from gossip.atomic.errors import AtomicFailed, NoMajority, TooManyKeys, Unconfirmed
from gossip.atomic.job import Job
from gossip.atomic.messages import MAX_KEYS, MAX_KEYS_BYTES, fit_one_reservation
from gossip.keyspace.atomic import FALLBACK_SECONDS, RESERVE_SECONDS, AtomicCommands, NeedsReservation
from gossip.keyspace.effect import ATOMIC, CHECKED, CONDITIONAL, IN_PLACE, INCREMENT, NONE, READ, Effect
from gossip.keyspace.keys import is_valid
from gossip.keyspace.keyspace import MAX_SHORT_WRITES, Keyspace
from gossip.keyspace.pending import Pending
from gossip.keyspace.write_record import WAIT_SECONDS, WriteRecord
from gossip.near_limit import Limit
from gossip.net.blocking import require_worker
from gossip.store.errors import StoreDraining, WriteRefused
from gossip.sync.bootstrap import Bootstrap
from gossip.sync.peers.membership import Membership
from gossip.sync.push.acks import Acks

T = TypeVar("T")

_ONE_WINNER = ("all", "majority")
"""The wait settings with which a conditional write has one winner among all nodes."""


class NotBootstrapped(WriteRefused):
    """A command has waited in vain for the node's bootstrap. The exception's text is the message for the client."""


class Client(NamedTuple):
    """The wait setting and write record of one Redis or memcached connection, or one HTTP request with `wait=`."""

    wait: str
    """The wait setting: how many peers must ack a write before its reply. A number, `majority` or `all`."""
    record: WriteRecord
    on_missing_acks: Callable[[int, int], object]
    """Gets the number of writes that too few peers have acked, and the number of peers that did ack."""
    before_bootstrap_wait: Callable[[], object] = lambda: None
    """Lets the connection send the replies to earlier commands first. May block."""


class Traits(NamedTuple):
    """The properties of a command that matter only if it becomes a job. `Job` describes them."""

    is_script: bool = False
    shows_version: bool = False


PLAIN, SCRIPT, SHOWS_VERSION = Traits(), Traits(is_script=True), Traits(shows_version=True)


class Executor:
    """Runs commands. The node's own executor is thread-safe, and serves the clients that never wait for acks.

    An executor from `for_client` belongs to that client.
    """

    def __init__(
        self,
        keyspace: Keyspace,
        atomic: AtomicCommands,
        bootstrap: Bootstrap,
        peers: Membership,
        atomic_counters: bool = True,
        client: Client | None = None,
    ) -> None:
        """`atomic_counters` is the setting ATOMIC_COUNTERS."""
        self._keyspace = keyspace
        self._long_transactions = keyspace.long_transactions
        self._atomic = atomic
        self._bootstrap = bootstrap
        self._peers = peers
        self._atomic_counters = atomic_counters
        self._client = client
        self._wait = client.wait if client else "0"
        self._least_atomic = ATOMIC if self._wait not in _ONE_WINNER else INCREMENT if atomic_counters else CHECKED
        """The lowest effect with which this client's commands are atomic."""

    def for_client(self, client: Client) -> "Executor":
        """Returns an executor that records one client's writes, and follows its wait setting."""
        keyspace = self._keyspace.recording(client.record)
        return Executor(keyspace, self._atomic, self._bootstrap, self._peers, self._atomic_counters, client)

    def close(self) -> None:
        """Drops the reference to the client's connection, a cycle that would never be collected after `gc.freeze`."""
        self._client = None

    # Running a command

    def admit(self, effect: Effect, is_slow: bool = False) -> Keyspace:
        """Returns the local replica once a command may use it. Raises NeedsThread or NotBootstrapped.

        Up to READ, this is all that `run` does, so such a command may use the result directly. Any other command may
        only read it, to find out its own keys, effect or size.
        """
        if not self._bootstrap.serves_reads and effect >= READ:
            self._await_bootstrap()
        if is_slow or (self._long_transactions and effect is not NONE):
            require_worker()
        return self._keyspace

    def run(
        self,
        command: Callable[[Keyspace], T],
        keys: Collection[bytes],
        effect: Effect,
        is_slow: bool = False,
        traits: Traits = PLAIN,
    ) -> T | Pending[T]:
        """Returns the result of `command`, which gets the local replica or a draft; or a job to `submit`.

        `is_slow` says that the command may take more than about a millisecond. On a draft, `command` may be called
        several times and on another thread, so it must change nothing else. Raises NeedsThread or WriteRefused.
        """
        keyspace, atomic = self.admit(effect, is_slow), self._atomic
        if effect < IN_PLACE:
            return command(keyspace)
        is_atomic = effect >= self._least_atomic
        if is_atomic and effect is not ATOMIC and not fit_one_reservation(keys):
            require_worker()
            if not atomic.is_alone:
                atomic.note_fallback(TooManyKeys)
            is_atomic, is_slow = False, True
        elif is_atomic and effect < CONDITIONAL and self._wait == "majority" and atomic.still_lacks_majority():
            atomic.note_fallback(NoMajority)  # at once, or the waits of a pipeline would add up
            is_atomic = False
        # On a node without peers, a command is isolated by keeping all other clients out.
        if not is_atomic or (effect < CONDITIONAL and atomic.is_alone):
            return self._run_in_place(command, keys, effect, is_slow, traits)
        if atomic.is_alone and not (is_slow or traits.is_script):
            try:
                return atomic.run_alone(keys, command, on_written=keyspace.record_write)
            except NeedsReservation:
                pass
        return self._new_job(command, keys, effect, is_slow, traits, previous=None)

    def run_behind(
        self,
        previous: Pending[Any],
        command: Callable[[Keyspace], T],
        keys: Collection[bytes],
        effect: Effect,
        traits: Traits = PLAIN,
    ) -> Pending[T]:
        """Returns a job for a short command of any effect, which runs after the client's job `previous`."""
        return self._new_job(command, keys, effect, False, traits, previous.job)

    def is_atomic(self, effect: Effect) -> bool:
        """Whether the client's commands with this effect reserve their keys."""
        return effect >= self._least_atomic

    def atomic_if_possible(self, effect: Effect) -> Effect:
        """Returns CHECKED in place of a lower effect, unless the command would not be atomic, or would wait longer."""
        is_possible = self.is_atomic(CHECKED) and self._bootstrap.serves_reads and not self._atomic.is_alone
        return max(effect, CHECKED) if is_possible else effect

    def effect_of_write(self, effect: Effect, key_count: int) -> Effect:
        """Returns the effect for a command or transaction that writes, and uses this many keys.

        Plain writes are merged key by key, so two of them on the same keys could each win some. Many keys stay plain,
        because that is much faster for bulk loads.
        """
        return self.atomic_if_possible(effect) if 1 < key_count <= MAX_SHORT_WRITES else effect

    def read_delay_reason(self) -> str | None:
        """Returns why `admit` would make a read wait now, or None. For streams, which poll instead of blocking."""
        return self._bootstrap.read_delay_reason()

    def _await_bootstrap(self) -> None:
        require_worker()
        if self._client:
            self._client.before_bootstrap_wait()
        if reason := self._bootstrap.wait():
            raise NotBootstrapped(f"{reason}; try again later")

    def _run_in_place(
        self, command: Callable[[Keyspace], T], keys: Collection[bytes], effect: Effect, is_slow: bool, traits: Traits
    ) -> T | Pending[T]:
        """Makes a change while its keys are not reserved, because the atomic command that has them could undo it."""
        atomic, change = self._atomic, partial(command, self._keyspace)
        if is_slow:
            # A slow change can't hold the mutex, which votes need. So it may still meet a reservation that comes later.
            atomic.wait_until_unreserved(keys)
            with atomic.despite_reservations(keys):
                return change()
        with atomic.mutex:
            if not atomic.is_reserved(keys):
                return change()
        # A hot key is hardly ever free, so the change queues as a job. Local increments and clients with a numeric wait
        # setting block instead, because their reservations would turn the other nodes' changes into jobs, too.
        if self._wait in _ONE_WINNER and (effect is not INCREMENT or self._atomic_counters):
            return self._new_job(command, keys, effect, is_slow, traits, previous=None)
        require_worker()
        return atomic.run_when_unreserved(keys, change)

    # Jobs

    def _new_job(
        self,
        command: Callable[[Keyspace], T],
        keys: Collection[bytes],
        effect: Effect,
        is_slow: bool,
        traits: Traits,
        previous: Job | None,
    ) -> Pending[T]:
        is_atomic = effect >= self._least_atomic
        has_fallback = not is_atomic or effect < CONDITIONAL
        job = Job(
            keys={*filter(is_valid, keys)},
            command=command,
            needs_majority=self._wait == "majority",
            timeout_seconds=FALLBACK_SECONDS if has_fallback else RESERVE_SECONDS,
            is_slow=is_slow,
            is_script=traits.is_script,
            shows_version=traits.shows_version,
            previous=previous,
        )
        return Pending(job, partial(self._resolve, effect, has_fallback), is_atomic)

    def submit(self, commands: Sequence[Pending[Any]], on_done: Callable[[], object] | None = None) -> None:
        """Starts the client's new jobs, and returns at once. `on_done` is called for each, on another thread."""
        for pending in commands:
            pending.job.on_done = on_done
        self._atomic.scheduler.submit([pending.job for pending in commands])

    def dismiss(self, pending: Pending[Any]) -> None:
        """Notes that the client has taken a job's result, or has gone, so that the jobs behind it may run."""
        self._atomic.scheduler.on_answered(pending.job)

    def _resolve(self, effect: Effect, has_fallback: bool, pending: Pending[Any]) -> object:
        """Returns the result of a job that is done, or of its fallback. Raises NeedsThread or the command's error."""
        job = pending.job
        if job.is_slow:
            require_worker()
        may_fall_back = has_fallback or (effect is CONDITIONAL and isinstance(job.error, TooManyKeys))
        if may_fall_back and not job.has_run and isinstance(job.error, (AtomicFailed, StoreDraining)):
            keyspace = self.admit(effect, is_slow=True)
            if pending.is_atomic and isinstance(job.error, AtomicFailed):
                self._atomic.note_fallback(type(job.error))
            with self._atomic.despite_reservations(job.keys):
                return job.command(keyspace)
        if effect is ATOMIC and job.is_slow:  # only these commands fail for too many keys
            required = job.keys - job.optional_keys
            near_limit.note(Limit.ATOMIC_KEYS, len(required), MAX_KEYS)
            near_limit.note(Limit.ATOMIC_KEYS, sum(map(len, required)), MAX_KEYS_BYTES)
        if pending.is_atomic:
            self._atomic.count(job, time.monotonic() - pending.started)
        if job.has_written and job.acks.peers < self._peers.size():
            self._keyspace.note_unacked([*job.keys, *job.late_deletes])
        if not (job.is_confirmed or has_fallback):
            raise Unconfirmed
        if job.error:
            error, job.error = job.error, None
            try:
                raise error
            finally:
                del error  # its traceback refers to this frame, a reference cycle
        return job.result

    # Acks

    def acks_of(self, pending: Pending[Any]) -> Acks | None:
        """Returns the acks of a job that is done; None if the command has not run on a draft, as with a fallback."""
        job = pending.job
        if not job.has_run:
            return None
        if pending.is_atomic or self._wait in _ONE_WINNER or not job.has_written:
            return job.acks
        return job.acks._replace(is_enough=job.acks.peers >= int(self._wait))

    def needs_acks(self, is_answered: bool = True) -> bool:
        """Whether the reply to the plain write that the client has just made must wait for acks.

        If not, the write is pushed in the background. `is_answered` is False if the client reads no reply.
        """
        assert self._client, "only a client's own executor records writes"
        if self._wait in _ONE_WINNER and self._peers.is_alone():
            self._client.record.mark_acked()
            return False
        if self._wait == "0" or not is_answered:
            self._client.record.mark_unacked()
            return False
        return True

    @property
    def fails_without_acks(self) -> bool:
        """Whether a plain write with too few acks is an error. If not, clients keep working while a pod is down."""
        return self._wait == "majority"

    def report_acks(self, acks: Acks, writes: int = 1) -> None:
        """Takes the outcome of a wait for the acks of so many of the client's writes, and reports missing acks."""
        if writes and self._client and not acks.is_enough:
            self._client.on_missing_acks(writes, acks.peers)

    def await_acks_of_flush(self) -> None:
        """Blocks until all peers have acked the flush that the client has just made, if its writes don't wait anyway.

        Otherwise the client's next read at another pod could return a flushed value.
        """
        if self._client and self._wait == "0":
            self._client.record.replicate("all", WAIT_SECONDS)
