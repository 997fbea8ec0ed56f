"""The table of peers: which nodes are in this cluster now. All parts of a node ask it, and keep no list of their own.

Discovery introduces addresses. The latest evidence decides about the state, and the state about what the address gets:

| evidence | state | gossip rounds | pushes | `wait=all` |
| --- | --- | --- | --- | --- |
| none yet, or a message arrived after requests had failed | new | yes | yes | waits |
| a node of this cluster answered | running | yes | yes | waits |
| it accepts connections, but a request failed | failing | less often | after a pause | waits for up to 5 s |
| it accepts no connection | silent | one try per round | no | waits for up to 1 s |
| it refuses the connection: no program listens there | stopped | less often | after a pause | doesn't wait |
| its node is leaving, or belongs to another cluster | gone | one try per round | no | doesn't wait |

Each round tries one of the silent and gone addresses. Writes don't wait for a silent address without a known node.
All but the gone ones count for `wait=majority`.

Rule 1: an address that discovery no longer gives is removed when its node stops answering, or after
        `KEEP_UNLISTED_SECONDS`. If discovery gives no address at all, that says nothing about nodes. Then an address is
        removed only if no node of this cluster runs there, or if none has answered there for that time.
Rule 2: DNS may show a new node a minute late. So a message from an unknown host introduces its sender, at the port that
        all nodes use. Nodes that join at the same time may not find each other, so their peers tell each of them about
        the others. Anybody who reaches the peer port can pose as a node, so there are at most `MAX_INTRODUCED`
        such addresses, and each process gets one only once, unless it joins again.
Rule 3: Kubernetes gives the address of a pod that has gone to another one, maybe of another cluster. So an address that
        discovery doesn't give belongs to one process. After `VERIFY_SECONDS` without an answer, ask who is there before
        you send anything else (`is_uncertain`). If another node answers, the address is removed.
Rule 4: a node counts once, however many addresses it has.
Rule 5: a node that Rule 1 removes may run behind a partition, and DNS may not show it yet. So unless it has left, it
        counts for majorities until `DNS_LAG_SECONDS` after its first failure, and beyond that while discovery fails.
        It gets no requests meanwhile, unless a message from it arrives.
"""

import logging
import math
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple, TypeVar

from gossip.address import Address
from gossip.bounded import BoundedDict
from gossip.logs import log_end
from gossip.sync.peer_stats import PeerStatsTable
from gossip.sync.wire.messages import Newcomer, NodeMeta, State

T = TypeVar("T")

KEEP_UNLISTED_SECONDS = 300.0
"""Kubernetes and DNS caches may show a pod a minute late, and a pod that was taken out of the Service still answers."""

VERIFY_SECONDS = 1.0

MAX_INTRODUCED = 100

DNS_LAG_SECONDS = 60.0
"""How late discovery may show a new node: DNS caches may be 30 s old, and nodes look names up every 30 s."""

_RECHECK_SECONDS = 1.0
"""How often to check whether discovery works again (Rule 5)."""

MAX_RETURNS = 1
"""How often a message alone makes writes wait for a peer again. If only one direction of the network works, requests to
it keep failing, however many messages arrive."""

FORGIVE_SECONDS = 30.0
"""After this time a failure no longer makes it less likely that a peer is picked."""

MIN_WEIGHT = 1 / 16
"""The lowest weight of a peer that keeps failing."""

DOUBT_SECONDS = {State.SUSPECT: 4.0, State.UNREACHABLE: 1.0}
"""How long after the first failure another request must fail, so that writes no longer wait for the peer. One lost
packet proves nothing. The first request to a peer that hangs takes up to a second itself."""

_MAX_SENDERS = 10_000
"""Processes that are remembered because they were introduced. When there are more, all are forgotten."""

SELF_SECONDS = 60.0
"""How long an address that led back to this node is skipped. Behind a load balancer it may lead to a peer later."""

ENOUGH_PEERS = 100
"""Once so many peers have answered, a node greets no others. Discovery will show it to them."""

_LOOPBACK = ("127.", "::1")
"""Nodes on one machine have different ports, and the proxy of a service mesh hides where a message comes from."""

log = logging.getLogger("gossipcar.gossip")


class Peer(NamedTuple):
    """A row of the table. It never changes: new evidence makes a new row. Times are on the monotonic clock."""

    state: State = State.NEW
    node_id: int | None = None
    """The node that last answered there, or that introduced itself from there."""
    failures: int = 0
    """Failed requests since the last message from there."""
    first_failure: float = 0.0
    last_failure: float = 0.0
    has_problem: bool = False
    """Whether a request has failed since the last answer."""
    returns: int = 0
    """How often messages arrived after failures, since the last answer."""
    last_answer: float = -math.inf
    """Kept up to date only while `unlisted_since` is set."""
    joined: float = -math.inf
    """When its node said that it joins."""
    unlisted_since: float | None = None
    """Since when discovery doesn't give the address; None if it does."""

    def answered(self, node_id: int, now: float) -> "Peer":
        return self._renewed(node_id)._replace(state=State.ALIVE, last_answer=now)

    def heard(self, node_id: int | None, joining: bool, now: float) -> "Peer":
        """Returns the row after a message. A node that is `joining` is new, or has noticed that it hung."""
        if joining:
            is_new = self.failures > 0 or node_id != self.node_id
            peer = self._renewed(node_id) if is_new else self
            return peer._replace(joined=now, has_problem=self.has_problem)
        return self._replace(state=State.NEW, failures=0, returns=self.returns + 1) if self.failures else self

    def _renewed(self, node_id: int | None) -> "Peer":
        """Returns a new row for the same address."""
        joined = self.joined if node_id == self.node_id else -math.inf
        return Peer(node_id=node_id, joined=joined, unlisted_since=self.unlisted_since)

    def failed(self, state: State, now: float) -> "Peer":
        """Returns the row after a request that showed this state."""
        if self.state is State.LEFT and state in (State.UNREACHABLE, State.DEAD):
            state = State.LEFT  # a pod that has gone refuses connections, then falls silent
        first = self.first_failure if self.failures else now
        return self._replace(
            state=state, failures=self.failures + 1, first_failure=first, last_failure=now, has_problem=True
        )

    @property
    def has_answered(self) -> bool:
        return self.last_answer > -math.inf

    @property
    def may_have_returned(self) -> bool:
        """Whether a new node may run at this address, although requests have failed."""
        return self.state in (State.SUSPECT, State.DEAD, State.LEFT)

    @property
    def is_silent(self) -> bool:
        """Whether a request would probably only cost time."""
        return self.state in (State.UNREACHABLE, State.LEFT)

    @property
    def is_gone(self) -> bool:
        """Whether no node of this cluster runs there, as far as this node knows."""
        return self.state in (State.DEAD, State.LEFT)

    @property
    def is_awaited(self) -> bool:
        """Whether writes for all nodes wait for this one."""
        if self.returns > MAX_RETURNS or (self.state is State.UNREACHABLE and self.node_id is None):
            return False  # nobody has ever answered there
        return not self.failures or self.last_failure - self.first_failure < DOUBT_SECONDS.get(self.state, 0.0)

    @property
    def backoff_until(self) -> float:
        """From when it gets pushes. After a failure, there are none for 1 s, then for 2, 4, up to 30 s."""
        if not self.failures:
            return 0.0
        if self.is_silent:
            return math.inf
        return self.last_failure + min(FORGIVE_SECONDS, 2.0 ** min(self.failures - 1, 10))

    def weight(self, now: float) -> float:
        """Returns how likely the peer is picked, relative to a healthy one. Each failure halves it."""
        if not self.failures or now - self.last_failure >= FORGIVE_SECONDS:
            return 1.0
        return max(MIN_WEIGHT, 0.5**self.failures)


class _View:
    """The table at one moment. The lists are made when they are first needed, because each push asks for one."""

    def __init__(
        self,
        listed: Sequence[Address],
        peers: dict[Address, Peer],
        unreachable: dict[Address, Peer],
        own: Collection[Address],
        now: float,
        until: float,
    ) -> None:
        self.listed = listed
        """What discovery gave."""
        self.until = until
        """When the next one must be made, unless a row changes before."""
        self.addresses = [*peers]
        self.peers = peers.copy()
        """All but those that lead to this node itself."""
        for address in own:
            self.peers.pop(address, None)
        self._unreachable = {address: peer for address, peer in unreachable.items() if address not in peers}
        self._now = now

    @cached_property
    def silent(self) -> list[Address]:
        return [address for address, peer in self.peers.items() if peer.is_silent]

    @cached_property
    def others(self) -> list[Address]:
        """All peers that are not silent; if there are none, the silent ones."""
        return [address for address, peer in self.peers.items() if not peer.is_silent] or self.silent

    @cached_property
    def receivers(self) -> dict[int | Address, Address]:
        now = self._now
        return _one_each(
            {address: peer for address, peer in self.peers.items() if not peer.failures or peer.backoff_until <= now}
        )

    @cached_property
    def awaited(self) -> dict[int | Address, Address]:
        return _one_each({address: peer for address, peer in self.peers.items() if peer.is_awaited})

    @cached_property
    def size(self) -> int:
        """How many peers there are. One may have an IPv4 and an IPv6 address, and may answer at only one of them."""
        peers = {address: peer for address, peer in self.peers.items() if peer.state is not State.LEFT}
        peers |= self._unreachable
        nodes = {peer.node_id for peer in peers.values()} - {None}
        families = Counter(":" in address.host for address in peers)
        return max(len(nodes), *families.values(), 0)

    @cached_property
    def running(self) -> frozenset[int | None]:
        return frozenset(peer.node_id for peer in self.peers.values() if peer.state is State.ALIVE)

    @cached_property
    def at_host(self) -> Mapping[str, list[Address]]:
        return _group((address.host, address) for address in self.peers)

    @cached_property
    def of_node(self) -> Mapping[int | None, list[Address]]:
        return _group((peer.node_id, address) for address, peer in self.peers.items())

    @cached_property
    def unreachable_of_node(self) -> Mapping[int | None, list[Address]]:
        return _group((peer.node_id, address) for address, peer in self._unreachable.items())


def _is_hidden(host: str) -> bool:
    """Returns whether a message doesn't show where its sender is."""
    return not host or host.startswith(_LOOPBACK)


def _group(pairs: Iterable[tuple[T, Address]]) -> Mapping[T, list[Address]]:
    groups: dict[T, list[Address]] = {}
    for group, address in pairs:
        groups.setdefault(group, []).append(address)
    return groups


def _one_each(peers: dict[Address, Peer]) -> dict[int | Address, Address]:
    """Returns an address of each node, by node ID, or by address if nobody has answered there.

    All nodes choose the same address, unless it failed, because they all build the same tree for a push.
    """
    nodes: dict[int | Address, Address] = {}
    for address, peer in peers.items():
        node = address if peer.node_id is None else peer.node_id
        if (other := nodes.setdefault(node, address)) is not address:
            nodes[node] = min(other, address, key=lambda at: (peers[at].failures > 0, at))
    return nodes


class Membership:
    """All peers, without this node itself. Safe to use from any thread."""

    def __init__(
        self,
        discover: Callable[[], Sequence[Address]],
        own: Collection[Address],
        rng: random.Random,
        now: Callable[[], float] = time.monotonic,
        port: int | None = None,
        discovery_fails: Callable[[], bool] = lambda: False,
    ) -> None:
        """`discover` returns the addresses that discovery gives now, as a sequence that doesn't change. `port` is where
        all nodes of the cluster listen. Without it, messages introduce nobody. `discovery_fails` returns whether
        the last lookup failed, so that the addresses may be outdated."""
        self._discover = discover
        self._discovery_fails = discovery_fails
        self._rng = rng
        self._now = now
        self._port = port
        self.reports = PeerStatsTable(now, self._last_failure)
        self._lock = threading.RLock()
        """Held to change anything below."""
        self._peers: dict[Address, Peer] = {}
        self._own_until = dict.fromkeys(own, math.inf)
        """Addresses that lead to this node, and until when they are skipped."""
        self._introduced: BoundedDict[int, None] = BoundedDict(_MAX_SENDERS)
        """Nodes that were introduced before. Their messages don't introduce them again, unless they join."""
        self._unreachable: BoundedDict[Address, Peer] = BoundedDict(_MAX_SENDERS)
        """The last rows of removed nodes that still count for majorities (Rule 5)."""
        self._is_isolated = False
        """Whether peers have stopped answering without leaving, and no other peer is left."""
        self._view = _View((), {}, {}, (), 0.0, -math.inf)

    # What others ask

    def addresses(self) -> Sequence[Address]:
        """Returns all addresses, also those that lead to this node itself."""
        return self._look().addresses

    def __contains__(self, address: Address) -> bool:
        return address in self._peers

    def known(self) -> list[Address]:
        return [*self._look().peers]

    def includes_self(self) -> bool:
        """Returns whether discovery gives an address of this node."""
        view = self._look()
        return any(address not in view.peers for address in view.listed)

    def pick(self) -> Address | None:
        """Returns a random peer, or None when there is none."""
        view, now = self._look(), self._now()
        while view.others:
            address = self._rng.choice(view.others)
            if self._rng.random() < view.peers[address].weight(now):
                return address
        return None

    def pick_silent(self) -> Address | None:
        """Returns a random silent peer, or None when there is none."""
        silent = self._look().silent
        return self._rng.choice(silent) if silent else None

    @property
    def view(self) -> object:
        """Something that is the same object until the table changes."""
        return self._view if self._view.until > -math.inf else object()

    def healthy(self, except_node: int | None = None) -> list[Address]:
        """Returns the peers to push updates to, one address for each node, without `except_node`."""
        receivers = self._look().receivers
        if except_node is None or except_node not in receivers:
            return [*receivers.values()]
        return [address for node, address in receivers.items() if node != except_node]

    def awaited(self) -> dict[int | Address, Address]:
        """Returns an address of each node that a write for all waits for, by node ID; by address if that is unknown."""
        return self._look().awaited

    def size(self) -> int:
        """Returns how many peers count for a majority: all that have not left, also unreachable ones (Rule 5)."""
        return self._look().size

    def is_alone(self) -> bool:
        """Returns whether this node has no peers, not even unreachable ones, so that `all` and `majority` need no ack.

        Cheap enough to call for each write.
        """
        return not self._look().size

    def newcomers(self, except_node: int) -> list[Newcomer]:
        """Returns the nodes that joined within `DNS_LAG_SECONDS`, so that nodes that join now learn of them."""
        since, peers = self._now() - DNS_LAG_SECONDS, self._look().peers
        return [
            Newcomer(peer.node_id, address.host)
            for address, peer in peers.items()
            if peer.joined > since and peer.is_awaited and peer.node_id not in (None, except_node)
        ][:MAX_INTRODUCED]

    def strangers(self) -> list[Address]:
        """Returns healthy peers that have never answered, in random order; none once `ENOUGH_PEERS` have."""
        view = self._look()
        strangers = [address for address in view.receivers.values() if not view.peers[address].has_answered]
        answered = sum(peer.has_answered for peer in view.peers.values()) if strangers else 0
        return self._rng.sample(strangers, min(len(strangers), max(0, ENOUGH_PEERS - answered)))

    def best_first(self) -> list[Address]:
        """Returns all peers, healthy ones first, otherwise in random order."""
        peers, now = self._look().peers, self._now()
        return sorted(peers, key=lambda address: (-peers[address].weight(now), self._rng.random()))

    def __getitem__(self, address: Address) -> Peer:
        """Returns what is known about an address; a new row if it was removed."""
        return self._peers.get(address, Peer())

    def is_suspect(self, address: Address) -> bool:
        """Returns whether the peer failed recently."""
        return self[address].weight(self._now()) < 1.0

    def is_uncertain(self, address: Address) -> bool:
        """Returns whether to ask who is there before anything else is sent (Rule 3)."""
        peer = self._peers.get(address)
        return bool(peer and peer.unlisted_since is not None and self._now() - peer.last_answer > VERIFY_SECONDS)

    def any_is_busy(self) -> bool:
        """Returns whether a peer failed lately, although it accepts connections."""
        return any(peer.state is State.SUSPECT for peer in self._look().peers.values())

    # Evidence

    def succeeded(self, address: Address, node_id: int) -> None:
        """Records that a node of this cluster answered there."""
        peer = self._look().peers.get(address)
        is_known = peer and peer.node_id == node_id and peer.state is State.ALIVE
        if peer and is_known and peer.unlisted_since is None:
            return  # the usual case
        now = self._now()
        if peer and is_known and now - peer.last_answer < VERIFY_SECONDS / 2:
            return
        with self._lock:
            if peer and peer.unlisted_since is not None and peer.node_id not in (None, node_id):
                self._peers.pop(address, None)  # Rule 3
                self._view.until = -math.inf
            else:
                self._change(address, lambda peer: peer.answered(node_id, now))

    def failed(self, address: Address, state: State = State.SUSPECT) -> None:
        """Records that a request failed, which showed this state."""
        self._change(address, lambda peer: peer.failed(state, self._now()))

    def heard(self, sender: NodeMeta, host: str) -> None:
        """Records a message: its sender is there, or it is leaving.

        Messages don't say at which port their sender listens. Its node ID tells which peer it is, if it has answered
        before. Otherwise, it is the only peer at its host.
        """
        view = self._look()
        if sender.node_id in view.running and not (sender.leaving or sender.joining):
            return  # the usual case
        if unreachable := view.unreachable_of_node.get(sender.node_id):
            self._heard_unreachable(sender, unreachable)
            view = self._look()
        at_host, of_node = view.at_host.get(host, []), view.of_node.get(sender.node_id, [])
        if not at_host and not of_node:
            has_map = sender.joining or not sender.starting
            if has_map and not sender.leaving and sender.max_value_bytes:  # otherwise, it needs no updates
                self._introduce(sender.node_id, host, sender.joining)
        own = of_node or (at_host if len(at_host) == 1 else [])
        if sender.joining and not own and (at_host or _is_hidden(host)):
            # It may be any of these, and writes for all must wait for it from now on
            for address in at_host or view.addresses:
                self._change(
                    address, lambda peer: peer.heard(None, True, self._now()) if peer.may_have_returned else peer
                )
        for address in own:
            if sender.leaving:
                self.failed(address, State.LEFT)
            else:
                self._change(address, lambda peer: peer.heard(sender.node_id, sender.joining, self._now()))

    def _heard_unreachable(self, sender: NodeMeta, addresses: list[Address]) -> None:
        """Records a message from a removed node (Rule 5): it leaves, or the partition has ended."""
        with self._lock:
            for address in addresses:
                if sender.leaving:
                    self._unreachable.pop(address, None)
                    self._view.until = -math.inf
                elif (peer := self._unreachable.get(address)) and peer.has_answered:
                    peer = peer.heard(sender.node_id, False, self._now())
                    if peer.is_awaited:
                        self._peers.setdefault(address, peer)
                        self._view.until = -math.inf

    def introduce(self, newcomer: Newcomer) -> None:
        """Records that a peer has named another node, which has joined a short time ago."""
        view = self._look()
        if newcomer.host not in view.at_host and newcomer.node_id not in view.of_node:
            self._introduce(newcomer.node_id, newcomer.host)

    def mark_self(self, address: Address) -> None:
        """Records that this address led back to this node."""
        with self._lock:
            if address not in self._own_until:
                log.info("this address leads to this node itself", extra={"address": address})
            self._own_until[address] = self._now() + SELF_SECONDS
            self._view.until = -math.inf

    # The table

    def _look(self) -> _View:
        """Returns the table as it is now, after comparing it with what discovery gives."""
        listed, view = self._discover(), self._view
        if (listed is view.listed or listed == view.listed) and self._now() < view.until:
            return view
        with self._lock:
            return self._compare()

    def _compare(self) -> _View:
        """Makes the view again. Call it with the lock."""
        listed, now = self._discover(), self._now()
        has_changed = listed != self._view.listed
        if has_changed:
            found = {address: self._peers.get(address, Peer())._replace(unlisted_since=None) for address in listed}
            others = {address: peer for address, peer in self._peers.items() if address not in found}
            for address, peer in others.items():
                if peer.unlisted_since is None:
                    others[address] = peer._replace(unlisted_since=now)
            self._peers = found | others
        for address in [*self._unreachable]:
            if self[address].node_id is not None:  # the row tells more
                del self._unreachable[address]
        turning_points = [*self._own_until.values()]
        for address, peer in [*self._peers.items()]:
            if peer.unlisted_since is not None:
                if self._has_left(peer, bool(listed)):
                    del self._peers[address]
                    if peer.node_id is not None and peer.has_problem and peer.state is not State.LEFT:
                        self._unreachable[address] = peer
                    continue
                turning_points.append(peer.unlisted_since + KEEP_UNLISTED_SECONDS)
            if peer.failures:
                turning_points.append(peer.backoff_until)
        turning_points += self._expire_unreachable(now, is_dns_current=has_changed or not self._discovery_fails())
        own = [address for address, until in self._own_until.items() if until > now]
        until = min((time for time in turning_points if time > now), default=math.inf)
        self._view = _View(listed, self._peers, self._unreachable, own, now, until)
        return self._view

    def _expire_unreachable(self, now: float, is_dns_current: bool) -> list[float]:
        """Forgets the removed nodes that no longer count (Rule 5). Returns when to check each of the others again."""
        times = []
        for address, peer in [*self._unreachable.items()]:
            expiry = peer.first_failure + DNS_LAG_SECONDS
            if expiry > now:
                times.append(expiry)
            elif is_dns_current:
                del self._unreachable[address]
            else:
                times.append(now + _RECHECK_SECONDS)
        return times

    def _has_left(self, peer: Peer, others_are_listed: bool) -> bool:
        """Returns whether to remove an address that discovery doesn't give (Rule 1)."""
        is_old = self._now() - (peer.unlisted_since or 0.0) >= KEEP_UNLISTED_SECONDS
        if not others_are_listed:
            return peer.is_gone or (is_old and not peer.has_answered)
        if is_old and peer.node_id is not None:
            self._introduced[peer.node_id] = None
        return is_old or peer.node_id is None or not peer.is_awaited

    def _change(self, address: Address, change: Callable[[Peer], Peer]) -> None:
        """Replaces a row, if there is one."""
        with self._lock:
            self._look()
            before = self._peers.get(address)
            after = change(before) if before else None
            if before and after and after is not before:
                self._peers[address] = after
                self._view.until = -math.inf
                self._report(address, before, after)

    def _report(self, address: Address, before: Peer, after: Peer) -> None:
        """Logs the end of a problem, and when no peer is left."""
        if after.state is State.ALIVE:
            if self._is_isolated or before.has_problem:
                log_end("peer answers again", address=address)
            self._is_isolated = False
        elif not (self._is_isolated or after.is_awaited or self.awaited()):
            peers = (*self._peers.values(), *self._unreachable.values())
            self._is_isolated = any(peer.has_answered and peer.state is not State.LEFT for peer in peers)
            if self._is_isolated:
                log.warning("no peer answers any more", extra={"so": "new writes are only on this node"})

    def _introduce(self, node_id: int, host: str, again: bool = False) -> None:
        """Adds a node at an unknown host (Rule 2)."""
        if not self._port or _is_hidden(host) or (node_id in self._introduced and not again):
            return
        with self._lock:
            address, now = Address(host, self._port), self._now()
            if address in self._peers or address in self._own_until:
                return
            if sum(peer.unlisted_since is not None for peer in self._peers.values()) >= MAX_INTRODUCED:
                return
            self._introduced[node_id] = None
            self._peers[address] = Peer(node_id=node_id, joined=now, unlisted_since=now)
            self._view.until = -math.inf

    def _last_failure(self, address: Address) -> float:
        peer = self._look().peers.get(address)
        return math.inf if peer is None else peer.last_failure
