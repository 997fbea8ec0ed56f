"""The endpoints `/add`, `/renew` and `/take`. `test_map.py` tests adding and renewing through `POST /map`."""

import pytest

from gossip.clock import MICROS
from gossip.net.limits import Limits
from tests.support.fakes import NOON, request_of, text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api, outcome
from tests.unit.keyspace.cluster import Cluster

ABSENT = (404, Like("none of the keys ..."))


@pytest.fixture
def api() -> Api:
    return Api(confirmed=(1, True))


def test_counter_returns_its_total_as_json(api: Api) -> None:
    assert outcome(api.post("/add?k=hits")) == (200, "1")
    assert outcome(api.post("/add?k=hits&n=-5&ttl=60")) == (200, "-4")
    assert api.post("/add?k=hits&n=0").content_type == "application/json"
    assert text_of(api.get("/map?k=hits")) == "hits=-4\n"


def test_number_is_renewed_or_refused(api: Api) -> None:
    api.put("/map?k=a", b"1")
    assert api.post("/renew?k=a&ttl=60").status == 204
    assert api.get_json("/map?k=a")["a"]["expiry"] == NOON + 60 * MICROS
    assert outcome(api.post("/renew?k=absent&ttl=60")) == ABSENT
    message = Like("ttl must be ... 1000000000, for example ttl=30")
    assert outcome(api.post("/renew?k=a")) == (422, message)


@pytest.mark.parametrize(
    ("target", "message"),
    [
        ("/add?n=5", Like("name one counter, ... 65516 bytes: POST /add?k=<key>&n=5")),
        ("/add?k=a&n=some", Like("n ... 18 digits, ... it is 'some'")),
        ("/renew?k=a&k=b&ttl=5", "name one key to renew: POST /renew?k=<key>&ttl=30"),
        ("/take", "name one key to take: POST /take?k=<key>"),
    ],
)
def test_malformed_update_is_refused(api: Api, target: str, message: str) -> None:
    assert outcome(api.post(target)) == (422, message)


@pytest.mark.parametrize("path", ["/add", "/renew", "/take"])
def test_parameters_in_a_body_are_not_ignored(api: Api, path: str) -> None:
    message = Like(f"leave the body empty, ... POST {path}?k=<key>")
    assert outcome(api.post(f"{path}?k=a", b"n=5")) == (422, message)


def test_value_can_be_taken_once(api: Api) -> None:
    api.request("PUT", "/map/token", b"ann", Content_Type="text/html")
    taken = api.post("/take?k=token")
    assert outcome(taken) == (200, "ann")
    assert taken.content_type == "text/html"
    assert dict(taken.headers)["Content-Security-Policy"] == "sandbox"
    assert outcome(api.post("/take?k=token")) == ABSENT
    assert api.values() == {b"token": None}


def test_large_value_stays_in_the_map_until_there_is_memory_for_it(api: Api) -> None:
    api.store.put(b"token", bytes(1_000_000))
    request = request_of(b"POST /take?k=token HTTP/1.1\r\nHost: x\r\n\r\n", Limits(request_seconds=0.01))
    budget = request._reader.budget
    budget.acquire(32 * 2**20, seconds=0)
    busy = Like("too many large requests ...")
    assert outcome(api.answer(request)) == (503, busy)
    budget.release(1_000_000)
    assert api.answer(request).body == (bytes(1_000_000),)
    assert outcome(api.post("/take?k=token")) == ABSENT


def test_counter_can_be_taken(api: Api) -> None:
    api.post("/add?k=hits&n=7")
    assert outcome(api.post("/take?k=hits")) == (200, "7")
    assert outcome(api.post("/take?k=hits")) == ABSENT


def test_taking_a_value_can_have_a_condition_and_wait_for_peers() -> None:
    cluster = Cluster(2)
    api = cluster.first
    etag = dict(api.request("PUT", "/map/a", b"1").headers)["ETag"]
    assert api.request("POST", "/take?k=a", If_Match='"1-2"').status == 412
    taken = api.request("POST", "/take?k=a&wait=all", If_Match=etag)
    assert (outcome(taken), dict(taken.headers)["Gossip-Confirmed"]) == ((200, "1"), "1")
    assert [node.values() for node in cluster.nodes] == [{b"a": None}] * 2


def test_value_of_a_node_that_stops_cannot_be_taken(api: Api) -> None:
    api.put("/map?k=a", b"1")
    api.store.start_draining()
    assert api.post("/take?k=a").status == 503
    assert outcome(api.get("/map?k=a")) == (200, "a=1")


def test_shorter_ttl_keeps_the_etag_and_the_origin() -> None:
    api = Api()
    etag = dict(api.put("/map/a?ttl=600").headers)["ETag"]
    assert dict(api.post("/renew?k=a&ttl=60").headers)["ETag"] == etag
    assert api.get_json("/map?k=a")["a"]["origin"] == "0000000000000001"
