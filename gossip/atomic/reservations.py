"""The reservation table: which atomic command holds each key at this node.

Invariants:

- Exclusive: a key is reserved for one command at a time. A command gets all of its keys or none.
- Lease: another command may take a key over after `LEASE_SECONDS`, so a dead or paused coordinator blocks no key for
  longer. If the coordinator is silent, the lease ends after `MIN_LEASE_SECONDS`, except for a fold. The first command
  then fails at its release. No timer ever makes a command succeed.
- Idempotent release: a link may send a release again after a reconnect. The repetition gets the same answer.
- Floor: the write of a command that has lost its reservation may still arrive. So `floor` is at least its ballot, and
  later commands must use a higher ballot, which makes their writes win.
"""

import threading
from collections import deque
from collections.abc import Callable, Collection, Container
from typing import NamedTuple

from gossip.atomic.messages import MAX_KEYS
from gossip.clock import MonotonicSeconds
from gossip.sync.peers.silence import SILENCE_SECONDS

LEASE_SECONDS = 2.0
"""Seconds after which another command may take over a reservation."""

MIN_LEASE_SECONDS = SILENCE_SECONDS
"""Seconds after which another command may take over the reservation of a node that is silent."""

MAX_HOLD_SECONDS = 30.0
"""Seconds for which a coordinator renews the lease of a running command, so that a stuck one frees its keys."""

MAX_RESERVED_KEYS = 10 * MAX_KEYS
"""The most keys that are reserved at a time, which take about 10 MB. Further commands wait."""

KEEP_SECONDS = 30.0
"""Seconds for which an expired reservation is kept, if there is room, so that a slow command can renew its lease."""

_REMEMBERED_RELEASES = 256
"""Number of recent releases whose repetition is recognized. A link has at most 32 requests in flight."""


class Holder(NamedTuple):
    """One attempt of an atomic command."""

    node_id: int
    """The ID of the command's coordinator."""
    command_id: int
    ballot: int


class _Reservation(NamedTuple):
    holder: Holder
    expires_at: MonotonicSeconds
    expires_early_at: MonotonicSeconds
    """When the lease ends if the holder is silent."""


class Reservations:
    """The keys that atomic commands have reserved at this node. Thread-safe."""

    def __init__(self, now: Callable[[], MonotonicSeconds], silent_nodes: Callable[[], Container[int | None]]) -> None:
        """`silent_nodes` returns the IDs of the peers that are silent now."""
        self._now = now
        self._silent_nodes = silent_nodes
        self._lock = threading.Lock()
        self._released = threading.Condition(self._lock)
        self._by_key: dict[int, _Reservation] = {}
        """The reservations by the hash of their key, so that long keys take no more memory than short ones."""
        self._recently_released: deque[Holder] = deque(maxlen=_REMEMBERED_RELEASES)
        self._next_sweep = 0.0
        self.floor = 0
        """The highest ballot of a command that has lost its reservation here without releasing it."""

    def reserve(self, keys: Collection[bytes], holder: Holder) -> bool:
        """Reserves all keys for `holder`, or renews its lease. Returns False if another command holds one of them."""
        hashes = [*map(hash, keys)]
        with self._lock:
            now = self._now()
            if now >= self._next_sweep:
                is_full = len(self._by_key) + len(hashes) > MAX_RESERVED_KEYS
                self._sweep(now, keep_seconds=0.0 if is_full else KEEP_SECONDS)
            existing = [held for held in map(self._by_key.get, hashes) if held]
            if len(self._by_key) + len(hashes) - len(existing) > MAX_RESERVED_KEYS:
                return False
            if any(self._end_of(held) > now and not _supersedes(holder, held.holder) for held in existing):
                return False
            for held in existing:
                if not _is_same_command(held.holder, holder):
                    self.floor = max(self.floor, held.holder.ballot)
            reservation = _Reservation(holder, now + LEASE_SECONDS, now + MIN_LEASE_SECONDS)
            self._by_key.update(dict.fromkeys(hashes, reservation))
            return True

    def grant_whole_lease(self, keys: Collection[bytes]) -> None:
        """Lets the leases on these keys run to their end, even if the holder turns silent."""
        with self._lock:
            for hashed in self._by_key.keys() & map(hash, keys):
                held = self._by_key[hashed]
                self._by_key[hashed] = held._replace(expires_early_at=held.expires_at)

    def release(self, keys: Collection[bytes], holder: Holder) -> bool:
        """Ends a command's reservations up to the ballot of `holder`. Returns whether `holder` still held all keys."""
        is_intact = True
        with self._lock:
            for hashed in map(hash, keys):
                held = self._by_key.get(hashed)
                is_intact = is_intact and held is not None and held.holder == holder
                if held and _is_same_command(held.holder, holder) and held.holder.ballot <= holder.ballot:
                    del self._by_key[hashed]
            self._released.notify_all()
            if is_intact:
                self._recently_released.append(holder)
            return is_intact or holder in self._recently_released

    @property
    def is_empty(self) -> bool:
        """Whether this node has no reservation, not even one whose lease has ended."""
        return not self._by_key

    def is_reserved(self, keys: Collection[bytes]) -> bool:
        """Whether a lease on any of these keys is running."""
        return bool(self._by_key) and self.seconds_until_free(keys) > 0

    def reserved_among(self, keys: Collection[bytes]) -> list[bytes]:
        """Returns those of the keys on which a lease is running."""
        return [key for key in keys if self.is_reserved((key,))] if self.is_reserved(keys) else []

    def seconds_until_free(self, keys: Collection[bytes]) -> float:
        """Returns the seconds until the last lease on these keys ends; 0 or less if no lease is running."""
        expiries = [self._end_of(held) for held in map(self._by_key.get, map(hash, keys)) if held]
        return max(expiries) - self._now() if expiries else 0.0

    def wait_until_free(self, keys: Collection[bytes], deadline: float) -> None:
        """Blocks until no lease on these keys is running, or until `deadline`, in seconds on the monotonic clock.

        Doesn't wake up when a holder turns silent.
        """
        with self._lock:
            while (seconds := min(self.seconds_until_free(keys), deadline - self._now())) > 0:
                self._released.wait(seconds)

    def holders_from_before(self, time: MonotonicSeconds) -> set[int]:
        """Returns the IDs of the nodes whose lease was last granted before `time`, and has not had its full length."""
        with self._lock:
            now, latest = self._now(), time + LEASE_SECONDS
            return {held.holder.node_id for held in self._by_key.values() if now < held.expires_at < latest}

    def _end_of(self, held: _Reservation) -> MonotonicSeconds:
        return held.expires_early_at if held.holder.node_id in self._silent_nodes() else held.expires_at

    def _sweep(self, now: float, keep_seconds: float) -> None:
        """Forgets the unreleased reservations whose lease ended more than `keep_seconds` ago."""
        self._next_sweep = now + LEASE_SECONDS
        for hashed, held in [*self._by_key.items()]:
            if held.expires_at + keep_seconds < now:
                self.floor = max(self.floor, held.holder.ballot)
                del self._by_key[hashed]


def _is_same_command(first: Holder, second: Holder) -> bool:
    return first.node_id == second.node_id and first.command_id == second.command_id


def _supersedes(new: Holder, old: Holder) -> bool:
    """Whether `new` may replace the running lease of `old`.

    A coordinator runs one command per key at a time, so its later ballot shows that the earlier attempt is over.
    """
    return new.node_id == old.node_id and new.ballot >= old.ballot
