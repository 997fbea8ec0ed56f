"""The checker accepts correct histories and reports each kind of violation."""

import re

import pytest

from gossip.store.counters.pn_counter import COUNTER, shard_key_of
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from tests.system.chaos.checker import Replay, check
from tests.system.chaos.history import (
    Add,
    CacheRead,
    CacheWrite,
    Contents,
    CounterRead,
    Ended,
    Healed,
    History,
    Process,
    Read,
    Settled,
    Snapshot,
    Started,
    Stopping,
    Write,
)

A, B, C, D, E = 0xA, 0xB, 0xC, 0xD, 0xE
"""Processes."""

UP: History = [Started(A), Started(B), Started(C), Started(D)]
ONE, TWO, TOMBSTONE = Entry(100, A, b"one"), Entry(200, B, b"two"), Entry(200, B, None)


class Like:
    """Equals a violation that has these phrases, in this order."""

    def __init__(self, *phrases: str) -> None:
        self._pattern = ".*".join(map(re.escape, phrases))

    def __eq__(self, violation: object) -> bool:
        return bool(re.search(self._pattern, str(violation)))

    def __repr__(self) -> str:
        return self._pattern


def put(process: Process | None, value: bytes | None, key: bytes = b"k", confirmed: int = 0, since: int = 0) -> Write:
    return Write(process, key, value, acknowledged=True, confirmed=confirmed, since=since)


def unknown(process: Process | None, value: bytes | None) -> Write:
    return Write(process, b"k", value, acknowledged=False)


def killed(*processes: Process) -> History:
    return [Ended(process, successor=None) for process in processes]


def stopped(process: Process, successor: Process | None) -> History:
    return [Stopping(process), Ended(process, successor)]


def final(entry: Entry | None, *nodes: Process) -> Contents:
    """Contents in which all nodes have this entry for the key `k`."""
    return {node: {b"k": entry} if entry else {} for node in nodes}


WRITTEN: History = [put(A, b"one"), Read(A, b"k", ONE), put(B, b"two"), Read(B, b"k", TWO)]
"""The second write wins."""


def test_last_write_wins_everywhere() -> None:
    assert check(WRITTEN, final(TWO, A, B, C)) == []


@pytest.mark.parametrize("process", [C, None])
def test_unacknowledged_write_may_have_happened_or_not(process: Process | None) -> None:
    history = [*WRITTEN, unknown(process, b"three")]
    assert check(history, final(TWO, A, B, C)) == []
    assert check(history, final(Entry(300, C, b"three"), A, B, C)) == []


def test_divergent_nodes() -> None:
    assert check([unknown(A, b"one")], {A: {b"k": ONE}, B: {}}) == [Like("k differs: b'one'@100/a at a, nothing")]


@pytest.mark.parametrize(
    ("entry", "violation"),
    [
        (Entry(300, C, b"three"), "k was never written as b'three'@300/c"),
        (Entry(200, C, b"two"), Like("k was written at b", "b'two'@200/c")),
        (Entry(300, B, None), "k was never written as None@300/b"),
    ],
)
def test_entry_that_no_client_requested(entry: Entry, violation: str | Like) -> None:
    assert violation in check(WRITTEN, final(entry, A, B, C))
    assert violation in check([Read(C, b"k", entry), *WRITTEN], final(TWO, A, B, C)), "even when read only once"


def test_value_of_another_key() -> None:
    contents: Contents = {A: {b"k": TWO, b"other": Entry(300, A, b"one")}}
    assert check(WRITTEN, contents) == ["other was never written as b'one'@300/a"]


def test_two_writes_with_one_timestamp() -> None:
    assert Like("one timestamp", "k as b'two'@200/b", "k as b'three'@200/b") in check(
        [*WRITTEN, put(B, b"three")], final(Entry(200, B, b"three"), A, B, C)
    )
    contents: Contents = {A: {b"k": TWO, b"other": Entry(200, B, b"three")}}
    assert check([*WRITTEN, put(A, b"three", b"other")._replace(process=B, acknowledged=False)], contents) == [
        Like("one timestamp", "k as b'two'@200/b", "other as b'three'@200/b")
    ]


LOST = "k was lost", "a has 100/a", "200/b"


@pytest.mark.parametrize(
    ("events", "violation"),
    [
        ([], Like(*LOST, "b had", "b lives")),
        ([Read(C, b"k", TWO), *killed(B)], Like(*LOST, "c had", "c lives")),
        ([Snapshot(C, {b"k": (200, B)}, since=4), *killed(B)], Like(*LOST, "c had", "c lives")),
        ([*stopped(B, C), *stopped(C, A)], Like(*LOST, "b had", "a lives")),
    ],
    ids=["its process lives", "it was read at a living process", "it was in a snapshot", "it was handed over"],
)
def test_write_is_lost_though_a_process_that_had_it_lives(events: History, violation: str | Like) -> None:
    assert check([*WRITTEN, *events], final(ONE, A)) == [violation]


def test_write_is_lost_that_was_never_read() -> None:
    assert check([*WRITTEN, put(B, b"three", b"other")], final(TWO, A, B)) == [
        Like("other was lost", "a has nothing", "201/0", "b had", "b lives")
    ]


@pytest.mark.parametrize("events", [killed(B), [*stopped(B, C), *killed(C)]])
def test_write_that_only_killed_processes_had_may_be_lost(events: History) -> None:
    assert check([*WRITTEN, *events], final(ONE, A)) == []


def test_stopping_process_must_hand_over_its_own_writes_but_not_what_it_still_receives() -> None:
    received: History = [Stopping(A), Read(A, b"k", TWO), Ended(A, successor=C), *killed(B)]
    assert check([*WRITTEN, *received], final(ONE, C)) == []
    received[1:1] = [put(A, b"last"), Read(A, b"k", Entry(150, A, b"last"))]
    assert check([*WRITTEN, *received], final(ONE, C)) == [
        Like("k was lost", "c has 100/a", "150/a", "a had", "c lives")
    ]
    snapshot = Snapshot(C, {b"k": (200, B)}, since=4)
    assert check([*WRITTEN, Stopping(C), snapshot, Ended(C, successor=A), *killed(B)], final(ONE, A)) == []


def test_successor_lacks_what_was_handed_over() -> None:
    history = [*WRITTEN, *stopped(B, C)]
    incomplete = Snapshot(C, {b"k": (100, A)}, since=6)
    assert check([*history, incomplete, *killed(C)], final(ONE, A)) == [Like("c lacks", "b handed over: 1 ", "as k")]
    assert check([*history, incomplete._replace(since=5), *killed(C)], final(ONE, A)) == [], "begun before the handoff"
    assert check([*history, Snapshot(C, {b"k": (200, B)}, since=6)], final(TWO, A)) == []


def test_circular_handoff() -> None:
    assert check([*WRITTEN, *stopped(A, B), *stopped(B, A)], final(TWO, C)) == [
        Like("data of a", "circle"),
        Like("data of b", "circle"),
    ]


def test_stopped_process_must_log_its_handoff_unless_it_was_empty() -> None:
    empty: History = [Read(C, b"k", None), Stopping(C), Ended(C, successor=None, silent=True)]
    assert check([*WRITTEN, *empty], final(TWO, A, B)) == []
    assert check([*WRITTEN, Stopping(A), Ended(A, successor=None, silent=True)], final(TWO, B)) == [
        Like("a stopped without", "handoff", "had k")
    ]


@pytest.mark.parametrize(
    ("events", "violation"),
    [
        ([Read(C, b"k", TWO), Read(C, b"k", ONE)], Like("k went backwards at c", "100/a after 200/b")),
        ([Read(C, b"k", TWO), Read(C, b"k", None)], Like("k went backwards at c", "nothing after 200/b")),
        ([put(B, b"three"), Read(B, b"k", TWO)], Like("k went backwards at b", "200/b after 201/0")),
        (
            [put(B, b"three", b"other"), Read(B, b"other", Entry(150, B, b"three"))],
            Like("other went backwards at b", "150/b after 201/0"),
        ),
    ],
    ids=["older value", "missing entry", "missing acknowledged write", "write below an older timestamp"],
)
def test_timestamps_must_not_go_backwards_at_one_process(events: History, violation: str | Like) -> None:
    assert violation in check([*WRITTEN, *events], final(TWO, A, B, C))


def test_survivors_are_the_newest_writes_of_living_processes() -> None:
    assert Replay(WRITTEN).survivors() == {b"k": ((200, B), "b had it, and b lives")}
    assert Replay([*WRITTEN, *killed(B)]).survivors() == {b"k": ((100, A), "a had it, and a lives")}
    assert Replay([*WRITTEN, Ended(B, successor=A), *killed(A)]).survivors() == {}


# Confirmed writes


def lost_confirmed(confirmed: int, dead: int, node: str = "b", peers: int = 3) -> list[Like]:
    return [Like("k was lost", f"{node} has nothing", "1/0", f"to a by {confirmed} of {peers}", f"{dead} died")]


def test_confirmed_write_survives_its_process() -> None:
    history = [*UP, put(A, b"one", confirmed=1, since=4), *killed(A)]
    assert check(history, final(ONE, B, C, D)) == []
    assert check(history, final(None, B, C, D)) == lost_confirmed(1, dead=0)
    assert check([*UP, put(A, b"one", since=4), *killed(A)], final(None, B, C, D)) == [], "not confirmed"


def test_confirmed_write_may_be_lost_once_as_many_peers_died_as_confirmed_it() -> None:
    once, twice = ([*UP, put(A, b"one", confirmed=count, since=4), *killed(A, B)] for count in (1, 2))
    assert check(once, final(None, C, D)) == []
    assert check(twice, final(None, C, D)) == lost_confirmed(2, dead=1, node="c")
    assert check([*twice, *killed(C)], final(None, D)) == []


def test_peer_that_confirmed_a_write_hands_it_over() -> None:
    history = [*UP, put(A, b"one", confirmed=1, since=4), *killed(A), *stopped(B, C)]
    assert check(history, final(None, C, D)) == lost_confirmed(1, dead=0, node="c")
    assert check([*history, *killed(C)], final(None, D)) == []


def test_only_peers_that_were_up_during_a_write_can_have_confirmed_it() -> None:
    write = put(A, b"one", confirmed=1, since=5)
    dead_before = [*UP, *killed(B), write, *killed(A)]
    assert check(dead_before, final(None, C, D)) == lost_confirmed(1, dead=0, node="c", peers=2)
    died_meanwhile = [*UP, *killed(B), write._replace(since=4), *killed(A)]
    assert check(died_meanwhile, final(None, C, D)) == []
    started_meanwhile = [*UP, *killed(B), write, Started(E, since=5), *killed(A, E)]
    assert check(started_meanwhile, final(None, C, D)) == []


# Deletes and expiry

DELETED: History = [*UP, put(A, b"one"), Read(B, b"k", ONE), put(B, None)]


def test_deleted_key_stays_deleted() -> None:
    assert check([*DELETED, Read(B, b"k", TOMBSTONE)], final(TOMBSTONE, A, B, C, D)) == []
    assert check(DELETED, final(ONE, A, B, C, D)) == [Like("k returned", "a has 100/a", "101/0", "b had", "b lives")]
    snapshot = Snapshot(C, {b"k": (200, B)}, since=7)
    assert check([*DELETED, Read(B, b"k", TOMBSTONE), snapshot, *killed(B)], final(ONE, A, C, D)) == [
        Like("k returned", "a has 100/a", "200/b", "c had", "c lives")
    ]


def test_deleted_key_can_be_written_again() -> None:
    three = Entry(300, C, b"three")
    assert check([*DELETED, put(C, b"three"), Read(C, b"k", three)], final(three, A, B, C)) == []


def test_delete_that_only_a_killed_process_had_may_be_lost() -> None:
    assert check([*DELETED, *killed(B)], final(ONE, A, C, D)) == []
    confirmed = [*DELETED[:-1], put(B, None, confirmed=1, since=6), *killed(B)]
    assert check(confirmed, final(ONE, A, C, D)) == [
        Like("k returned", "a has 100/a", "101/0", "to b by 1 of 3", "0 died")
    ]


@pytest.mark.parametrize("entry", [ONE, TOMBSTONE])
def test_unacknowledged_delete_may_have_happened_or_not(entry: Entry) -> None:
    assert check([*DELETED[:-1], unknown(B, None)], final(entry, A, B)) == []


def test_expired_value_is_gone() -> None:
    attributes = encode_attributes(900)
    value, expired = ONE._replace(attributes=attributes), Entry(100, A, None, attributes)
    history: History = [put(A, b"one")._replace(expires=True), Read(A, b"k", value)]
    assert check(history, final(expired, A, B)) == []
    assert check(history, final(value, A)) == ["k has not expired at a: b'one'@100/a"]
    assert check([put(A, b"one")], final(expired, A, B)) == ["k was never written as None@100/a"]


def test_node_may_forget_a_tombstone_while_the_nodes_are_read() -> None:
    assert check(DELETED, {A: {b"k": TOMBSTONE}, B: {}}) == []


def test_nodes_may_forget_what_has_no_value_but_not_return_to_an_older_value() -> None:
    expiring = Entry(150, A, b"two", encode_attributes(900))
    replaced: History = [
        put(A, b"one"),
        Read(A, b"k", ONE),
        put(A, b"two")._replace(expires=True),
        Read(A, b"k", expiring),
    ]
    assert check([*replaced, Read(A, b"k", None)], {A: {}}) == []
    assert check([*DELETED, Read(B, b"k", None)], {A: {}, B: {}}) == []
    assert check([*replaced, Read(A, b"k", ONE)], final(ONE, A)) == [
        Like("k went backwards at a", "100/a after 150/a"),
        Like("k was lost", "a has 100/a", "150/a", "a had", "a lives"),
    ]


# Quiet periods

QUIET: History = [Healed(), Settled()]


def lost_replicated(node: str, dead: int) -> list[Like]:
    return [Like("k was lost", f"{node} has nothing", "1/0", "replicated to 4", f"{dead} died")]


def test_write_before_a_quiet_period_survives_while_one_process_does() -> None:
    history = [*UP, put(A, b"one"), *QUIET]
    assert check([*history, *killed(A)], final(ONE, B, C, D)) == []
    assert check([*history, *killed(A)], final(None, B, C, D)) == lost_replicated("b", dead=1)
    assert check([*history, *killed(A, B, C), *stopped(D, E)], final(None, E)) == lost_replicated("e", dead=3)
    assert check([*history, *killed(A, B, C, D), Started(E, since=11)], final(None, E)) == []


@pytest.mark.parametrize(
    "history",
    [
        [*UP, Healed(), put(A, b"one"), Settled(), *killed(A)],
        [*UP, put(A, b"one"), Healed(), *killed(A)],
        [*UP, put(A, b"one"), *killed(A), *QUIET],
    ],
    ids=["written during it", "it was too short", "lost before it"],
)
def test_quiet_period_guarantees_nothing_for_other_writes(history: History) -> None:
    assert check(history, final(None, B, C, D)) == []


# Counters

COUNT = shard_key_of(COUNTER, A, b"hits")
ADDED: History = [*UP, Add(A, b"hits", 5, acknowledged=True), Add(A, b"hits", 30, acknowledged=True)]


def count(amount: int, *nodes: Process, time: int = 300) -> Contents:
    """Contents in which all nodes have this count of A."""
    return {node: {COUNT: Entry(time, A, b"%d 0-%016x" % (amount, 0))} for node in nodes}


def wrong_count(amount: int, unknown: int = 0) -> list[Like]:
    return [Like("hits is wrong", f"a counts {amount}; 35 ", f" {unknown} is unknown")]


def test_counter_is_exact() -> None:
    assert check([*ADDED, CounterRead(A, b"hits", 35), CounterRead(B, b"hits", 35)], count(35, A, B)) == []
    for amount in (0, 5, 30, 34, 36, 40, 65, 70):
        assert check(ADDED, count(amount, A, B)) == wrong_count(amount)


def test_unacknowledged_addition_counts_once_or_not_at_all() -> None:
    history = [*ADDED, Add(A, b"hits", 700, acknowledged=False), Add(A, b"hits", 2000, acknowledged=False)]
    for amount in (35, 735, 2035, 2735):
        assert check(history, count(amount, A, B)) == []
    for amount in (36, 1435, 4035, 700, 3435):
        assert check(history, count(amount, A, B)) == wrong_count(amount, unknown=2700)


def test_addition_during_a_restart_may_count_at_either_process() -> None:
    history = [*ADDED, Add(None, b"hits", 700, acknowledged=True)]
    assert check(history, count(735, A, B)) == check(history, count(35, A, B)) == []


def test_killed_process_may_lose_its_last_additions_but_no_others() -> None:
    history = [*ADDED, *killed(A)]
    for contents in (count(35, B, C), count(5, B, C), final(None, B, C)):
        assert check(history, contents) == []
    assert check(history, count(30, B, C)) == wrong_count(30)


def test_addition_is_lost_though_it_was_confirmed_or_handed_over() -> None:
    confirmed = Add(A, b"hits", 5, acknowledged=True, confirmed=1, since=4)
    assert check([*UP, confirmed, *killed(A)], final(None, B, C)) == [
        Like("a in hits was lost", "b has nothing", "1/0", "to a by 1 of 3", "0 died")
    ]
    assert check([*ADDED, *stopped(A, B)], count(5, B)) == wrong_count(5)


def test_acknowledged_addition_must_count_at_once() -> None:
    early = Read(A, COUNT, count(5, A, time=200)[A][COUNT])
    history = [*ADDED, early, Add(A, b"hits", 1, acknowledged=True), *killed(A)]
    assert check(history, count(36, B)) == wrong_count(5)


def test_count_of_a_process_that_added_nothing_or_with_a_foreign_node_id() -> None:
    foreign: Contents = {A: {COUNT: Entry(300, B, b"35 0-%016x" % 0)}}
    assert check(ADDED, foreign) == [Like("a in hits", "written at a", "b'35 0-0000000000000000'@300/b")]
    contents = count(35, A)
    contents[A][shard_key_of(COUNTER, B, b"hits")] = Entry(400, B, b"2 0-%016x" % 0)
    assert check(ADDED, contents) == [Like("hits is wrong", "b counts 2; 0 ", " 0 is unknown")]


def test_total_must_be_the_sum_of_the_counts() -> None:
    assert check([*ADDED, CounterRead(A, b"hits", 35), CounterRead(B, b"hits", 5)], count(35, A, B)) == [
        Like("hits reads 5 at b", "up to 35")
    ]
    assert check([*ADDED, CounterRead(A, b"hits", None)], count(35, A)) == [Like("hits reads None at a", "up to 35")]
    assert check([*ADDED, CounterRead(A, b"none", None)], count(35, A)) == []


CACHED_ONE = Entry(100, A, b"one", encode_attributes(flags=0))


def test_cache_entry_may_be_evicted() -> None:
    history = [CacheWrite(A, b"k", b"one"), CacheRead(b"k", b"one")]
    assert check(history, final(CACHED_ONE, A, B)) == check(history, final(None, A, B)) == []
    assert check(history, {A: {b"k": CACHED_ONE}, B: {}}) == [Like("k differs: b'one'@100/a at a, nothing")]


def test_only_deletes_of_memcached_clients_share_a_timestamp() -> None:
    history, tombstone = [CacheWrite(A, b"k", None), CacheWrite(A, b"other", None)], Entry(100, A, None)
    assert check(history, {A: {b"k": tombstone, b"other": tombstone}}) == []
    assert check([*history, CacheWrite(A, b"k", b"one")], {A: {b"k": CACHED_ONE, b"other": tombstone}}) == [
        Like("one timestamp", "k as b'one'@100/a", "other as None@100/a")
    ]


def test_cached_value_that_no_client_wrote_under_this_key() -> None:
    history = [CacheWrite(A, b"other", b"one"), CacheRead(b"k", b"one")]
    assert check(history, final(None, A, B)) == [Like("k was read as b'one'", "never written")]
    assert check(history[:1], final(CACHED_ONE, A, B)) == ["k was never written as b'one'@100/a"]
