"""Which HTTP writes run as atomic commands, and their statuses. The integration tests race them on real nodes."""

import pytest

from gossip.atomic.messages import Step
from gossip.clock import MICROS
from gossip.keyspace import executor
from gossip.keyspace.policy import VOLATILE_LRU
from tests.support.fakes import NOON
from tests.unit.keyspace.cluster import Cluster, give_up_soon

ANY = {"If_Match": "*"}


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(3)
    cluster.write(b"a", b"1")
    return cluster


@pytest.mark.parametrize(
    ("method", "target", "body", "headers", "status"),
    [
        ("PUT", "/map/a?wait=all", b"2", ANY, 204),
        ("PUT", "/map?k=a&wait=all", b"2", ANY, 204),
        ("POST", "/map?wait=all", b'{"a": {"value": "2"}}', ANY, 200),
        ("DELETE", "/map/a?wait=all", None, ANY, 204),
        ("POST", "/renew?k=a&ttl=9&wait=all", None, ANY, 204),
        ("POST", "/add?k=a&wait=all", None, ANY, 200),
        ("POST", "/take?k=a&wait=all", None, {}, 200),
        ("POST", "/add?k=a&wait=all", None, {}, 200),
        ("POST", "/add?k=a&n=1&wait=majority", None, {}, 200),
        ("DELETE", "/map/a?wait=all", None, {}, 204),
        ("DELETE", "/map?k=a&k=b&wait=majority", None, {}, 204),
        ("POST", "/map?wait=all", b'{"a": {"value": "2"}, "b": {"value": "2"}}', {}, 200),
    ],
)
def test_conditional_write_reserves_its_key_and_waits_once(cluster, method, target, body, headers, status) -> None:
    api = cluster.first
    response = api.request(method, target, body, **headers)
    assert (response.status, dict(response.headers)["Gossip-Confirmed"]) == (status, "2")
    assert (cluster.reservations, api.waits) == (1, [])


def test_other_requests_reserve_nothing(cluster) -> None:
    api = cluster.first
    responses = [
        api.get("/map/a?wait=all", **ANY),
        api.put("/map/a?wait=all", b"1"),
        api.post("/add?k=a&wait=2"),
        api.post("/renew?k=b&ttl=9&wait=all"),
        api.put("/map/a", **ANY),
        api.put("/map/a?wait=2", **ANY),
        api.post("/take?k=a"),
        api.delete("/map/a?wait=1"),
    ]
    assert [response.status for response in responses] == [200, 204, 200, 404, 204, 204, 200, 404]
    assert cluster.reservations == 0


def test_win_without_all_acks_is_202(cluster) -> None:
    cluster.is_lost = lambda node_id, step: node_id == 3
    response = cluster.first.put("/map/b?wait=all", If_None_Match="*")
    assert (response.status, dict(response.headers)["Gossip-Confirmed"]) == (202, "1")


@pytest.mark.parametrize(("lost_step", "status", "retry_after"), [(Step.RESERVE, 503, "1"), (Step.RELEASE, 504, None)])
def test_missed_majority_is_no_success(cluster, lost_step, status, retry_after, monkeypatch) -> None:
    if lost_step is Step.RESERVE:
        give_up_soon(monkeypatch)
    cluster.is_lost = lambda node_id, step: step is lost_step
    response = cluster.first.put("/map/b?wait=majority", If_None_Match="*")
    assert (response.status, dict(response.headers).get("Retry-After")) == (status, retry_after)


@pytest.mark.slow
def test_busy_key_is_no_success(cluster, monkeypatch) -> None:
    def put_while_reserved(_):
        monkeypatch.setattr(executor, "RESERVE_SECONDS", 0.1)
        return cluster.first.put("/map/b?wait=majority", If_None_Match="*")

    response = cluster.last.run_atomic([b"b"], put_while_reserved)
    assert (response.status, dict(response.headers).get("Retry-After")) == (503, "1")
    assert cluster.values(b"b") == [None] * 3


@pytest.mark.parametrize("size", [1, 3])
def test_lease_is_renewed_again_and_again_with_the_etag_of_the_last_renewal(size) -> None:
    api = Cluster(size).first
    api.store.write(b"lease", b"me", VOLATILE_LRU.make_attributes(NOON + 30 * MICROS))
    etag = dict(api.get("/map/lease").headers)["ETag"]
    for ttl in (20, 10, 5):
        response = api.request("POST", f"/renew?k=lease&ttl={ttl}&wait=all", If_Match=etag)
        assert (response.status, dict(response.headers)["ETag"]) == (204, etag)
