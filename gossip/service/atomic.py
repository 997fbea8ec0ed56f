"""Runs a front end's keyspace operations as one atomic command across all nodes (see `gossip.atomic`).

Conditional writes, hashes, sets, transactions and scripts all use this one primitive. Their handlers don't know it:
they get a `Keyspace`, as always.
"""

import random
import time
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext
from typing import TypeVar

from gossip.atomic.coordinator import Coordinator, LocalNode, MoreKeysNeeded
from gossip.atomic.errors import KeysBusy, NoMajority, TooManyKeys, Unconfirmed
from gossip.atomic.local_queue import LocalQueue
from gossip.atomic.messages import MAX_KEYS, MAX_KEYS_BYTES
from gossip.atomic.participant import Participant
from gossip.atomic.reservations import Reservations
from gossip.atomic.runner import Runner, Send
from gossip.metrics import Metrics
from gossip.service.draft_keyspace import DraftKeyspace
from gossip.service.isolation import KeyLocks
from gossip.service.keys import is_valid
from gossip.service.keyspace import Keyspace
from gossip.store.draft import Draft
from gossip.store.errors import StoreDraining
from gossip.store.store import Store
from gossip.sync.acks import Acks
from gossip.sync.anti_entropy import AntiEntropy
from gossip.sync.bootstrap import Bootstrap
from gossip.sync.membership import Membership

T = TypeVar("T")

RESERVE_SECONDS = 4.0
"""Seconds that a command waits for its keys. This outlasts the lease of a coordinator that has died, and is
below the 5 s after which many clients give up."""

MAX_RUNS = 10
"""How often a command may run again because it has used further keys."""

_OUTCOMES = {KeysBusy: "busy", NoMajority: "no_majority", Unconfirmed: "unconfirmed"}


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
        self.participant = Participant(store, reservations, anti_entropy)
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
        self._bootstrap = bootstrap
        self._metrics = metrics
        self._queue = LocalQueue()

    @property
    def is_alone(self) -> bool:
        """Whether a short operation on the ordinary keyspace is atomic without `run`: the node has no peers, and no
        other atomic command is running."""
        return self._queue.is_empty and self._node.peers.is_alone()

    def decides(self, wait: str | None) -> bool:
        """Whether a conditional write with this wait setting goes through `run`, rather than to the local replica."""
        return wait in ("all", "majority") and not self.is_alone

    def fits(self, keys: Collection[bytes]) -> bool:
        """Whether one reservation can hold these keys. Otherwise `run` raises TooManyKeys."""
        return len(keys) <= MAX_KEYS and sum(map(len, keys)) <= MAX_KEYS_BYTES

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
        except (KeysBusy, NoMajority, Unconfirmed) as error:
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
                with self._queue.turn(reserved, deadline), self._isolate_if_alone(reserved):
                    return (*self._runner.run(coordinator.run()), reserved)
            except MoreKeysNeeded as needed:
                reserved = [*reserved, *needed.keys]
        raise TooManyKeys("the command uses other keys each time that it runs; pass all its keys as arguments")

    def _isolate_if_alone(self, keys: Collection[bytes]) -> AbstractContextManager[None]:
        """On a node without peers, keeps out the operations that have just seen `is_alone`, and so bypass `run`."""
        if not self._node.peers.is_alone():
            return nullcontext()
        return self._locks.reserve(keys)
