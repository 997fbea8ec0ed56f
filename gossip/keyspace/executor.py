"""The executor: the one place that decides how a client's command runs, for HTTP, Redis and memcached.

A front end names the command's keys, its `Effect`, and whether its own work is slow. The executor decides:

| effect      | waits for the bootstrap | then runs                                                          |
| ----------- | ----------------------- | ------------------------------------------------------------------ |
| NONE        | no                      | at once                                                            |
| OVERWRITE   | no                      | on the local replica                                               |
| READ        | yes                     | on the local replica                                               |
| IN_PLACE    | yes                     | on the local replica, once no atomic command has reserved its keys |
| CONDITIONAL | yes                     | as ATOMIC if the client waits for all or a majority, else IN_PLACE |
| ATOMIC      | yes                     | on a draft, with its keys reserved at all nodes                    |

A CONDITIONAL command with more keys than a reservation holds runs as IN_PLACE, too.

A command gets a worker thread if it is slow or has to wait (`gossip.net.blocking`). The reply to a write then waits for
the acks that the client's wait setting asks for: an atomic command has them when it returns, and for a plain write the
connection holds the reply back if `needs_acks` says so.

Invariants:

- Decide first: NeedsThread and NotBootstrapped are raised before the command has changed anything.
- Bootstrap first: whether a node is alone is decided after its bootstrap, because it may not know its peers before.
- One path: a node without peers runs an atomic command on a draft, too. It skips only the reservation.
"""

from collections.abc import Callable, Collection
from functools import partial
from typing import NamedTuple, TypeVar

from gossip.atomic.errors import TooManyKeys, Unconfirmed
from gossip.keyspace.atomic import AtomicCommands, DraftOutdated
from gossip.keyspace.effect import ATOMIC, CONDITIONAL, IN_PLACE, NONE, READ, Effect
from gossip.keyspace.keyspace import Keyspace
from gossip.keyspace.write_record import WAIT_SECONDS, WriteRecord
from gossip.net.blocking import require_worker
from gossip.store.errors import WriteRefused
from gossip.sync.acks import Acks
from gossip.sync.bootstrap import Bootstrap
from gossip.sync.membership import Membership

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
        client: Client | None = None,
    ) -> None:
        self._keyspace = keyspace
        self._long_transactions = keyspace.long_transactions
        self._atomic = atomic
        self._bootstrap = bootstrap
        self._peers = peers
        self._client = client
        self._wait = client.wait if client else "0"
        self.atomic_acks: Acks | None = None
        """The acks of the client's latest command that has reserved its keys; None if there was none."""

    def for_client(self, client: Client) -> "Executor":
        """Returns an executor that records one client's writes, and follows its wait setting."""
        return Executor(self._keyspace.recording(client.record), self._atomic, self._bootstrap, self._peers, client)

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
        self, command: Callable[[Keyspace], T], keys: Collection[bytes], effect: Effect, is_slow: bool = False
    ) -> T:
        """Returns the result of `command`, which gets the local replica or a draft. Raises NeedsThread or WriteRefused.

        `is_slow` says that the command may take more than about a millisecond. On a draft, `command` may be called
        several times, so it must change nothing else.
        """
        keyspace = self.admit(effect, is_slow)
        if effect < IN_PLACE:
            return command(keyspace)
        if not self._is_atomic(effect, keys):
            return self._run_in_place(partial(command, keyspace), keys, is_slow)
        # Without a reservation, a command is isolated by keeping all other clients out, which a slow one must not do.
        if self._atomic.is_alone and not is_slow:
            try:
                return self._atomic.run_alone(keys, command, on_written=keyspace.record_write)
            except DraftOutdated:
                pass  # a peer has appeared, so the command needs its reservation after all
        try:
            return self._run_reserved(command, keys)
        except TooManyKeys:
            if effect is ATOMIC:
                raise
        return self._run_in_place(partial(command, keyspace), keys, is_slow=True)

    def reserves(self, effect: Effect, keys: Collection[bytes]) -> bool:
        """Whether a short command that was admitted would reserve its keys, so that a batch would save round trips."""
        return self._is_atomic(effect, keys) and not self._atomic.is_alone

    def is_reserved(self, keys: Collection[bytes]) -> bool:
        """Whether an atomic command of any node has reserved one of the keys, so that another one would wait."""
        return self._atomic.is_reserved(keys)

    def read_delay_reason(self) -> str | None:
        """Returns why `admit` would make a read wait now, or None. For streams, which poll instead of blocking."""
        return self._bootstrap.read_delay_reason()

    def _await_bootstrap(self) -> None:
        require_worker()
        if self._client:
            self._client.before_bootstrap_wait()
        if reason := self._bootstrap.wait():
            raise NotBootstrapped(f"{reason}; try again later")

    def _is_atomic(self, effect: Effect, keys: Collection[bytes]) -> bool:
        return effect is ATOMIC or (effect is CONDITIONAL and self._wait in _ONE_WINNER and self._atomic.fits(keys))

    def _run_in_place(self, change: Callable[[], T], keys: Collection[bytes], is_slow: bool) -> T:
        """Makes a change once its keys are not reserved, because the atomic command that has them could undo it."""
        if is_slow:
            # A slow change can't hold the mutex, which votes need. So it may still meet a reservation that comes later.
            self._atomic.wait_until_unreserved(keys)
            return change()
        with self._atomic.mutex:
            if not self._atomic.is_reserved(keys):
                return change()
        require_worker()
        return self._atomic.run_when_unreserved(keys, change)

    def _run_reserved(self, command: Callable[[Keyspace], T], keys: Collection[bytes]) -> T:
        require_worker()
        note_unacked = self._keyspace.note_unacked
        try:
            return self._atomic.run(keys, command, wait=self._wait, on_acks=self._on_acks, on_unacked=note_unacked)
        except Unconfirmed:
            note_unacked(keys)  # the writes are stored at this node
            raise

    def _on_acks(self, acks: Acks) -> None:
        self.atomic_acks = acks
        self.report_acks(acks)

    # Acks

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
