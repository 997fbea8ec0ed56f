"""The membership record of one peer address: its state transitions, suspicion timeout and backoff.

`gossip.sync.peers.membership` keeps the records, and lists which traffic an address gets in each state.

Invariant: a record is immutable. New evidence makes a new record, so that readers need no lock.
"""

import math
from typing import NamedTuple

from gossip.sync.wire.messages import State

DNS_LAG_SECONDS = 60.0
"""How late discovery may list a new node: DNS caches may be 30 s old, and nodes look names up every 30 s."""

MAX_REVIVALS = 1
"""How many times a message from a failed peer makes `wait=all` writes wait for its acks again, although no request to
it has succeeded. If only one direction of the network works, requests to the peer keep failing however many messages
arrive from it."""

MAX_BACKOFF_SECONDS = 30.0
"""The longest time after a failed request for which a peer gets no pushes and is picked less often for gossip."""

MIN_WEIGHT = 1 / 16
"""The lowest probability, relative to a healthy peer, with which a failing peer is picked for a gossip round."""

SUSPICION_TIMEOUT_SECONDS = {State.SUSPECT: 4.0, State.REJECTED: 1.0, State.UNREACHABLE: 1.0}
"""By state: how long requests to a peer must keep failing before writes stop waiting for it. One failure is not enough,
because it may be a lost packet. The first request to a peer that hangs takes another `SILENCE_SECONDS` to fail."""


class Member(NamedTuple):
    """One row of the cluster's membership table: the health of the peer at one address (IP address and port).

    It holds the peer's state (such as alive, suspect or dead), its node ID, and its recent failed requests. These
    decide whether the peer gets gossip and pushes, and whether writes wait for its acks. A record is immutable: methods
    return a new one. All times are seconds on the monotonic clock.
    """

    state: State = State.NEW
    node_id: int | None = None
    """ID of the node that last answered at the address, or introduced itself from there; None if no node is known."""
    failures: int = 0
    """Number of failed requests to the address since the last answer or message from it."""
    first_failure: float = 0.0
    """When the first of the consecutive failed requests to the peer failed, in monotonic seconds."""
    last_failure: float = 0.0
    """When the latest request to the peer failed, in monotonic seconds; 0 if none has since its last answer."""
    failed_since_answer: bool = False
    """Whether a request has failed since the last answer. Unlike `failures`, an incoming message doesn't reset it."""
    revivals: int = 0
    """How many times a message from this peer has reset `failures` since the peer last answered a request."""
    last_answer: float = -math.inf
    """When a node answered at the address, in monotonic seconds; -inf if none ever has. While discovery lists the
    address, it only matters whether one ever has, so this may be older than the latest answer."""
    joined_at: float = -math.inf
    """When the node at the address last announced that it joins the cluster, or was added because of a message rather
    than by discovery. In monotonic seconds; -inf if neither has happened."""
    unlisted_since: float | None = None
    """Since when discovery has not listed the address, in monotonic seconds; None while discovery lists it."""
    is_younger: bool = False
    """Whether the address appeared in discovery after this node did, and has never answered. Its pod is starting."""
    refusal: str = ""
    """Why the address refused the latest request (`PeerFault.refusal`); empty if it did not."""
    is_leaving: bool = False
    """In the state LEFT: whether the node still runs, so that a new node can copy its map."""
    leaver_id: int | None = None
    """ID of the node that has said that it is leaving. It never stays, so its late packets don't revive the address."""
    fault: str = ""
    """The kind of the latest failure since the last answer that counted as a fault (`health.py`); empty if none has."""
    has_left: bool = False
    """Whether a node at the address has announced its stop since the last answer, to this node or to a peer."""

    def answered(self, node_id: int, now: float) -> Member:
        """Returns the membership record after the node with this ID has answered a request: alive, without failures."""
        if node_id == self.leaver_id:
            return self
        return self._reset(node_id)._replace(state=State.ALIVE, last_answer=now)

    def heard(self, node_id: int | None, joining: bool, now: float, is_copying: bool = False) -> Member:
        """Returns a peer's membership record after a message has arrived from its address, which resets the count of
        failed requests.

        A message makes `wait=all` writes wait for a failed peer again, but only `MAX_REVIVALS` times until the peer
        answers a request. A message of a `joining` node, which has just started or was paused, isn't counted. A node
        that `is_copying` takes the place of an unknown or failed one, so that writes skip it before its first answer.
        """
        if node_id is not None and node_id == self.leaver_id:
            return self
        if joining:
            is_new = self.failures > 0 or node_id != self.node_id
            peer = self._reset(node_id) if is_new else self
            return peer._replace(
                joined_at=now, failed_since_answer=self.failed_since_answer, fault=self.fault, has_left=self.has_left
            )
        is_successor = is_copying and node_id != self.node_id and (self.failures or self.node_id is None)
        peer = self._replace(node_id=node_id) if is_successor else self
        return peer._replace(state=State.NEW, failures=0, revivals=self.revivals + 1) if self.failures else peer

    def _reset(self, node_id: int | None) -> Member:
        """Returns a blank membership record, in the state NEW, for the node `node_id` at this address. Keeps only
        `unlisted_since` (when the address vanished from discovery) and, if the node ID is unchanged, `joined_at` (when
        the node joined the cluster)."""
        joined_at = self.joined_at if node_id == self.node_id else -math.inf
        return Member(node_id=node_id, joined_at=joined_at, unlisted_since=self.unlisted_since)

    def failed(self, state: State, now: float, refusal: str = "", fault: str = "") -> Member:
        """Returns the peer's membership record after a request failed at `now` (monotonic seconds).

        `state` and `refusal` are those of the `PeerFault`. `fault` is its kind, if it counts as a fault.
        """
        if self.state is State.LEFT:
            # The pod's proxy may outlive its node, and a stranger may get the address. Only a node can revive it.
            state = State.LEFT
        first = self.first_failure if self.failures else now
        return self._replace(
            state=state,
            failures=self.failures + 1,
            first_failure=first,
            last_failure=now,
            failed_since_answer=True,
            refusal=refusal,
            is_leaving=False,
            fault=fault or self.fault,
        )

    def leaving(self, node_id: int | None, now: float) -> Member:
        """Returns the peer's membership record after its node has said that it is leaving."""
        return self.failed(State.LEFT, now)._replace(is_leaving=True, leaver_id=node_id, has_left=True, fault="")

    @property
    def has_answered(self) -> bool:
        """Whether a node of this cluster has answered a request to the address."""
        return self.last_answer > -math.inf

    @property
    def was_heard(self) -> bool:
        """Whether a node at the address has answered, or has sent a message."""
        return self.node_id is not None or self.revivals > 0

    @property
    def may_have_restarted(self) -> bool:
        """Whether requests have failed although the host is there, so that a new process may have started since."""
        return self.state in (State.SUSPECT, State.REJECTED, State.DEAD, State.LEFT)

    @property
    def is_probe_only(self) -> bool:
        """Whether the address is unreachable or has left, so that it gets only an occasional probe and no pushes."""
        return self.state in (State.UNREACHABLE, State.LEFT)

    @property
    def is_unreachable(self) -> bool:
        """Whether connection attempts get no response, or a proxy says that its own get none."""
        return self.state is State.UNREACHABLE or (self.state is State.REJECTED and not self.refusal)

    @property
    def is_of_other_cluster(self) -> bool:
        """Whether the address is in the state LEFT because a node of another cluster has answered there."""
        return self.state is State.LEFT and self.leaver_id is None

    @property
    def is_dead_or_left(self) -> bool:
        """Whether the latest evidence shows that no node of this cluster runs at the address."""
        return self.state in (State.DEAD, State.LEFT)

    @property
    def is_presumed_alive(self) -> bool:
        """Whether a node probably runs at the address, and can be reached. Writes wait for it, unless it is copying."""
        if self.revivals > MAX_REVIVALS:
            return False  # a one-way connection: its messages arrive, but requests to it keep failing
        if self.node_id is None and self.state in (State.UNREACHABLE, State.REJECTED):
            return False
        return not self.failures or self.failing_seconds < SUSPICION_TIMEOUT_SECONDS.get(self.state, 0.0)

    @property
    def failing_seconds(self) -> float:
        """Seconds from the first to the latest of the consecutive failed requests."""
        return self.last_failure - self.first_failure if self.failures else 0.0

    @property
    def backoff_until(self) -> float:
        """The monotonic time before which the peer gets no pushes; infinite while it is unreachable or has left.

        The backoff is 1 s after the first failure, and doubles with each further one up to `MAX_BACKOFF_SECONDS`.
        """
        if not self.failures:
            return 0.0
        if self.is_probe_only:
            return math.inf
        return self.last_failure + min(MAX_BACKOFF_SECONDS, 2.0 ** min(self.failures - 1, 10))

    def weight(self, now: float) -> float:
        """Returns the probability of picking this peer for a gossip round, relative to a healthy peer. Each recent
        failure halves it, down to `MIN_WEIGHT`."""
        if not self.failures or now - self.last_failure >= MAX_BACKOFF_SECONDS:
            return 1.0
        return max(MIN_WEIGHT, 0.5**self.failures)
