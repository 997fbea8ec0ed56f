"""Entries as clients see them: as JSON, and as response headers. Also errors as JSON, for clients that ask for it."""

import base64
import json
import logging
import math
import os
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import lru_cache
from itertools import accumulate
from typing import Any

from gossip.api.parameters import validate_key
from gossip.api.text import ONE_OBJECT, explain_json_error, to_utf8
from gossip.clock import MICROS, wall_micros
from gossip.http.parser import RequestHead
from gossip.http.request import Endpoint, Router
from gossip.http.response import OCTETS, TEXT, Headers, HttpError, Response, http_date
from gossip.settings import SettingError, Settings
from gossip.store.entry import (
    MAX_TYPE_BYTES,
    Entry,
    content_type_of,
    encode_attributes,
    entry_size,
    expiry_of,
    write_of,
)

JSON = "application/json"

SAME_ORIGIN_HEADER: Headers = (("Cross-Origin-Resource-Policy", "same-origin"),)
"""Keeps pages of other web origins from loading values as scripts or images. Otherwise the line `key=value` would set a
variable in such a page. Browsers don't always say which page a request comes from, for example over plain HTTP."""

_SANDBOXED: Headers = (
    *SAME_ORIGIN_HEADER,
    ("Content-Security-Policy", "sandbox"),
    ("X-Content-Type-Options", "nosniff"),
)
"""Keeps a value that is a web page from running scripts, which would have the rights of the status page."""

MAX_JSON_BYTES = 32 * 2**20
"""Limit for the JSON of one response."""

MAX_ITEMS = 1_000
"""Limit for one request that writes many values. It blocks other writes for about 10 ms."""

_QUOTES, _BRACKETS, _MAX_DEPTH = 64, 32, 20
"""Limits for JSON: quotes and brackets for each value, several times what it needs, and the depth."""

_MAX_DIGITS = 4300
"""Longer whole numbers are refused, as Python does by default. They would take seconds to convert."""

_SEED_FILE_RATIO, _SEED_FILE_BYTES = 3, 2**20
"""Limit for a seed file: bytes for each byte of MAX_STORE_BYTES, because JSON escapes characters, and some more. A
larger file could take all memory before it turns out that its values don't fit."""

_MAX_ESCAPED = 6
"""JSON may take six bytes for one, for example `\\u001f`."""
_KEY_OVERHEAD, _ENTRY_OVERHEAD = 4, 160
"""Bytes of JSON around a key in a list, and around the fields of an entry with its key."""

_NO_BRACKETS = bytes(set(range(256)) - set(b"[]{}"))

_ITEM = '{"value": "text"} or {"base64": "dGV4dA=="}'
_FORM = 'a JSON object is needed, such as {"key": {"value": "text"}}'

_KNOWN_FIELDS = {"value", "base64", "ttl", "expiry", "contentType", "stamp", "origin", "etag", "key", "event", "id"}
"""Fields of an entry in a write, and in the output of the node and its commands."""

MIN_EXPIRY, MAX_EXPIRY = 10**15, 10**17
"""Bounds of `expiry` in a write: the years 2001 and 5138. Times in seconds, milliseconds or nanoseconds are outside."""

_JSON_IN_URL = re.compile(rb"(^|&)format=json(&|$)")

_CONTENT_TYPE = re.compile(rb"[\x21-\x7e][\x20-\x7e]*")
"""Safe in a response header, whichever node accepted it."""

log = logging.getLogger("gossipcar.json")


def json_response(content: object) -> Response:
    return Response(200, (json.dumps(content).encode() + b"\n",), JSON)


def entries_response(entries: Mapping[bytes, Entry]) -> Response:
    """Returns the entries as a JSON object by key. Raises HttpError 422 if it is too large.

    Entries are encoded one by one: all at once they would take twice the memory.
    """
    pieces: list[bytes] = []
    length = 0
    for key, entry in entries.items():
        item = json.dumps(entry_to_json(entry)).encode()
        length += len(item)
        if pieces and length > MAX_JSON_BYTES:
            raise HttpError(
                422, f"the response would take over {MAX_JSON_BYTES} bytes as JSON; read fewer keys at once"
            )
        pieces += (b", " if pieces else b"{", json.dumps(key.decode()).encode(), b": ", item)
    return Response(200, (*pieces, b"}\n"), JSON)


def max_json_bytes(keys: Iterable[bytes] = (), entries: Iterable[tuple[bytes, Entry]] = ()) -> int:
    """Returns an upper bound for the JSON of a list of keys and of entries by key."""
    return sum(_MAX_ESCAPED * len(key) + _KEY_OVERHEAD for key in keys) + sum(
        _MAX_ESCAPED * entry_size(key, entry) + _ENTRY_OVERHEAD for key, entry in entries
    )


def entry_to_json(entry: Entry) -> dict[str, Any]:
    """Returns the JSON object for an entry that has a value."""
    value = entry.value or b""
    try:
        content = {"value": value.decode()}
    except UnicodeDecodeError:
        content = {"base64": base64.b64encode(value).decode()}
    content_type = content_type_of(entry.attributes)
    stamp, origin = write_of(entry)
    return {
        **content,
        "stamp": stamp,
        "origin": f"{origin:016x}",
        "expiry": expiry_of(entry.attributes) or None,
        **({"contentType": content_type.decode("latin-1")} if content_type else {}),
    }


def etag(entry: Entry) -> str:
    stamp, origin = write_of(entry)
    return _format_etag(stamp, _format_origin(origin))


def _format_etag(stamp: int, origin: str) -> str:
    return f'"{stamp}-{origin}"'


def _format_origin(node_id: int) -> str:
    """Returns a node ID as 16 hexadecimal digits."""
    return node_id.to_bytes(8, "big").hex()


def entry_headers(entry: Entry) -> Headers:
    stamp, node_id = write_of(entry)
    origin = _format_origin(node_id)
    headers = (
        ("ETag", _format_etag(stamp, origin)),
        ("Last-Modified", http_date(stamp // MICROS)),
        ("Gossip-Origin", origin),
        ("Cache-Control", "no-cache"),  # with Last-Modified alone, browsers guess how long they may reuse a value
    )
    expiry = expiry_of(entry.attributes)
    return (*headers, ("Gossip-Expiry", str(expiry))) if expiry else headers


def value_response(entry: Entry) -> Response:
    return Response(200, (entry.value or b"",), _content_type(entry), entry_headers(entry) + _SANDBOXED)


def _content_type(entry: Entry) -> str:
    """Returns the content type that the value was written with, or the one for arbitrary bytes."""
    content_type = content_type_of(entry.attributes)
    return content_type.decode("latin-1") if content_type and _CONTENT_TYPE.fullmatch(content_type) else OCTETS


def validate_content_type(content_type: bytes) -> bytes:
    """Returns the content type. Raises HttpError 422 if it is invalid."""
    if content_type and not (_CONTENT_TYPE.fullmatch(content_type) and len(content_type) <= MAX_TYPE_BYTES):
        raise HttpError(
            422,
            f"a content type must be printable ASCII, with up to {MAX_TYPE_BYTES} characters, for example text/html",
        )
    return content_type


def asks_for_json(head: RequestHead) -> bool:
    """Returns whether the URL or the Accept header of a request asks for JSON."""
    if head.query and _JSON_IN_URL.search(head.query):
        return True
    return wants_json(head.headers.get(b"accept", b""))


@lru_cache(maxsize=32)
def wants_json(accept: bytes) -> bool:
    """Returns whether an Accept header asks for JSON (RFC 9110, section 12.5.1)."""
    accept = accept.lower()
    if JSON.encode() not in accept:
        return False
    for choice in accept.split(b","):
        name, *parameters = (part.strip() for part in choice.split(b";"))
        if name == JSON.encode() and not any(re.fullmatch(rb"q=0(\.0*)?", parameter) for parameter in parameters):
            return True
    return False


def with_json_errors(route: Router) -> Router:
    """Returns a router whose endpoints respond with JSON errors if the request asks for JSON."""

    def find(head: RequestHead) -> Endpoint:
        endpoint = route(head)
        if not asks_for_json(head):
            return endpoint
        # The Python client, which sends no User-Agent, accepts JSON when it reads values but expects text in a 404.
        is_python = head.path == b"/map" and b"user-agent" not in head.headers and b"format=json" not in head.query
        return endpoint if is_python else endpoint.changed_by(_to_json)

    return find


def _to_json(response: Response) -> Response:
    if response.status < 400 or response.content_type != TEXT:
        return response
    message = b"".join(response.body).decode().rstrip("\n")
    body = json.dumps({"error": message, "status": response.status}).encode() + b"\n"
    return response._replace(body=(body,), content_type=JSON)


def parse_items(
    body: bytes,
    max_value_bytes: int,
    expiry_after: Callable[[float | None], int],
    default_expiry: int = 0,
    max_items: int = MAX_ITEMS,
) -> dict[bytes, tuple[bytes, bytes]]:
    """Parses a JSON object of values by key. Returns each value with its attributes. Raises HttpError.

    `expiry_after` returns the expiry for a `ttl` in seconds. Values without a `ttl` get the default expiry. If that is
    0, they keep their own `expiry`, even one in the past.
    """
    _check_structure(body, max_items)
    try:
        items = json.loads(body.decode("utf-8-sig"), parse_int=_parse_whole)
    except ValueError as error:
        raise HttpError(422, f"this is not valid JSON in UTF-8: {explain_json_error(body, error)}") from None
    _check_form(items)
    parsed = {
        validate_key(key.encode(errors="surrogatepass")): _parse_item(
            key, item, max_value_bytes, expiry_after, default_expiry
        )
        for key, item in items.items()
    }
    # Not an error, because the API promises to ignore other fields.
    if unknown := {name for item in items.values() for name in item} - _KNOWN_FIELDS:
        log.warning("unknown JSON fields ignored", extra={"fields": ",".join(sorted(unknown))[:100]})
    return parsed


def parse_json(text: bytes) -> Any:
    """Parses any JSON that is not nested too deeply. Raises ValueError."""
    if _is_deep(_brackets(text)):
        raise ValueError(f"it has over {_MAX_DEPTH} levels")
    return json.loads(
        text.decode("utf-8-sig"), parse_int=_parse_whole, parse_float=_parse_float, parse_constant=_parse_float
    )


def _parse_whole(text: str) -> int:
    if len(text) > _MAX_DIGITS:
        raise ValueError(f"a number has {len(text)} digits (limit {_MAX_DIGITS})")
    return int(text)


def _parse_float(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise ValueError(f"{text} is not a number in JSON")
    return number


def _brackets(text: bytes, limit: int | None = None) -> bytes:
    """Returns the first brackets that are not in strings."""
    outside_strings = _unescape(text).split(b'"')[::2]
    return b"".join(outside_strings).translate(None, _NO_BRACKETS)[:limit]


def _unescape(text: bytes) -> bytes:
    return text.replace(b"\\\\", b"").replace(b'\\"', b"")


def _is_deep(brackets: bytes) -> bool:
    """Some versions of Python overflow a thread's stack while parsing deep JSON."""
    depths = accumulate(1 if bracket in b"[{" else -1 for bracket in brackets)
    return max(depths, default=0) > _MAX_DEPTH


def _check_structure(body: bytes, max_items: int) -> None:
    """Checks the number of strings and brackets, and the depth, without parsing the JSON. Raises HttpError."""
    too_many = HttpError(413, f"the JSON has too many values; write up to {max_items} keys in one request")
    if _unescape(body).count(b'"') > _QUOTES * max_items:
        raise too_many
    brackets = _brackets(body, _BRACKETS * max_items + 1)
    if _is_deep(brackets):
        raise HttpError(422, _FORM)
    if len(brackets) > _BRACKETS * max_items:
        raise too_many


def _check_form(items: object) -> None:
    """Raises HttpError 422 if the JSON is no object, or is output of the node that has another form."""
    if not isinstance(items, dict):
        raise HttpError(422, _FORM)
    if isinstance(items.get("keys"), list) and "next" in items:
        raise HttpError(422, 'this is a page of /keys; use only its "entries", which it has with values=1')
    if isinstance(items.get("key"), str):
        raise HttpError(422, f"this is a single entry or event; {ONE_OBJECT}")


def _parse_item(
    key: str, item: object, max_value_bytes: int, expiry_after: Callable[[float | None], int], default_expiry: int
) -> tuple[bytes, bytes]:
    if not isinstance(item, dict) or (item.get("value") is None) == (item.get("base64") is None):
        raise HttpError(422, f"the value of {key[:100]!r} must be an object such as {_ITEM}")
    value = _parse_base64(key, item["base64"]) if item.get("value") is None else _parse_text(key, item["value"])
    if len(value) > max_value_bytes:
        raise HttpError(413, f"the value of {key!r} is too long: {len(value)} bytes (limit {max_value_bytes})")
    ttl, content_type = item.get("ttl"), item.get("contentType")
    if content_type is None:
        content_type = ""
    encoded_type = content_type.encode(errors="replace") if isinstance(content_type, str) else b"\0"
    validate_content_type(encoded_type)
    if ttl is None:
        return value, encode_attributes(default_expiry or _parse_expiry(key, item.get("expiry")), encoded_type)
    is_number = isinstance(ttl, (int, float)) and not isinstance(ttl, bool) and 0 < ttl < 10**15
    return value, encode_attributes(expiry_after(float(ttl) if is_number else None), encoded_type)


def _parse_text(key: str, text: object) -> bytes:
    if not isinstance(text, str):
        typed = json.dumps(text)
        example = json.dumps({"value": typed if len(typed) <= 40 else "text"})
        raise HttpError(422, f"the value of {key[:100]!r} must be a string; put it in quotes: {example}")
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise HttpError(422, f"the value of {key[:100]!r} has an unpaired surrogate; for bytes, use base64") from None


def _parse_base64(key: str, encoded: object) -> bytes:
    if isinstance(encoded, str):
        with suppress(ValueError):
            return base64.b64decode("".join(encoded.split()), validate=True)  # programs break long lines
    raise HttpError(422, f"the base64 of {key[:100]!r} is not valid; use the standard alphabet, with padding")


def _parse_expiry(key: str, expiry: Any) -> int:
    """Returns microseconds since the Unix epoch, or 0 for no expiry. Raises HttpError 422."""
    if expiry is None:
        return 0
    is_number = isinstance(expiry, (int, float)) and not isinstance(expiry, bool)
    if is_number and (expiry == 0 or MIN_EXPIRY <= expiry <= MAX_EXPIRY):
        return int(expiry)
    allowed = "a number of microseconds since 1970, or null"
    raise HttpError(422, f"the expiry of {key[:100]!r} must be {allowed}; for seconds from now, use ttl")


def read_seeds(settings: Settings) -> dict[bytes, tuple[bytes, bytes]]:
    """Returns each unexpired value in SEED_FILE with its attributes. Raises SettingError if the file is unusable."""
    if not settings.seed_file:
        return {}
    limit = _SEED_FILE_RATIO * settings.max_store_bytes + _SEED_FILE_BYTES
    try:
        with open(settings.seed_file, "rb") as file:
            size = os.fstat(file.fileno()).st_size
            if size > limit:
                raise HttpError(413, f"it has {size} bytes (limit {limit}, which follows MAX_STORE_BYTES)")
            items = parse_items(to_utf8(file.read(limit)), settings.max_value_bytes, _refuse_ttl, max_items=limit)
        return _without_expired(items)
    except (HttpError, OSError, UnicodeDecodeError) as error:
        reason = getattr(error, "strerror", None) or error
        raise SettingError(f"SEED_FILE={settings.seed_file} cannot be used: {reason}") from None


def _without_expired(seeds: dict[bytes, tuple[bytes, bytes]]) -> dict[bytes, tuple[bytes, bytes]]:
    now = wall_micros()
    return {key: seed for key, seed in seeds.items() if not 0 < expiry_of(seed[1]) <= now}


def _refuse_ttl(ttl: float | None) -> int:
    """Nodes start at different times, so they would not agree on the expiry."""
    raise HttpError(422, "values to start with cannot have a ttl")
