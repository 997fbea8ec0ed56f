"""Runs a front end's keyspace operations as one atomic command across all nodes."""

from collections.abc import Callable, Collection
from typing import TypeVar

from gossip.service.keyspace import Keyspace
from gossip.sync.membership import Membership

T = TypeVar("T")

MAX_ATOMIC_KEYS = 10_000


class AtomicCommands:
    """The one primitive behind conditional writes, hashes, sets, transactions and scripts. Thread-safe."""

    def __init__(self, keyspace: Keyspace, peers: Membership) -> None:
        self._keyspace = keyspace
        self._peers = peers

    @property
    def is_alone(self) -> bool:
        """Whether the node has no peers, so that a command on its own keyspace is atomic without `run`."""
        return not self._peers.size()

    def decides(self, wait: str | None) -> bool:
        """Whether a conditional write with this wait setting goes through `run`, rather than to the local replica."""
        return wait in ("all", "majority") and not self.is_alone

    def fits(self, keys: Collection[bytes]) -> bool:
        """Whether one reservation can hold these keys. Otherwise `run` raises TooManyKeys."""
        return len(keys) <= MAX_ATOMIC_KEYS

    def run(self, keys: Collection[bytes], command: Callable[[Keyspace], T], *, wait: str, is_long: bool = False) -> T:
        """Returns the result of `command`, which runs while no other atomic command of any node uses its keys."""
        with self._keyspace.transaction(None if is_long else keys, sizes={}, is_long=is_long):
            return command(self._keyspace)
