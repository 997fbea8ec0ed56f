"""The clients of collections, and their check: each member ends as its latest answered command has left it.

A user sends a member's next command only after the previous reply, so the clients know the order. A member whose
command got an error, or no reply, is not used again.
"""

from dataclasses import dataclass
from functools import partial
from itertools import count

from gossip.store.entries.collection import Fields
from gossip.sync.push.wait_setting import ALL
from tests.simulation.lives.application import SAME_INSTANT_SECONDS
from tests.simulation.lives.checks import Violation
from tests.simulation.lives.deletes import are_strangers
from tests.simulation.lives.excuses import Excuse
from tests.simulation.lives.redis_client import send_write

COMMANDS = {
    b"set": ("SADD set {name}", "SREM set {name}"),
    b"hash": ("HSET hash {name} {value}", "HDEL hash {name}"),
    b"zset": ("ZADD zset {value} {name}", "ZREM zset {name}"),
}
"""By key: the commands that set and that remove a member."""

MEMBERS_PER_KEY = 6

FORGOTTEN_SECONDS = 600
"""Guarantees: the pods remember a peer for so long after DNS has dropped it."""


@dataclass
class _Decision:
    value: bytes | None
    """None if the member was removed."""
    sidecar: object
    answered_at: float = 0
    excuse: Excuse | None = None


class Members:
    """Changes collections, and raises `Violation`."""

    def __init__(self, timeline, rng, checks, excuse):
        """`excuse` gets each `Excuse` that is used."""
        self._timeline, self._rng, self._checks, self._excuse = timeline, rng, checks, excuse
        self._sidecars = []
        self._decisions = {key: {} for key in COMMANDS}
        """By key and member: the latest command, unless that has no reply yet."""
        self._numbers = count(1)
        self.had_wrong_clock = False

    def watch(self, sidecar):
        self._sidecars.append(sidecar)
        sidecar.store.on_change(partial(self._on_change, sidecar))

    def on_exit(self, sidecar):
        self._sidecars.remove(sidecar)

    def change_any(self, sidecar):
        """Sets or removes some member at a sidecar. Returns at once."""
        key = self._rng.choice([*COMMANDS])
        names = [*self._decisions[key]]
        if len(names) < MEMBERS_PER_KEY:
            self.change(sidecar, key, b"m%d" % next(self._numbers), is_set=True)
        else:
            self.change(sidecar, key, self._rng.choice(names[1:]), is_set=self._rng.random() < 0.5)

    def change(self, sidecar, key, name, is_set):
        """Returns at once, with a list that gets an item for the reply: whether it was OK."""
        replies, value = [], next(self._numbers)
        command = COMMANDS[key][not is_set].format(name=name.decode(), value=value).encode().split()
        decision = _Decision((b"" if key == b"set" else b"%d" % value) if is_set else None, sidecar)
        self._decisions[key].pop(name, None)

        def send():
            sidecar.sleep(SAME_INSTANT_SECONDS)
            self._note_unknown_pods(sidecar, key)
            replies.append(send_write(sidecar, ALL, *command))
            if replies[0]:
                decision.answered_at, self._decisions[key][name] = self._timeline.age, decision
            self._note_unknown_pods(sidecar, key)
            if not sidecar.store.get(key):
                self._excuse_removals(key)

        sidecar.new_thread("members", send).start()
        return replies

    def _note_unknown_pods(self, sidecar, key):
        """A command replaces the whole collection if its pod doesn't know of another one."""
        long_ago = self._timeline.now - FORGOTTEN_SECONDS
        for other in self._sidecars:
            if other is not sidecar and (are_strangers(sidecar, other) or other.pod.unlisted_at < long_ago):
                for decision in self._decisions[key].values():
                    if self._checks.heard_by(sidecar).get(decision.sidecar, 0) < decision.answered_at:
                        decision.excuse = decision.excuse or Excuse.CHANGE_AT_UNKNOWN_POD

    def _excuse_removals(self, key):
        """Only a tombstone remembers the removals from an empty collection."""
        for decision in self._decisions[key].values():
            if decision.value is None:
                decision.excuse = decision.excuse or Excuse.PARTITION_OUTLASTS_TOMBSTONE

    def _on_change(self, sidecar, key, old, entry):
        if key in COMMANDS and old and old.value and not entry:  # the pod is stale
            for decision in self._decisions[key].values():
                if decision.sidecar is not sidecar:
                    decision.excuse = decision.excuse or Excuse.SIDE_THAT_SHRANK

    def check_reads(self):
        """Reads each member. Call this when the pods have one map."""
        sidecar = self._sidecars[0]
        for key, decisions in self._decisions.items():
            entry = sidecar.store.get(key)
            values = dict(Fields(entry and entry.value).items())
            for name, decision in [*decisions.items()]:
                if values.get(name) == decision.value:
                    continue
                if not (excuse := self._excuse_for(decision, sidecar)):
                    check = "returned member" if decision.value is None else "lost member"
                    when = f"{decision.sidecar} answered {self._timeline.age - decision.answered_at:.1f} s ago"
                    raise Violation(check, f"{name.decode()} of {key.decode()} is not as {when}")
                self._excuse(excuse)
                del decisions[name]

    def _excuse_for(self, decision, reader):
        is_handed_on = self._checks.heard_by(reader).get(decision.sidecar, 0) >= decision.answered_at
        if not (is_handed_on or decision.sidecar in self._sidecars):
            return Excuse.CRASH_OF_LAST_HOLDER
        return Excuse.WRONG_CLOCK if self.had_wrong_clock else decision.excuse
