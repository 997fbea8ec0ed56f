"""Atomic commands under faults: no double winner, no lost update, no repeated number."""

import logging
from collections import Counter
from functools import partial
from types import SimpleNamespace

import pytest

from gossip.atomic import messages
from gossip.atomic.coordinator import Coordinator
from gossip.atomic.deltas import MIN_BASE_BYTES
from gossip.atomic.errors import KeysBusy, NoMajority, OutOfTime
from gossip.atomic.reservations import Holder, Reservations
from gossip.atomic.turns import Turns
from gossip.store.draft import Draft
from gossip.store.entries.attributes import PERSISTENT
from gossip.store.errors import ConditionFailed
from gossip.store.store import Store
from gossip.sync.wire.messages import PeerFault
from tests.support.simulator.atomic import World

LISTS = [b"list-a", b"list-b"]
PADDING = {LISTS[0]: b" " * MIN_BASE_BYTES}
"""The initial value of a list, where it is not empty. The commits of this one have deltas."""
CLIENTS_PER_NODE = 3
TRAITS = [{}] * 5 + [{"is_slow": True}, {"is_script": True}, {"shows_version": True}]


@pytest.fixture(autouse=True)
def no_logs():
    logging.disable()
    yield
    logging.disable(logging.NOTSET)


def append(keys, token, draft):
    for key in keys:
        old = draft.get(key)
        draft.write(key, (old.value if old else PADDING.get(key, b"")) + token + b" ", PERSISTENT, None)


def append_and_fail(draft):
    append(LISTS[:1], b"failed", draft)
    raise ConditionFailed


def set_if_absent(key, draft):
    return draft.get(key) is None and bool(draft.write(key, b"taken", PERSISTENT, None))


def increment(draft):
    return draft.add(b"counter", 1, PERSISTENT, None, None)


class Clients:
    """Several clients at each node. They append tokens to shared lists, draw numbers, and race for each job."""

    def __init__(self, world, wait):
        self.world, self.wait = world, wait
        self.appends, self.numbers, self.races, self.pipelines = [], [], [], []
        self.is_running = True
        self._submit()

    def _submit(self):
        world, rng = self.world, self.world.rng
        for node in world.nodes.values():
            for _ in range(rng.randint(0, max(0, CLIENTS_PER_NODE - node.unfinished))):
                self._submit_one(node)
        if self.is_running:
            world.later(rng.uniform(0.05, 0.6), self._submit)

    def _submit_one(self, node):
        rng = self.world.rng
        kind, traits = rng.random(), rng.choice(TRAITS)
        if kind < 0.4:
            # Some commands don't declare their second key, as scripts may not.
            keys, token = rng.sample(LISTS, rng.choice((1, 2))), b"%d" % len(self.appends)
            outcome = node.submit(keys[: rng.choice((1, 2, 2))], partial(append, keys, token), self.wait, **traits)
            self.appends.append((keys, token, outcome))
        elif kind < 0.55:
            self.numbers.append(node.submit([b"counter"], increment, self.wait, **traits))
        elif kind < 0.65:
            self.pipelines.append(node.pipeline([([b"counter"], increment)] * 2, self.wait))
            self.numbers += self.pipelines[-1]
        elif kind < 0.7:
            node.submit(LISTS[:1], append_and_fail, self.wait, **traits)
        else:
            job = b"job-%d" % self.world.now
            self.races.append((job, node.submit([job], partial(set_if_absent, job), self.wait, **traits)))

    def next_commands(self):
        """Runs the world until some commands are under way, so that a fault hits them at a random step."""
        self.is_running = False
        self._submit()
        self.is_running = True
        self.world.run(self.world.rng.uniform(0, 0.012))

    def finish(self):
        """Ends all faults. Returns a description of each broken promise."""
        self.is_running = False
        self.world.heal()
        store = self.world.pick().store
        tokens = {key: entry.value.split() if (entry := store.get(key)) else [] for key in LISTS}
        winners = Counter(job for job, outcome in self.races if outcome.is_acked and outcome.result)
        numbers = Counter(outcome.result for outcome in self.numbers if outcome.is_acked)
        return [
            *(f"{node.address} has unfinished commands" for node in self.world.nodes.values() if node.unfinished),
            *(["a command that failed has written"] if b"failed" in tokens[LISTS[0]] else []),
            *(
                f"a pipeline drew {first.result} before {second.result}"
                for first, second in self.pipelines
                if first.is_acked and second.is_acked and first.result > second.result
            ),
            *(f"{job} has {count} winners" for job, count in winners.items() if count > 1),
            *(f"the number {number} was drawn {count} times" for number, count in numbers.items() if count > 1),
            *(
                f"{key} has the acked token {token} {tokens[key].count(token)} times"
                for keys, token, outcome in self.appends
                for key in keys
                if outcome.is_acked and tokens[key].count(token) != 1
            ),
        ]

    @property
    def outcomes(self):
        return [outcome for *_, outcome in (*self.appends, *self.races)] + self.numbers


def bad_network(world, clients):
    world.loss, world.lateness, world.duplication = 0.02, 0.02, 0.02
    world.run(40)


def partitions(world, clients):
    for _ in range(6):
        clients.next_commands()
        world.partition(world.rng.sample([*world.nodes.values()], world.rng.randint(1, len(world.nodes) // 2)))
        world.run(world.rng.uniform(0.5, 9))
        world.cut = set()
        world.run(world.rng.uniform(0, 2))


def partial_partitions(world, clients):
    """Two nodes can't reach each other, in one direction or in both, but all others reach both."""
    for _ in range(5):
        clients.next_commands()
        first, second = world.rng.sample([*world.nodes], 2)
        world.cut = {(first, second), world.rng.choice([(first, second), (second, first)])}
        world.run(world.rng.uniform(0.5, 8))
        world.cut = set()
        world.run(4)


def pauses(world, clients, stops_clock=False):
    for _ in range(8):
        clients.next_commands()
        seconds = world.rng.uniform(0.5, 7)
        world.pick().pause(seconds, stops_clock)
        world.run(seconds + 2)


def rollout(world, clients, stop=World.leave):
    """Replaces each node twice, while each node's DNS lags by a different time."""
    for _ in range(2 * len(world.nodes)):
        old = next(iter(world.nodes.values()))
        for change in (world.join, partial(stop, world, old)):
            clients.next_commands()
            change()
            for node in world.nodes.values():
                world.later(world.rng.uniform(0, 10), partial(world.update_dns, [node]))
            world.run(world.rng.uniform(0.3, 3))


def split_after_scaling_up(world, clients):
    """The first nodes are cut off from the new ones, which their DNS doesn't list yet."""
    first = [*world.nodes.values()]
    for _ in range(len(first) + 1):
        world.join()
    world.run(2)
    world.partition(first)
    world.run(20)


suspended_machines = partial(pauses, stops_clock=True)
crashes = partial(rollout, stop=World.crash)

FAULTS = {
    "all": {"partial partitions": partial_partitions, "pauses": pauses, "rollout": rollout, "crashes": crashes},
    "majority": {
        "bad network": bad_network,
        "partitions": partitions,
        "partial partitions": partial_partitions,
        "suspended machines": suspended_machines,
        "rollout": rollout,
        "crashes": crashes,
        "split after scaling up": split_after_scaling_up,
    },
}


def simulate(seed, wait, faults, nodes=3, long_share=0.0):
    world = World(seed, nodes, skew_seconds=5)
    if long_share:
        world.run_seconds = lambda: world.rng.uniform(0.5, 6) if world.rng.random() < long_share else 0.0
    clients = Clients(world, wait)
    world.run(1.5)
    faults(world, clients)
    return clients, clients.finish()


def fault_cases():
    """Of the runs with five nodes, only one is ordinary: that in which two nodes must not be a majority."""
    for wait in FAULTS:
        for name in FAULTS[wait]:
            yield wait, name, 3
            yield pytest.param(wait, name, 5, marks=() if name == "partitions" else pytest.mark.release)


@pytest.mark.parametrize(("wait", "faults", "nodes"), [*fault_cases()])
def test_faults_cause_no_double_winner_and_lose_no_update(seed, wait, faults, nodes):
    clients, broken = simulate(seed, wait, FAULTS[wait][faults], nodes)
    assert broken == []
    assert sum(outcome.is_acked for outcome in clients.outcomes) > 50


@pytest.mark.parametrize(
    ("wait", "faults"),
    [("all", "pauses"), ("all", "crashes"), ("majority", "partitions"), ("majority", "suspended machines")],
)
def test_faults_during_long_commands_lose_no_update(seed, wait, faults):
    clients, broken = simulate(seed, wait, FAULTS[wait][faults], long_share=0.3)
    assert broken == []
    assert sum(outcome.is_acked for outcome in clients.outcomes) > 10


@pytest.mark.parametrize("wait", ["all", "majority"])
@pytest.mark.parametrize("nodes", [1, 2, 3, pytest.param(8, marks=pytest.mark.release)])
def test_no_command_fails_without_faults(seed, wait, nodes):
    clients, broken = simulate(seed, wait, lambda world, clients: world.run(5), nodes)
    assert broken == []
    assert {outcome.is_acked for outcome in clients.outcomes} == {True}


def closed_loops(nodes, clients_per_node, seed, seconds=2):
    """Returns each node's outcomes, after all clients have incremented one key as fast as they could."""
    world = World(seed, nodes)
    world.run(2)
    outcomes = {node: [] for node in world.nodes.values()}

    def keep_busy():
        for node, own in outcomes.items():
            own += [node.submit([b"counter"], increment, "all") for _ in range(clients_per_node - node.unfinished)]
        world.later(0.001, keep_busy)

    keep_busy()
    world.run(seconds)
    return [[outcome for outcome in own if outcome.is_done] for own in outcomes.values()]


def unfairness(nodes, seed):
    """Returns the ratio of the most commands at one node to the fewest, on a hot key."""
    counts = [*map(len, closed_loops(nodes, 4, seed))]
    return max(counts) / max(1, min(counts))


@pytest.mark.parametrize("nodes", [3, 5])
def test_nodes_take_fair_turns_on_a_hot_key(seed, nodes):
    assert unfairness(nodes, seed) < 1.5


def test_commands_on_a_hot_key_share_their_turn(seed):
    outcomes = closed_loops(3, 50, seed)
    done = [outcome for own in outcomes for outcome in own]
    assert {outcome.is_acked for outcome in done} == {True}
    assert len({outcome.result for outcome in done}) == len(done) > 3000
    assert max(outcome.seconds for outcome in done) < 0.3


LOCKS = [b"lock:%d" % number for number in range(100)]


def take_locks(node, wait):
    return node.pipeline([([key], partial(set_if_absent, key)) for key in LOCKS], wait, is_script=True)


def test_command_does_not_time_out_behind_its_own_pipeline():
    """A peer refuses the pipeline's group, so its commands run one by one, for longer than their timeout."""
    world = World(seed=1)
    first, peer, _ = world.nodes.values()
    world.run(2)
    world.run_seconds = lambda: 0.05
    peer.reservations.reserve(LOCKS[:1], Holder(node_id=7, command_id=1, ballot=1))
    outcomes = take_locks(first, "all")
    world.run(20)
    assert [outcome.error or outcome.result for outcome in outcomes] == [True] * 100


def test_pipeline_without_a_majority_fails_within_one_timeout():
    world = World(seed=1)
    world.run(2)
    world.partition([lone := world.pick()])
    outcomes = take_locks(lone, "majority")
    world.run(5)
    assert [type(outcome.error) for outcome in outcomes] == [NoMajority] * 100


def race_in_partition(wait):
    """Returns the outcomes of a race for one key at a node that is cut off, and at another."""
    world = World(seed=1)
    lone, other, _ = world.nodes.values()
    world.run(3)
    world.partition([lone])
    outcomes = [node.submit([b"job"], partial(set_if_absent, b"job"), wait) for node in (lone, other)]
    world.run(6)
    return outcomes


def test_each_side_of_a_partition_has_a_winner_with_all():
    assert [outcome.result for outcome in race_in_partition("all")] == [True, True]


def test_minority_refuses_with_majority():
    lone, other = race_in_partition("majority")
    assert (type(lone.error), other.result) == (NoMajority, True)


def test_node_asks_a_peer_that_has_failed_earlier_before_it_goes_on_alone():
    world = World(seed=1)
    first, second, third = world.nodes.values()
    world.run(15)
    first.client.failed(third.address, PeerFault("timed out"))
    world.cut = {(first.address, second.address), (second.address, first.address), (third.address, first.address)}
    outcomes = [node.submit([b"job"], partial(set_if_absent, b"job"), "all") for node in (first, second)]
    world.run(0.7)
    first.client.failed(second.address, PeerFault("timed out"))  # as by a gossip round
    world.cut.remove((third.address, first.address))
    world.run(5)
    assert sorted(outcome.result for outcome in outcomes) == [False, True]


def test_last_node_goes_on_at_once_with_all():
    world = World(seed=1)
    last, *others = world.nodes.values()
    world.run(3)
    for node in others:
        world.crash(node)
    outcome = last.submit([b"job"], partial(set_if_absent, b"job"), "all")
    world.run(0.1)
    assert outcome.result is True


def slow_append(seconds, wait="all", nodes=3):
    """Returns a world in which the first node has begun an append that takes this long, and the append's outcome."""
    world = World(seed=1, nodes=nodes)
    world.run(5 * nodes)  # until the nodes know each other's IDs
    world.run_seconds = lambda: seconds
    first = next(iter(world.nodes.values()))
    outcome = first.submit([b"list"], partial(append, [b"list"], b"slow"), wait, is_slow=True)
    world.run(0.1)
    return world, outcome


def fast_append(world, wait="all"):
    *_, last = world.nodes.values()
    return last.submit([b"list"], partial(append, [b"list"], b"fast"), wait)


def final_tokens(world):
    world.heal()
    return world.pick().store.get(b"list").value


def test_long_command_keeps_its_keys():
    world, slow = slow_append(25)
    world.run(18)
    refused = fast_append(world)
    world.run(5)
    waiting = fast_append(world)
    assert final_tokens(world) == b"slow fast "
    assert (slow.is_acked, type(refused.error), waiting.is_acked) == (True, KeysBusy, True)


@pytest.mark.parametrize("stop", [World.leave, World.crash])
def test_long_command_outlasts_a_peer(stop):
    world, slow = slow_append(10)
    stop(world, [*world.nodes.values()][1])
    assert (final_tokens(world), slow.is_acked) == (b"slow ", True)


def test_long_command_outlasts_a_partition_if_nobody_has_taken_its_keys():
    world, slow = slow_append(10, "majority")
    world.partition([*world.nodes.values()][:1])
    world.run(5)
    assert (final_tokens(world), slow.is_acked) == (b"slow ", True)


def test_stuck_command_frees_its_keys_and_then_writes_nothing():
    world, slow = slow_append(40)
    world.run(30)
    fast = fast_append(world)
    assert (final_tokens(world), fast.is_acked, type(slow.error)) == (b"fast ", True, OutOfTime)


def test_command_that_outlasts_its_renewals_succeeds_if_nobody_has_taken_its_keys():
    world, slow = slow_append(40)
    world.run(20)
    assert (final_tokens(world), slow.is_acked) == (b"slow ", True)


@pytest.mark.parametrize("nodes", [1, 3])
def test_lone_client_whose_command_outlasts_its_lease_is_not_told_of_other_commands(nodes):
    world, slow = slow_append(70, nodes=nodes)
    world.run(75)
    assert type(slow.error) is OutOfTime


def tokens_after_a_lost_lease(fault):
    """Returns the list and the long append's error, after another append has taken the keys during a fault."""
    world, slow = slow_append(10, "majority")
    first = next(iter(world.nodes.values()))
    if fault == "partition":
        world.partition([first])
    else:
        first.pause(6, stops_clock=fault == "suspended machine")
    fast_append(world, "majority")
    world.run(6)
    return final_tokens(world), type(slow.error)


@pytest.mark.parametrize("fault", ["partition", "pause", "suspended machine"])
def test_long_command_writes_nothing_after_it_has_lost_its_lease(fault):
    assert tokens_after_a_lost_lease(fault) == (b"fast ", OutOfTime)


def hang(world, node):
    node.pause(10)


@pytest.mark.parametrize("fault", [hang, World.crash])
@pytest.mark.parametrize(("wait", "nodes"), [("all", 2), ("all", 3), ("all", 5), ("majority", 3), ("majority", 5)])
def test_silent_holder_delays_a_command_for_less_than_clients_wait(fault, wait, nodes):
    world, _ = slow_append(0.2, wait, nodes)
    fault(world, next(iter(world.nodes.values())))
    fast = fast_append(world, wait)
    world.run(0.9)
    assert fast.is_acked


def test_silent_holder_of_a_key_at_only_one_peer_delays_a_command_for_less_than_clients_wait():
    """On a contended key, nodes first ask only the node with the lowest ID."""
    world = World(seed=1)
    world.run(15)
    lowest, hung, other = sorted(world.nodes.values(), key=lambda node: node.store.node_id)
    lowest.reservations.reserve([b"counter"], Holder(hung.store.node_id, command_id=1, ballot=1))
    hang(world, hung)
    other.submit([b"counter"], increment, "all")
    for node in (lowest, other):
        node.turns.note_waiting([b"counter"], node.store.node_id)
    world.run(0.9)
    assert other.store.get(b"counter").value == b"1"


def test_command_that_its_group_defers_does_not_wait_for_the_only_peer_again():
    world = World(seed=1, nodes=2)
    running, hung = world.nodes.values()
    world.run(2)
    hang(world, hung)
    outcomes = running.pipeline([([b"counter"], increment)] * 2, "all", shows_version=True)
    world.run(0.9)
    assert [outcome.result for outcome in outcomes] == [1, 2]


@pytest.mark.parametrize("wait", ["all", "majority"])
def test_command_runs_again_if_it_has_lost_its_keys_in_a_short_pause(wait):
    world, slow = slow_append(0.2, wait)
    next(iter(world.nodes.values())).pause(1.2)
    fast = fast_append(world, wait)
    assert (final_tokens(world), fast.is_acked, slow.is_acked) == (b"fast slow ", True, True)


@pytest.mark.parametrize("order", [1, -1], ids=["one hangs", "the other hangs"])
def test_commands_on_a_contended_key_wait_for_the_only_peer_together(seed, order):
    world, outcomes = World(seed, nodes=2), []
    running, hung = [*world.nodes.values()][::order]
    world.run(2)
    for node in (running, hung):
        node.submit([b"counter"], increment, "all")
    world.run(0.1)
    hang(world, hung)
    for _ in range(30):
        outcomes.append(running.submit([b"counter"], increment, "all"))
        world.run(world.rng.uniform(0, 0.3))
    world.run(1)
    assert {outcome.is_acked for outcome in outcomes} == {True}
    assert max(outcome.seconds for outcome in outcomes) < 0.9


def times_that_went_back(seed):
    """Returns how often a script has read an earlier time than the script before it, while nodes are replaced."""
    world, outcomes = World(seed, skew_seconds=0.5), []
    world.run_seconds = lambda: world.rng.uniform(0, 0.01)

    def read_time(is_writing, draft):
        old = draft.get(b"time")
        if is_writing:
            draft.write(b"time", b"%d" % draft.time(), PERSISTENT, None)
        return draft.time() < int(old.value if old else 0)

    for _ in range(3):
        for _ in range(60):
            command = partial(read_time, world.rng.random() < 0.7)
            outcomes.append(world.pick().submit([b"time"], command, "all", is_script=True))
            world.run(world.rng.uniform(0, 0.03))
        world.join()
        world.leave(next(iter(world.nodes.values())))
        world.run(0.3)
        world.update_dns()
    assert sum(outcome.is_acked for outcome in outcomes) > 150
    return sum(outcome.result is True for outcome in outcomes)


def test_scripts_on_one_key_never_see_time_go_back(seed):
    assert times_that_went_back(seed) == 0


@pytest.mark.parametrize("faults", [bad_network, partitions, pauses])
def test_acked_command_has_deleted_all_keys_that_it_found(seed, faults, monkeypatch):
    monkeypatch.setattr(messages, "MAX_KEYS", 3)
    world, invalidations = World(seed, skew_seconds=5), []

    def invalidate():
        keys = [b"%d-%d" % (len(invalidations), number) for number in range(8)]
        written = [(key, world.pick().store.write(key, b"old", PERSISTENT)[0]) for key in keys]
        for node in world.nodes.values():
            node.store.merge(written)
        outcome = world.pick().submit([], lambda draft: [*map(draft.delete, keys)], "majority", is_slow=True)
        invalidations.append((keys, outcome))

    for seconds in range(20):
        world.later(seconds, invalidate)
    faults(world, SimpleNamespace(next_commands=lambda: None))
    world.heal()
    acked = [key for keys, outcome in invalidations if outcome.is_acked for key in keys]
    assert {outcome.is_done for _, outcome in invalidations} == {True}
    assert {world.pick().store.get(key) for key in acked} == {None}


def tokens_lost_to_a_late_write(seed):
    """Returns how many acked appends a failed command has replaced, whose node was cut off at a random step."""
    lost = 0
    for round_ in range(30):
        world = World(100 * seed + round_, skew_seconds=20)
        first, second, _ = world.nodes.values()
        world.cut = {(first.address, second.address), (second.address, first.address)}
        world.run(4)
        first.submit([b"list"], partial(append, [b"list"], b"first"), "majority")
        world.run(world.rng.uniform(0, 0.01))
        world.partition([first])
        outcome = second.submit([b"list"], partial(append, [b"list"], b"second"), "majority")
        world.run(5)
        world.heal()
        lost += outcome.is_acked and b"second" not in first.store.get(b"list").value
    return lost


def test_late_write_of_a_failed_command_replaces_no_later_write(seed):
    assert tokens_lost_to_a_late_write(seed) == 0


def undone_deletes(seed):
    """Returns how often a plain delete was undone by a concurrent command that rewrites the key if it exists."""

    def rewrite(key, draft):
        return draft.get(key) and draft.write(key, b"new", PERSISTENT, None)

    world = World(seed, skew_seconds=5)
    keys = [b"session-%d" % number for number in range(100)]
    for key in keys:
        written, _ = world.pick().store.write(key, b"old", PERSISTENT)
        for node in world.nodes.values():
            node.store.merge([(key, written)])
        world.run(0.05)
        world.pick().submit([key], partial(rewrite, key), "all")
        world.later(world.rng.uniform(0, 0.006), partial(world.pick().store.delete, [key]))
        world.run(0.05)
    world.heal()
    return sum(world.pick().store.get(key) is not None for key in keys)


def test_concurrent_plain_delete_is_never_undone(seed):
    assert undone_deletes(seed) == 0


def test_plain_increments_beside_atomic_ones_all_count(seed):
    world = World(seed, skew_seconds=5)
    for _ in range(100):
        world.pick().submit([b"counter"], increment, "all")
        world.later(world.rng.uniform(0, 0.01), partial(world.pick().store.counters.add, b"counter", 1, PERSISTENT))
        world.run(0.02)
    world.heal()
    assert world.pick().store.get(b"counter").value == b"200"


# The simulation must be able to fail.


def always(value):
    return lambda *_: value


def then_return(method, value):
    def planted(*args):
        method(*args)
        return value

    return planted


PLANTED_BUGS = {
    "reserves keys that are taken": (Reservations, "reserve", then_return(Reservations.reserve, True)),
    "misses a lost reservation": (Reservations, "release", then_return(Reservations.release, True)),
    "ignores the entries of peers": (Coordinator, "_merge", always(True)),
    "accepts a minority": (Coordinator, "_is_majority", always(True)),
    "writes below what it has read": (Draft, "command_is_overtaken", False),
    "keeps the writes of a failed command": (Draft, "undo_command", always(None)),
}


@pytest.mark.parametrize(
    "bug",  # only one bug needs many seeds to show
    [pytest.param(bug, marks=pytest.mark.release if "lost reservation" in bug else ()) for bug in PLANTED_BUGS],
)
def test_simulation_catches_a_planted_bug(bug, monkeypatch):
    monkeypatch.setattr(*PLANTED_BUGS[bug])
    runs = ((seed, faults) for seed in range(10) for faults in (bad_network, partitions, suspended_machines))
    assert any(simulate(seed, "majority", faults)[1] for seed, faults in runs)


def test_simulation_catches_nodes_that_ignore_their_turns(monkeypatch):
    monkeypatch.setattr(Turns, "seconds_until_turn", always(0))
    assert unfairness(3, seed=0) > 2


def test_simulation_catches_participants_without_a_floor(monkeypatch):
    monkeypatch.setattr(Reservations, "floor", property(always(0), always(None)), raising=False)
    assert tokens_lost_to_a_late_write(seed=0) > 0
    assert tokens_after_a_lost_lease("pause")[1] is not OutOfTime


def test_simulation_catches_a_release_without_the_time(monkeypatch):
    monkeypatch.setattr(Draft, "time", lambda draft: draft._store.issue_timestamp())
    assert times_that_went_back(seed=0) > 0


def test_simulation_catches_participants_that_ignore_the_ballot(monkeypatch):
    monkeypatch.setattr(Store, "observe_time", always(False))
    assert undone_deletes(seed=0) > 0
