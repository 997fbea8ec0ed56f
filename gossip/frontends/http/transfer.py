"""`POST /export` and `POST /import`, which copy a map as *records*: one line of JSON for each key.

The commands `export` and `import` put the records between a header and an end line (`gossip.cli.export_file`).

Invariants:

- Same behaviour: a record has each attribute that decides how its value expires, is evicted, and is flushed.
- New writes: a record has no timestamp. An imported value is a new write, so importing twice is harmless.
- Skipping is atomic: with `skip_existing`, the keys are reserved at all nodes. So a client's write or delete at another
  node is either seen, and its key is skipped, or gets a later timestamp than the imported value.
- ASCII only: records survive shells that re-encode the output of a program, as PowerShell does.
- Strict import: an unknown field is an error, because it may be the damaged name of a known field.
"""

import io
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from gossip.atomic.messages import MAX_KEYS_BYTES, fit_one_reservation
from gossip.frontends.http.formats.encoding import json_response, max_json_bytes, write_value
from gossip.frontends.http.formats.url import parse_query
from gossip.frontends.http.keys import entries_with_prefix, explain_no_match
from gossip.frontends.http.parameters import FIRST_LINE, PREFIX, SKIP_EXISTING, WAIT
from gossip.frontends.http.services import ApiServices
from gossip.frontends.http.writes import Finish, Write, expiry_after, input_error
from gossip.input.errors import InvalidInput
from gossip.input.json_input import MAX_ITEMS, check_structure, parse_item, parse_json, parse_lock_for
from gossip.input.validation import to_key
from gossip.keyspace.attributes import Item, make_attributes
from gossip.keyspace.effect import ATOMIC, READ, READ_WRITE
from gossip.keyspace.keyspace import Keyspace
from gossip.keyspace.marking import Marker
from gossip.keyspace.policy import VOLATILE_LRU
from gossip.net.blocking import about_to_block
from gossip.net.http import reasons
from gossip.net.http.request import BodyLimit, Request
from gossip.net.http.response import OCTET_STREAM, HttpError, Response
from gossip.parsing.json_fields import AmbiguousField, FieldNames
from gossip.store.entries.entry import MAX_KEY_BYTES, Entry, effective_expiry, entry_size
from gossip.store.errors import WriteRefused
from gossip.store.retention.kinds import KeptSizes
from gossip.store.store import Store

PAGE_BYTES = 256 * 1024
"""A response of `POST /export` ends with the entry at which its keys and values reach this many bytes."""

_RECORD_OVERHEAD_BYTES = 512 * 1024
"""Upper bound in bytes for one JSON line of an export without its value: the longest key, escaped, and metadata."""

_SWITCHES = ("evictable", "flushable", "counter")
_MAX_NUMBERS = {"flags": 2**32 - 1, "leaseFlags": 255}
_FIELDS = FieldNames("key", "value", "base64", "ttl", "expiry", "contentType", *_SWITCHES, *_MAX_NUMBERS)


_NEGATIVE_TOTAL = re.compile(rb"-[1-9][0-9]*")
"""Exports of 0.15 also call some flags counters. As a PN-counter, the flag `-007` would become `-7`."""


class _Record(NamedTuple):
    """One parsed JSON line of a `POST /import` body, which describes one key and its value."""

    key: bytes
    item: Item
    is_counter: bool


def cursor_limit(_: ApiServices) -> BodyLimit:
    """Returns the size limit for the body of `POST /export`, the key after which the export continues."""
    return BodyLimit(MAX_KEY_BYTES, "the body is too long (limit {} bytes); send the last key of the previous page")


def records_limit(services: ApiServices) -> BodyLimit:
    """Returns the size limit for the body of `POST /import`. The JSON line of the largest key and value fits."""
    limit = 2 * services.store.limits.value_bytes + _RECORD_OVERHEAD_BYTES
    return BodyLimit(limit, "the records are too long (limit {} bytes); raise MAX_VALUE_BYTES")


def export_records(services: ApiServices, request: Request) -> Response:
    """Returns a page of JSON lines, one per key, for the keys that sort after the key in the request body.

    The query parameter `prefix` limits the keys. An empty page ends the export. The cursor is in the body, because a
    key can be longer than a URL.
    """
    about_to_block()
    prefix = PREFIX.text(parse_query(request.head.query).parameters).encode()
    keyspace, after = services.executor.replica_for(READ), request.body

    def read_page() -> list[tuple[bytes, Entry]]:
        page, size = [], 0
        for key, entry in entries_with_prefix(keyspace, prefix, after):
            page.append((key, entry))
            size += entry_size(key, entry)
            if len(page) == MAX_ITEMS or size >= PAGE_BYTES:
                break
        return page

    page = request.read_within_budget(read_page, lambda entries: max_json_bytes(entries=entries))
    body = io.BytesIO()
    for key, entry in page:
        _write_record(body, keyspace, key, entry)
    response = Response(200, (body.getvalue(),), OCTET_STREAM)
    return response if page or after else explain_no_match(prefix, response)


def _write_record(out: io.BytesIO, keyspace: Keyspace, key: bytes, entry: Entry) -> None:
    """Appends the JSON line that exports a key. Metadata fields that are 0, empty or false are left out.

    The value is in Base64 if it is not UTF-8, or if JSON's escapes would more than double its size.
    """
    is_flushable = not entry.is_http_cache_entry and (entry.is_evictable or keyspace.is_flushable(key))
    entry = entry._replace(attributes=VOLATILE_LRU.applied_to(entry))  # the importing node applies its own policy
    attributes = {
        "expiry": effective_expiry(entry),
        "contentType": entry.content_type.decode("latin-1"),
        "flags": entry.client_flags,
        "leaseFlags": entry.lease_flags,
        "evictable": entry.is_evictable,
        "flushable": is_flushable,
        "counter": keyspace.is_counter(key),
    }
    value, metadata = entry.value or b"", {name: content for name, content in attributes.items() if content}
    write_value(out, {"key": key.decode()}, value, metadata, max_text_bytes=2 * len(value))
    out.write(b"\n")


def import_records(services: ApiServices, request: Request) -> Response:
    """Writes the keys in the body, one JSON line each: all or none. Leaves out records that have expired.

    With the query parameter `skip_existing`, also leaves out each key that was written or deleted. Returns the
    numbers of records as JSON. An error names the wrong line; the query parameter `line` is the number of the body's
    first line.
    """
    parameters = parse_query(request.head.query).parameters
    skips_existing = SKIP_EXISTING.read(parameters)
    if skips_existing:
        write = Write(services, {WAIT.name: "all", **parameters}, ATOMIC)
    else:
        write = Write(services, parameters, READ_WRITE)
    finish = _start_import(services, request, write, FIRST_LINE.read(parameters), skips_existing)
    return finish()


def _start_import(
    services: ApiServices, request: Request, write: Write, first_line: int, skips_existing: bool
) -> Finish:
    with parse_lock_for(request.body):
        records = parse_records(services.store, request.body, first_line)
    now = write.replica.now()
    live = [record for record in records if not 0 < record.item.expires_at <= now]
    expired = len(records) - len(live)
    if skips_existing:
        return _import_unwritten(write, live, expired)

    def respond(_: None) -> Response:
        # Release the memory acquired for the request body: the values are stored, and the wait for acks may be long.
        request.acquire_memory(0)
        return json_response({"imported": len(live), "expired": expired})

    return write.start(lambda keyspace: _store_records(keyspace, live), (), respond)


def _import_unwritten(write: Write, live: Sequence[_Record], expired: int) -> Finish:
    """Writes the records whose keys no client has written or deleted at any node, in one atomic command."""
    # Keys that this node skips need no reservation, which would delay the clients that use them.
    candidates = [record for record in live if write.replica.is_unwritten(record.key)]
    keys = {record.key for record in candidates}
    if not fit_one_reservation(keys):
        raise HttpError(413, f"with skip_existing, the keys may have {MAX_KEYS_BYTES} bytes together; send fewer lines")

    def store_unwritten(keyspace: Keyspace) -> int:
        unwritten = [record for record in candidates if keyspace.is_unwritten(record.key)]
        _store_records(keyspace, unwritten)
        return len(unwritten)

    def respond(imported: int) -> Response:
        return json_response({"imported": imported, "expired": expired, "skipped": len(live) - imported})

    return write.start(store_unwritten, keys, respond) if keys else partial(respond, 0)


def _store_records(keyspace: Keyspace, records: Sequence[_Record]) -> None:
    keyspace.restore_all({record.key: record.item for record in records})
    # A counter is imported as an ordinary number, to which all nodes can add, and which is smaller than a PN-counter.
    # Only a negative total becomes a PN-counter, because memcached's `incr` refuses other negative numbers.
    for record in records:
        if record.is_counter and _NEGATIVE_TOTAL.fullmatch(record.item.value):
            with suppress(WriteRefused):
                keyspace.add(record.key, 0)


def parse_records(store: Store, body: bytes, first_line: int) -> list[_Record]:
    """Parses the JSON lines of an import, one per key, and skips blank lines.

    Raises HttpError with the number of the wrong line, counting the body's first line as `first_line`.
    """
    if body.count(b"\n", 0, -1) >= MAX_ITEMS:
        raise HttpError(413, f"send up to {MAX_ITEMS} lines in one request")
    records, marker = [], Marker(store, unstored=KeptSizes())
    for number, line in enumerate(io.BytesIO(body), first_line):
        try:
            if not line.isspace():
                records.append(_parse_record(store, marker, line))
        except HttpError as error:
            headers = reasons.headers(reasons.INVALID_LINE)
            raise HttpError(error.response.status, f"line {number}: {error}", headers) from None
    return records


def _parse_record(store: Store, marker: Marker, line: bytes) -> _Record:
    try:
        check_structure(line, max_items=1)
        content = parse_json(line)
        fields = _FIELDS.respell(content) if isinstance(content, dict) else {}
    except AmbiguousField as error:
        raise HttpError(422, str(error)) from None
    except InvalidInput, ValueError:
        raise HttpError(422, "this is not a complete record in JSON; repair the line, or export again") from None
    if not isinstance(fields.get("key"), str):
        raise HttpError(422, 'a record is needed, such as {"key": "colour", "value": "blue"}')
    _check_fields(fields)
    try:
        key = to_key(fields["key"])
        item = parse_item(
            fields["key"], fields, store.limits.value_bytes, lambda ttl: expiry_after(store, ttl), default_expiry=0
        )
    except InvalidInput as error:
        raise input_error(error) from None
    attributes = make_attributes(
        item.expires_at,
        evictable=fields.get("evictable", False) or "flags" in fields,
        flushable=fields.get("flushable", False),
        content_type=item.content_type,
        client_flags=fields.get("flags", 0),
        lease_flags=fields.get("leaseFlags", 0),
    )
    entry = Entry(stamp=0, origin=0, value=item.value, attributes=attributes)
    value_type, attributes = entry.value_type, marker.for_copy(key, entry)
    if not value_type.is_intact(item.value):
        raise HttpError(422, f"this {value_type.noun} is damaged; remove the line, or export again")
    return _Record(key, Item(item.value, attributes), is_counter=fields.get("counter", False))


def _check_fields(fields: Mapping[str, Any]) -> None:
    """Raises HttpError 422 if an imported JSON line has an unknown field, or an invalid boolean or memcached flags."""
    for name, value in fields.items():
        if name not in _FIELDS.names:
            raise HttpError(422, f"the field {name[:100]!a} is unknown; use {', '.join(sorted(_FIELDS.names))}")
        if name in _SWITCHES and not isinstance(value, bool):
            raise HttpError(422, f"{name} must be true or false")
        if name in _MAX_NUMBERS and not (type(value) is int and 0 <= value <= _MAX_NUMBERS[name]):
            raise HttpError(422, f"{name} must be a whole number from 0 to {_MAX_NUMBERS[name]}")
