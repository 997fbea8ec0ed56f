"""Encodes entries for HTTP clients: as JSON, or as a raw value with response headers such as the ETag."""

import base64
import codecs
import io
import json
import math
from collections.abc import Callable, Iterable, Iterator, Mapping

from gossip.clock import MICROS
from gossip.frontends.http.formats.collections_json import collection_json
from gossip.input.validation import CONTENT_TYPE
from gossip.net.http.response import OCTET_STREAM, Headers, HttpError, Response, http_date
from gossip.store.entries.entry import Entry, entry_size, write_of
from gossip.store.entries.value_types import MAX_JSON_GROWTH, STRING

JSON = "application/json"

SAME_ORIGIN_HEADER: Headers = (("Cross-Origin-Resource-Policy", "same-origin"),)
"""The response header that keeps pages of other web origins from loading values as scripts or images.

Loaded as a script, the line `key=value` would set a variable in such a page. Access control alone is not enough,
because browsers do not always say which page a request comes from, for example over plain HTTP.
"""

_SANDBOXED: Headers = (
    *SAME_ORIGIN_HEADER,
    ("Content-Security-Policy", "sandbox"),
    ("X-Content-Type-Options", "nosniff"),
)
"""Response headers that keep a stored HTML value from running scripts, which could act as the node's status page."""

MAX_JSON_BYTES = 32 * 2**20
"""Maximum size in bytes of the JSON in one response."""

_MAX_ESCAPED = 6
"""The most bytes that JSON escaping makes of one byte: a control character becomes `\\u001f`, for example."""
_MAX_QUOTED_COLLECTION = 2 * MAX_JSON_GROWTH
"""The most bytes for one stored byte of a collection, when its JSON is quoted as a string within other JSON."""
_KEY_OVERHEAD, _ENTRY_OVERHEAD = 4, 160
"""Upper bounds in bytes for the JSON syntax around a key in a list, and for an entry's field names and metadata."""

PREVIEW_BYTES = 1024
"""The most bytes of a value in a *preview*: an entry for a list that people read, whose cost is independent of the
value's size."""

_PIECE_BYTES = 3 * 16 * 1024
"""A longer value is converted to JSON in pieces of this many bytes. Base64 needs a multiple of 3."""


def json_response(content: object) -> Response:
    """Returns a 200 response with `content` encoded as JSON."""
    return Response(200, (json.dumps(content).encode() + b"\n",), JSON)


def entries_response(entries: Mapping[bytes, Entry], is_counter: Callable[[bytes], bool]) -> Response:
    """Returns a response with the entries as a JSON object by key. Raises HttpError 422 if the JSON is too large.

    A single entry is never too large.
    """
    body = io.BytesIO()
    write_entries(body, entries, is_counter, max_bytes=MAX_JSON_BYTES if len(entries) > 1 else math.inf)
    body.write(b"\n")
    return Response(200, (body.getvalue(),), JSON)


def write_entries(
    out: io.BytesIO,
    entries: Mapping[bytes, Entry],
    is_counter: Callable[[bytes], bool],
    is_preview: bool = False,
    max_bytes: float = math.inf,
) -> None:
    """Appends the entries as a JSON object by key. Raises HttpError 422 once `out` has more than `max_bytes`.

    The entries are encoded one by one, because encoding them all at once would take twice the memory, and hold the GIL.
    """
    out.write(b"{")
    for number, (key, entry) in enumerate(entries.items()):
        out.write(b"%b%b: " % (b", " if number else b"", json.dumps(key.decode()).encode()))
        write_entry(out, entry, {}, is_counter(key), is_preview)
        if out.tell() > max_bytes:
            raise HttpError(422, f"the response would take over {max_bytes} bytes as JSON; read fewer keys at once")
    out.write(b"}")


def max_json_bytes(keys: Iterable[bytes] = (), entries: Iterable[tuple[bytes, Entry]] = ()) -> int:
    """Returns an upper bound in bytes for the JSON of a list of `keys` plus an object of `entries`."""
    return sum(_MAX_ESCAPED * len(key) + _KEY_OVERHEAD for key in keys) + sum(
        (_MAX_QUOTED_COLLECTION if entry.value_type is not STRING else _MAX_ESCAPED) * entry_size(key, entry)
        + _ENTRY_OVERHEAD
        for key, entry in entries
    )


def write_entry(
    out: io.BytesIO, entry: Entry, before: Mapping[str, object], is_counter: bool, is_preview: bool
) -> None:
    """Appends a JSON object with the fields `before`, and the value and metadata of an entry that is no tombstone."""
    value, content_type = entry.value or b"", entry.content_type
    after: dict[str, object] = {}
    if is_preview and len(value) > PREVIEW_BYTES:
        after["size"] = len(value)
        if entry.value_type is STRING:
            value = _start_of(value)
        else:  # the start of a collection's JSON would cost as much CPU as all of it
            value, content_type, after["type"] = b"", JSON.encode(), entry.value_type.name
    elif collection := collection_json(entry):
        # The JSON is quoted, because clients expect each `value` to be a string.
        value, content_type, after["type"] = collection, JSON.encode(), entry.value_type.name
    if is_counter:
        after["counter"] = True
    stamp, origin = write_of(entry)
    after |= {"stamp": stamp, "origin": _format_origin(origin), "expiry": entry.expires_at or None}
    if content_type:
        after["contentType"] = content_type.decode("latin-1")
    write_value(out, before, value, after)


def _start_of(value: bytes) -> bytes:
    """Returns the start of a value for its preview. Text ends before a split character, so that it stays text."""
    start = value[:PREVIEW_BYTES]
    try:
        return codecs.getincrementaldecoder("utf-8")().decode(start).encode()
    except UnicodeDecodeError:
        return start


def write_value(
    out: io.BytesIO,
    before: Mapping[str, object],
    value: bytes,
    after: Mapping[str, object],
    max_text_bytes: float = math.inf,
) -> None:
    """Appends a JSON object with the fields `before`, a value, and the fields `after`.

    The value becomes the field `value` if it is UTF-8 and takes at most `max_text_bytes` with JSON's escapes, and
    otherwise the field `base64`. A large value takes no memory besides its JSON.
    """
    is_text = _is_text(value, max_text_bytes)
    name = "value" if is_text else "base64"
    if len(value) <= _PIECE_BYTES:
        content = value if is_text else base64.b64encode(value)
        out.write(json.dumps({**before, name: content.decode(), **after}).encode())
        return
    out.write(json.dumps({**before, name: ""}).encode().removesuffix(b'"}'))
    out.writelines(_escaped_pieces(value) if is_text else map(base64.b64encode, _pieces(value)))
    out.write(b'", ' + json.dumps(after).encode().removeprefix(b"{") if after else b'"}')


def _is_text(value: bytes, max_bytes: float) -> bool:
    """Returns whether a value is UTF-8, and takes at most `max_bytes` with JSON's escapes."""
    try:
        if max_bytes < math.inf:
            return sum(map(len, _escaped_pieces(value))) <= max_bytes
        for _ in _text_pieces(value):  # decoding takes a fraction of the time of escaping
            pass
    except UnicodeDecodeError:
        return False
    return True


def _escaped_pieces(value: bytes) -> Iterator[bytes]:
    return (json.dumps(text)[1:-1].encode() for text in _text_pieces(value))


def _text_pieces(value: bytes) -> Iterable[str]:
    """Returns a value as text, a long one in pieces. Raises UnicodeDecodeError, at the latest during the iteration."""
    return codecs.iterdecode(_pieces(value), "utf-8") if len(value) > _PIECE_BYTES else [value.decode()]


def _pieces(value: bytes) -> Iterator[bytes]:
    return (value[start : start + _PIECE_BYTES] for start in range(0, len(value), _PIECE_BYTES))


def etag(entry: Entry) -> str:
    """Returns the quoted ETag of an entry, which consists of the timestamp and the node ID of the entry's write."""
    stamp, origin = write_of(entry)
    return _format_etag(stamp, _format_origin(origin))


def _format_etag(stamp: int, origin: str) -> str:
    return f'"{stamp}-{origin}"'


def _format_origin(node_id: int) -> str:
    """Returns a node ID as 16 hexadecimal digits."""
    return node_id.to_bytes(8, "big").hex()


def entry_headers(entry: Entry) -> Headers:
    """Returns the response headers that describe an entry: its ETag, write time, writing node and expiry."""
    stamp, node_id = write_of(entry)
    origin = _format_origin(node_id)
    headers = (
        ("ETag", _format_etag(stamp, origin)),
        ("Last-Modified", http_date(stamp // MICROS)),
        ("Gossip-Origin", origin),
        # Without Cache-Control, browsers would guess from Last-Modified how long they may reuse a value.
        ("Cache-Control", "no-cache"),
    )
    expiry = entry.expires_at
    return (*headers, ("Gossip-Expiry", str(expiry))) if expiry else headers


def value_response(entry: Entry) -> Response:
    """Returns a 200 response whose body is the entry's value, with its content type and metadata headers."""
    headers = entry_headers(entry) + _SANDBOXED
    if entry.value_type is not STRING and (collection := collection_json(entry)):
        return Response(200, (collection,), JSON, (*headers, ("Gossip-Type", entry.value_type.name)))
    return Response(200, (entry.value or b"",), _content_type(entry), headers)


def _content_type(entry: Entry) -> str:
    """Returns the content type that a value was written with; `application/octet-stream` if it has no valid one."""
    content_type = entry.content_type
    return content_type.decode("latin-1") if content_type and CONTENT_TYPE.fullmatch(content_type) else OCTET_STREAM
