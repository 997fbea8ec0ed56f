"""The clients' check of deletes: once all faults have ended, a deleted key is gone, unless it was written again.

`checks.py` judges the keys that return after their tombstones were dropped.
"""

from dataclasses import dataclass, field
from functools import partial

from gossip.observability import near_limit
from tests.simulation.lives.checks import Violation
from tests.simulation.lives.excuses import Excuse

NOTICE_SECONDS = 15
"""A pod that is cut off from a peer for so long must have noticed that."""

REMEMBERED_SECONDS = 10
"""Guarantees: for so long, the delete of an absent key may be known only to its own pod."""


@dataclass
class _Delete:
    """The latest delete of a key."""

    at: float
    cluster_name: str
    excuse: Excuse | None = None
    holders: set = field(default_factory=set)
    """The running sidecars that have its tombstone."""
    unaware_pod: tuple = (None, 0)
    """The sidecar that got the delete without having the key or showing a fault, and the monotonic time of that."""


class Deletes:
    """Follows the tombstone of each delete, and raises `Violation`."""

    def __init__(self, timeline, settings, excuse):
        """`excuse` gets each `Excuse` that is used."""
        self._timeline, self._excuse = timeline, excuse
        self._shortest_life = min(settings.tombstone_ttl, 300) - 1
        self._sidecars = []
        self._deletes = {}
        self._mistimed = set()
        """The keys that a pod has held while its clock was wrong."""

    def watch(self, sidecar):
        self._sidecars.append(sidecar)
        sidecar.store.on_change(partial(self._on_change, sidecar))

    def on_write(self, key):
        self._deletes.pop(key, None)

    def delete(self, sidecar, key, act):
        """Calls `act`, which deletes the key."""
        delete = self._deletes[key] = _Delete(self._timeline.age, sidecar.settings.cluster_name)
        if not (sidecar.store.get(key) or self._knows_of_fault(sidecar)):
            delete.unaware_pod = sidecar, self._timeline.now
            if any(other.store.get(key) and are_strangers(sidecar, other) for other in self._sidecars):
                delete.excuse = Excuse.DELETE_BEFORE_PODS_HAVE_MET
        _clear_warnings()
        act()
        if near_limit.ratios().get("blind_deletes") == 1 and not delete.holders:
            delete.excuse = Excuse.TOO_MANY_BLIND_DELETES
        _clear_warnings()

    def _knows_of_fault(self, sidecar):
        """Returns whether the sidecar's reports show a fault, or must show one by now."""
        failing = sidecar.node.ports.status.public_stats()["failingPeers"].split(",")
        peers = [other for other in self._sidecars if other.settings.cluster_name == sidecar.settings.cluster_name]
        serving = (f"{peer.pod.host}:46747" for peer in peers if peer.has_been_ready)
        if sidecar.readyz().status != 200 or any(address in failing for address in serving):
            return True
        machine, long_ago = sidecar.pod.machine, self._timeline.now - NOTICE_SECONDS
        if not (machine.is_cut_off and sidecar.started_at < machine.cut_off_at < long_ago):
            return False
        others = (other for other in peers if other.pod.machine is not machine)
        return sidecar.resumed_at < long_ago and any(other in sidecar.partners for other in others)

    def _on_change(self, sidecar, key, old, entry):
        if sidecar.pod.machine.clock_lead or (entry and entry.stamp > self._timeline.wall_micros() + 10**6):
            self._mistimed.add(key)
        if not (delete := self._deletes.get(key)):
            return
        if entry and entry.value is None and not entry.expires_at:
            delete.holders.add(sidecar)
        elif sidecar in delete.holders:
            self._remove_holder(delete, sidecar)

    def _remove_holder(self, delete, sidecar):
        delete.holders.remove(sidecar)
        if self._timeline.age - delete.at >= self._shortest_life:
            delete.excuse = delete.excuse or Excuse.PARTITION_OUTLASTS_TOMBSTONE

    def on_exit(self, sidecar):
        self._sidecars.remove(sidecar)
        heir = sidecar
        while heir.successor and not heir.successor.is_alive:
            heir = heir.successor
        for delete in self._deletes.values():
            if delete.holders == {sidecar} and not heir.successor:
                excuse = Excuse.CRASH_OF_LAST_HOLDER if heir.has_crashed else Excuse.NO_SUCCESSOR_IN_TIME
                delete.excuse = delete.excuse or excuse
            if sidecar in delete.holders:
                self._remove_holder(delete, sidecar)
            elif not delete.holders and self._has_just_deleted(sidecar, delete):
                delete.excuse = delete.excuse or Excuse.END_OF_REMEMBERING_POD

    def _has_just_deleted(self, sidecar, delete):
        pod, at = delete.unaware_pod
        # A pod that has waited for a successor in vain has passed nothing on since it was deleted.
        ended_at = self._timeline.now if sidecar.successor else min(self._timeline.now, sidecar.pod.deleted_at)
        return pod is sidecar and ended_at - max(at, sidecar.resumed_at) <= REMEMBERED_SECONDS

    def check_reads(self):
        """Reads each deleted key. Call this when the pods have one map."""
        sidecar = self._sidecars[0]
        for key, delete in self._deletes.items():
            if not sidecar.store.get(key) or delete.cluster_name != sidecar.settings.cluster_name:
                continue
            if not (excuse := Excuse.WRONG_CLOCK if key in self._mistimed else delete.excuse):
                seconds = self._timeline.age - delete.at
                raise Violation("undone delete", f"{key.decode()}, deleted {seconds:.1f} s ago, has a value at the end")
            self._excuse(excuse)


def are_strangers(one, other):
    return one not in other.partners and other not in one.partners


def _clear_warnings():
    """Warnings of limits belong to the process, which all sidecars share here."""
    near_limit.log_new_uses()
    for limit in near_limit.Limit:
        near_limit.clear(limit)
