"""What must hold for the flags. `Checks` knows the operator's orders and `put`s, and no rule of the product.

The cluster is *quiet* once its rollout and its Jobs have ended, and each mount has had its time.
"""

from collections import Counter
from typing import NamedTuple

from tests.simulation.lives.checks import Violation
from tests.simulation.lives.excuses import Limits

ROUND_SECONDS = 5
"""The pods' GOSSIP_INTERVAL. Pushes carry the writes, and each round takes time to simulate."""


class Excuse(Limits):
    """The causes for which a check may fail."""

    SAME_FILE_AT_ONCE = "internals/mechanisms#which-seed-file-wins"
    FILE_WITHOUT_POD = "internals/mechanisms#which-seed-file-wins"
    UNSEEN_ROLLBACK = "internals/mechanisms#which-seed-file-wins"


class _Put(NamedTuple):
    value: str
    earlier_files: set
    """The files that were ordered before the `put`, since the cluster was quiet, and the file that it had then."""


def name_of(file):
    """Returns a file's name, also if its flags lack their prefix; None for a map without flags."""
    return file.get("flags/file") or file.get("file")


def flags_of(sidecar):
    keys = sorted(sidecar.store.flags.keys)
    return {key.decode(): entry.value.decode() for key in keys if (entry := sidecar.store.get(key))}


class Checks:
    """Raises `Violation`."""

    def __init__(self, timeline, file, is_generated):
        self.excuses = set()
        self._timeline, self._is_generated = timeline, is_generated
        self._quiet_file = file
        self._orders = []
        """The ordered files, since the cluster was quiet."""
        self._applications = Counter()
        """How often each file was applied, since the cluster was quiet."""
        self._last_application = None, 0
        self._puts = {}
        self._awaited = None
        """The file with which the next pod that mounts it must start."""
        self._just_rolled_back = set()
        """The files that were rolled back since the cluster was quiet."""
        self._quiet_files = {name_of(file)}
        """The files with which the cluster has ever been quiet."""
        self._unseen_rollbacks = set()
        """The files whose rollback another order has overtaken, or whose predecessor may have reached no pod."""
        self._running_at = {}
        """For each file: when a ready sidecar last had it."""

    def on_release(self, file):
        """A release has a new file, or one that was rolled back. Its application may need the file's flags."""
        self._unseen_rollbacks |= self._just_rolled_back
        self._awaited = None if self._orders else file
        self._orders.append(file)

    def on_rollback(self, file, rolled_back):
        self._unseen_rollbacks |= self._just_rolled_back
        self._just_rolled_back.add(name_of(rolled_back))
        if name_of(file) not in self._quiet_files:
            self._unseen_rollbacks.add(name_of(rolled_back))
        self._awaited = None
        self._orders.append(file)

    def on_running(self, file):
        self._running_at[name_of(file)] = self._timeline.now

    def on_put(self, key, value):
        self._puts[key] = _Put(value, {*map(name_of, (self._quiet_file, *self._orders))})

    def on_application(self, sidecar):
        """A file is applied at most once for each order."""
        name, now = name_of(flags_of(sidecar)), self._timeline.now
        if name is None:
            raise Violation("lost flags", f"{sidecar} deletes the flags, and nobody has ordered that")
        (last_name, last_time), self._last_application = self._last_application, (name, now)
        if name == last_name and now - last_time <= ROUND_SECONDS:
            self.excuses.add(Excuse.SAME_FILE_AT_ONCE)
        else:
            self._applications[name] += 1
        if self._applications[name] <= [*map(name_of, self._orders)].count(name):
            return
        if not (self._is_generated and last_name and now - self._running_at.get(last_name, 0) >= 15):
            raise Violation("unordered file", f"{sidecar} applies {name}, and nobody has ordered that")
        self.excuses.add(Excuse.FILE_WITHOUT_POD)
        self._applications.subtract([name, last_name])

    def on_start(self, sidecar, file):
        """A release starts with its flags. Call this when a sidecar turns ready."""
        if file != self._awaited or name_of(flags_of(sidecar)) == name_of(file):
            return
        if name_of(file) not in self._unseen_rollbacks:
            raise Violation("start without flags", f"{sidecar} starts without the flags of {name_of(file)}")
        self.excuses.add(Excuse.UNSEEN_ROLLBACK)

    def on_quiet(self, sidecars):
        """The keys equal the last ordered file, except for later `put`s."""
        file = self._orders[-1] if self._orders else self._quiet_file
        flags = flags_of(sidecars[0])
        for sidecar in sidecars:
            if flags_of(sidecar) != flags:
                raise Violation("wrong flags", f"{sidecar} differs from {sidecars[0]}")
        for key in sorted(key for key in {*file, *flags, *self._puts} if key.startswith("flags/")):
            if flags.get(key) not in (allowed := self._allowed_values(key, file)):
                raise Violation("wrong flags", f"{key} is {flags.get(key)}, and not one of {allowed}")
        self._quiet_file, self._orders, self._applications, self._awaited = file, [], Counter(), None
        self._just_rolled_back = set()
        self._quiet_files.add(name_of(file))
        kept = {key: put for key, put in self._puts.items() if flags.get(key) == put.value}
        self._puts = {key: _Put(put.value, {name_of(file)}) for key, put in kept.items()}

    def _allowed_values(self, key, file):
        put = self._puts.get(key)
        if not put or name_of(file) not in put.earlier_files:
            return [file.get(key)]
        # An order takes its time, so it may undo a `put` that follows it. And a quick rollback may reach no pod.
        return [put.value, file.get(key)] if self._orders else [put.value]
