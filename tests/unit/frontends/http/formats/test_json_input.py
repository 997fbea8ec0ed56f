"""JSON as people bring it to `POST /map` and SEED_FILE: the node's own output, and files from editors."""

import codecs
import json
from pathlib import Path

import pytest

from gossip.clock import MICROS, wall_micros
from gossip.config.settings import SettingError
from gossip.store.entries.attributes import encode_attributes
from tests.support.fakes import NOON, text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api, outcome, seeds_in

YEAR_2020, YEAR_2100 = 1_577_836_800_000_000, 4_102_444_800_000_000


@pytest.mark.parametrize("listed", [False, True], ids=["/map", "/keys"])
def test_output_posted_back_keeps_expiry_and_content_type(listed: bool, caplog: pytest.LogCaptureFixture) -> None:
    source, target = Api(), Api(node_id=2)
    source.put("/map/session?ttl=60", b"\xff", Content_Type="image/png")
    source.put("/map/flag", b"on")
    output = source.get_json("/keys?values=1")["entries"] if listed else source.get_json("/map?k=session&k=flag")
    target.wall.now += 20 * MICROS
    assert target.post("/map", output).status == 200
    session = target.get_json("/map?k=session")["session"]
    assert (session["base64"], session["expiry"], session["contentType"]) == ("/w==", 1700000060000000, "image/png")
    target.wall.now += 40 * MICROS
    assert text_of(target.get("/map?k=session&k=flag")) == "flag=on\n"
    assert caplog.messages == []


def test_line_of_a_command_under_its_key_keeps_its_expiry(caplog: pytest.LogCaptureFixture) -> None:
    api = Api()
    line = {"event": "put", "id": "1-1", "key": "a", "value": "1", "etag": '"1-1"', "contentType": None}
    assert api.post("/map", {"a": {**line, "expiry": 1700000060000000}}).status == 200
    assert api.get_json("/map?k=a")["a"]["expiry"] == 1700000060000000
    assert caplog.messages == []


def test_key_whose_posted_expiry_has_passed_is_absent_at_all_nodes() -> None:
    api, peer = Api(), Api(node_id=2)
    api.put("/map?k=old", b"earlier")
    peer.store.merge(api.store.items())
    expired = {"value": "1", "expiry": YEAR_2020}
    assert api.post("/map", {"old": expired, "new": expired, "live": {"value": "2"}}).status == 200
    peer.store.merge(api.store.items())
    assert [text_of(node.get("/map?k=old&k=new&k=live")) for node in (api, peer)] == ["live=2\n", "live=2\n"]


@pytest.mark.parametrize(
    ("target", "fields", "expiry"),
    [
        ("/map", {"expiry": YEAR_2020, "ttl": 5}, 1700000005000000),
        ("/map?ttl=7", {"expiry": NOON + MICROS}, 1700000007000000),
        ("/map?ttl=7", {"expiry": None}, 1700000007000000),
        ("/map", {"expiry": 1.8e15}, 1800000000000000),
        ("/map", {"expiry": 0}, None),
    ],
)
def test_expiry_counts_unless_there_is_a_ttl(target: str, fields: dict[str, object], expiry: int | None) -> None:
    api = Api()
    api.post(target, {"a": {"value": "1", **fields}})
    assert api.get_json("/map?k=a")["a"]["expiry"] == expiry


@pytest.mark.parametrize("expiry", [60, 18 * 10**8, 18 * 10**11, 18 * 10**17, -1, "2030-01-01", False, float("nan")])
def test_expiry_in_another_unit_is_refused(expiry: object) -> None:
    api = Api()
    message = Like("the expiry of 'a' ... microseconds since 1970, ... use ttl")
    assert outcome(api.post("/map", {"a": {"value": "1", "expiry": expiry}})) == (422, message)
    assert api.values() == {}


EVENT = b'{"key": "a", "value": "1", "stamp": 5, "origin": "00000000000000ab", "expiry": null}\n'
ONE_ENTRY = "all in one object"
MISTAKES = [
    (b'{"keys": ["a"], "next": null, "entries": {"a": {"value": "1"}}}', 'a page of /keys; use only its "entries"'),
    (EVENT, ONE_ENTRY),
    (EVENT * 2, ONE_ENTRY),
    (b'{"a": {"value": true}}', 'put it in quotes: {"value": "true"}'),
    (b'{"a": {"value": 20}}', 'put it in quotes: {"value": "20"}'),
    (b'{"a": {"value": {"b": 1}}}', r'put it in quotes: {"value": "{\"b\": 1}"}'),
    (b'{"a": {"base64": "-_8"}}', "the base64 of 'a' is not valid"),
    (b'{"a": {"value": "1"},\n}', "trailing comma"),
    (b'// flags\n{"a": {"value": "1"}}', "line 1 column 1 (char 0); remove the comment"),
    (b'```json\n{"a": {"value": "1"}}\n```', "remove the Markdown code fence"),
    (b"{'a': {'value': '1'}}", 'use straight double quotes (")'),
    ("{\u201ca\u201d: 1}".encode(), 'use straight double quotes (")'),
    ('{\n"a": {"value": "K\u00f6ln"}}'.encode("cp1252"), "line 2 has the byte 0xf6; save it as UTF-8"),
    (b"\n", "it is empty"),
]


@pytest.mark.parametrize(("content", "cause"), MISTAKES, ids=range(len(MISTAKES)))
def test_error_names_the_cause(content: bytes, cause: str, tmp_path: Path) -> None:
    status, message = outcome(Api().post("/map", content))
    assert status == 422
    assert cause in message
    with pytest.raises(SettingError) as refused:
        seeds_in(tmp_path, content)
    assert cause in str(refused.value)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
def test_body_in_utf_16_is_refused(encoding: str) -> None:
    status, message = outcome(Api().post("/map", '{"a": {"value": "1"}}'.encode(encoding)))
    assert (status, "not valid JSON in UTF-8" in message) == (422, True)


@pytest.mark.parametrize(
    ("mark", "encoding"),
    [(codecs.BOM_UTF8, "utf-8"), (codecs.BOM_UTF16_LE, "utf-16-le"), (codecs.BOM_UTF16_BE, "utf-16-be")],
)
def test_seed_file_may_be_saved_on_windows(mark: bytes, encoding: str, tmp_path: Path) -> None:
    content = mark + '{"city": {"value": "K\u00f6ln"}}\r\n'.encode(encoding)
    assert seeds_in(tmp_path, content) == {b"city": b"K\xc3\xb6ln"}


def test_seed_whose_expiry_has_passed_is_left_out(tmp_path: Path) -> None:
    items = {"session": {"value": "ann", "expiry": YEAR_2020}, "flag": {"value": "on", "expiry": None}}
    assert seeds_in(tmp_path, json.dumps(items).encode()) == {b"flag": b"on"}


def test_seed_expires_at_its_expiry() -> None:
    api = Api()
    api.store.seed({b"session": (b"ann", encode_attributes(NOON + 60 * MICROS))})
    assert outcome(api.get("/map/session")) == (200, "ann")
    api.wall.now += 60 * MICROS
    assert api.get("/map/session").status == 404


def test_seed_whose_expiry_is_to_come_is_read(tmp_path: Path) -> None:
    content = json.dumps({"session": {"value": "ann", "expiry": wall_micros() + 3600 * MICROS}}).encode()
    assert seeds_in(tmp_path, content) == {b"session": b"ann"}
