import json

import pytest

from gossip.clock import MICROS
from gossip.keyspace.policy import VOLATILE_LRU
from gossip.net.http.parser import parse_head
from gossip.net.http.reader import Reader
from gossip.net.http.request import Request
from gossip.net.http.response import Response, text_response
from gossip.net.limits import Limits, MemoryBudget
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.collection import Fields
from gossip.store.entries.entry import Entry
from gossip.store.entries.value_types import SET
from gossip.store.table import StoreLimits
from tests.support.fakes import NOON, next_head, request_of, socket_with, text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api, outcome
from tests.unit.keyspace.cluster import Cluster

ABSENT = text_response(404, "none of the keys asked for is in the map", (("Gossip-Reason", "absent"),))
ETAG = '"1700000000000000-0000000000000001"'


@pytest.fixture
def api() -> Api:
    return Api()


def test_first_write_creates_a_key_and_the_next_one_overwrites_it(api: Api) -> None:
    assert api.put("/map?k=a", b"1") == Response(201)
    assert api.put("/map?k=a", b"2") == Response(204)
    assert text_of(api.get("/map?k=a")) == "a=2\n"


@pytest.mark.parametrize("value", [b"", b"\0\xff\r\n=", b"x" * 10_000])
def test_value_can_be_any_bytes(api: Api, value: bytes) -> None:
    api.put("/map?k=a", value)
    assert b"".join(api.get("/map?k=a").body) == b"a=" + value + b"\n"


def test_values_are_returned_in_the_order_of_the_request(api: Api) -> None:
    for key in "abc":
        api.put(f"/map?k={key}", key.upper().encode())
    response = api.get("/map?k=c&k=absent&k=a&k=c")
    assert text_of(response) == "c=C\na=A\nc=C\n"
    headers = (("Cross-Origin-Resource-Policy", "same-origin"),)
    assert (response.status, response.content_type, response.headers) == (200, "application/octet-stream", headers)


def test_values_are_returned_as_json_if_accepted(api: Api) -> None:
    api.put("/map?k=text", "zwei\nZeilen é".encode())
    api.put("/map?k=bytes&ttl=5", b"\xff\0")
    origin = "0000000000000001"
    assert api.get_json("/map?k=bytes&k=absent&k=text&k=text") == {
        "bytes": {"base64": "/wA=", "stamp": NOON + 1, "origin": origin, "expiry": NOON + 5 * MICROS},
        "text": {"value": "zwei\nZeilen é", "stamp": NOON, "origin": origin, "expiry": None},
    }
    assert api.get("/map?k=absent", Accept="application/json") == ABSENT
    assert text_of(api.get("/map?k=text&format=json")).startswith('{"text": {"value": "zwei')


def test_deleted_key_is_absent_and_can_be_created_again(api: Api) -> None:
    api.put("/map?k=a")
    api.put("/map?k=b")
    assert api.delete("/map?k=a&k=absent") == Response(204)
    assert api.delete("/map?k=a&k=absent") == ABSENT
    assert api.get("/map?k=a") == ABSENT
    assert text_of(api.get("/map?k=a&k=b")) == "b=v\n"
    assert api.put("/map?k=a").status == 201


@pytest.mark.parametrize(
    ("method", "targets"),
    [
        ("GET", ["/map", "/map?key=a", "/map?k="]),
        ("DELETE", ["/map", "/map?k="]),
        ("PUT", ["/map", "/map?key=a", "/map?k=a&k=b", "/map?k=", "/map?k=%zz"]),
    ],
)
def test_request_without_the_keys_it_needs_is_refused(api: Api, method: str, targets: list[str]) -> None:
    assert {api.request(method, target, b"v").status for target in targets} == {422}
    assert api.values() == {}


def test_value_over_the_limit_is_refused() -> None:
    api = Api(limits=StoreLimits(value_bytes=4))
    assert api.put("/map?k=a", b"1234").status == 201
    assert outcome(api.put("/map?k=a", b"12345")) == (
        413,
        Like("the value is too long (limit 4 bytes); ... MAX_VALUE_BYTES"),
    )
    assert api.put("/map?k=a&ttl=1", b"12345").status == 413


def test_write_to_a_full_map_is_refused() -> None:
    api = Api(limits=StoreLimits(store_bytes=5))
    api.put("/map?k=a", b"1234")
    assert outcome(api.put("/map?k=b", b"")) == (
        507,
        Like("the map is full: ... 5 bytes, ... 1000 keys; ... MAX_STORE_BYTES ..."),
    )


@pytest.mark.slow
def test_deleted_keys_free_capacity_for_new_ones() -> None:
    api = Api(limits=StoreLimits(store_bytes=64_000))
    for number in range(1_500):
        assert api.put(f"/map?k={number}").status == 201
        assert api.delete(f"/map?k={number}").status == 204
    assert api.put("/map?k=new").status == 201


def test_body_without_a_length_is_refused(api: Api) -> None:
    assert api.request("PUT", "/map?k=a").status == 411


def test_stopping_node_answers_reads_but_refuses_writes(api: Api) -> None:
    api.put("/map?k=a")
    api.store.start_draining()
    refusal = text_response(
        503, "this node is stopping and accepts no more writes; try again at another node", (("Retry-After", "1"),)
    )
    assert api.put("/map?k=a", b"late") == refusal
    assert api.put("/map?k=a&ttl=1", b"late") == refusal
    assert api.put("/map/a", b"late") == refusal
    assert api.delete("/map?k=a") == refusal
    assert api.post("/map", {"a": {"value": "late"}}) == refusal
    assert text_of(api.get("/map?k=a")) == "a=v\n"


TTLS = {"30": 30 * MICROS, "0.5": MICROS // 2, ".25": MICROS // 4, "1.": MICROS, "3e-05": 30, "1.5E2": 150 * MICROS}


@pytest.mark.parametrize(("ttl", "micros"), TTLS.items())
def test_expired_key_is_absent(api: Api, ttl: str, micros: int) -> None:
    assert api.put(f"/map?k=a&ttl={ttl}").status == 201
    api.wall.now = NOON + micros - 1
    assert text_of(api.get("/map?k=a")) == "a=v\n"
    api.wall.now = NOON + micros
    assert api.get("/map?k=a") == ABSENT


def test_write_without_a_ttl_removes_the_expiry(api: Api) -> None:
    api.put("/map?k=a&ttl=1")
    api.put("/map?k=a")
    api.wall.now = NOON + 10**6 * MICROS
    assert text_of(api.get("/map?k=a")) == "a=v\n"


@pytest.mark.parametrize("ttl", ["", "0", "0.0", "-1", "x", "1e", "1e9999", "1000000001", "9" * 30, "nan", "inf"])
def test_invalid_ttl_is_refused(api: Api, ttl: str) -> None:
    message = "ttl must be ... 1000000000, for example ttl=30"
    assert outcome(api.put(f"/map?k=a&ttl={ttl}")) == (422, Like(message + f"; it is '{ttl}'" * bool(ttl)))
    assert api.values() == {}


def test_error_shows_the_ttl_that_arrived(api: Api) -> None:
    found = outcome(api.put("/map?k=a&ttl=2.592e+06"))[1].partition("; ")[2]
    assert found == Like("it is '2.592e 06' ... %2B)")
    assert api.put("/map?k=a&ttl=2.592e%2B06").status == 201
    assert outcome(api.put(f"/map?k=a&ttl=%0A{'x' * 999}"))[1].endswith(f"; it is '\\n{'x' * 39}...'")


def test_counter_returns_its_total() -> None:
    api = Api()
    assert outcome(api.post("/add?k=hits&n=5")) == (200, "5")
    assert outcome(api.post("/add?k=hits&n=-7")) == (200, "-2")
    api.put("/map?k=a", b"1")
    assert text_of(api.get("/map?k=a&k=hits&k=absent")) == "a=1\nhits=-2\n"
    assert api.get_json("/map?k=hits")["hits"]["value"] == "-2"


def test_counter_returns_the_total_after_the_wait() -> None:
    api = Api(confirmed=(1, True), on_confirm=lambda store: store.counters.add(b"n", 2))
    assert outcome(api.post("/add?k=n&n=5")) == (200, "5")
    assert outcome(api.post("/add?k=n&n=5&wait=1")) == (200, "12")


def test_expired_counter_is_absent(api: Api) -> None:
    api.post("/add?k=hits&n=1&ttl=2")
    api.wall.now = NOON + 2 * MICROS
    assert api.get("/map?k=hits") == ABSENT


def test_nothing_can_be_added_to_text(api: Api) -> None:
    api.put("/map?k=a", b"text")
    message = Like("you can't add ... not a whole number ...")
    assert outcome(api.post("/add?k=a&n=1")) == (409, message)


@pytest.mark.parametrize("query", ["n=1", "k=a&k=b&n=1", "k=a&n=", "k=a&n=1.5", "k=a&n=" + "9" * 19, "k=a&n=1&ttl=0"])
def test_invalid_addition_is_refused(api: Api, query: str) -> None:
    assert api.post(f"/add?{query}").status == 422
    assert api.values() == {}


def test_renewed_value_expires_later_and_keeps_its_content_type(api: Api) -> None:
    etag = api.put("/map/a?ttl=2", b"1", Content_Type="text/plain").headers
    api.wall.now = NOON + 1 * MICROS
    assert api.post("/renew?k=a&ttl=5") == Response(204, headers=etag)
    api.wall.now = NOON + 6 * MICROS - 1
    assert text_of(api.get("/map/a")) == "1"
    assert api.get("/map/a").content_type == "text/plain"
    api.wall.now = NOON + 6 * MICROS
    assert api.post("/renew?k=a&ttl=5") == ABSENT


def test_counter_is_not_renewed(api: Api) -> None:
    api.post("/add?k=hits&n=1&ttl=2")
    message = Like("you can't renew a counter; ... POST /add?k=<key>&n=0&ttl=30")
    assert outcome(api.post("/renew?k=hits&ttl=5")) == (409, message)


@pytest.mark.parametrize("query", ["ttl=1", "k=a&k=b&ttl=1", "k=a&ttl=", "k=a&ttl=0"])
def test_invalid_renewal_is_refused(api: Api, query: str) -> None:
    api.put("/map?k=a", b"1")
    assert api.post(f"/renew?{query}").status == 422


@pytest.mark.parametrize("body", [None, b'{"a": {"value": "9"}}'])
@pytest.mark.parametrize("query", ["k=a&add=5", "k=a&renew=30", "add=5", "Renew=30&wait=all", "k=b&add=1&ttl=9"])
def test_removed_parameter_is_refused_and_writes_nothing(api: Api, query: str, body: bytes | None) -> None:
    api.put("/map/a", b"1")
    before = api.get("/map/a")
    assert outcome(api.post(f"/map?{query}", body)) == (422, Like("... POST /add?k=<key>&n=5 ... POST /renew?..."))
    assert (api.values(), api.get("/map/a")) == ({b"a": b"1"}, before)


def test_write_that_waits_reports_how_many_peers_have_it() -> None:
    api = Cluster(3).first
    confirmed = ("Gossip-Confirmed", "2")
    assert api.put("/map?k=a&wait=2") == Response(201, headers=(("ETag", ETAG), confirmed))
    assert api.delete("/map?k=a&k=b&wait=2&timeout=0.5") == Response(204, headers=(confirmed,))
    assert api.post("/map?wait=majority&timeout=30", {"x": {"value": ""}}).status == 200
    assert api.waits == [([b"a"], "2", 0.75), ([b"a", b"b"], "2", 0.5), ([b"x"], "majority", 30.0)]


@pytest.mark.parametrize(
    ("target", "body"),
    [
        ("PUT /map?k=a", b"x" * 100_000),
        ("PUT /map/a?", b"x" * 100_000),
        ("POST /map?", b'{"a": {"value": "%b"}}' % (b"x" * 100_000)),
    ],
)
def test_large_write_lets_others_have_its_memory_while_it_waits(target: str, body: bytes) -> None:
    budget = MemoryBudget(200_000)
    api = Api(confirmed=(1, True), on_confirm=lambda _: budget.acquire(200_000, 0))
    head = f"{target}&wait=1 HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n"
    reader = Reader(socket_with(head.encode() + body), Limits(), budget)
    assert api.answer(Request(parse_head(next_head(reader), Limits()), reader)).status in (200, 201)


def test_write_that_too_few_peers_ack_in_time_returns_202_but_is_stored() -> None:
    api = Api(confirmed=(1, False))
    response = api.put("/map?k=a&wait=2")
    assert (response.status, dict(response.headers)["Gossip-Confirmed"]) == (202, "1")
    assert api.values() == {b"a": b"v"}


@pytest.mark.parametrize(
    "query", ["wait=", "wait=-1", "wait=x", "wait=100000", "wait=1&timeout=31", "wait=1&timeout=x"]
)
def test_invalid_wait_is_refused(api: Api, query: str) -> None:
    assert api.put(f"/map?k=a&{query}").status == 422
    assert api.values() == {}


def test_ttl_of_the_request_is_for_all_values_without_one(api: Api) -> None:
    api.post("/map?ttl=5", {"a": {"value": "1"}, "b": {"value": "1", "ttl": 1}})
    entries = api.get_json("/map?k=a&k=b")
    assert [entries[key]["expiry"] for key in "ab"] == [NOON + 5 * MICROS, NOON + MICROS]
    assert api.post("/map?ttl=soon", {"a": {"value": "1"}}).status == 422


def test_many_keys_are_written_at_once(api: Api) -> None:
    api.put("/map?k=b", b"old")
    response = api.post("/map", {"a": {"value": "1"}, "b": {"base64": "/wA="}, "c": {"value": "", "ttl": 1.5}})
    assert (response.status, json.loads(text_of(response))) == (200, {"created": 2, "overwritten": 1})
    assert api.values() == {b"a": b"1", b"b": b"\xff\0", b"c": b""}
    api.wall.now = NOON + 2 * MICROS
    assert api.get("/map?k=c") == ABSENT


def test_json_of_a_read_can_be_written_back(api: Api) -> None:
    api.put("/map?k=text", b"text")
    api.put("/map?k=bytes", b"\xff")
    other = Api()
    other.post("/map", api.get_json("/map?k=text&k=bytes"))
    assert other.values() == {b"text": b"text", b"bytes": b"\xff"}


def test_one_invalid_item_prevents_the_whole_write(api: Api) -> None:
    message = Like("the value of 'b' must be an object ...")
    assert outcome(api.post("/map", {"a": {"value": "1"}, "b": 1})) == (422, message)
    assert api.values() == {}


def test_write_of_many_keys_has_limits() -> None:
    api = Api(limits=StoreLimits(value_bytes=10, store_bytes=5))
    too_large = Like("... 'a' is too long: 11 bytes (limit 10); ... MAX_VALUE_BYTES")
    assert outcome(api.post("/map", {"a": {"value": "x" * 11}})) == (413, too_large)
    assert api.post("/map", b" " * (2 * 10 + 65_537)).status == 413
    assert api.post("/map", {"a": {"value": "x"}, "b": {"value": "1234"}}).status == 507
    assert api.values() == {}


def test_keys_are_either_in_the_query_or_in_the_body(api: Api) -> None:
    assert api.post("/map?k=a", {"a": {"value": "x"}}).status == 422


def test_value_that_is_posted_to_a_key_is_told_about_put(api: Api) -> None:
    status, text = outcome(api.post("/map?k=a", b"hello"))
    assert (status, text.partition(";")[0]) == (422, "to write a value, use PUT (curl -X PUT)")


def test_single_value_is_returned_with_its_headers(api: Api) -> None:
    assert api.put("/map/a/b%20c", b"\xff\n", Content_Type="image/x") == Response(201, headers=(("ETag", ETAG),))
    response = api.get("/map/a/b%20c")
    assert (response.status, response.body, response.content_type) == (200, (b"\xff\n",), "image/x")
    assert response.headers == (
        ("ETag", ETAG),
        ("Last-Modified", "Tue, 14 Nov 2023 22:13:20 GMT"),
        ("Gossip-Origin", "0000000000000001"),
        ("Cache-Control", "no-cache"),
        ("Cross-Origin-Resource-Policy", "same-origin"),
        ("Content-Security-Policy", "sandbox"),
        ("X-Content-Type-Options", "nosniff"),
    )
    assert api.values() == {b"a/b c": b"\xff\n"}


def test_headers_of_a_single_value_are_in_the_openapi_document(api: Api) -> None:
    api.put("/map/a?ttl=5")
    for_browsers = {
        "Cache-Control", "Content-Security-Policy", "Cross-Origin-Resource-Policy", "X-Content-Type-Options",
    }  # fmt: skip
    described = Api().get_json("/openapi.json")["paths"]["/map/{key}"]["get"]["responses"]["200"]["headers"]
    api.store.write(b"set", Fields.of({b"a": b""}).encoded, VOLATILE_LRU.make_attributes(0, SET))
    sent = {name for key in ("a", "set") for name, _ in api.get(f"/map/{key}").headers}
    assert sent - for_browsers == {*described}


def test_single_value_has_its_expiry_as_a_header(api: Api) -> None:
    api.put("/map/a?ttl=2")
    assert ("Gossip-Expiry", "1700000002000000") in api.get("/map/a").headers


def test_deleted_single_value_is_absent(api: Api) -> None:
    assert api.get("/map/a") == api.delete("/map/a") == ABSENT
    api.put("/map/a")
    assert api.delete("/map/a") == Response(204)
    assert api.get("/map/a") == ABSENT


@pytest.mark.parametrize("content_type", [None, b"text/html\r\nX: y", b"\xff", b" x"])
def test_value_without_a_valid_content_type_is_returned_as_bytes(api: Api, content_type: bytes | None) -> None:
    attributes = encode_attributes(content_type=content_type) if content_type else b""
    api.store.merge([(b"a", Entry(NOON, 2, b"v", attributes))])
    assert api.get("/map/a").content_type == "application/octet-stream"


def test_content_type_has_a_maximum_length(api: Api) -> None:
    assert api.put("/map/a", Content_Type="x" * 255).status == 201
    assert api.put("/map/a", Content_Type="x" * 256).status == 422


@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
@pytest.mark.parametrize("key", ["", "%", "%ff", "%00a"])
def test_invalid_key_in_a_path_is_refused(api: Api, method: str, key: str) -> None:
    assert api.request(method, f"/map/{key}", b"v").status == 422


def test_stopping_node_refuses_a_write_without_reading_its_body(api: Api) -> None:
    api.store.start_draining()
    request = request_of(b"PUT /map?k=a HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nvalue")
    assert outcome(api.answer(request))[0] == 503
    assert request.has_unread_body
