"""Which file wins, if the pods have different ones."""

import json

import pytest

from gossip.clock import MICROS
from tests.unit.seeds.pods import A, B, C

KILL = {"flags/beta": "kill"}
RECEIPT = b"\0applied/flags/"


def release(cluster, flags):
    """Starts a pod with a generated ConfigMap."""
    pod = cluster.join(flags)
    cluster.step()
    return pod


def end(cluster, pod, seconds=120):
    cluster.pods.remove(pod)
    cluster.wait(seconds)
    cluster.step()


def rewrite_receipt(cluster, change):
    store = cluster.pods[0].store
    with store.lock:
        store.write_internal(RECEIPT, json.dumps(change(json.loads(store.get_stored(RECEIPT).value))).encode(), b"")
    cluster.sync(cluster.pods)


def test_put_outlasts_a_new_pod_of_the_old_version_and_the_next_canary(cluster, three):
    release(cluster, B).api.put("/map/flags/beta", b"kill")
    for flags in (A, B):
        cluster.wait(200)
        release(cluster, flags)
        assert cluster.flags == B | KILL


def test_put_outlasts_a_short_job_that_has_the_changed_file_first(cluster, three):
    job = release(cluster, B)
    three[0].api.put("/map/flags/beta", b"kill")
    end(cluster, job, seconds=20)
    for pod in three:
        assert cluster.flags == B | KILL
        cluster.wait(20)
        pod.mount(B)
        cluster.step()
    cluster.wait(600)
    cluster.step()
    assert cluster.flags == B | KILL


def test_rollback_of_a_generated_config_map_counts_when_the_last_newer_pod_has_gone(cluster):
    first = cluster.start(A)
    second = release(cluster, B)
    end(cluster, first, seconds=0)
    release(cluster, A)
    assert cluster.flags == B
    end(cluster, second, seconds=0)
    assert cluster.flags == A


def test_release_that_is_tried_again_wins_at_once(cluster, three):
    for _ in range(2):
        canary = release(cluster, B)
        assert cluster.flags == B
        end(cluster, canary)
        assert cluster.flags == A


def test_rollback_of_one_of_two_stalled_releases_skips_the_oldest_file(cluster, three):
    release(cluster, B)
    canary, seen = release(cluster, C), []
    three[0].store.on_change(lambda key, _, new: key == b"flags/beta" and seen.append(new.value))
    end(cluster, canary)
    assert (cluster.flags, seen) == (B, [b"off"])


def test_file_that_is_written_again_without_a_change_undoes_nothing(cluster, three):
    three[0].mount(C)
    cluster.step()
    release(cluster, B).api.put("/map/flags/beta", b"kill")
    three[0].mount(json.dumps(C, indent=2))
    cluster.step()
    assert cluster.flags == B | KILL


def test_receipt_of_release_0_14_counts_and_becomes_an_ancestor(cluster, three):
    rewrite_receipt(cluster, lambda fields: {name: fields[name] for name in fields.keys() - {"ancestors"}})
    three[0].api.put("/map/flags/beta", b"kill")
    release(cluster, A)
    assert cluster.flags == A | KILL
    release(cluster, B)
    release(cluster, A)
    assert cluster.flags == B


@pytest.mark.parametrize("ancestors", [None, 5, [None, {}], "text"])
def test_receipt_with_unforeseen_ancestors_stops_no_release(cluster, three, ancestors):
    rewrite_receipt(cluster, lambda fields: fields | {"ancestors": ancestors})
    release(cluster, B)
    assert cluster.flags == B


def test_file_that_a_wrong_clock_has_dated_ahead_gives_way_when_it_is_gone(cluster, three):
    rewrite_receipt(cluster, lambda fields: fields | {"written_at": cluster.now + 7200 * MICROS})
    for pod in three:
        pod.mount(B)
    for _ in range(2):
        cluster.step()
    assert cluster.flags == B
    release(cluster, C)
    assert cluster.flags == C


def test_receipt_does_not_grow_with_the_number_of_releases(cluster):
    pod, sizes = cluster.start(A), []
    for number in range(40):
        pod.mount({"flags/limit": number})
        cluster.step()
        sizes.append(len(pod.store.get_stored(RECEIPT).value))
    assert sizes[20] == sizes[39] < 1000
