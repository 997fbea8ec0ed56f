"""Runs a front end's keyspace operations as one atomic command across all nodes (see `gossip.atomic`).

Conditional writes, hashes, sets, transactions and scripts all use this one primitive. Their handlers don't know it:
they get a `Keyspace`, as always. Only the executor calls this module, and decides which commands are atomic.
"""

import random
import time
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext
from typing import TypeVar

from gossip.atomic.coordinator import Coordinator, LocalNode, MoreKeysNeeded
from gossip.atomic.errors import EntriesRefused, KeysBusy, NoMajority, TooManyKeys, Unconfirmed
from gossip.atomic.local_queue import LocalQueue
from gossip.atomic.messages import MAX_KEYS, MAX_KEYS_BYTES
from gossip.atomic.participant import Participant
from gossip.atomic.reservations import LEASE_SECONDS, Reservations
from gossip.atomic.runner import Runner, Send
from gossip.keyspace.draft_keyspace import DraftKeyspace
from gossip.keyspace.isolation import KeyLocks
from gossip.keyspace.keys import is_valid
from gossip.keyspace.keyspace import Keyspace
from gossip.metrics import Metrics
from gossip.store.draft import Draft
from gossip.store.errors import StoreDraining
from gossip.store.store import Store
from gossip.sync.acks import Acks
from gossip.sync.anti_entropy import AntiEntropy
from gossip.sync.bootstrap import Bootstrap
from gossip.sync.membership import DNS_LAG_SECONDS, Membership

T = TypeVar("T")

RESERVE_SECONDS = 4.0
"""Seconds that a command waits for its keys. This outlasts the lease of a coordinator that has died, and is
below the 5 s after which many clients give up."""

MIN_TURN_SECONDS = 0.5
"""A command that is still queued behind this node's other commands fails this many seconds before its deadline.
Otherwise, under overload, each command would get its turn too late to reserve its keys, and none would succeed."""

MAX_RUNS = 10
"""How often a command may run again because it has used further keys."""

_OUTCOMES = {KeysBusy: "busy", NoMajority: "no_majority", Unconfirmed: "unconfirmed", EntriesRefused: "entry_refused"}


class DraftOutdated(Exception):
    """A peer's write has overtaken a command that ran without a reservation. Nothing was written."""


class AtomicCommands:
    """Runs the atomic commands of this node's clients. Thread-safe."""

    def __init__(
        self,
        store: Store,
        locks: KeyLocks,
        bootstrap: Bootstrap,
        peers: Membership,
        anti_entropy: AntiEntropy,
        send: Send,
        metrics: Metrics,
    ) -> None:
        """`locks` are those of the node's keyspace, and `send` carries requests to the peers."""
        reservations = Reservations(time.monotonic)
        self.participant = Participant(store, reservations, anti_entropy, locks.mutex)
        """Votes on the atomic commands of all nodes."""
        self._node = LocalNode(
            store=store,
            peers=peers,
            reservations=reservations,
            participant=self.participant,
            isolate=locks.lock,
            now=time.monotonic,
            rng=random.Random(),
        )
        self._runner = Runner(anti_entropy, reservations, send)
        self._locks = locks
        self.mutex = locks.mutex
        """The lock around each operation on the keyspace. No atomic command reads its keys here while it is held."""
        self._bootstrap = bootstrap
        self._metrics = metrics
        self._queue = LocalQueue()

    @property
    def is_alone(self) -> bool:
        """Whether a short command is atomic without a reservation, so that `run_alone` may replace `run`.

        That is so if no atomic command is running here, and the node has no peers. A node that has lately reserved keys
        here counts as a peer, even if discovery doesn't list it.
        """
        if not (self._queue.is_empty and self._node.peers.is_alone()):
            return False
        return time.monotonic() > self.participant.last_request + DNS_LAG_SECONDS

    def fits(self, keys: Collection[bytes]) -> bool:
        """Whether one reservation can hold these keys. Otherwise `run` raises TooManyKeys."""
        return len(keys) <= MAX_KEYS and sum(map(len, keys)) <= MAX_KEYS_BYTES

    def is_reserved(self, keys: Collection[bytes]) -> bool:
        """Whether an atomic command of any node holds one of the keys.

        That command may replace the key's value, and so undo an increment or a TTL change that is made meanwhile. Such
        a change is safe if the caller holds `mutex` from a False result until the change is made.
        """
        return self._node.reservations.is_reserved(keys)

    def wait_until_unreserved(self, keys: Collection[bytes]) -> None:
        """Blocks until no atomic command holds one of the keys, but at most for the length of one lease."""
        self._node.reservations.wait_until_free(keys, time.monotonic() + LEASE_SECONDS)

    def run_when_unreserved(self, keys: Collection[bytes], operation: Callable[[], T]) -> T:
        """Returns the result of `operation`, a short increment or TTL change on the ordinary keyspace.

        Blocks until no atomic command holds one of the keys, but at most for the length of one lease.
        """
        reservations, deadline = self._node.reservations, time.monotonic() + LEASE_SECONDS
        while True:
            reservations.wait_until_free(keys, deadline)
            with self._locks.lock(keys):
                if not reservations.is_reserved(keys) or time.monotonic() >= deadline:
                    return operation()

    def run_alone(
        self, keys: Collection[bytes], command: Callable[[Keyspace], T], on_written: Callable[[list[bytes]], object]
    ) -> T:
        """Returns the result of a short `command`, which runs on a draft while this node's other clients wait.

        `on_written` gets the changed keys, if any. Raises DraftOutdated, StoreFull or StoreDraining.
        """
        store = self._node.store
        with self._locks.lock(keys):
            draft = Draft(store, filter(is_valid, keys), store.issue_timestamp())
            result = command(DraftKeyspace(store, self._bootstrap, draft))
            if not draft.has_writes:
                return result
            if draft.is_outdated:
                raise DraftOutdated
            written = draft.apply()
        with store.lock:
            for key in written:
                store.outbox.add(key)  # for a peer that is joining just now
        on_written(written)
        return result

    def run(
        self,
        keys: Collection[bytes],
        command: Callable[[Keyspace], T],
        *,
        wait: str,
        on_acks: Callable[[Acks], object] | None = None,
        on_unacked: Callable[[Collection[bytes]], object] | None = None,
    ) -> T:
        """Returns the result of `command`, which runs while no other atomic command of any node uses its keys.

        Blocks until the peers have acked the command's writes; `on_acks` gets their count. If any peer's ack is
        missing, `on_unacked` gets the command's keys. The node must have bootstrapped. `wait` is `majority`; any other
        value means `all`.

        The command may be called several times, as when it uses keys beyond `keys`, and only the last call's writes are
        stored. So it must have no other side effects. If it raises, nothing is written. Raises AtomicFailed, StoreFull
        or StoreDraining.
        """
        started, outcome = time.monotonic(), "ok"
        try:
            result, acks, keys = self._run_with_all_keys(keys, command, wait == "majority", started + RESERVE_SECONDS)
        except (KeysBusy, NoMajority, Unconfirmed, EntriesRefused) as error:
            outcome = _OUTCOMES[type(error)]
            raise
        finally:
            self._metrics.atomic_commands.add(outcome)
            self._metrics.atomic_seconds.add(time.monotonic() - started)
        if on_acks:
            on_acks(acks)
        if on_unacked and acks.peers < self._node.peers.size():
            on_unacked(keys)
        return result

    def _run_with_all_keys(
        self,
        keys: Collection[bytes],
        command: Callable[[Keyspace], T],
        needs_majority: bool,
        deadline: float,
    ) -> tuple[T, Acks, Collection[bytes]]:
        """Runs the command, and again with more keys each time that it uses one that is not reserved.

        Returns the command's result, the peers' acks, and the keys that were reserved in the end.
        """
        store = self._node.store

        def on_draft(draft: Draft) -> T:
            return command(DraftKeyspace(store, self._bootstrap, draft))

        reserved = [*filter(is_valid, dict.fromkeys(keys))]
        for _ in range(MAX_RUNS):
            if not self.fits(reserved):
                raise TooManyKeys(f"an atomic command may use at most {MAX_KEYS} keys of {MAX_KEYS_BYTES} bytes in all")
            if store.draining:
                raise StoreDraining
            coordinator = Coordinator(self._node, reserved, on_draft, needs_majority, deadline)
            try:
                with self._queue.turn(reserved, deadline - MIN_TURN_SECONDS), self._isolate_if_alone(reserved):
                    return (*self._runner.run(coordinator.run()), reserved)
            except MoreKeysNeeded as needed:
                reserved = [*reserved, *needed.keys]
        raise TooManyKeys("the command uses other keys each time that it runs; pass all its keys as arguments")

    def _isolate_if_alone(self, keys: Collection[bytes]) -> AbstractContextManager[None]:
        """On a node without peers, locks the keys against operations that bypass `run` because `is_alone` was true."""
        if not self._node.peers.is_alone():
            return nullcontext()
        return self._locks.lock_long(keys)
