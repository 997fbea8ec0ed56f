"""The one place that decides whether a peer has a problem.

The log, `/peers`, the metrics, the status page and the doctor all show this verdict. It has no effect on traffic or
on waits, which follow the states in `gossip.sync.peers.membership`.

DNS lists a pod before its node listens, and for a while after the node has stopped. So not each failed request is a
*fault*. The first row that matches applies:

| at the address | a failed request is a fault |
| --- | --- |
| the node has *left*: it has announced its stop | only if something answers, and refuses this node |
| no node was ever heard, and the address is unreachable or doesn't admit this node yet | after `DNS_LAG_SECONDS` |
| otherwise | at once |

A new node can't tell whether the pod at a silent address has left or was lost. It asks a peer, and takes over that
peer's verdict.
"""

from enum import Enum

from gossip.clock import MonotonicSeconds
from gossip.observability.logs import faults_log
from gossip.observability.repeats import SUBJECT
from gossip.parsing.address import Address
from gossip.sync.peers.member import DNS_LAG_SECONDS, Member
from gossip.sync.wire.messages import NotAdmitted, OtherCluster, PeerFault, PeerUnreachable, State

SILENCE_KINDS = (PeerUnreachable.kind, PeerFault.kind)
"""The kinds of failure in which no answer has come."""


class Health(Enum):
    """The verdict on one address of a peer."""

    UP = "up"
    """A node has answered the latest request."""
    UNKNOWN = "unknown"
    """No node has answered yet: its pod may be starting, or DNS may be outdated."""
    LEFT = "left"
    """The node has announced its stop."""
    FAILING = "failing"
    """There was a fault since the last answer. This is the only verdict that is a problem."""


def health_of(peer: Member) -> Health:
    """Returns the verdict on an address, given its membership record."""
    if peer.fault:
        return Health.FAILING
    if _is_vacant(peer):
        return Health.LEFT
    return Health.UP if peer.state is State.ALIVE else Health.UNKNOWN


def _is_vacant(peer: Member) -> bool:
    """Returns whether the node at an address has announced its stop, and no other one was heard from there since."""
    return peer.has_left and (peer.state is State.LEFT or peer.node_id in (None, peer.leaver_id))


def is_fault(failure: PeerFault, peer: Member, now: MonotonicSeconds) -> bool:
    """Returns whether a failed request is a fault. `peer` is the membership record from before the failure."""
    if _is_vacant(peer) or peer.state is State.LEFT:
        return _is_refusal(failure)
    if peer.fault or peer.was_heard or not isinstance(failure, (PeerUnreachable, NotAdmitted)):
        return True
    return peer.failures > 0 and now - peer.first_failure >= DNS_LAG_SECONDS


def _is_refusal(failure: PeerFault) -> bool:
    """Returns whether something has answered a request, and has refused it."""
    return bool(failure.refusal) or isinstance(failure, OtherCluster)


def is_unexplained(peer: Member) -> bool:
    """Returns whether an address is silent and was listed before this node, so that only a peer can know why."""
    is_silent = peer.failures > 0 and not (peer.was_heard or peer.refusal)
    return is_silent and not peer.is_younger and health_of(peer) is Health.UNKNOWN


def log_fault(address: Address, kind: str, detail: str) -> None:
    """Logs a fault of the peer at an address."""
    faults_log.warning(kind, extra={"error": detail, **_about(address)})


def is_logged_as_down(peer: Member) -> bool:
    """Returns whether the last log line about a peer says that it is failing or has left."""
    return bool(peer.fault) or peer.has_left


def log_change(address: Address, before: Member, after: Member, was_removed_as_down: bool) -> None:
    """Logs that a peer has left, or answers again. A first contact is no recovery."""
    old, new = health_of(before), health_of(after)
    if new is Health.LEFT and old is not Health.LEFT:
        faults_log.info("peer has stopped", extra=_about(address))
    elif new is Health.UP and (is_logged_as_down(before) or was_removed_as_down):
        faults_log.info("peer answers again", extra=_about(address))


def _about(address: Address) -> dict[str, object]:
    return {SUBJECT: f"peer {address}", "address": address}
