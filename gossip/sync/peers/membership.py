"""Cluster membership: which peers this node has now. All components ask `Membership`, and keep no list of their own.

Discovery introduces addresses. The latest evidence decides an address's state, and the state decides its traffic:

| evidence | state | gossip rounds | pushes | `wait=all` |
| --- | --- | --- | --- | --- |
| none yet, or a message arrived after requests had failed | new | yes | yes | waits |
| a node of this cluster answered | alive | yes | yes | waits |
| it accepts connections, but a request failed | suspect | less often | after a backoff | waits for up to 5 s |
| a proxy or a stranger turns requests away | rejected | less often | after a backoff | waits for up to 1 s |
| connection attempts get no response | unreachable | probes only | no | waits for up to 1 s |
| it refuses connections: no process listens there | dead | less often | after a backoff | doesn't wait |
| its node is leaving, or belongs to another cluster | left | probes only | no | doesn't wait |

Each gossip round probes one of the addresses that are unreachable or have left. No failed request ends the state left.
Writes don't wait for a rejected or unreachable address at which no node is known. Peers in all states but left count
towards the cluster size for `wait=majority`.

An address is *unlisted* if discovery doesn't return it. A node is *copying* while it says that it is starting, and has
not joined. It serves no reads, so `wait=all` doesn't wait for it in any state.

Invariants:

- Removal: an unlisted address is removed when its node stops answering, or after `KEEP_UNLISTED_SECONDS`. An empty
  discovery result says nothing about the nodes. Then an address is removed only if it is dead or has left, or if no
  node has answered there within `KEEP_UNLISTED_SECONDS`.
- Introduction: DNS may list a new node a minute late. So a message from an unknown host adds its sender, at the
  advertised or source address and the port that all nodes use.
  Nodes that join at the same time may not find each other, so their peers name them to each other.
  Any client of the peer port can pose as a node, so introductions stop at `MAX_INTRODUCED` unlisted addresses, and each
  process is introduced only once, unless it joins again.
- Late listing: DNS may list a short-lived pod only after it has gone. So an address whose node has left within
  `DNS_LAG_SECONDS` returns as dead, and delays no write. A new node there revives the address when it joins.
- Address reuse: Kubernetes gives the IP address of a deleted pod to another pod, maybe of another cluster. So an
  unlisted address is tied to one node ID. After `VERIFY_SECONDS` without an answer, its identity is probed before any
  data is sent there (`needs_identity_check`). If another node answers, the address is removed.
- One vote per node: a node counts once, however many addresses it has.
- Partition safety: a removed node may still run behind a network partition, and DNS may not list it yet. So unless it
  has left, it counts for majorities until `DNS_LAG_SECONDS` after its first failure, and beyond that while discovery
  fails. It gets no requests meanwhile, unless a message from it arrives.
"""

import logging
import math
import random
import threading
import time
from collections.abc import Callable, Collection, Sequence

from gossip.bounded import BoundedDict
from gossip.parsing.address import Address, is_loopback
from gossip.sync.peers import health
from gossip.sync.peers.member import DNS_LAG_SECONDS, Member
from gossip.sync.peers.membership_view import MembershipView
from gossip.sync.peers.overview import Overview, overview_of
from gossip.sync.peers.peer_stats import PeerStatsTable
from gossip.sync.wire.messages import Newcomer, NodeMeta, State

KEEP_UNLISTED_SECONDS = 300.0
"""How long a peer that answers is kept after discovery stops listing it. Kubernetes and DNS caches may list a pod a
minute late, and a pod that was taken out of the Service still answers."""

VERIFY_SECONDS = 1.0
"""After this long without an answer, the node ID at an address that discovery doesn't list is verified before data is
sent there, because another pod may have got the IP address."""

MAX_INTRODUCED = 100
"""An unknown node that sends a message is added to the peer list, but only while that list has fewer than this many
addresses that discovery doesn't list. The limit bounds the damage by forged messages."""

VANISHED_SECONDS = 600.0
"""How long a removed peer is assumed to run on, unless it has left or is dead. Kubernetes replaces the pods of a
machine that is cut off, but can't stop them."""

LEAVING_SECONDS = 1.0
"""How long after its latest message a leaving peer may still send its last writes."""

_RECHECK_SECONDS = 1.0
"""Seconds between checks whether failed discovery works again. Until it does, failed peers that were dropped from the
peer list still count in the cluster size from which `wait=majority` is computed."""

_MAX_REMEMBERED_NODES = 10_000
"""Size limit of each table of nodes that need not be peers. A table is cleared when it overflows."""

SELF_SECONDS = 60.0
"""How long an address that led back to this node is skipped. Behind a load balancer, the address may lead to a peer
later."""

MAX_ANNOUNCED_PEERS = 100
"""Limit on the number of peers that a new node contacts to announce itself. The other peers learn of the node through
discovery."""

log = logging.getLogger("gossipcar.gossip")


def _hides_sender(host: str) -> bool:
    """Returns whether the source IP address of a message is empty or loopback, and so doesn't tell where the sender
    listens: nodes on one machine differ only by port, and a service mesh's proxy replaces the source address."""
    return not host or is_loopback(host)


class Membership:
    """The membership table: all peers of this node, with their states. Safe to use from any thread."""

    def __init__(
        self,
        discover: Callable[[], Sequence[Address]],
        own: Collection[Address],
        rng: random.Random,
        now: Callable[[], float] = time.monotonic,
        port: int | None = None,
        discovery_fails: Callable[[], bool] = lambda: False,
    ) -> None:
        """`discover` returns the addresses that discovery currently lists, as a sequence that is never mutated. `own`
        has the addresses of this node itself. `port` is the peer port of all nodes; without it, messages from unknown
        hosts add no peers. `discovery_fails` returns whether the last lookup failed, so that the addresses may be
        outdated."""
        self._discover = discover
        self._discovery_fails = discovery_fails
        self._rng = rng
        self._now = now
        self._port = port
        self.stats = PeerStatsTable(now, self._last_failure)
        self._lock = threading.RLock()
        """Held to change the membership table or to rebuild its read-only copy, which readers use without a lock."""
        self._peers: dict[Address, Member] = {}
        self._own_until = dict.fromkeys(own, math.inf)
        """For each address that leads to this node itself: the monotonic time until which it is skipped."""
        self._introduced: BoundedDict[int, None] = BoundedDict(_MAX_REMEMBERED_NODES)
        """IDs of the nodes that were once added to the peer list because they sent a message. If such a node is dropped
        from the list, only a join request (sent after it starts or was paused) adds it this way again."""
        self._removed: BoundedDict[Address, Member] = BoundedDict(_MAX_REMEMBERED_NODES)
        """The last records of removed peers that may be behind a network partition, and so still count for
        majorities."""
        self._logged_as_down: BoundedDict[Address, Member] = BoundedDict(_MAX_REMEMBERED_NODES)
        """The last records of the removed addresses whose last log line says that they are failing or have left."""
        self._vanished_peer_may_run_until = self._leaving_peer_may_run_until = -math.inf
        """The monotonic times until which a peer that no longer counts may still run."""
        self._is_isolated = False
        """Whether this node has logged that all its peers stopped answering without leaving. Reset by the next
        answer."""
        self._is_copying: BoundedDict[int | None, bool] = BoundedDict(_MAX_REMEMBERED_NODES)
        """By node ID, because a message may come before its sender's address is known."""
        self._view: MembershipView | None = None
        """None if the membership table has changed since `_last_view` was built."""
        self._last_view = MembershipView((), peers={}, removed={}, own_until={}, copying=(), now=0, valid_until=0)

    # Queries

    def view(self) -> MembershipView:
        """Returns an immutable snapshot of the membership table, after applying discovery's result and the timeouts."""
        listed, view = self._discover(), self._view
        if view and (listed is view.listed or listed == view.listed) and self._now() < view.valid_until:
            return view
        with self._lock:
            return self._rebuild_view()

    @property
    def version(self) -> object:
        """The membership table's version; compare it with `is`. Unlike `view`, it asks neither clock nor discovery."""
        return self._view or object()

    def __contains__(self, address: Address) -> bool:
        return address in self._peers

    def count_shown(self) -> int:
        """Returns the number of addresses that reports show, without the removed ones."""
        return sum(address in self for address in self.view().shown)

    def overview(self) -> Overview:
        """Returns the health and the stats of all peers."""
        return overview_of(self.view().shown, self.stats)

    def addresses_of(self, node_id: int | None) -> list[Address]:
        """Returns the known addresses of the node with this ID; an empty list for None."""
        return [] if node_id is None else self.view().by_node.get(node_id, [])

    def passing_refusals(self) -> dict[Address, str]:
        """Returns the cause for each peer that has refused the latest request, but will accept a later one."""
        peers = self.view().peers
        lasting = (State.REJECTED, State.LEFT)
        return {address: peer.refusal for address, peer in peers.items() if peer.refusal and peer.state not in lasting}

    def unreachable(self) -> list[Address]:
        """Returns the addresses that the network or a proxy can't reach."""
        return [address for address, peer in self.view().peers.items() if peer.is_unreachable]

    def is_own(self, address: Address) -> bool:
        """Returns whether an address leads to this node itself."""
        return self._now() < self._own_until.get(address, -math.inf)

    def pick(self) -> Address | None:
        """Returns a random peer for a gossip round, preferring peers without recent failures; None if there is no
        peer."""
        view, now = self.view(), self._now()
        while view.gossip_targets:
            address = self._rng.choice(view.gossip_targets)
            if self._rng.random() < view.peers[address].weight(now):
                return address
        return None

    def pick_alive(self) -> Address | None:
        """Returns a random peer that has answered its latest request; None if there is none."""
        alive = [address for address, peer in self.view().peers.items() if peer.state is State.ALIVE]
        return self._rng.choice(alive) if alive else None

    def pick_probe_target(self) -> Address | None:
        """Returns a random address that is unreachable or has left, to probe whether it is back; None if there is
        none."""
        targets = self.view().probe_targets
        return self._rng.choice(targets) if targets else None

    def is_copying(self, address: Address) -> bool:
        """Returns whether the node at an address is copying the map."""
        return self[address].node_id in self.view().copying

    def is_alone(self) -> bool:
        """Returns whether this node has no peers, not even unreachable ones, so that `all` and `majority` need no ack.

        Cheap enough to call for each write.
        """
        return not self.view().size

    def has_all_peers(self) -> bool:
        """Returns whether this node reaches each peer that may have writes of its own: all peers are healthy, none is
        leaving, and none has vanished within `VANISHED_SECONDS`."""
        view = self.view()
        former_peer_may_run_until = max(self._vanished_peer_may_run_until, self._leaving_peer_may_run_until)
        return view.healthy >= view.possibly_running and self._now() > former_peer_may_run_until

    def misses_peer(self) -> bool:
        """Returns whether a peer may be running, but fails or has vanished. Cheap enough to call for each write."""
        return self.view().misses_peer or self._now() < self._vanished_peer_may_run_until

    def node_count(self) -> int:
        """Returns the number of this node and its peers that count for a majority and may be running."""
        return 1 + self.view().possibly_running

    def newcomers(self, except_node: int) -> list[Newcomer]:
        """Returns the nodes that joined within `DNS_LAG_SECONDS`, to be named to the joining node `except_node`, which
        may not find them in DNS yet."""
        since, peers = self._now() - DNS_LAG_SECONDS, self.view().peers
        return [
            Newcomer(peer.node_id, address.host)
            for address, peer in peers.items()
            if peer.joined_at > since and peer.is_presumed_alive and peer.node_id not in (None, except_node)
        ][:MAX_INTRODUCED]

    def unprobed_peers(self) -> list[Address]:
        """Returns peers to ping, in random order: those that have never answered this node and aren't being skipped
        after failures. Returns at most the announcement limit (`MAX_ANNOUNCED_PEERS`) minus the peers that have
        answered."""
        view = self.view()
        unprobed = [address for address in view.push_targets if not view.peers[address].has_answered]
        answered = sum(peer.has_answered for peer in view.peers.values()) if unprobed else 0
        return self._rng.sample(unprobed, min(len(unprobed), max(0, MAX_ANNOUNCED_PEERS - answered)))

    def best_first(self) -> list[Address]:
        """Returns all peers, healthy ones first, otherwise in random order."""
        peers, now = self.view().peers, self._now()
        return sorted(peers, key=lambda address: (-peers[address].weight(now), self._rng.random()))

    def __getitem__(self, address: Address) -> Member:
        """Returns the membership record of a peer's address; a blank record in the state NEW if the address is
        unknown."""
        return self._peers.get(address, Member())

    def failed_recently(self, address: Address) -> bool:
        """Returns whether requests to the peer have failed within `MAX_BACKOFF_SECONDS`, without an answer or message
        since. This is not limited to the state SUSPECT."""
        return self[address].weight(self._now()) < 1.0

    def has_news_since(self, address: Address, since: float) -> bool:
        """Returns whether the peer has failed, left or joined after the monotonic time `since`."""
        peer = self._peers.get(address)
        return peer is not None and (peer.last_failure > since or peer.joined_at > since)

    def needs_identity_check(self, address: Address) -> bool:
        """Returns whether the node ID at an address must be verified before data is sent there.

        That is so if discovery doesn't list the address and it has not answered for `VERIFY_SECONDS`, because another
        pod may have got the IP address.
        """
        peer = self._peers.get(address)
        return bool(peer and peer.unlisted_since is not None and self._now() - peer.last_answer > VERIFY_SECONDS)

    def any_is_suspect(self) -> bool:
        """Returns whether any peer is suspect: it accepts connections, but its latest request failed, maybe from
        overload."""
        return any(peer.state is State.SUSPECT for peer in self.view().peers.values())

    # Recording requests and messages

    def succeeded(self, address: Address, node_id: int) -> None:
        """Records that the node `node_id` of this cluster answered a request to the address."""
        peer = self.view().peers.get(address)
        is_known = peer and peer.node_id == node_id and peer.state is State.ALIVE
        if peer and is_known and peer.unlisted_since is None:
            return  # fast path: the peer is already recorded as alive
        now = self._now()
        if peer and is_known and now - peer.last_answer < VERIFY_SECONDS / 2:
            return
        with self._lock:
            if peer and peer.unlisted_since is not None and peer.node_id not in (None, node_id):
                # Another node has taken over this address, which discovery doesn't list, so the old peer is removed.
                self._remove(address)
                self._view = None
            else:
                self._update_member(address, lambda peer: peer.answered(node_id, now))

    def failed(self, address: Address, state: State = State.SUSPECT, refusal: str = "", fault: str = "") -> None:
        """Records that a request to the address failed. The arguments are those of `Member.failed`."""
        self._update_member(address, lambda peer: peer.failed(state, self._now(), refusal, fault))

    def adopt_verdict(self, address: Address, fault: str) -> bool:
        """Records a peer's verdict on a silent address: the kind of its `fault`, or none if its node has left.
        Returns False, and records nothing, if this node has got evidence of its own meanwhile."""
        with self._lock:
            if is_unexplained := health.is_unexplained(self[address]):
                self._update_member(address, lambda peer: peer._replace(fault=fault, has_left=not fault))
            return is_unexplained

    def leaving(self, address: Address, node_id: int | None) -> None:
        """Records that the node `node_id` at the address is leaving, but still runs."""
        self._leaving_peer_may_run_until = self._now() + LEAVING_SECONDS
        self._update_member(address, lambda peer: peer.leaving(node_id, self._now()))

    def note_phase(self, node_id: int, is_copying: bool) -> None:
        """Records whether a node says that it is copying. Once it has said that it is not, that is final: its
        messages may arrive out of order, and it says that it is starting until it is ready."""
        if self._is_copying.get(node_id) in (False, is_copying):
            return
        with self._lock:
            was_copying = self._is_copying.get(node_id)
            if was_copying is not False:
                self._is_copying[node_id] = is_copying
            if was_copying or is_copying:
                self._view = None

    def heard(self, sender: NodeMeta, host: str, only_asks_id: bool = False) -> None:
        """Records an incoming message from the IP address `host`: its sender is running, joining or leaving.

        Messages don't name the sender's port. So the sender's record is found by node ID if the ID is known, and
        otherwise by host if exactly one peer has that host. A sender at an unknown host is added as a peer, unless it
        `only_asks_id`.
        """
        if not only_asks_id:
            self.note_phase(sender.node_id, sender.is_copying)
        view = self.view()
        if sender.node_id in view.alive_node_ids and not (sender.leaving or sender.joining):
            # Fast path: the sender is already recorded as alive.
            return
        if sender.leaving:  # its address may be removed already
            self._leaving_peer_may_run_until = self._now() + LEAVING_SECONDS
        if removed := view.removed_by_node.get(sender.node_id):
            self._heard_from_removed(sender, removed)
            view = self.view()
        # The IP address that the sender advertises is preferred to the connection's source address, unless only the
        # source address is known to lead to a node.
        if sender.host and (sender.host in view.verified_hosts or host not in view.verified_hosts):
            host = sender.host
        at_host, of_node = view.by_host.get(host, []), view.by_node.get(sender.node_id, [])
        needs_pushes = not (sender.is_copying or sender.leaving or only_asks_id)
        if needs_pushes and not at_host and not of_node:
            self._introduce(sender.node_id, host, again=sender.joining)
        sender_addresses = of_node or (at_host if len(at_host) == 1 else [])
        if sender.joining and not sender_addresses and (at_host or _hides_sender(host)):
            # The sender asks to be included in `wait=all` writes, but its address is unclear. Such writes skip
            # addresses with failed requests, so the failures are reset at each address that could be its own.
            for address in at_host or view.addresses:
                self._update_member(address, self._revive_if_restarted)
        for address in sender_addresses:
            if sender.leaving:
                self.leaving(address, sender.node_id)
            else:
                self._update_member(
                    address, lambda peer: peer.heard(sender.node_id, sender.joining, self._now(), sender.is_copying)
                )

    def _revive_if_restarted(self, peer: Member) -> Member:
        """Returns a peer's membership record after an unidentified node has announced that it joins the cluster.

        The node may be this peer after a restart, so the failures of a suspect, dead or left peer are reset.
        """
        return peer.heard(node_id=None, joining=True, now=self._now()) if peer.may_have_restarted else peer

    def _heard_from_removed(self, sender: NodeMeta, addresses: list[Address]) -> None:
        """Records a message from a failed peer that was dropped from the peer list, but still counts in the cluster
        size for `wait=majority`. A peer that is shutting down stops counting; any other may return to the list, because
        the network evidently connects the two nodes again."""
        with self._lock:
            for address in addresses:
                if sender.leaving:
                    self._removed.pop(address, None)
                    self._view = None
                elif (peer := self._removed.get(address)) and peer.has_answered:
                    peer = peer.heard(sender.node_id, joining=False, now=self._now())
                    if peer.is_presumed_alive:
                        self._peers.setdefault(address, peer)
                        self._view = None

    def introduce(self, newcomer: Newcomer) -> None:
        """Adds a recently joined node that a peer has named, unless its host or node ID is already known."""
        view = self.view()
        if newcomer.host not in view.by_host and newcomer.node_id not in view.by_node:
            self._introduce(newcomer.node_id, newcomer.host)

    def mark_self(self, address: Address) -> None:
        """Records that an address led back to this node, so that it is skipped for `SELF_SECONDS`."""
        with self._lock:
            if address not in self._own_until:
                log.info("this address leads to this node itself", extra={"address": address})
            self._own_until[address] = self._now() + SELF_SECONDS
            self._view = None

    # Maintaining the membership table

    def _rebuild_view(self) -> MembershipView:
        """Applies the latest discovery result and timeouts to the membership table, and returns a new snapshot of the
        table. The caller holds the lock."""
        listed, now = self._discover(), self._now()
        has_changed = listed != self._last_view.listed
        if has_changed:
            is_younger = self._last_view.includes_self
            found = {at: self._listed_record(at, is_younger, now) for at in listed}
            others = {address: peer for address, peer in self._peers.items() if address not in found}
            for address, peer in others.items():
                if peer.unlisted_since is None:
                    others[address] = peer._replace(unlisted_since=now)
            self._peers = found | others
        for address in [*self._removed]:
            # `_removed` keeps dropped peers so that they still count for `wait=majority`. Once the peer list has a node
            # at the same address again, that node counts instead.
            if self[address].node_id is not None:
                del self._removed[address]
        change_times = [*self._own_until.values()]
        for address, peer in [*self._peers.items()]:
            if peer.unlisted_since is not None:
                if self._should_remove(peer, others_are_listed=bool(listed)):
                    self._remove(address)
                    if peer.node_id is not None and peer.failed_since_answer and peer.state is not State.LEFT:
                        self._removed[address] = peer
                    if peer.node_id is not None and not peer.is_dead_or_left:
                        self._vanished_peer_may_run_until = now + VANISHED_SECONDS
                    continue
                change_times.append(peer.unlisted_since + KEEP_UNLISTED_SECONDS)
            if peer.failures:
                change_times.append(peer.backoff_until)
        change_times += self._expire_removed(now, is_dns_current=has_changed or not self._discovery_fails())
        until = min((time for time in change_times if time > now), default=math.inf)
        nodes = (peer.node_id for peer in (*self._peers.values(), *self._removed.values()))
        copying = {node for node in nodes if self._is_copying.get(node)}
        self._view = self._last_view = MembershipView(
            listed=listed,
            peers=self._peers,
            removed=self._removed,
            own_until=self._own_until,
            copying=copying,
            now=now,
            valid_until=until,
        )
        return self._view

    def _listed_record(self, address: Address, is_younger: bool, now: float) -> Member:
        """Returns the membership record of an address that discovery lists. `is_younger` applies to a new address."""
        if peer := self._peers.get(address):
            return peer._replace(unlisted_since=None)
        new = Member(is_younger=is_younger)
        if removed := self._removed.get(address):
            return new._replace(fault=removed.fault)  # it is failing until it answers
        last = self._logged_as_down.get(address)
        if last and last.has_left and now - last.last_failure < DNS_LAG_SECONDS:
            return new.failed(State.DEAD, now)  # not LEFT: a new pod at the address has to count for majorities
        return new

    def _remove(self, address: Address) -> None:
        if (peer := self._peers.pop(address, None)) and health.is_logged_as_down(peer):
            self._logged_as_down[address] = peer

    def _expire_removed(self, now: float, is_dns_current: bool) -> list[float]:
        """Forgets the failed peers that were dropped from the peer list, once they should no longer count in the
        cluster size for `wait=majority`. Returns the monotonic times at which to check the remaining ones again."""
        times = []
        for address, peer in [*self._removed.items()]:
            expiry = peer.first_failure + DNS_LAG_SECONDS
            if expiry > now:
                times.append(expiry)
            elif is_dns_current:
                del self._removed[address]
            else:
                times.append(now + _RECHECK_SECONDS)
        return times

    def _should_remove(self, peer: Member, others_are_listed: bool) -> bool:
        """Returns whether to remove a peer whose address discovery doesn't list.

        `others_are_listed` is False if the discovery result is empty, which is weaker evidence that the peer is gone. A
        node that is removed for being unlisted too long is also noted, so that it can add itself again by a join
        request, but not by a push or a gossip message.
        """
        is_old = self._now() - (peer.unlisted_since or 0.0) >= KEEP_UNLISTED_SECONDS
        if not others_are_listed:
            return peer.is_dead_or_left or (is_old and not peer.has_answered)
        if is_old and peer.node_id is not None:
            self._introduced[peer.node_id] = None
        return is_old or peer.node_id is None or not peer.is_presumed_alive

    def _update_member(self, address: Address, change: Callable[[Member], Member]) -> None:
        """Replaces the membership record of an address by `change(record)`. Does nothing if the address is unknown."""
        with self._lock:
            self.view()
            before = self._peers.get(address)
            after = change(before) if before else None
            if before and after and after is not before:
                self._peers[address] = after
                self._view = None
                self._log_transition(address, before, after)

    def _log_transition(self, address: Address, before: Member, after: Member) -> None:
        """Logs a change of a peer's health, and when the last peer has stopped answering."""
        was_removed_as_down = after.state is State.ALIVE and self._logged_as_down.pop(address, None) is not None
        health.log_change(address, before, after, was_removed_as_down)
        if after.state is State.ALIVE:
            self._is_isolated = False
        elif not (self._is_isolated or after.is_presumed_alive or self.view().presumed_alive):
            peers = (*self._peers.values(), *self._removed.values())
            self._is_isolated = any(peer.has_answered and peer.state is not State.LEFT for peer in peers)
            if self._is_isolated:
                log.warning("no peer answers any more", extra={"so": "new writes are only on this node"})

    def _introduce(self, node_id: int, host: str, again: bool = False) -> None:
        """Adds a node that discovery doesn't list, at `host` and the common peer port.

        Each node ID is added only once, unless `again` is set, and only while there are fewer than `MAX_INTRODUCED`
        addresses that discovery doesn't list.
        """
        if not self._port or _hides_sender(host) or (node_id in self._introduced and not again):
            return
        with self._lock:
            address, now = Address(host, self._port), self._now()
            if address in self._peers or address in self._own_until:
                return
            if sum(peer.unlisted_since is not None for peer in self._peers.values()) >= MAX_INTRODUCED:
                return
            self._introduced[node_id] = None
            self._peers[address] = Member(node_id=node_id, joined_at=now, unlisted_since=now)
            self._view = None

    def _last_failure(self, address: Address) -> float:
        """Returns the monotonic time of the last failed request to an address: 0 if none failed, infinity if it is no
        peer."""
        peer = self.view().peers.get(address)
        return math.inf if peer is None else peer.last_failure
