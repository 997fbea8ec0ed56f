"""HTTP clients read the hashes and sets of Redis clients as JSON, and can't damage them."""

import base64
import json

import pytest

from gossip.frontends.http.formats.watch_filters import WatchFilter
from gossip.keyspace.policy import VOLATILE_LRU
from gossip.store.entries.collection import Fields
from gossip.store.entries.value_types import HASH, SET
from tests.support.fakes import text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api, outcome

USER = '{"name": "Zoë", "photo": {"base64": "/w=="}}'
MARKER = "application/x-gossipcar-hash"


def put_hash(api: Api, key: bytes, fields: dict[bytes, bytes]) -> None:
    api.store.write(key, Fields.of(fields).encoded, VOLATILE_LRU.make_attributes(0, HASH))


@pytest.fixture
def api() -> Api:
    api = Api()
    put_hash(api, b"user", {b"name": "Zoë".encode(), b"photo": b"\xff"})
    tags = Fields.of({b"a": b"", b"b\n": b""}).encoded
    api.store.write(b"tags", tags, api.keyspace.marker.for_value(b"tags", tags, api.wall() + 10**9, SET))
    return api


@pytest.mark.parametrize(("method", "target"), [("GET", "/map/user"), ("POST", "/take?k=user")])
def test_raw_value_is_json(api, method, target) -> None:
    response = api.request(method, target)
    assert (*outcome(response), response.content_type) == (200, USER, "application/json")
    assert dict(response.headers)["Gossip-Type"] == "hash"


def test_each_collection_is_one_line(api) -> None:
    api.put("/map/plain", b"text")
    assert text_of(api.get("/map?k=tags&k=plain&k=user")) == f'tags=["a", "b\\n"]\nplain=text\nuser={USER}\n'


def test_entry_has_the_json_as_text_and_names_its_type(api) -> None:
    entries = api.get_json("/map?k=user&k=tags")
    assert entries == api.get_json("/keys?values=1")["entries"]
    assert [(entry["value"], entry["type"], entry["contentType"]) for entry in entries.values()] == [
        (USER, "hash", "application/json"),
        ('["a", "b\\n"]', "set", "application/json"),
    ]


def test_watch_event_has_the_json(api) -> None:
    api.store.changes.start(lambda: None)
    before = api.store.changes.latest
    put_hash(api, b"cart", {b"tea": b"2"})
    api.services.events.start_turn()
    events, _ = api.services.events.since(before, WatchFilter())
    assert b'"key": "cart", "value": "{\\"tea\\": \\"2\\"}", "type": "hash"' in events


def test_hash_is_an_object_flag(api) -> None:
    put_hash(api, b"flags/theme", {b"colour": b"blue"})
    assert json.loads(text_of(api.post("/ofrep/v1/evaluate/flags/theme")))["value"] == {"colour": "blue"}


def test_add_is_refused_and_renew_keeps_the_hash(api) -> None:
    assert api.post("/add?k=user").status == 409
    assert api.post("/renew?k=user&ttl=60").status == 204
    assert text_of(api.get("/map/user")) == USER


def test_many_large_collections_are_refused(api) -> None:
    put_hash(api, b"large", {b"field": bytes(1_000_000)})
    refusal = (422, Like("the collections are too large ..."))
    assert outcome(api.get("/map?k=large&k=large&k=large")) == refusal


def test_content_type_of_a_hash_is_reserved(api) -> None:
    refusal = (422, Like(f"... {MARKER} is reserved; ... Redis port"))
    assert outcome(api.put("/map/user", b"{}", Content_Type=MARKER)) == refusal
    assert outcome(api.post("/map", {"user": {"value": "{}", "contentType": MARKER}})) == refusal
    assert text_of(api.get("/map/user")) == USER


def test_export_and_import_keep_collections(api) -> None:
    copy = Api()
    assert copy.post("/import", b"".join(api.post("/export", b"").body)).status == 200
    assert text_of(copy.get("/map?k=user&k=tags")) == f'user={USER}\ntags=["a", "b\\n"]\n'
    assert copy.post("/export", b"").body == api.post("/export", b"").body


def test_import_refuses_a_damaged_hash(api) -> None:
    damaged = base64.b64encode(Fields.of({b"f": b"v"}).encoded[:-1] + b"\xf6").decode()
    response = api.post("/import", {"key": "user", "base64": damaged, "contentType": MARKER})
    assert outcome(response) == (422, Like("line 1: this hash is damaged; ..."))
