"""The clients' check: an acked write stays until a client replaces or deletes it, or until its TTL ends.

A renewal counts as a write. A write is judged when its last copy goes, because its TTL may end before the life does.
"""

import math
from collections import defaultdict
from dataclasses import dataclass, field
from functools import partial

from gossip.clock import MICROS
from tests.simulation.lives.checks import Violation
from tests.simulation.lives.excuses import Excuse

HANDOVER_SECONDS = 10
"""A successor that has been reachable for so long must have got the map."""


@dataclass
class _Write:
    """The latest acked write of a key."""

    value: bytes
    expiry: float
    stamp: int
    has_wrong_time: bool
    holders: set
    former_holders: set = field(default_factory=set)
    removals: dict = field(default_factory=dict)
    """For each running sidecar that has removed the write without an excuse: for which peer."""

    def is_in(self, entry):
        return entry is not None and entry.value == self.value and (entry.expires_at or math.inf) >= self.expiry

    def last_successor(self, sidecar):
        """Returns the last former holder in the chain of handovers from `sidecar`, which may outlive them all."""
        chain = [sidecar]
        while not chain[-1].has_crashed and chain[-1].successor in self.former_holders - {*chain}:
            chain.append(chain[-1].successor)
        return chain[-1]


@dataclass
class _Unanswered:
    """A write whose client waits for the reply."""

    sidecar: object
    value: bytes
    expiry: float
    loss: str = ""
    """How the write has been lost meanwhile, if it has."""

    def is_stored_by(self, sidecar, entry):
        return sidecar is self.sidecar and entry and entry.value == self.value and entry.expires_at >= self.expiry


class Survival:
    """Follows the copies of each acked write, and raises `Violation`."""

    def __init__(self, timeline, excuse):
        """`excuse` gets each `Excuse` that is used."""
        self._timeline, self._excuse = timeline, excuse
        self._sidecars = []
        self._writes = {}
        self._unanswered = {}
        self._values = {}
        """The value of each key's latest write, unless a client has deleted the key since."""
        self._expired_early = defaultdict(dict)
        """By key and sidecar: since when that lacks the key, because its clock was ahead."""
        self._ever_held = defaultdict(set)
        """By value: the sidecars that have held it, with any TTL."""
        self._shortened = set()
        """The keys whose TTL a pod has set while its clock was behind."""
        self._wrongly_timed = set()
        """The keys that a pod has written with a timestamp from a wrong clock."""

    def watch(self, sidecar):
        self._sidecars.append(sidecar)
        sidecar.store.on_change(partial(self._on_change, sidecar))

    def renew(self, sidecar, key, act):
        """Calls `act`, which renews a key. That counts only for the latest value, because any later write wins."""
        entry = sidecar.store.get(key)
        if entry and self.is_latest(key, entry.value):
            self.write(sidecar, key, act)
        else:
            act()

    def write(self, sidecar, key, act):
        """Calls `act`, which writes or renews a key, and records the result."""
        self._writes.pop(key, None)
        act()
        self._record(sidecar, key, sidecar.store.get(key))

    def write_and_wait(self, sidecar, key, value, expiry, act):
        """Calls `act`, which writes this value, blocks, and returns whether the client got OK. Returns the same.

        The write is followed from when its pod stores it, but a loss counts only once the client has its OK.
        """
        self.forget(key)
        self._unanswered[key] = awaited = _Unanswered(sidecar, value, expiry)
        is_ok = act()
        del self._unanswered[key]
        if not is_ok:
            self._writes.pop(key, None)
        elif awaited.loss:
            raise Violation("lost write", awaited.loss)
        elif not self.is_latest(key, value):
            raise Violation("lost write", f"{sidecar} has answered a write of {key.decode()} that it has not stored")
        return is_ok

    def _record(self, sidecar, key, entry):
        has_right_clock = not sidecar.pod.machine.clock_lead
        self._values[key] = entry.value
        is_ahead = entry.stamp > self._timeline.wall_micros() + MICROS
        if is_ahead or not has_right_clock:
            self._wrongly_timed.add(key)
        if entry.expires_at and sidecar.pod.machine.clock_lead < 0:
            self._shortened.add(key)
        if has_right_clock or not entry.expires_at:  # or its TTL means nothing
            self._writes[key] = _Write(entry.value, entry.expires_at or math.inf, entry.stamp, is_ahead, {sidecar})

    def forget(self, key):
        """Expects nothing more of a key, for example because a client deletes it."""
        self._writes.pop(key, None)
        self._values.pop(key, None)

    def is_latest(self, key, value):
        """Returns whether this is the value of the key's latest write."""
        return value == self._values.get(key)

    def is_live(self, key):
        """Returns whether the clients expect the key to have a value."""
        return key in self._writes and self._timeline.wall_micros() < self._writes[key].expiry

    def _live_writes(self):
        return [(key, write) for key, write in self._writes.items() if self._timeline.wall_micros() < write.expiry]

    def _on_change(self, sidecar, key, old, entry):
        if entry and entry.value:
            self._ever_held[entry.value].add(sidecar)
            self._expired_early[key].pop(sidecar, None)
        elif old and old.value and self._timeline.wall_micros() < old.expires_at <= sidecar.store.clock.wall():
            self._expired_early[key][sidecar] = self._timeline.now
        if key in self._unanswered and key not in self._values and self._unanswered[key].is_stored_by(sidecar, entry):
            self._record(sidecar, key, entry)
        write = self._writes.get(key)
        if not write or write.expiry <= self._timeline.wall_micros():
            return
        if write.is_in(entry):
            write.holders.add(sidecar)
            write.removals.pop(sidecar, None)
        elif sidecar in write.holders:
            excuse = self._excuse_for_removal(sidecar, key, write, old, entry)
            if not excuse:
                write.removals[sidecar] = sidecar.peer
            self._lose_copy(sidecar, key, write, excuse)

    def _excuse_for_removal(self, sidecar, key, write, old, entry):
        if write.expiry <= sidecar.store.clock.wall():
            return Excuse.EXPIRY_BY_OWN_CLOCK
        if key in self._shortened:
            return Excuse.TTL_BY_CLOCK_BEHIND
        if entry and entry.stamp != old.stamp and min(sidecar.shared_leads, default=0) < 0:
            return Excuse.GROUP_WITH_WRONG_CLOCK
        is_restamped_again = entry and entry.value == old.value and entry.stamp < old.stamp < write.stamp
        if is_restamped_again and write.has_wrong_time and sidecar.shared_leads:
            return Excuse.GROUP_WITH_WRONG_CLOCK  # an earlier repair has moved the timestamp to the shared wrong time
        if entry:
            is_replaced = entry.value is not None and (entry.value, entry.origin) != (old.value, old.origin)
            return Excuse.WRITE_BY_WRONG_CLOCK if is_replaced and key in self._wrongly_timed else None
        if lacking := self._expired_early[key]:
            is_group = any(each.shared_leads or each.synced_at > since for each, since in lacking.items())
            return Excuse.GROUP_WITH_WRONG_CLOCK if is_group else None
        # A renewal can't save a value that has never left its side.
        ever_held = self._ever_held[write.value]
        was_shared = len(write.holders | write.former_holders if sidecar.peer in ever_held else ever_held) > 1
        return Excuse.SIDE_THAT_SHRANK if was_shared and sidecar.peer not in write.holders else None

    def on_exit(self, sidecar):
        self._sidecars.remove(sidecar)
        for key, write in self._live_writes():
            write.removals.pop(sidecar, None)
            if sidecar in write.holders:
                excuse = self._excuse_for_exit(sidecar, key, write)
                if write.holders == {sidecar} and not excuse:
                    # A peer that had renewed the value for longer holds this renewal, but has seen no change.
                    write.holders.update(each for each in self._sidecars if write.is_in(each.store.get_stored(key)))
                self._lose_copy(sidecar, key, write, excuse)

    def _excuse_for_exit(self, sidecar, key, write):
        now, settings = self._timeline.now, sidecar.settings
        if write.last_successor(sidecar).has_crashed:
            return Excuse.CRASH_OF_LAST_HOLDER
        if sidecar.successor in write.former_holders and sidecar.successor in self._expired_early[key]:
            return Excuse.EXPIRY_BY_OWN_CLOCK
        if write.has_wrong_time:
            return Excuse.STOP_BEFORE_CLOCK_REPAIR
        theirs = sidecar.successor and sidecar.successor.store.get_stored(key)
        if key in self._wrongly_timed and theirs and theirs.stamp > sidecar.store.get_stored(key).stamp:
            return Excuse.WRITE_BY_WRONG_CLOCK
        if any(self._could_take_over(other, sidecar, now - HANDOVER_SECONDS) for other in self._sidecars):
            return None
        if now - sidecar.pod.deleted_at >= 0.9 * settings.stop_seconds:
            return Excuse.NO_SUCCESSOR_IN_TIME
        if not settings.wait_for_successor:
            return Excuse.STOP_WITHOUT_WAIT
        return None if sidecar.has_been_ready else Excuse.STOP_DURING_COPY

    def _could_take_over(self, successor, sidecar, since):
        faulty_until = max(max(pod.machine.faulty_until, pod.closed_until) for pod in (successor.pod, sidecar.pod))
        return (
            successor.settings.cluster_name == sidecar.settings.cluster_name
            and not successor.pod.is_terminating
            and successor.pod in sidecar.listed_pods
            and max(successor.started_at, faulty_until) < since
        )

    def _lose_copy(self, sidecar, key, write, excuse):
        write.holders.remove(sidecar)
        write.former_holders.add(sidecar)
        if write.holders:
            return
        del self._writes[key]
        causes = [f"{remover} has removed it for {peer}" for remover, peer in write.removals.items()]
        if excuse and not causes:
            self._excuse(excuse)
            return
        loss = f"{key.decode()} is gone, because {causes[0] if causes else f'{sidecar} has not handed it over'}"
        if key not in self._unanswered:
            raise Violation("lost write", loss)
        self._unanswered[key].loss = loss

    def check_reads(self):
        """Reads each key in each pod. Call this when the pods have one map."""
        for key, write in self._live_writes():
            for sidecar in self._sidecars:
                if not write.is_in(sidecar.store.get(key)):
                    raise Violation("lost write", f"{sidecar} lacks {key.decode()} at the end")
