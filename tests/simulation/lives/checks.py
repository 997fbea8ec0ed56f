"""What must hold at each step of a life. `Checks` judges by what really happened, which no node can know.

These checks follow the keys that are written once (`application.py`). An application that finds no map *founds* one: it
writes keys that nobody deletes. A pod *has* that map if it holds them all. Times are `Timeline.age`, unless they say
otherwise.

`life.py` has the fifth check, that of recovery, and `survival.py`, `deletes.py` and `members.py` the clients' own.
"""

import math
from collections import defaultdict
from dataclasses import dataclass, field

from gossip.clock import MICROS
from gossip.sync.bootstrap.phases import Phase
from tests.simulation.lives.excuses import Excuse

OVERLOOKED_SYNCS = 2
"""A node doesn't see the end of a sync whose last differences a push has just removed."""


class Violation(BaseException):
    """A check has failed. This is no `Exception`, because the nodes' threads would survive that."""

    def __init__(self, check, text):
        super().__init__(f"{check}: {text}")
        self.check = check


@dataclass
class _Copy:
    """A sidecar's copy of the map."""

    began: float
    """The earliest start among this copy and the unfinished copies that it has been compared with."""
    began_monotonic: float
    earlier_maps: int
    """How many maps had been founded when it began."""
    heard: dict = field(default_factory=dict)
    """A vector clock: for each sidecar, up to when a chain of complete syncs has brought all its writes."""
    noticed: dict = field(default_factory=dict)
    """`heard` as of the last sync that it began."""
    answered: list = field(default_factory=list)
    """`heard` as of each sync that a peer has begun since. A node may overlook up to `OVERLOOKED_SYNCS`."""
    may_have_heard: dict = field(default_factory=dict)
    """Like `heard`, from any request of a sidecar whose values it has. A node may count some of those as syncs."""
    sources: dict = field(default_factory=dict)
    """For each sidecar whose entries it got before it was ready: `heard` of that sidecar, as it was then."""
    settled_deletes: frozenset = frozenset()
    """The keys that must not return here: two ready pods have shared the tombstone, well after the delete."""


@dataclass
class _Truth:
    """What really happened to one sidecar."""

    copy: _Copy
    first_ready: float = math.inf
    copied_at: float = math.inf
    """When it ended its first copy. From then on, peers must assume that it takes deletes."""
    is_ready: bool = False
    has_verdict: bool = False
    """Whether it has turned out stale in this step."""
    is_comparing: bool = False
    """Whether it has turned out stale, and has not been ready since."""
    stale_at: float = -math.inf
    stale_for: object = None
    """The peer of its latest verdict, until it has finished a sync with that peer."""
    values: set = field(default_factory=set)
    tombstones: set = field(default_factory=set)
    unsynced: dict = field(default_factory=dict)
    """When its own clients wrote each key, since the opening of the last comparison that left it equal to a peer."""
    unconfirmed: dict = field(default_factory=dict)
    """Like `unsynced`, without the comparisons whose opening showed it a difference, and that it only answered."""
    has_matched_opening: bool = False
    """Whether the peer that answered its latest request had the entries of its latest opening."""
    opening_fingerprint: int = 0
    opened_at: float = 0
    """When it last opened a comparison."""
    at_opening: tuple = (frozenset(), {})
    """Its `values`, and what it may have heard, at `opened_at`. A complete comparison can miss later writes."""
    values_at_stop: set | None = None
    answers: dict = field(default_factory=dict)
    """By sidecar: its `heard` when it last answered this one."""
    answered_at: dict = field(default_factory=dict)
    """By IP address: the sidecar with which it last had a sync there."""
    seen_deletes: set = field(default_factory=set)
    """The keys whose tombstones it has ever had."""
    misled_until: float = -math.inf
    """When its first complete sync after a wrong clock ended. Until then, its history and watermark may be wrong."""


def _latest(one, other):
    """Returns the union of two vector clocks."""
    return one | {sidecar: until for sidecar, until in other.items() if until > one.get(sidecar, -1)}


class Checks:
    """Watches the sidecars of the Deployment, and raises `Violation`."""

    def __init__(self, timeline, network, settings, excuse, on_risk):
        """`excuse` gets each `Excuse` that is used, and `on_risk` each verdict, copy or handover with its sidecars."""
        self.maps = []
        """The keys of each map that was founded."""
        self._foundings = []
        """When each map was founded."""
        self._backdatings = []
        """(time, sidecar) for each exchange between two sidecars whose clocks were before the start of their map."""
        self._passed_among_stale = set()
        """The deleted keys that a stale pod has got from another, which had itself got them after the delete."""
        self._timeline, self._network = timeline, network
        self._excuse, self._on_risk = excuse, on_risk
        self._truths = {}
        self._mistimed = set()
        """The keys whose timestamp is from a wrong clock, or whose tombstone it has dropped or dated early."""
        is_small = settings.max_store_bytes < 2**20
        self._tombstone_seconds = min(settings.tombstone_ttl, 300 if is_small else math.inf)
        self._recent_seconds = 0.75 * min(settings.tombstone_ttl, 300)
        """Guarantees, "Network partitions": no pod is stale after a shorter time without a sync."""
        self._deletes = {}
        """For each deleted key: when that was, and the maps of the pods that held it. An excuse replaces the maps
        if they differed, or the key's writer had not synced since the write."""
        self._holders = defaultdict(dict)
        """For each key: from when until when each sidecar held its value, without regard to breaks."""
        self._requests = []

    def watch(self, sidecar):
        self._truths[sidecar] = _Truth(_Copy(self._timeline.age, self._timeline.now, len(self.maps)))
        sidecar.store.on_change(lambda key, old, new: self._on_change(sidecar, key, new))
        protocol = sidecar.node.sync.protocol
        opening_message, on_sync = protocol.opening_message, sidecar.bootstrap.on_sync

        def note_opening():
            truth = self._truths[sidecar]
            truth.opened_at, truth.at_opening = self._timeline.age, ({*truth.values}, self.may_have_heard(sidecar))
            opening = opening_message()
            truth.opening_fingerprint = opening.sender.fingerprint
            return opening

        def note_sync(address, result):
            self._on_sync(sidecar, sidecar.peer, result)
            on_sync(address, result)

        protocol.opening_message, sidecar.bootstrap.on_sync = note_opening, note_sync

    def values_of(self, sidecar):
        return self._truths[sidecar].values

    def maps_of(self, sidecar):
        """Returns the numbers of the maps that a sidecar has."""
        return {number for number, keys in enumerate(self.maps, 1) if keys <= self.values_of(sidecar)}

    def heard_by(self, sidecar):
        """Returns for each sidecar up to when this one has certainly got its writes."""
        return self._truths[sidecar].copy.heard | {sidecar: self._timeline.age}

    def may_have_heard(self, sidecar):
        return _latest(self.heard_by(sidecar), self._truths[sidecar].copy.may_have_heard)

    # Events

    def on_founded(self, keys):
        self.maps.append(keys)
        self._foundings.append(self._timeline.age)

    def on_delete(self, sidecar, key):
        maps = self.maps_of(sidecar)
        others = [holder for holder in self._holders[key] if holder.is_alive and holder is not sidecar]
        if any(key in self._truths[other].unsynced for other in others):
            maps = Excuse.RETURN_FROM_WRITER
        elif any(self.maps_of(other) != maps for other in others):
            maps = Excuse.RETURN_FROM_OTHER_MAP
        elif any(key in self._truths[other].unconfirmed for other in others):
            maps = Excuse.RETURN_BEFORE_SYNC_COUNTS
        self._deletes.setdefault(key, (self._timeline.age, maps))
        if sidecar.pod.machine.clock_lead:
            self._mistimed.add(key)

    def on_verdict(self, sidecar):
        truth = self._truths[sidecar]
        if truth.is_comparing:
            raise Violation("repeated verdict", f"{sidecar} turns stale again, before it has been ready")
        truth.has_verdict = truth.is_comparing = True
        truth.stale_at, truth.stale_for = self._timeline.age, sidecar.peer
        if sidecar.bootstrap.reads.is_open:
            raise Violation("stale reads", f"{sidecar} knows that it is stale, and goes on answering reads")

    def on_request(self, sender, receiver):
        if sender in self._truths and receiver in self._truths:
            self._requests.append((self._timeline.age, sender, receiver))
            one, other = self._truths[sender], self._truths[receiver]
            one.answers[receiver] = self.heard_by(receiver)
            one.has_matched_opening = one.opening_fingerprint == receiver.store.maintenance.unswept_fingerprint()
            if sender is not receiver and self._is_before_own_map(sender) and self._is_before_own_map(receiver):
                self._backdatings.append((self._timeline.age, sender))
            if not (one.is_ready or other.is_ready):
                one.copy.began = other.copy.began = min(one.copy.began, other.copy.began)
            self._pass_on(one.values, self.may_have_heard(sender), to=other)

    def _is_before_own_map(self, sidecar):
        """Returns whether the sidecar's clock shows a time before its map was founded."""
        lead = sidecar.pod.machine.clock_lead
        foundings = [self._foundings[number - 1] for number in self.maps_of(sidecar)] if lead < 0 else []
        return self._timeline.age + lead < min(foundings, default=-math.inf)

    def _pass_on(self, values, heard, to):
        """Notes that `to` may have heard what a sender had, if it holds the sender's `values`."""
        if values - to.values <= self._deletes.keys():
            to.copy.may_have_heard = _latest(to.copy.may_have_heard, heard)

    def after_step(self, sidecar):
        if not (truth := self._truths.get(sidecar)):
            return
        was_ready, truth.is_ready = truth.is_ready, sidecar.bootstrap.is_ready
        truth.is_comparing &= not truth.is_ready
        if sidecar.pod.machine.clock_lead:
            truth.misled_until = math.inf
        if sidecar.bootstrap.phase is not Phase.COPYING:
            truth.copied_at = min(truth.copied_at, self._timeline.age)
        if truth.has_verdict or (was_ready and not truth.is_ready):
            truth.has_verdict = False
            self._check_verdict(sidecar)
            self._on_risk("verdict", sidecar, sidecar.peer)
        if truth.is_ready and not sidecar.has_been_ready:
            sidecar.has_been_ready, truth.first_ready = True, self._timeline.age
            self._check_start(sidecar)
            self._on_risk("copy", *truth.copy.sources)
        if sidecar.store.draining and truth.values_at_stop is None:
            truth.values_at_stop = {*truth.values}

    def _on_change(self, sidecar, key, entry):
        if not key.startswith((b"lasting", b"token")):
            return
        truth, age = self._truths[sidecar], self._timeline.age
        is_ahead = entry and entry.stamp > self._timeline.wall_micros() + MICROS
        lead = sidecar.pod.machine.clock_lead if key in truth.tombstones else 0
        is_dropped_early, is_dated_back = not entry and lead > 0, entry and entry.value is None and lead < 0
        if is_ahead or is_dropped_early or is_dated_back:
            self._mistimed.add(key)
        truth.tombstones.discard(key)
        if entry and entry.value is not None:
            truth.values.add(key)
            first, _ = self._holders[key].get(sidecar, (age, None))
            self._holders[key][sidecar] = first, math.inf
            if entry.origin == sidecar.store.node_id:
                truth.unsynced[key] = truth.unconfirmed[key] = age
            elif not truth.is_ready:
                self._on_copied(truth.copy, sidecar.peer)
            if key in self._deletes and self._comes_from_stale_peer(sidecar, key):
                self._passed_among_stale.add(key)
            if truth.is_ready and (key in truth.seen_deletes or key in truth.copy.settled_deletes):
                self._check_return(sidecar, key)
            return
        if entry:
            truth.tombstones.add(key)
            truth.seen_deletes.add(key)
        if key in truth.values:
            truth.values.remove(key)
            self._holders[key][sidecar] = self._holders[key][sidecar][0], age

    def _comes_from_stale_peer(self, sidecar, key):
        """Returns whether a sidecar that was just stale gets a deleted key from a stale peer that has copied it."""
        peer, (deleted, _) = sidecar.peer, self._deletes[key]
        received, _ = self._holders[key].get(peer, (-math.inf, None))
        was_stale = self._truths[sidecar].stale_at > self._timeline.age - self._recent_seconds
        return was_stale and received > deleted and self._truths[peer].stale_for is not None

    def _on_copied(self, copy, peer):
        source = self._truths[peer]
        if source.is_ready or source.copy.heard:
            copy.sources[peer] = self.heard_by(peer)
        if not source.is_ready:
            copy.sources = source.copy.sources | copy.sources

    def _on_sync(self, initiator, responder, result):
        one, other = self._truths[initiator], self._truths[responder]
        heard = _latest(self.heard_by(initiator), one.answers[responder])
        one.answered_at[responder.pod.host] = responder
        if result.is_finished:
            answered = {sidecar: min(until, initiator.peer_answered) for sidecar, until in heard.items()}
            one.copy.heard = one.copy.noticed = _latest(one.copy.heard, answered)
            one.copy.answered.clear()
            self._pass_on(*one.at_opening, to=other)
            self._pass_on(other.values, other.copy.may_have_heard, to=one)
            initiator.partners.add(responder)
            for truth, peer in (one, responder), (other, initiator):
                if truth.stale_for is peer:
                    truth.stale_for = None
            initiator.synced_at = responder.synced_at = self._timeline.now
        if not result.in_sync:
            return
        other.copy.heard = _latest(other.copy.heard, answered)
        for truth in (one, other):
            truth.misled_until = min(truth.misled_until, self._timeline.age)
        # After further requests, the responder can't know that its last answer has arrived.
        for truth in (one, other) if result.requests == 1 else (one,):
            truth.unsynced = {key: at for key, at in truth.unsynced.items() if at >= one.opened_at}
        for truth in (one, other) if result.requests == 1 and one.has_matched_opening else (one,):
            truth.unconfirmed = {key: at for key, at in truth.unconfirmed.items() if at >= one.opened_at}
        other.copy.answered.append(other.copy.heard)
        settled = one.copy.settled_deletes | other.copy.settled_deletes
        if one.is_ready and other.is_ready:
            ages = {key: self._timeline.age - self._deletes[key][0] for key in one.tombstones - settled}
            settled |= {key for key, age in ages.items() if self._recent_seconds / 2 < age < self._recent_seconds}
        one.copy.settled_deletes = other.copy.settled_deletes = settled - one.values

    # 1. A pod doesn't turn stale, unless it may really have missed a delete.

    def _check_verdict(self, sidecar):
        truth, peer = self._truths[sidecar], sidecar.peer
        copy, age = truth.copy, self._timeline.age
        have_synced = (copy.heard | copy.may_have_heard).keys() & self.may_have_heard(peer).keys()
        had_same_map = have_synced or any(self.maps[number - 1] & truth.values for number in self.maps_of(peer))
        *_, noticed = copy.noticed, *copy.answered[:-OVERLOOKED_SYNCS]
        if had_same_map and self._may_have_missed_delete(noticed | {sidecar: age}, peer):
            return
        if not sidecar.has_been_ready:
            is_stalled = age - copy.began >= self._recent_seconds
            if is_stalled or any(self._may_have_missed_delete(heard, peer) for heard in copy.sources.values()):
                return
        if self._was_misled(sidecar, peer):
            self._excuse(Excuse.WRONG_CLOCK)
        elif had_same_map and self._has_watermark_of_other_map(peer, noticed):
            self._excuse(Excuse.WATERMARK_OF_OTHER_MAP)
        else:
            raise Violation("needless verdict", f"{sidecar} is stale for {peer}, but has missed no delete")

    def _has_watermark_of_other_map(self, peer, heard):
        """Returns whether `peer` has adopted the GC watermark of a pod with another map, whose deletes `heard` lacks.

        A watermark comes with the first message, and so before the sync that `_may_have_heard` counts.
        """
        since = self._timeline.age - self._recent_seconds
        met = {each for at, *pair in self._requests if at > since and peer in pair for each in pair}
        return any(
            self.maps_of(other) - self.maps_of(peer)
            and other.store.tombstones.gc_watermark == peer.store.tombstones.gc_watermark > 0
            and self._may_have_missed_delete(heard, other)
            for other in met
        )

    def _was_misled(self, *sidecars):
        """Returns whether a wrong clock has lately affected a sidecar, or one whose history it has copied."""
        since = self._timeline.age - self._recent_seconds
        copies = (self._truths[sidecar].copy for sidecar in sidecars)
        sources = [source for copy in copies if copy.began >= since for source in copy.sources]
        return any(self._truths[sidecar].misled_until >= since for sidecar in (*sidecars, *sources))

    def _may_have_missed_delete(self, heard, peer):
        """Returns whether `peer` knows of a time long ago in which a pod had the map, and which `heard` lacks."""
        long_ago = self._timeline.age - self._recent_seconds
        return any(
            max(heard.get(sidecar, 0), self._truths[sidecar].copied_at) < min(until, long_ago)
            for sidecar, until in self.may_have_heard(peer).items()
        )

    # 2. No deleted key returns.

    def _check_return(self, sidecar, key):
        deleted, _ = self._deletes[key]
        if not (excuse := self._excuse_for_return(sidecar, key)):
            seconds = self._timeline.age - deleted
            text = f"{key.decode()}, deleted {seconds:.1f} s ago, returns from {sidecar.peer} to {sidecar}"
            raise Violation("resurrection", text)
        self._excuse(excuse)
        for truth in self._truths.values():
            truth.copy.settled_deletes -= {key}
            truth.seen_deletes -= {key}

    def _excuse_for_return(self, sidecar, key):
        (deleted, maps), age, holders = self._deletes[key], self._timeline.age, self._holders[key]
        if key in self._mistimed:
            return Excuse.WRONG_CLOCK
        if age - deleted < self._tombstone_seconds - 1:
            return None
        if isinstance(maps, Excuse):
            return maps
        if not self.maps_of(sidecar) == self.maps_of(sidecar.peer) == maps:
            return Excuse.RETURN_FROM_OTHER_MAP
        if key not in self._truths[sidecar].copy.settled_deletes:
            return Excuse.RETURN_TO_SINGLE_POD
        if self._was_misled(sidecar, sidecar.peer):
            return Excuse.WRONG_CLOCK  # it has kept the peer from turning stale
        if key in self._passed_among_stale:
            return Excuse.RETURN_AMONG_STALE_PODS
        for present, away in (sidecar, sidecar.peer), (sidecar.peer, sidecar):
            here, there = self.may_have_heard(present), self.heard_by(away)
            if any(there.get(pod, -1) < at <= here.get(pod, -1) for at, pod in self._backdatings):
                return Excuse.CLOCK_BEFORE_START_OF_MAP  # to the pod that was away, the map looks like another

        def held(holder, at):
            begin, end = holders.get(holder, (0, 0))
            return begin <= at < end

        # Nodes allow a third of a recent sync's age for a delete to spread. Half of that is certain to be covered.
        later = (request for request in self._requests if request[0] > deleted + self._recent_seconds / 6)
        met = next((at for at, one, other in later if held(one, at) and held(other, at)), math.inf)
        has_just_met = met > max(age - min(60, self._recent_seconds), deleted + self._recent_seconds * 4 / 3)
        return None if has_just_met else Excuse.RETURN_FROM_GROUP

    # 3. A strict pod doesn't turn ready without the map while a pod that has it answers.

    def _check_start(self, sidecar):
        if sidecar.settings.bootstrap_policy != "strict" or sidecar.store.draining:
            return
        # Keep the map, "When a new pod can't copy the map": the replica of any ready pod will do, even an outdated one.
        heard = self._truths[sidecar].copy.heard.items()
        if any(
            self._truths[other].first_ready < until and not other.bootstrap.incomplete_reason for other, until in heard
        ):
            return
        name, maps = sidecar.settings.cluster_name, self.maps_of(sidecar)
        ready = [other for other, truth in self._truths.items() if truth.is_ready and other.is_alive]
        ready.remove(sidecar)
        # Keep the map, "A changed cluster name": once one pod is ready under a name, the others follow it.
        ready = [other for other in ready if other.settings.cluster_name == name] or ready
        sources = [other for other in ready if self.maps_of(other) & maps]
        is_second_best = sources and all(source.bootstrap.incomplete_reason for source in sources)
        for holder in ready:
            missed = {number for number in self.maps_of(holder) if number <= self._truths[sidecar].copy.earlier_maps}
            is_better = not maps or (is_second_best and not holder.bootstrap.incomplete_reason)
            if missed - maps and is_better and self._answers(holder, sidecar):
                check = "empty start" if holder.settings.cluster_name == name else "rename"
                raise Violation(check, f"{sidecar} is ready without the map of {holder}")

    def _answers(self, holder, sidecar):
        """Returns whether nothing has hidden `holder` from a new sidecar: Keep the map, "When all peers look dead"."""
        if sidecar.settings.ready_dns_name and holder.pod.known_ready_from < self._timeline.now:
            return True
        listed, name = sidecar.listed_pods, sidecar.settings.cluster_name
        asked = (other for _, one, other in self._requests if one is sidecar and other.settings.cluster_name == name)
        looks_current = {pod.host for pod in listed} & {other.pod.host for other in (sidecar, *asked)}
        is_older_than_sidecar = sidecar.pod not in listed or sidecar.pod.restarts > 1
        if looks_current and is_older_than_sidecar and holder.pod not in listed:
            self._excuse(Excuse.START_BEHIND_OLD_DNS)
            return False
        here, there = sidecar.pod.machine, holder.pod.machine
        silent_until = -math.inf if here is there else max(here.silent_until, there.silent_until)
        if max(silent_until, holder.pod.closed_until) >= self._truths[sidecar].copy.began_monotonic:
            self._excuse(Excuse.START_BEHIND_SILENCE)
            return False
        return True

    # 4. `handed over` is true.

    def on_handed_over(self, sidecar, address):
        truth = self._truths[sidecar]
        successor = sidecar.successor = truth.answered_at[address.host]
        missing = (truth.values_at_stop & truth.values) - self.values_of(successor) - self._deletes.keys()
        if missing:
            raise Violation("false handover", f"{successor} lacks {len(missing)} keys of {sidecar}")
        self._on_risk("handover", successor)
