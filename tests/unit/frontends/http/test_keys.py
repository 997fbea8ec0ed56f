import json
from typing import Any

import pytest

from gossip.clock import MICROS
from gossip.frontends.http.keys import PAGE_BYTES
from gossip.keyspace.policy import VOLATILE_LRU
from gossip.store.entries.collection import Fields
from gossip.store.entries.entry import Entry
from gossip.store.entries.value_types import HASH
from tests.support.fakes import NOON, text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api


def api_with(*keys: str) -> Api:
    api = Api()
    for key in keys:
        api.store.put(key.encode(), f"value of {key}".encode())
    return api


def page(api: Api, query: str = "") -> Any:
    response = api.get(f"/keys?{query}")
    assert (response.status, response.content_type) == (200, "application/json")
    return json.loads(text_of(response))


def test_keys_are_sorted_by_their_bytes() -> None:
    assert page(Api()) == {"keys": [], "next": None}
    assert page(api_with("b", "é", "a", "aa", "Z")) == {"keys": ["Z", "a", "aa", "b", "é"], "next": None}


def test_next_page_starts_after_the_last_key() -> None:
    api = api_with(*"edcba")
    assert page(api, "limit=2") == {"keys": ["a", "b"], "next": "b"}
    assert page(api, "limit=2&after=b") == {"keys": ["c", "d"], "next": "d"}
    assert page(api, "limit=2&after=d") == {"keys": ["e"], "next": None}
    assert page(api, "limit=5") == {"keys": [*"abcde"], "next": None}
    assert page(api, "after=bb") == {"keys": [*"cde"], "next": None}


def test_keys_can_be_filtered_by_prefix() -> None:
    api = api_with("a/1", "a/2", "a", "a0", "b/1", "é1")
    assert page(api, "prefix=a%2F") == {"keys": ["a/1", "a/2"], "next": None}
    assert page(api, "prefix=a/&after=a/1") == {"keys": ["a/2"], "next": None}
    assert page(api, "prefix=a/&limit=1") == {"keys": ["a/1"], "next": "a/1"}
    assert page(api, "prefix=%C3%A9") == {"keys": ["é1"], "next": None}
    assert page(api, "prefix=c")["keys"] == []


def test_deleted_and_expired_keys_are_not_listed() -> None:
    api = api_with("a", "b", "d")
    api.put("/map?k=c&ttl=5")
    api.delete("/map?k=b")
    assert page(api)["keys"] == ["a", "c", "d"]
    api.wall.now = NOON + 5 * MICROS
    assert page(api, "limit=1") == {"keys": ["a"], "next": "a"}
    assert page(api)["keys"] == ["a", "d"]
    api.delete("/map?k=d")
    assert page(api, "limit=1") == {"keys": ["a"], "next": None}


def test_values_can_be_asked_for_with_true() -> None:
    api = api_with("a")
    assert page(api, "values=true")["entries"]["a"]["value"] == "value of a"
    assert "entries" not in page(api, "values=0")
    response = api.get("/keys?values=yes")
    assert (response.status, text_of(response)) == (
        422,
        Like("values must be 1 or 0: ... it is 'yes'"),
    )


def test_counters_are_listed_with_their_total() -> None:
    api = api_with("b")
    api.post("/map?k=c&add=5")
    assert page(api)["keys"] == ["b", "c"]
    api.post("/map?k=a&add=5")
    assert page(api, "values=1")["entries"]["a"]["value"] == "5"
    api.delete("/map?k=c")
    assert page(api)["keys"] == ["a", "b"]


def test_internal_keys_are_not_listed() -> None:
    api = api_with("a")
    api.store.merge([(b"\0hidden", Entry(NOON, 2, b"v")), (b"\0+0000000000000005:", Entry(NOON, 2, b"v"))])
    assert page(api)["keys"] == ["a"]


def test_page_can_include_entries() -> None:
    assert page(api_with("a"), "values=1") == {
        "keys": ["a"],
        "next": None,
        "entries": {"a": {"value": "value of a", "stamp": NOON, "origin": "0000000000000001", "expiry": None}},
    }


def test_only_a_counter_is_marked_as_one() -> None:
    api = api_with("text")
    api.put("/map/number", b"5")
    api.post("/add?k=hits&n=5")
    for entries in page(api, "values=1")["entries"], api.get_json("/map?k=hits&k=number&k=text"):
        assert {key: entry.get("counter") for key, entry in entries.items()} == {
            "hits": True,
            "number": None,
            "text": None,
        }
    api.put("/map/hits", b"0")
    assert "counter" not in page(api, "values=1")["entries"]["hits"]


@pytest.mark.parametrize(
    ("value", "preview"),
    [
        (b"v" * 1024, {"value": "v" * 1024}),
        (b"v" * 1025, {"value": "v" * 1024, "size": 1025}),
        ("€".encode() * 400, {"value": "€" * 341, "size": 1200}),
        (b"\xff" * 1025, {"base64": "////" * 341 + "/w==", "size": 1025}),
    ],
    ids=["whole", "cut", "split character", "binary"],
)
def test_preview_has_the_start_of_a_long_value_and_its_size(value: bytes, preview: dict[str, object]) -> None:
    api = Api()
    api.store.put(b"k", value)
    entry = page(api, "values=1&preview=1")["entries"]["k"]
    assert entry == preview | {"stamp": NOON, "origin": "0000000000000001", "expiry": None}


def test_preview_of_a_large_collection_has_only_its_type_and_size() -> None:
    api, large = Api(), Fields.of({b"name": b"v" * 2000}).encoded
    api.store.write(b"large", large, VOLATILE_LRU.make_attributes(0, HASH))
    api.store.write(b"small", Fields.of({b"name": b"v"}).encoded, VOLATILE_LRU.make_attributes(0, HASH))
    entries = page(api, "values=1&preview=1")["entries"].values()
    assert [(entry["value"], entry["type"], entry.get("size")) for entry in entries] == [
        ("", "hash", len(large)),
        ('{"name": "v"}', "hash", None),
    ]


@pytest.mark.slow
def test_page_with_large_values_ends_early() -> None:
    api = Api()
    for key in "abcde":
        api.store.put(key.encode(), b"v" * (PAGE_BYTES // 4))
    assert page(api, "values=1")["next"] == "c"
    assert page(api, "values=1&after=c")["keys"] == ["d", "e"]
    assert page(api)["keys"] == page(api, "values=1&preview=1")["keys"] == [*"abcde"]


@pytest.mark.parametrize("limit", ["", "0", "-1", "10001", "x", "1.5", "%D9%A3"])
def test_invalid_limit_is_refused(limit: str) -> None:
    assert Api().get(f"/keys?limit={limit}").status == 422


def test_listing_is_current_after_writes_deletes_and_their_removal() -> None:
    api = api_with("b")
    assert page(api)["keys"] == ["b"]
    api.put("/map?k=a")
    api.delete("/map?k=b")
    assert page(api)["keys"] == ["a"]
    api.wall.now = NOON + 30 * 3600 * MICROS
    api.store.remove_expired()
    api.put("/map?k=b")
    assert page(api)["keys"] == ["a", "b"]


def deleted(api: Api, query: str) -> Any:
    return json.loads(text_of(api.delete(f"/keys?{query}")))


def test_keys_with_a_prefix_are_deleted() -> None:
    api = api_with("a", "a/1", "a/2", "a0", "b/1", *(f"many/{number}" for number in range(250)))
    api.post("/add?k=a/n")
    assert deleted(api, "prefix=a/") == {"deleted": 3, "next": None}
    assert deleted(api, "prefix=a/") == {"deleted": 0, "next": None}
    assert deleted(api, "prefix=many") == {"deleted": 250, "next": None}
    assert page(api)["keys"] == ["a", "a0", "b/1"]


def test_deletion_with_a_limit_goes_on_after_the_last_key() -> None:
    api = api_with(*(f"a{number:03}" for number in range(250)), "b")
    assert deleted(api, "prefix=a&limit=201") == {"deleted": 201, "next": "a200"}
    assert deleted(api, "prefix=a&limit=201&after=a200") == {"deleted": 49, "next": None}
    assert page(api)["keys"] == ["b"]


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("", Like("... DELETE /keys?prefix=<text>")),
        ("prefix=", Like("... DELETE /keys?prefix=<text>")),
        ("prefix=a&limit=0", Like("limit ... from 1 to 10000, ... it is '0'")),
        ("prefix=a&prefix=b", Like("give one prefix; ...")),
        ("prefix=a&wait=x", Like("wait ... majority or all, ... it is 'x'")),
    ],
)
def test_malformed_deletion_changes_nothing(query: str, message: str) -> None:
    api = api_with("a")
    response = api.delete(f"/keys?{query}")
    assert (response.status, text_of(response)) == (422, message)
    assert page(api)["keys"] == ["a"]


def test_node_that_stops_deletes_nothing() -> None:
    api = api_with("a")
    api.store.start_draining()
    assert api.delete("/keys?prefix=a").status == 503


def test_page_has_the_values_in_the_order_of_its_keys() -> None:
    api = Api()
    for number in range(250):
        api.store.put(b"%03d" % number, b"v%d" % number)
    for count in (0, 1, 99, 100, 101, 250):
        content = json.loads(
            text_of(api.get(f"/keys?values=1&limit={max(1, count)}&after={'999' if count == 0 else ''}"))
        )
        assert [(key, entry["value"]) for key, entry in content["entries"].items()] == [
            (f"{number:03}", f"v{number}") for number in range(count)
        ]
        assert content["keys"] == list(content["entries"])
