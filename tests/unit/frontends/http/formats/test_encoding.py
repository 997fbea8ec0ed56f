import io
import json
import socket
from unittest.mock import Mock
from urllib.parse import quote

import pytest

from gossip.frontends.http.formats import encoding
from gossip.frontends.http.formats.negotiation import wants_json
from gossip.net.http.reader import Reader
from gossip.net.http.request import Request
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.store.entries.attributes import encode_attributes
from tests.support.fakes import request_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import WIDE, Api, outcome

INVALID_BODIES = [
    b"",
    b"{",
    b"\xff",
    b"[" * 30_000,
    b"[]",
    b"{}",
    b"null",
    b'{"a": "text"}',
    b'{"a": {}}',
    b'{"a": {"value": 5}}',
    b'{"a": {"value": "x", "base64": "eA=="}}',
    b'{"a": {"base64": "x"}}',
    b'{"a": {"base64": "\\u00e9"}}',
    b'{"a": {"value": "\\ud800"}}',
    b'{"\\ud800": {"value": "x"}}',
    b'{"": {"value": "x"}}',
    b'{"\\u0000a": {"value": "x"}}',
    b'{"a": {"value": "x", "ttl": 0}}',
    b'{"a": {"value": "x", "ttl": "5"}}',
    b'{"a": {"value": "x", "ttl": -' + b"9" * 400 + b"}}",
    b'{"a": {"value": "x", "ttl": true}}',
    b'{"a": {"value": "x", "ttl": NaN}}',
    b'{"a": {"value": "x", "ttl": 1e400}}',
    b'{"a": {"value": "x", "ttl": ' + b"9" * 400 + b"}}",
    b'{"a": {"value": "x", "contentType": 5}}',
    '{"a": {"value": "x"}}'.encode("utf-16"),
]


@pytest.mark.parametrize("body", INVALID_BODIES, ids=range(len(INVALID_BODIES)))
def test_invalid_json_is_refused(body: bytes) -> None:
    api = Api()
    assert api.post("/map", body).status == 422
    assert api.values() == {}


TOO_MANY = (413, Like("... too many values; ... 1000 keys ..."))


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        ("[" + "[]," * 17_000 + "0]", TOO_MANY),
        ("[" + '"",' * 40_000 + "0]", TOO_MANY),
    ],
)
def test_complex_json_is_refused_without_parsing_it(other: str, expected: tuple[int, str]) -> None:
    """Many small objects take a lot of memory."""
    api = Api()
    assert outcome(api.post("/map", b'{"a": {"value": "1", "other": %b}}' % other.encode())) == expected
    assert api.values() == {}


def test_base64_may_have_line_breaks() -> None:
    api = Api()
    api.post("/map", {"a": {"base64": "dG\nV4\r\ndA==\n"}})
    assert api.values() == {b"a": b"text"}


@pytest.mark.parametrize("text", ["[" * 50_000, '"' * 50_000, '\\"[' * 20_000, "\\" * 10_001, "a\\"])
def test_brackets_and_quotes_in_strings_are_allowed(text: str) -> None:
    api = Api()
    api.post("/map", {"a": {"value": text}, 'k"[': {"value": ""}})
    assert api.values() == {b"a": text.encode(), b'k"[': b""}


def test_byte_order_mark_is_ignored() -> None:
    api = Api()
    api.post("/map", b"\xef\xbb\xbf" + b'{"a": {"value": "1"}}')
    assert api.values() == {b"a": b"1"}


def test_number_of_keys_is_limited() -> None:
    items = {str(number): {"value": ""} for number in range(1001)}
    message = "write 1 to 1000 keys in one request, not 1001"
    assert outcome(Api().post("/map", items)) == (413, message)


@pytest.mark.parametrize("content_type", ["a\r\nX: y", "a\0b", " a", "é", "x" * 256])
def test_invalid_content_type_is_refused(content_type: str) -> None:
    message = Like("a content type ... 255 characters ...")
    assert outcome(Api().post("/map", {"a": {"value": "", "contentType": content_type}})) == (422, message)


@pytest.mark.parametrize(
    ("accept", "expected"),
    [(b"application/json", True), (b"text/html, APPLICATION/JSON;q=0.5", True), (b"application/json; q=0.0", False),
     (b"application/jsonx", False), (b"*/*", False), (b"", False), (b"text/plain,application/json", True)],
)  # fmt: skip
def test_accept_header_can_ask_for_json(accept: bytes, expected: bool) -> None:
    assert wants_json(accept) is expected


ENTRIES = {
    "small": [(b"%04d" % number, b"1", b"") for number in range(2180)],
    "escaped": [(b"%d" % number + b"\x1f" * 1000, b"\x1f" * 1000, b"") for number in range(30)],
    "binary": [(b"%d" % number, b"\xff" * 1000, encode_attributes(2**62, b"text/html")) for number in range(100)],
}


class RecordingRequest(Request):
    reserved = 0

    def acquire_memory(self, count: int) -> None:
        self.reserved = count


def response_and_reserved_bytes(api: Api, target: str) -> tuple[int, int]:
    head = request_of(f"GET {target} HTTP/1.1\r\nHost: x\r\nAccept: application/json\r\n\r\n".encode(), WIDE).head
    with socket.socket() as unused:
        request = RecordingRequest(head, Reader(unused, WIDE))
        response = api.route(head).answer(request)
        return sum(map(len, response.body)), request.reserved


@pytest.mark.parametrize("kind", ENTRIES)
@pytest.mark.parametrize("target", ["/keys?limit=10000", "/keys?limit=10000&values=1", "/map?"])
def test_memory_is_reserved_for_large_responses(kind: str, target: str) -> None:
    api = Api()
    for key, value, attributes in ENTRIES[kind]:
        api.store.write(key, value, attributes)
    if target == "/map?":
        target += "&".join(f"k={quote(key)}" for key, _, _ in ENTRIES[kind])
    length, reserved = response_and_reserved_bytes(api, target)
    assert length <= max(reserved, SMALL_BODY_BYTES)


def test_no_memory_is_reserved_for_small_responses() -> None:
    api = Api()
    api.put("/map?k=a")
    assert response_and_reserved_bytes(api, "/keys?values=1")[1] == 0
    assert response_and_reserved_bytes(api, "/map?k=a")[1] == 0


@pytest.mark.parametrize(("end", "field"), [("é".encode(), "value"), ("é".encode()[:1], "base64")])
def test_large_value_is_escaped_at_most_once(end: bytes, field: str, monkeypatch: pytest.MonkeyPatch) -> None:
    escaped_pieces = Mock(wraps=encoding._escaped_pieces)
    monkeypatch.setattr(encoding, "_escaped_pieces", escaped_pieces)
    out = io.BytesIO()
    encoding.write_value(out, {}, b"v" * 100_000 + end, {})
    assert [*json.loads(out.getvalue())] == [field]
    assert escaped_pieces.call_count == (field == "value")
