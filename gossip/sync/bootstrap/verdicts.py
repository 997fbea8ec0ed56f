"""Decides when a new node may stop copying, although no ready peer has given it the map. No I/O, and no state.

With BOOTSTRAP_POLICY=strict, a node starts without the map only if each listed address has itself said that it has none
for this cluster, or gives no evidence of a running node. Being in the ready list (READY_DNS_NAME) is such evidence.

Each listed address has one `Verdict`. The first row that matches says how long the node waits without progress:

| verdicts | wait |
| --- | --- |
| strict: any HAS_MAP, STUCK or REFUSES, or a peer that has the map keeps calling | no limit |
| strict: a pod in the ready list gives no answer | no limit |
| any PENDING or SILENT, and no peer has answered yet | 10 s, or `lone_search_seconds` if that is longer |
| any PENDING | 40 s |
| SILENT > NO_MAP + 1: the silent pods outnumber the new ones | 40 s |
| any SILENT | 5 s |
| DEAD > NO_MAP | as the row below, but at least 10 s or `lone_search_seconds`, whichever is shorter |
| otherwise | as long as discovery may find further peers |

`_COUNTS_AS` says which row the other verdicts take.
"""

import math
from collections import Counter
from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple

STALL_TIMEOUT_SECONDS = 40.0
"""Seconds that a node waits without progress for a peer that may have the map. Kubernetes takes 30 s to restart a peer
that hangs."""

ANSWER_SECONDS = 10.0
"""Seconds that a node waits at least for the first answer from any peer."""

UNREACHABLE_TIMEOUT_SECONDS = 5.0
"""Seconds that a node waits for silent addresses, once all peers that answer have turned out to be new, too."""

STALLED_SECONDS = 300.0
"""A bootstrap that takes this long is a problem even if it makes progress, as in the alert GossipcarWaitingForMap."""

STRICT = "(BOOTSTRAP_POLICY=strict)"
"""Suffix for the reason why a node is not ready. It tells the operator which setting makes the node wait."""

_COPYING = "this node is still copying the map from its peers"
_CALLED = "a peer that has the map calls this node, but has not given it the whole map yet"


class Verdict(Enum):
    """A starting node's judgement of one peer address: whether a node runs there, and whether that has the map."""

    PENDING = auto()
    """A node may run there: it was not asked yet, or is new and sending its entries, or hangs."""
    SILENT = auto()
    """Connection attempts get no response, or a proxy says that nobody listens."""
    DEAD = auto()
    """The host refuses connections. Without the strict policy, a proxy's denial counts as that, too."""
    GONE = auto()
    """The node there has said that it belongs to another cluster, or has stopped."""
    NO_MAP = auto()
    """The node there says that it is starting, and this node has all its entries."""
    INCOMPLETE = auto()
    """The node there is ready, and this node has all its entries. But it says that it has started without the map."""
    STARTING_REFUSER = auto()
    """The address refuses this node, but the node there says that it is starting."""
    REFUSES = auto()
    """The address has answered, but not with a peer's message."""
    HAS_MAP = auto()
    """The node there has a map, and the copy is under way or has failed."""
    STUCK = auto()
    """The node there has a map, and a sync ends without it, for example because this node can't store it."""


_BLOCKING = (Verdict.HAS_MAP, Verdict.STUCK, Verdict.REFUSES)

_COUNTS_AS = {
    # Two groups of new nodes may refuse each other. If the others count as silent, the larger group starts first.
    True: {Verdict.STARTING_REFUSER: Verdict.SILENT, Verdict.INCOMPLETE: Verdict.PENDING},
    False: {
        Verdict.INCOMPLETE: Verdict.PENDING,
        Verdict.STARTING_REFUSER: Verdict.PENDING,
        Verdict.REFUSES: Verdict.PENDING,
        Verdict.HAS_MAP: Verdict.PENDING,
        Verdict.STUCK: Verdict.NO_MAP,
    },
}
"""By `is_strict`: what each verdict without a row of its own counts as."""


class Finding(NamedTuple):
    """The verdict on one address."""

    verdict: Verdict
    cause: str = ""
    """Why this node gets no map from there, for the operator; empty if nothing is known to be wrong."""


class Situation(NamedTuple):
    """The inputs of `decide` that belong to no single address: the policy, and the state of copy and discovery."""

    is_strict: bool
    has_met_peer: bool
    """Whether another node of the cluster has answered."""
    has_entries: bool
    """Whether a peer has sent entries."""
    is_called: bool
    """Whether a peer that has the map has lately sent a request. Its address may be unknown, or closed to this node."""
    silent_ready_pod: str
    """Names a pod in the ready list that gives no answer, and the likely causes; empty if there is none."""
    search_seconds: float
    """Seconds for which this node should give discovery time to find further peers."""
    lone_search_seconds: float
    """Seconds to give discovery if its answer is outdated, so that no node runs at any listed address."""


class Wait(NamedTuple):
    """How long a node goes on copying without progress, and why."""

    seconds: float
    reason: str
    stalled_after: float = STALLED_SECONDS
    """Seconds since the bootstrap began from which this wait is a problem."""
    by_policy: bool = False
    """Whether only the strict policy makes the node wait."""


class NotReady(NamedTuple):
    """Why a node is not ready: a sentence for people, and the fields by which its peers and the doctor decide."""

    reason: str
    has_map: bool = False
    by_policy: bool = False
    """Whether only the strict policy makes the node wait."""


def strict_wait(cause: str, stalled_after: float) -> Wait:
    """Returns the wait without a limit that the strict policy demands."""
    return Wait(math.inf, f"{cause} {STRICT}", stalled_after, by_policy=True)


def is_evidence_of_map(verdict: Verdict) -> bool:
    """Returns whether a verdict makes a strict node wait without a limit."""
    return verdict in _BLOCKING


def is_worth_asking(verdict: Verdict, is_strict: bool) -> bool:
    """Returns whether a node waits for an address with this verdict, and so should sync with it."""
    return _COUNTS_AS[is_strict].get(verdict, verdict) not in (Verdict.DEAD, Verdict.GONE, Verdict.NO_MAP)


def decide(findings: Sequence[Finding], situation: Situation) -> Wait:
    """Returns the wait for the findings on all listed addresses, by the table above."""
    is_copying = Finding(Verdict.HAS_MAP) in findings
    blocking = [cause for verdict, cause in findings if is_evidence_of_map(verdict)]
    if situation.is_strict and (blocking or situation.is_called):
        if is_copying:
            return Wait(math.inf, _COPYING)
        return strict_wait(blocking[0] if blocking else _CALLED, stalled_after=0)
    if situation.is_strict and situation.silent_ready_pod:
        # The list may lag behind a pod's end, so this is no problem at first.
        return strict_wait(situation.silent_ready_pod, stalled_after=STALL_TIMEOUT_SECONDS)
    counts_as = _COUNTS_AS[situation.is_strict]
    wait = _limited_wait(Counter(counts_as.get(verdict, verdict) for verdict, _ in findings), situation)
    causes = [cause for _, cause in findings if cause]
    return wait._replace(reason=causes[0]) if causes and not is_copying else wait


def _limited_wait(count: Counter[Verdict], situation: Situation) -> Wait:
    pending, silent, new = count[Verdict.PENDING], count[Verdict.SILENT], count[Verdict.NO_MAP]
    if (pending or silent) and not situation.has_met_peer:
        # Even if discovery lists this node, a network policy may admit it to its peers late.
        seconds = max(ANSWER_SECONDS, situation.lone_search_seconds)
        return Wait(seconds, "this node needs a copy of the map, but its peers have not answered yet")
    if pending and situation.has_entries:
        return Wait(STALL_TIMEOUT_SECONDS, _COPYING)
    if pending:
        return Wait(STALL_TIMEOUT_SECONDS, "this node is asking its peers for the map")
    if silent:
        # In a rollout, the old pods usually outnumber the new ones, and a network policy may admit those late.
        seconds = STALL_TIMEOUT_SECONDS if silent > new + 1 else UNREACHABLE_TIMEOUT_SECONDS
        return Wait(seconds, "some of the known addresses do not answer, but a node there may have the map")
    seconds = situation.search_seconds
    if count[Verdict.DEAD] > new:
        # Their nodes may be about to start, or a network policy may not admit this pod yet.
        seconds = max(seconds, min(ANSWER_SECONDS, situation.lone_search_seconds))
    if count:
        reason = "this node is looking for peers, because none runs at the known addresses, which may be outdated"
        return Wait(seconds, reason)
    return Wait(seconds, "this node has just started and is still looking for peers")
