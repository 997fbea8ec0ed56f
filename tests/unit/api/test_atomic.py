"""Which HTTP writes run as atomic commands, and their statuses. The integration tests race them on real nodes."""

import pytest

from gossip.atomic.errors import KeysBusy, NoMajority, Unconfirmed
from gossip.sync.acks import Acks
from tests.support.atomic_stub import AtomicStub
from tests.unit.api.api import Api

ANY = {"If_Match": "*"}


@pytest.fixture
def api() -> Api:
    api = Api(confirmed=(1, True))
    api.put("/map/a", b"1")
    return api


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
    ],
)
def test_conditional_write_reserves_its_key_and_waits_once(api, method, target, body, headers, status) -> None:
    atomic = AtomicStub(api.services)
    response = api.request(method, target, body, **headers)
    assert (response.status, dict(response.headers)["Gossip-Confirmed"]) == (status, "2")
    assert (atomic.reserved, api.waits) == ([([b"a"], "all")], [])


def test_other_requests_reserve_nothing(api) -> None:
    atomic = AtomicStub(api.services)
    responses = [
        api.get("/map/a?wait=all", **ANY),
        api.put("/map/a?wait=all", b"1"),
        api.post("/add?k=a&wait=all"),
        api.post("/renew?k=b&ttl=9&wait=all"),
        api.put("/map/a", **ANY),
        api.put("/map/a?wait=2", **ANY),
        api.post("/take?k=a"),
        api.delete("/map/a?wait=majority"),
    ]
    assert [response.status for response in responses] == [200, 204, 200, 404, 204, 204, 200, 404]
    assert atomic.reserved == []


def test_win_without_all_acks_is_202(api) -> None:
    AtomicStub(api.services, acks=Acks(1, is_enough=False))
    response = api.put("/map/b?wait=all", If_None_Match="*")
    assert (response.status, dict(response.headers)["Gossip-Confirmed"]) == (202, "1")


@pytest.mark.parametrize(
    ("failure", "status", "retry_after"), [(KeysBusy, 503, "1"), (NoMajority, 503, "1"), (Unconfirmed, 504, None)]
)
def test_failure_is_no_success(api, failure, status, retry_after) -> None:
    AtomicStub(api.services, failure())
    response = api.put("/map/b?wait=majority", If_None_Match="*")
    assert (response.status, dict(response.headers).get("Retry-After")) == (status, retry_after)
