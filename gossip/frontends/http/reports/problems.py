"""The problems that a node has counted, each with its latest time, for the status page and the doctor.

Both warn only about *current* problems, and show the others as past ones.
"""

from typing import NamedTuple

from gossip.clock import MonotonicSeconds
from gossip.context import Context
from gossip.observability.near_limit import REMEMBER_SECONDS
from gossip.sync.peers.health import SILENCE_KINDS

CURRENT_SECONDS = 60.0
"""Seconds after its latest occurrence for which a problem is current. A peer's silence is current until it ends."""


class Problem(NamedTuple):
    """All occurrences of one problem since the node started."""

    subject: str
    """`peers`, `acks`, `failedAtomicCommands`, `atomicFallbacks`, `refusedCommands` or `refusedWrites`."""
    kind: str
    """The cause, such as `peer not reachable`, or the command."""
    times: int
    seconds_ago: float
    is_current: bool


class ProblemHistory:
    """Dates the problems by sampling their counters, so that the code that counts needs no clock."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._last_growth: dict[tuple[str, str], tuple[int, MonotonicSeconds]] = {}
        """By (subject, kind): the latest sampled count, and when the counter reached it."""

    def sample(self) -> None:
        """Notes which counters have grown. One thread calls this each second."""
        for name, times in self._counts().items():
            self._last_growth[name] = times, self._date(name, times)

    def problems(self, has_failing_peer: bool) -> list[Problem]:
        """Returns all problems, the latest first."""
        problems = []
        for (subject, kind), times in self._counts().items():
            date = self._date((subject, kind), times)
            seconds_ago = self._context.now() - date
            if subject == "peers" and kind in SILENCE_KINDS:
                is_current = has_failing_peer
            else:
                # An application goes on sending a refused command, though maybe only once an hour.
                is_current = seconds_ago < (REMEMBER_SECONDS if subject == "refusedCommands" else CURRENT_SECONDS)
            problems.append(Problem(subject, kind, times, seconds_ago, is_current))
        return sorted(problems, key=lambda problem: problem.seconds_ago)

    def is_current(self, subject: str) -> bool:
        """Returns whether a subject other than `peers` has a current problem."""
        return any(each.is_current for each in self.problems(has_failing_peer=False) if each.subject == subject)

    def _date(self, name: tuple[str, str], times: int) -> MonotonicSeconds:
        sampled, date = self._last_growth.get(name, (0, 0.0))
        return date if sampled >= times else self._context.now()

    def _counts(self) -> dict[tuple[str, str], int]:
        metrics = self._context.metrics
        groups = {
            "peers": self._context.faults.unexpected_counts,
            "acks": metrics.unacked_writes.totals,
            "failedAtomicCommands": {kind: n for kind, n in metrics.atomic_commands.totals.items() if kind != "ok"},
            "atomicFallbacks": metrics.atomic_fallbacks.totals,
            "refusedCommands": {" ".join(labels): n for labels, n in metrics.refused_commands.totals.items()},
            "refusedWrites": metrics.refused_writes.totals,
        }
        return {(subject, kind): n for subject, counts in groups.items() for kind, n in counts.items() if n}
