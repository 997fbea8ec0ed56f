"""`POST /import` with `skip_existing`, on nodes whose plain writes never reach their peers by themselves."""

import json

import pytest

from gossip.atomic.messages import Step
from gossip.clock import MICROS
from gossip.keyspace.attributes import make_attributes
from tests.support.fakes import NOON
from tests.unit.frontends.http.api import Api, outcome
from tests.unit.keyspace.cluster import Cluster

SKIP = "/import?skip_existing=1"


def records(*keys, **fields):
    return "\n".join(json.dumps({"key": key, "value": "old", **fields}) for key in keys).encode()


@pytest.mark.parametrize("wait", ["", "&wait=0", "&wait=1", "&wait=majority"])
def test_writes_and_deletes_that_are_still_at_another_node_are_kept(wait):
    cluster = Cluster(3)
    other = cluster.nodes[1]
    other.put("/map/written", b"new")
    other.put("/map/deleted")
    other.delete("/map/deleted")
    other.post("/add?k=counter&n=11")
    response = cluster.first.post(SKIP + wait, records("written", "deleted", "counter", "straggler"))
    assert outcome(response) == (200, '{"imported": 1, "expired": 0, "skipped": 3}')
    for key, value in {b"written": b"new", b"deleted": None, b"counter": b"11", b"straggler": b"old"}.items():
        assert cluster.values(key) == [value] * 3


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("expiry", [0, NOON + 60 * MICROS])
def test_import_beats_initial_values_that_no_client_has_written(size, expiry):
    cluster = Cluster(size)
    values = {"initial": b"old", "renewed": b"old", "written": b"5", "deleted": None, "counter": b"6"}
    for node in cluster.nodes:
        node.store.seed({key.encode(): (b"5", make_attributes(expiry)) for key in values})
    cluster.last.post("/map?k=renewed&renew=30")
    cluster.last.put("/map/written", b"5")
    cluster.last.delete("/map/deleted")
    cluster.last.post("/add?k=counter&n=1")
    assert outcome(cluster.first.post(SKIP, records(*values))) == (200, '{"imported": 2, "expired": 0, "skipped": 3}')
    for key, value in values.items():
        assert cluster.values(key.encode()) == [value] * size


def test_counter_with_a_ttl_is_not_taken_for_an_initial_value():
    api = Api()
    for key in ("zero", "deleted"):
        api.post(f"/add?k={key}&n=0")
        assert api.store.change_attributes(key.encode(), lambda _: make_attributes(NOON + MICROS))  # as EXPIRE does
    api.delete("/map/deleted")
    assert outcome(api.post(SKIP, records("zero", "deleted"))) == (200, '{"imported": 0, "expired": 0, "skipped": 2}')


def test_write_at_another_node_during_the_import_wins():
    cluster = Cluster(3)

    def write_before_the_commit(node_id, step):
        if (node_id, step) == (3, Step.RELEASE):
            cluster.last.put("/map/a", b"new")
        return False

    cluster.is_lost = write_before_the_commit
    assert cluster.first.post(SKIP, records("a")).status == 200
    assert cluster.last.store.get(b"a").value == b"new"


@pytest.mark.parametrize(("ttl", "seconds"), [(10, 300), (3600, 3600), (10**6, 86_400)])
def test_deleted_key_is_skipped_until_its_value_would_have_expired_but_at_most_for_a_day(ttl, seconds):
    api = Api()
    api.put(f"/map/a?ttl={ttl}")
    api.delete("/map/a")
    for passed, status in ((seconds - 2, 404), (4, 200)):
        api.wall.now += passed * MICROS
        api.store.remove_expired()
        api.post(SKIP, records("a"))
        assert api.get("/map/a").status == status


def test_each_record_is_counted_once_and_a_negative_counter_stays_one():
    api = Api()
    api.put("/map/present")
    body = b"\n".join([records("present", "a"), records("b", expiry=10**15), records("c", value="-4", counter=True)])
    assert outcome(api.post(SKIP, body)) == (200, '{"imported": 2, "expired": 1, "skipped": 1}')
    assert outcome(api.post(SKIP, body)) == (200, '{"imported": 0, "expired": 1, "skipped": 3}')
    assert b'{"key": "c", "value": "-4", "counter": true}' in api.post("/export?prefix=c", b"").body[0]


@pytest.mark.parametrize(
    ("target", "body", "status", "message"),
    [
        ("/import?skip_existing=yes", records("a"), 422, "skip_existing must be 1 or 0"),
        (SKIP, records("a", ttl=0), 422, "line 1: ttl must be"),
    ],
    ids=["switch", "ttl"],
)
def test_refused_import_writes_nothing(target, body, status, message):
    api = Api()
    refused, text = outcome(api.post(target, body))
    assert (refused, text[: len(message)], api.values()) == (status, message, {})
