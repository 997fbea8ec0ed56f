"""The keys under MANAGED_PREFIXES follow SEED_FILE."""

import json
import random

import pytest

from gossip.clock import MICROS
from gossip.seeds.follower import FileSearch
from gossip.store.table import StoreLimits
from tests.support.fakes import FakeMonotonicClock
from tests.unit.seeds.pods import A, B, C


def test_only_the_keys_that_differ_are_written_and_then_nothing(cluster, three):
    three[0].api.put("/map/session", b"ann")
    cluster.step()
    changed = []
    three[2].store.on_change(lambda key, old, new: changed.append(key))
    for pod in three:
        pod.mount(B)
        cluster.step()
        assert cluster.flags == B
    assert sorted(changed) == [b"\0applied/flags/", b"flags/beta", b"flags/new", b"flags/old"]
    assert three[1].api.values()[b"session"] == b"ann"


def test_clients_see_no_receipt(cluster, three):
    three[0].mount(B)
    cluster.step()
    api = three[1].api
    assert json.loads(b"".join(api.get("/keys").body))["keys"] == [*B]
    assert [json.loads(line)["key"] for line in b"".join(api.post("/export", b"").body).splitlines()] == [*B]
    assert three[1].store.key_count == 3


def test_lagging_mounts_undo_neither_the_file_nor_a_later_put(cluster, three):
    three[0].mount(B)
    cluster.step()
    three[1].api.put("/map/flags/limit", b"5")
    three[2].api.delete("/map/flags/new")
    for pod in (*three, *three):
        cluster.wait(60)
        cluster.step()
        assert cluster.flags == {"flags/beta": "off", "flags/limit": "5"}
        pod.mount(json.dumps(dict(reversed(B.items())), indent=2))
    three[1].mount(B | {"greeting": "hello"})
    cluster.step()
    assert cluster.flags == B


def test_rollback_reaches_pods_that_never_had_the_newer_file(cluster, three):
    three[0].mount(B)
    cluster.step()
    three[0].mount(A)
    cluster.step()
    assert cluster.flags == A


def test_file_goes_with_its_last_pod_once_the_other_mounts_have_had_their_time(cluster, three):
    three[0].mount(B)
    cluster.step()
    cluster.pods.remove(three[0])
    cluster.wait(90)
    cluster.step()
    assert cluster.flags == B
    cluster.wait(30)
    cluster.step()
    assert cluster.flags == A


def test_file_that_is_moved_into_place_counts_despite_its_old_time(cluster, three):
    three[0].mount(B, age=3600)
    cluster.step()
    cluster.step()
    assert cluster.flags == B


def test_files_that_both_sides_of_a_partition_apply_end_as_the_newest(cluster, three):
    three[0].mount(B)
    three[1].mount(A | C)
    cluster.step([three[1]])
    cluster.step([three[0]])
    for _ in range(2):
        cluster.step()
    assert cluster.flags == A | C


def test_file_that_a_pod_applies_during_the_application_of_a_newer_one_leaves_nothing(cluster, three):
    def apply_older_file(key, *_):
        if key == b"flags/limit":
            cluster.step([three[0]])
            cluster.wait(1)

    three[0].mount(B)
    three[1].mount(A | C)
    three[1].store.on_change(apply_older_file)
    cluster.step([three[1]])
    for _ in range(2):
        cluster.step()
    assert cluster.flags == A | C


def test_pod_that_has_started_without_the_map_undoes_no_put(cluster, three):
    for pod in three:
        pod.mount(B)
    cluster.step()
    three[0].api.put("/map/flags/beta", b"kill")
    cluster.step()
    cluster.start(B)
    for _ in range(2):
        cluster.step()
    assert cluster.flags == B | {"flags/beta": "kill"}


def test_put_lasts_although_the_file_was_applied_by_a_clock_that_was_ahead(cluster, three):
    three[0].mount(B)
    cluster.step()
    store, key = three[0].store, b"\0applied/flags/"
    receipt = json.loads(store.get_stored(key).value) | {"applied_at": cluster.now + 7200 * MICROS}
    with store.lock:  # as the repair of that clock leaves it
        store.write_internal(key, json.dumps(receipt).encode(), b"")
    three[0].api.put("/map/flags/beta", b"kill")
    cluster.step()
    assert cluster.flags["flags/beta"] == "kill"


def test_counters_ttls_and_expired_flags_follow_too(cluster):
    pod = cluster.start(A)
    pod.api.post("/add?k=flags/hits&n=5", b"")
    pod.api.put("/map/flags/limit?ttl=60", b"low")
    pod.mount(A | {"flags/old": {"value": "on", "expiry": 1_600_000_000_000_000}})
    cluster.step()
    cluster.wait(120)
    assert (pod.flags, pod.api.get("/map/flags/hits").status) == ({"flags/beta": "on", "flags/limit": "low"}, 404)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('{"flags/beta": ', "this is not valid JSON"),
        ("", "it is empty"),
        (None, "No such file or directory"),
        ("{}" + " " * 2**21, "has over 2 MiB"),
        (json.dumps({f"flags/{number}": "x" * 999 for number in range(200)}), "does not fit into MAX_STORE_BYTES"),
        ('{"beta": true, "new": false}', "write 'flags/beta' in place of 'beta'"),
        ('{"config/a": 1, "limit": 20}', "write 'flags/limit' in place of 'limit'"),
    ],
    ids=lambda value: str(value)[:20],
)
def test_unusable_file_changes_nothing_and_is_named_once(cluster, caplog, text, cause):
    pod = cluster.start(A, limits=StoreLimits(store_bytes=100_000, value_bytes=1000))
    pod.path.unlink() if text is None else pod.mount(text)
    cluster.step()
    cluster.step()
    (warning,) = pod.report("warnings")
    assert (pod.flags, cause in warning, [record.problem for record in caplog.records]) == (A, True, [warning])
    assert pod.gauge == 1
    pod.mount(B)
    cluster.step()
    assert (pod.flags, pod.report("warnings"), pod.gauge) == (B, [], 0)


def test_doubtful_value_of_a_changed_file_is_named_until_the_next_change(cluster, caplog):
    pod = cluster.start(A)
    pod.mount(A | {"flags/version": "1.10"})
    cluster.step()
    cluster.step()
    (warning,) = [each.text for each in pod.api.status.warnings() if each.subject == "input"]
    assert warning.startswith("SEED_FILE: the flag 'version' is a number")
    assert [record.problem for record in caplog.records] == [warning]
    pod.mount(A | {"flags/version": '"1.10"'})
    cluster.step()
    assert "input" not in [each.subject for each in pod.api.status.warnings()]


def test_last_flag_can_be_removed(cluster):
    pod = cluster.start(A)
    pod.mount({})
    cluster.step()
    assert (pod.flags, pod.report("warnings")) == ({}, [])


def test_full_map_takes_what_fits_names_the_rest_and_gets_it_later(cluster):
    pod = cluster.start(A, limits=StoreLimits(store_bytes=100_000, value_bytes=100_000))
    size = 100_000 - pod.store.total_bytes - len("filler")
    pod.store.put(b"filler", bytes(size))  # a client's write would leave the reserve
    pod.mount(A | {"flags/beta": "false", "flags/large": "x" * 5000})
    cluster.step()
    fingerprint = pod.store.fingerprint()
    cluster.step()
    assert (pod.flags, pod.store.fingerprint()) == (A | {"flags/beta": "false"}, fingerprint)
    assert pod.report("warnings")[0].startswith("the map is too full for SEED_FILE's values of 'flags/large'; ")
    assert pod.gauge == 1
    pod.api.delete("/map/filler")
    cluster.step()
    assert (pod.flags["flags/large"], pod.report("warnings"), pod.gauge) == ("x" * 5000, [], 0)


def test_one_note_names_the_file_and_the_changes_by_hand(cluster):
    pod, lagging = (cluster.start(A, ("config/", "flags/", "flags/b")) for _ in range(2))
    pod.mount(B)
    cluster.step()
    pod.api.put("/map/flags/beta", b"s3cret")
    pod.api.put("/map/flags/extra", b"on")
    cluster.wait(200)
    cluster.step()
    for each in (pod, lagging):
        each.api.node.seeds.tick()
    file = "SEED_FILE, version 35f30739, which 'pod-1' applied at 2023-11-14T22:13:25Z"
    by_hand = "(written by 'pod-1' at 2023-11-14T22:13:26Z)"
    assert pod.report("notes") == [
        f"the keys under config/ and flags/ follow this pod's {file}; changed by hand: 'flags/beta' {by_hand}, "
        f"'flags/extra' {by_hand}"
    ]
    assert lagging.report("notes") == [f"the keys under config/ and flags/ follow another {file}"]
    assert [(each.report("warnings"), each.gauge) for each in (pod, lagging)] == [([], 0)] * 2


def test_file_that_another_workload_s_file_has_prevailed_over_for_five_minutes_is_named(cluster, three, caplog):
    worker = cluster.join(C)
    cluster.step()
    cluster.step()
    cluster.wait(290)
    cluster.step()
    assert ([pod.gauge for pod in cluster.pods], caplog.records) == ([0, 0, 0, 0], [])
    cluster.wait(10)
    cluster.step()
    cluster.step()
    (warning,) = three[0].report("warnings")
    assert warning.startswith("for over five minutes, the keys under flags/ have followed another SEED_FILE, version ")
    assert ([pod.gauge for pod in cluster.pods], [each.problem for each in caplog.records]) == (
        [1, 1, 1, 0],
        [warning] * 3,
    )
    cluster.pods.remove(worker)
    cluster.step()
    assert (cluster.flags, [pod.gauge for pod in three]) == (A, [0, 0, 0])


def test_mount_that_always_lags_behind_frequent_changes_raises_nothing(cluster, three):
    for number in range(8):
        for pod in three[1:]:
            pod.mount({"flags/limit": number})
        cluster.step()
        three[0].mount({"flags/limit": number + 1})
        cluster.step()
        cluster.wait(80)
    assert [pod.gauge for pod in three] == [0, 0, 0]


def test_keys_outside_the_prefixes_stay_initial_values(cluster):
    pod = cluster.start(A | {"greeting": "hello"})
    pod.mount(B | {"greeting": "ahoy"})
    cluster.step()
    pod.api.node.seeds.tick()
    assert pod.api.values()[b"greeting"] == b"hello"
    assert pod.report("warnings")[0].startswith("SEED_FILE differs from the map for 'greeting' (from another version")


def test_work_does_not_grow_with_the_map(cluster, monkeypatch):
    pod = cluster.start(A)
    pod.store.put_all({b"session/%d" % number: (b"ann", b"") for number in range(2000)})
    read, find = [], pod.store.table.find
    monkeypatch.setattr(pod.store.table, "find", lambda key: read.append(key) or find(key))
    for walk in ("items", "keys_in", "keys_with_value"):
        monkeypatch.setattr(pod.store.table, walk, None)
    pod.mount(B)
    pod.managed.follow()
    assert {*read} == {b"\0applied/flags/", *(key.encode() for key in A | B)}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_any_order_of_mounts_and_partitions_ends_with_the_last_file(cluster, three, seed):
    rng, source = random.Random(seed), A
    for _ in range(12):
        if rng.random() < 0.4:
            names = rng.sample("abcd", rng.randint(0, 4))
            source = {f"flags/{name}": rng.choice("xy") for name in names and [*names, "limit"]}
        rng.choice(three).mount(source)
        cluster.step(rng.sample(three, rng.randint(1, 3)))
    for pod in three:
        pod.mount(source)
        cluster.step(rng.sample(three, rng.randint(1, 3)))
    for _ in range(3):
        cluster.wait(120)
        cluster.step()
    assert cluster.flags == source


@pytest.mark.parametrize(
    ("answer", "is_gone"), [({"seedDigest": "b"}, False), (None, False), ({"seedDigest": "a"}, True), ({}, True)]
)
def test_file_is_gone_after_15_seconds_in_which_each_running_peer_has_denied_it(answer, is_gone):
    clock, asked = FakeMonotonicClock(), []
    search = FileSearch({"b", "c"}, lambda: [1, 2], lambda peer: asked.append(peer) or {1: {}, 2: answer}[peer], clock)
    verdicts = []
    for _ in range(16):
        verdicts.append(search.is_gone())
        clock.now += 1
    assert verdicts == [False] * 15 + [is_gone]
    assert asked == ([1] + [2] * 6 if answer and not is_gone else [1, 2] * 6)


HOLDS, DENIES, SILENT = {"seedDigest": "b"}, {"seedDigest": "a"}, None


def second_of_rollback(*phases):
    """Returns after how many seconds the file is gone; None if never. A phase is (seconds, each peer's answer)."""
    clock, answers = FakeMonotonicClock(), []
    search, began = FileSearch({"b"}, lambda: range(len(answers)), answers.__getitem__, clock), clock.now
    for seconds, answers[:] in phases:
        for _ in range(seconds):
            if search.is_gone():
                return clock.now - began
            clock.now += 1
    return None


@pytest.mark.parametrize(
    ("phases", "second"),
    [
        pytest.param([(3, [DENIES, HOLDS]), (600, [DENIES])], 18, id="the canary stops"),
        pytest.param([(1, [DENIES, SILENT, HOLDS]), (600, [DENIES, SILENT])], 93, id="an old pod hangs"),
        pytest.param([(1, [SILENT, HOLDS]), (600, [SILENT])], 93, id="the only other old pod hangs"),
        pytest.param([(1, [DENIES, HOLDS]), (600, [DENIES, SILENT])], 93, id="the canary hangs"),
        pytest.param([(3, [DENIES, HOLDS]), (90, [DENIES, SILENT])] * 5, None, id="the canary pauses"),
        pytest.param([(1, [HOLDS]), (60, [SILENT]), (12, []), (600, [HOLDS])], None, id="it hangs and restarts"),
        pytest.param([(1, [DENIES, HOLDS]), (600, [SILENT, SILENT])], None, id="this pod is cut off"),
        pytest.param([(600, [DENIES, SILENT, SILENT])], None, id="half of the pods are cut off"),
        pytest.param([(1, [HOLDS]), (600, [SILENT])], None, id="this pod or the canary is cut off"),
        pytest.param([(1, [HOLDS]), (5, [DENIES]), (600, [SILENT])], 93, id="a former holder hangs"),
        pytest.param([(601, [SILENT] * 2), (5, [DENIES, SILENT]), (9, [DENIES, HOLDS])], None, id="a partition heals"),
    ],
)
def test_silent_peers_delay_a_rollback_by_90_seconds_unless_this_pod_may_be_cut_off(phases, second):
    assert second_of_rollback(*phases) == second


def test_search_begins_while_mounts_may_lag_so_that_a_hung_pod_adds_no_wait(cluster, three):
    three[0].mount(B)
    cluster.step()
    assert three[1].managed.rivals() == {frozenset([three[0].managed.peer_stats["seedDigest"]])}
