import json
from collections.abc import Callable

import pytest

from gossip.client import Client, ConditionFailed, Entry, ManyWritten, NotConfirmed, RequestRefused, Written
from tests.support.scripted_node import response, scripted_node
from tests.unit.client.calls import ETAG

ABSENT = response(404, b"none of the keys asked for is in the map\n")
ENTRY = {"value": "1", "stamp": 17, "origin": "ab", "expiry": None}


def test_get_returns_the_value_or_none() -> None:
    with scripted_node([response(200, b"\x00\n", 'ETag: "17-ab"'), ABSENT]) as node, Client(node.url) as client:
        assert client.get("a/b c+d?é") == b"\x00\n"
        assert client.get("c") is None
        assert node.lines == ["GET /map/a%2Fb%20c%2Bd%3F%C3%A9", "GET /map/c"]


@pytest.mark.parametrize("call", [Client.get, Client.entry, Client.delete])
def test_404_from_another_server_is_an_error_not_an_absent_key(call: Callable[[Client, str], object]) -> None:
    elsewhere = response(404, b"no such path; use one of /healthz, /metrics\n")
    sentence = "^no such path; use one of /healthz, /metrics$"
    with scripted_node([elsewhere]) as node, Client(node.url) as client, pytest.raises(RequestRefused, match=sentence):
        call(client, "a")


def test_get_many_returns_the_keys_with_values() -> None:
    body = json.dumps({"a": ENTRY, "b": {**ENTRY, "value": "", "base64": "/w=="}}).encode()
    with scripted_node([response(200, body), ABSENT]) as node, Client(node.url) as client:
        assert client.get_many(["a", "b", "c&d"]) == {"a": b"1", "b": b"\xff"}
        assert client.get_many(["c"]) == {}
        assert client.get_many([]) == {}
        assert node.lines == ["GET /map?k=a&k=b&k=c%26d", "GET /map?k=c"]
        assert node.headers[0]["accept"] == "application/json"


def test_many_keys_are_split_into_requests_that_a_node_accepts() -> None:
    keys = [f"key{number:04}" for number in range(2000)] + ["x" * 9000, "last"]
    with scripted_node([ABSENT] * 5) as node, Client(node.url) as client:
        assert client.delete(*keys, wait=2) is False
    *short, long, last = [
        line.removeprefix("DELETE /map?k=").removesuffix("&wait=2").split("&k=") for line in node.lines
    ]
    assert [key for batch in short for key in batch] == keys[:2000]
    assert max(map(len, node.lines[:3])) < 8000
    assert (long, last) == (["x" * 9000], ["last"])


def test_keys_with_a_prefix_are_deleted_in_batches() -> None:
    steps = [b'{"deleted": 2000, "next": "a/2"}', b'{"deleted": 3, "next": null}']
    with scripted_node([response(200, step) for step in steps]) as node, Client(node.url) as client:
        assert client.delete_prefix("a/") == 2003
        first, second = node.lines
    assert first == "DELETE /keys?prefix=a%2F&limit=2000"
    assert second == "DELETE /keys?prefix=a%2F&limit=2000&after=a%2F2"


def test_take_returns_the_value_or_none() -> None:
    with scripted_node([response(200, b"ann", ETAG), ABSENT]) as node, Client(node.url) as client:
        assert (client.take("a/b"), client.take("a/b")) == (b"ann", None)
        assert node.lines == ["POST /take?k=a%2Fb"] * 2


def test_entry_has_the_metadata() -> None:
    body = {"a": {"base64": "aGk=", "stamp": 17, "origin": "ab", "expiry": 18, "contentType": "text/html"}}
    with scripted_node([response(200, json.dumps(body).encode())]) as node, Client(node.url) as client:
        entry = client.entry("a")
    assert entry == Entry(b"hi", 17, "ab", 18, "text/html")
    assert entry.etag == '"17-ab"'


def test_put_sends_only_the_options_that_are_given() -> None:
    responses = [response(201, b"", 'ETag: "17-ab"'), response(204, b"", 'ETag: "18-ab"', "Gossip-Confirmed: 2")]
    with scripted_node(responses) as node, Client(node.url) as client:
        assert client.put("a", "é") == Written(True, '"17-ab"', None)
        written = client.put("a", b"\xff", ttl=1e-5, content_type="a/b", if_match='"17-ab"', wait=2, wait_timeout=9)
        assert written == Written(False, '"18-ab"', 2)
        assert node.lines == ["PUT /map/a", "PUT /map/a?ttl=0.000010&wait=2&timeout=9"]
        assert node.bodies == ["é".encode(), b"\xff"]
        assert node.headers[0].keys() == {"host", "content-length"}
        assert (node.headers[1]["content-type"], node.headers[1]["if-match"]) == ("a/b", '"17-ab"')


def test_failed_condition_raises() -> None:
    with scripted_node([response(412, b"the value here is another\n")]) as node, Client(node.url) as client:
        with pytest.raises(ConditionFailed, match="the value here is another") as caught:
            client.put("a", "1", if_none_match=True)
        assert caught.value.status == 412
        assert node.headers[0]["if-none-match"] == "*"


def test_error_response_raises_with_status_and_message() -> None:
    with scripted_node([response(507, b"the map is full\n"), response(500)]) as node, Client(node.url) as client:
        with pytest.raises(RequestRefused) as caught:
            client.put("a", "1")
        assert (caught.value.status, caught.value.sentence) == (507, "the map is full")
        with pytest.raises(RequestRefused, match="Internal Server Error"):
            client.put("a", "1")


@pytest.mark.parametrize(
    "write",
    [
        lambda client: client.put("a", "1", wait="majority"),
        lambda client: client.delete("a", wait="all"),
        lambda client: client.add("a", wait=1),
    ],
)
def test_write_with_too_few_acks_raises_with_their_number(write: Callable[[Client], object]) -> None:
    with scripted_node([response(202, b"", "Gossip-Confirmed: 1")]) as node, Client(node.url) as client:
        with pytest.raises(NotConfirmed) as caught:
            write(client)
        assert caught.value.confirmed == 1


def test_put_many_posts_json() -> None:
    with scripted_node([response(200, b'{"created": 1, "overwritten": 1}\n')]) as node, Client(node.url) as client:
        assert client.put_many({"a": "é", "b": b"\xff"}, ttl=2) == ManyWritten(1, 1, None)
        assert node.lines == ["POST /map"]
        assert json.loads(node.bodies[0]) == {"a": {"value": "é", "ttl": 2}, "b": {"base64": "/w==", "ttl": 2}}
        assert node.headers[0]["content-type"] == "application/json"


def test_delete_returns_whether_a_key_had_a_value() -> None:
    with scripted_node([response(204), ABSENT]) as node, Client(node.url) as client:
        assert client.delete("a", if_match="*") is True
        assert client.delete("a", "b") is False
        assert client.delete() is False
        assert node.lines == ["DELETE /map?k=a", "DELETE /map?k=a&k=b"]
        assert node.headers[0]["if-match"] == "*"
        with pytest.raises(ValueError, match="one key"):
            client.delete("a", "b", if_match="*")


def test_add_returns_the_total() -> None:
    with scripted_node([response(200, b"12\n")] * 2) as node, Client(node.url) as client:
        assert client.add("n", -3, ttl=1) == 12
        assert client.add("n", wait="all", wait_timeout=2) == 12
        assert node.lines == ["POST /map?k=n&add=-3&ttl=1", "POST /map?k=n&add=1&wait=all&timeout=2"]


def test_renew_returns_the_new_etag() -> None:
    with scripted_node([response(204, b"", 'ETag: "18-ab"'), ABSENT]) as node, Client(node.url) as client:
        assert client.renew("a/b", 1.5) == '"18-ab"'
        assert client.renew("a/b", 1.5) is None
        assert node.lines == ["POST /map?k=a%2Fb&renew=1.500000"] * 2


def test_limit_says_whether_a_request_is_allowed() -> None:
    policy = 'RateLimit-Policy: "default";q=5;w=60'
    answers = [
        response(200, b"", policy, 'RateLimit: "default";a=4;w=60'),
        response(429, b"the limit is reached\n", policy, 'RateLimit: "default";a=2;w=9', "Retry-After: 9"),
    ]
    with scripted_node(answers) as node, Client(node.url) as client:
        first, second = client.limit("a/b", max=5, per=60), client.limit("a/b", max=5, per=60, cost=3)
    assert (bool(first), first.available, first.retry_after) == (True, 4, 0)
    assert (bool(second), second.available, second.retry_after) == (False, 2, 9)
    assert second.headers == {
        "RateLimit": '"default";a=2;w=9',
        "RateLimit-Policy": '"default";q=5;w=60',
        "Retry-After": "9",
    }
    assert node.lines == [f"POST /limit?k=a%2Fb&max=5&per=60&cost={cost}" for cost in (1, 3)]


def test_keys_and_entries_fetch_all_pages() -> None:
    first = {"keys": ["a"], "next": "a", "entries": {"a": ENTRY}}
    last = {"keys": ["b"], "next": None, "entries": {"b": ENTRY}}
    pages = [response(200, json.dumps(page).encode()) for page in (first, last, first, last)]
    with scripted_node(pages) as node, Client(node.url) as client:
        assert list(client.keys("x/")) == ["a", "b"]
        assert list(client.entries()) == [(key, Entry(b"1", 17, "ab", None, None)) for key in ("a", "b")]
        assert node.lines == [
            "GET /keys?prefix=x%2F",
            "GET /keys?prefix=x%2F&after=a",
            "GET /keys?prefix=&values=1",
            "GET /keys?prefix=&values=1&after=a",
        ]


def test_stats_and_peers_are_dicts() -> None:
    responses = [response(200, b"a=1\nb=x=y\n"), response(200, b'{"agreeing": 2}')]
    with scripted_node(responses) as node, Client(node.url) as client:
        assert client.stats() == {"a": "1", "b": "x=y"}
        assert client.peers() == {"agreeing": 2}


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.get(7),
        lambda client: client.delete(["a"]),
        lambda client: client.put_many({7: "1"}),
        lambda client: client.add(None),
        lambda client: client.limit(b"a", max=1, per=1),
    ],
)
def test_key_that_is_not_text_is_refused(call: Callable[[Client], object]) -> None:
    with pytest.raises(TypeError, match="a key is text, not "):
        call(Client("localhost:1"))


def test_nothing_to_write_needs_no_request() -> None:
    assert Client("localhost:1").put_many({}) == ManyWritten(0, 0, None)


def test_many_texts_are_not_escaped_because_that_makes_them_longer() -> None:
    with scripted_node([response(200, b'{"created": 1, "overwritten": 0}')]) as node, Client(node.url) as client:
        client.put_many({"a": "д"})
        assert node.bodies == ['{"a": {"value": "д"}}'.encode()]


@pytest.mark.parametrize("timeout", [0, -1, float("nan")])
def test_timeout_must_be_a_positive_number(timeout: float) -> None:
    with pytest.raises(ValueError, match="a timeout is a positive number of seconds, not "):
        Client(timeout=timeout)


@pytest.mark.parametrize("timeout", [1e300, float("inf")])
def test_infinite_timeout_is_accepted(timeout: float) -> None:
    with scripted_node([ABSENT]) as node, Client(node.url, timeout) as client:
        assert client.get("a") is None


@pytest.mark.parametrize("seconds", [-1e300, 1e300, float("inf"), float("nan")])
def test_invalid_wait_timeout_is_left_to_the_node_to_reject(seconds: float) -> None:
    refusal = response(422, b"timeout must be a number of seconds, up to 30, for example timeout=1\n")
    with (
        scripted_node([refusal]) as node,
        Client(node.url, timeout=1) as client,
        pytest.raises(RequestRefused, match="timeout must be a number of seconds"),
    ):
        client.put("a", "1", wait=1, wait_timeout=seconds)


def test_take_and_renew_wait_for_acks() -> None:
    replies = [response(200, b"ann", ETAG), response(204, b"", ETAG), response(202, b"bob", "Gossip-Confirmed: 1")]
    with scripted_node(replies) as node, Client(node.url) as client:
        assert client.take("a", wait="all") == b"ann"
        assert client.renew("a", 60, wait=2, wait_timeout=3) == '"17-ab"'
        with pytest.raises(NotConfirmed) as raised:
            client.take("b", wait="all")
        assert (raised.value.confirmed, raised.value.value) == (1, b"bob")
        assert node.lines[:2] == ["POST /take?k=a&wait=all", "POST /map?k=a&renew=60&wait=2&timeout=3"]
