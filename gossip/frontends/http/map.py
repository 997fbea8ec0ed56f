"""The endpoints that read and write the map: many keys at `/map?k=<key>`, and one value with headers at
`/map/<key>`.
"""

from collections.abc import Mapping, Sequence

from gossip.frontends.http.formats.collections_json import max_collection_bytes, shown_value
from gossip.frontends.http.formats.conditions import has_condition, is_not_modified, write_condition
from gossip.frontends.http.formats.encoding import (
    MAX_JSON_BYTES,
    SAME_ORIGIN_HEADER,
    entries_response,
    entry_headers,
    etag,
    json_response,
    max_json_bytes,
    value_response,
)
from gossip.frontends.http.formats.negotiation import asks_for_json, wants_json
from gossip.frontends.http.formats.url import parse_path_key, parse_query, without_slash
from gossip.frontends.http.parameters import TTL
from gossip.frontends.http.services import ApiServices
from gossip.frontends.http.writes import ABSENT, Finish, Write, expiry_after, input_error, parse_attributes
from gossip.input.errors import InvalidInput
from gossip.input.flag_types import explain_emptied
from gossip.input.json_input import MAX_ITEMS, parse_items, parse_lock_for
from gossip.input.validation import check_content_type, refuse_marker
from gossip.keyspace.effect import DELETE, OVERWRITE, READ, SHOWS_VERSION
from gossip.keyspace.keyspace import MAX_SHORT_READS, Keyspace
from gossip.net.http.request import Request
from gossip.net.http.response import OCTET_STREAM, HttpError, Response, with_warnings
from gossip.net.limits import COALESCE_BYTES, SMALL_BODY_BYTES
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.entries.entry import REVISED_SEED_TIME, UNDATED_ORIGINS, Condition, Entry, entry_size
from gossip.store.entries.value_types import STRING
from gossip.store.errors import StoreDraining

SMALL_VALUE_BYTES = 1024
"""Values under this many bytes are copied into their `key=value` response line. Larger values are sent without a copy.
"""
_FEW_KEYS = COALESCE_BYTES // SMALL_VALUE_BYTES
"""The maximum number of keys in a read for which small values are copied into the response's `key=value` lines.

With more keys, the copies would have to be charged to the server's memory budget, and a slow reader could then keep
other clients' large requests waiting for memory. So such a response only references the stored values.
"""
MAX_JSON_VALUES = 16 * 2**20
"""Maximum total size in bytes of the values in one JSON response, which is built in memory before it is sent."""
_UNCHARGED_VALUE_BYTES = 2**20
"""A response refers to a value of up to this many bytes without a share of the memory budget. It needs one for a longer
value, which may be replaced meanwhile, and then stays in memory for this response alone."""

_COMMA = ord(",")
_ABSENT_LIST = with_warnings(["a comma is part of the key; for several keys, write k=<key>&k=<key>"], ABSENT)
_ABSENT_PATTERN = with_warnings(["a * is part of the key; for the keys with a prefix, use /keys?prefix=<text>"], ABSENT)
_CREATED = Response(201)
_OVERWRITTEN = Response(204)


def read_values(services: ApiServices, request: Request) -> Response:
    """Returns a line `<key>=<value>` for each key that has a value, or a JSON object if the client accepts JSON."""
    head = request.head
    keys, parameters = parse_query(head.query)
    if not keys:
        raise HttpError(422, "no key given; name the keys to read: GET /map?k=<key>&k=<key>")
    keyspace = services.executor.replica_for(READ, is_slow=len(keys) > MAX_SHORT_READS)
    if asks_for_json(head) if parameters else wants_json(head.headers.get(b"accept", b"")):
        return _read_json(keyspace, request, keys)
    lines = _lines(request, keyspace.get_many(keys))
    if lines is None:
        found = request.read_within_budget(lambda: keyspace.get_many(keys), _found_bytes)
        lines = _lines(request, found, has_memory=True)
    return Response(200, lines, OCTET_STREAM, SAME_ORIGIN_HEADER) if lines else _absent(keys)


def _absent(keys: Sequence[bytes]) -> Response:
    """Returns the 404 for keys without a value, with a warning if the only key looks like a list or a pattern."""
    if len(keys) != 1:
        return ABSENT
    if _COMMA in keys[0]:
        return _ABSENT_LIST
    return _ABSENT_PATTERN if keys[0].endswith(b"*") else ABSENT


def _lines(request: Request, found: Sequence[tuple[bytes, Entry]], has_memory: bool = False) -> list[bytes] | None:
    """Returns a `key=value` line for each (key, entry), as chunks of a response body.

    Returns None if a value needs a share of the memory budget, unless the request `has_memory`.
    """
    lines: list[bytes] = []
    copied_bytes = SMALL_VALUE_BYTES if len(found) <= _FEW_KEYS else 0
    has_collections = False
    for key, entry in found:
        value = entry.value or b""
        if len(value) > _UNCHARGED_VALUE_BYTES and not has_memory:
            return None
        if entry.value_type is not STRING:
            if not has_collections:
                has_collections = True
                _prepare_for_collections(request, [entry for _, entry in found])
            value = shown_value(entry)
        if len(value) < copied_bytes:
            lines.append(b"%b=%b\n" % (key, value))
        else:
            lines += (key, b"=", value, b"\n")
    return lines


def _found_bytes(found: Sequence[tuple[bytes, Entry]]) -> int:
    return _response_bytes([entry for _, entry in found])


def _response_bytes(entries: Sequence[Entry]) -> int:
    """Returns the share of the memory budget, in bytes, for a response with the entries' values."""
    lengths = (len(entry.value or b"") for entry in entries if entry.value_type is STRING)
    return max_collection_bytes(entries) + sum(length for length in lengths if length > _UNCHARGED_VALUE_BYTES)


def _prepare_for_collections(request: Request, entries: Sequence[Entry]) -> None:
    """Acquires memory, if the entries have large collections to convert.

    Raises HttpError 422 if they are too large for one response.
    """
    size = max_collection_bytes(entries)
    if size <= SMALL_BODY_BYTES:
        return
    if len(entries) > 1:
        near_limit.note(Limit.REPLY_BYTES, size, MAX_JSON_BYTES)
        if size > MAX_JSON_BYTES:
            raise HttpError(422, "the collections are too large for one response; read fewer keys at once")
    request.acquire_memory(_response_bytes(entries))


def _read_json(keyspace: Keyspace, request: Request, keys: tuple[bytes, ...]) -> Response:
    entries = request.read_within_budget(lambda: dict(keyspace.get_many(keys)), _json_bytes)
    return entries_response(entries, keyspace.is_counter) if entries else _absent(keys)


def _json_bytes(entries: dict[bytes, Entry]) -> int:
    """Returns an upper bound in bytes for the JSON of the entries. Raises HttpError 422 if their values are too
    large.
    """
    size = sum(entry_size(key, entry) for key, entry in entries.items())
    if len(entries) > 1:
        near_limit.note(Limit.REPLY_BYTES, size, MAX_JSON_VALUES)
        if size > MAX_JSON_VALUES:
            raise HttpError(422, f"the values take over {MAX_JSON_VALUES} bytes together; read fewer keys at once")
    return max_json_bytes(entries=entries.items())


def write_key(services: ApiServices, request: Request) -> Response:
    """Stores the body under the key in `?k=`: 201 if the key had no value, 204 if a value was overwritten.

    A write without parameters and conditions takes a fast path, whose response has no ETag.
    """
    keys, parameters = parse_query(request.head.query)
    if len(keys) != 1:
        raise HttpError(422, "name exactly one key to write: PUT /map?k=<key>")
    if parameters or has_condition(request.head.headers):
        return _write(services, request, keys[0], parameters)
    if services.store.draining:
        raise StoreDraining
    key, keyspace = keys[0], services.executor.replica_for(OVERWRITE)
    _, created = keyspace.put(key, request.body, keyspace.policy_of(key).for_http())
    return _CREATED if created else _OVERWRITTEN


def delete_keys(services: ApiServices, request: Request) -> Response:
    """Deletes the keys named in the query: 204 if any of them had a value, 404 otherwise."""
    keys, parameters = parse_query(request.head.query)
    if not keys:
        raise HttpError(422, "no key given; name the keys to delete: DELETE /map?k=<key>&k=<key>")
    return _delete(services, request, keys, parameters)


def write_many(services: ApiServices, request: Request) -> Response:
    """Handles `POST /map`: atomically stores the entries of a JSON object."""
    keys, parameters = parse_query(request.head.query)
    _refuse_update(parameters)
    if keys:
        raise HttpError(
            422, "to write a value, use PUT (curl -X PUT); to write many values, leave out k and send a JSON object"
        )
    condition = write_condition(request.head.headers)
    write = Write(services, parameters, OVERWRITE, condition)
    finish, problems = _store_items(services, request, write, parameters, condition)
    return with_warnings(problems, finish())


def _store_items(
    services: ApiServices, request: Request, write: Write, parameters: Mapping[str, str], condition: Condition | None
) -> tuple[Finish, Sequence[str]]:
    """Starts the write of the entries in the body. Also returns the fields that were ignored."""
    store = services.store
    expiry = expiry_after(store, TTL.read(parameters)) if TTL.name in parameters else 0
    body = request.body
    try:
        with parse_lock_for(body):
            items, problems = parse_items(body, store.limits.value_bytes, lambda ttl: expiry_after(store, ttl), expiry)
    except InvalidInput as error:
        raise input_error(error) from None
    del body
    if len(items) != MAX_ITEMS:  # a full batch comes from a client that splits its keys, and so doesn't grow
        near_limit.note(Limit.COMMAND_SIZE, len(items), MAX_ITEMS)
    if not 1 <= len(items) <= MAX_ITEMS:
        raise HttpError(413 if items else 422, f"write 1 to {MAX_ITEMS} keys in one request, not {len(items)}")
    policy_of = write.replica.policy_of
    marked = {key: (value, policy_of(key).for_http(attributes)) for key, (value, attributes) in items.items()}

    def respond(created: int) -> Response:
        # Release the memory acquired for the request body: the values are stored, and the wait for acks may be long.
        request.acquire_memory(0)
        return json_response({"created": created, "overwritten": len(items) - created})

    services.ignored_input.note("POST /map", problems)
    return write.start(lambda keyspace: keyspace.put_all(marked, condition), items, respond), problems


def read_value(services: ApiServices, request: Request) -> Response:
    """Returns the raw value of the key in the path: 404 if it has none, or 304 if the client already has the value."""
    key, keyspace = _path_key(request), services.executor.replica_for(READ)
    entry = keyspace.get(key)
    if entry and len(entry.value or b"") > _UNCHARGED_VALUE_BYTES:
        del entry  # it must not be held while the request waits for memory
        found = request.read_within_budget(lambda: keyspace.get_many((key,)), _found_bytes)
        entry = dict(found).get(key)
    if entry is None:
        return ABSENT
    headers = request.head.headers
    if has_condition(headers) or b"if-modified-since" in headers:
        # If-Modified-Since is honoured only if Last-Modified changes with every change of the value (`has_date`). That
        # is not so for a counter, parts of which can expire, or for initial values from SEED_FILE, whose fixed
        # timestamps (at most REVISED_SEED_TIME) stay the same when the file is edited, or for a derived value.
        is_dated = entry.stamp > REVISED_SEED_TIME and entry.origin not in UNDATED_ORIGINS
        has_date = is_dated and not keyspace.is_counter(key)
        if is_not_modified(headers, entry, has_date):
            return Response(304, headers=entry_headers(entry))
    if entry.value_type is not STRING:
        _prepare_for_collections(request, (entry,))
    return value_response(entry)


def write_value(services: ApiServices, request: Request) -> Response:
    """Stores the body, with its content type, under the key in the path: 201 for a new key, 204 for an overwrite."""
    content_type = request.head.headers.get(b"content-type", b"")
    try:
        check_content_type(content_type)
        refuse_marker(content_type)
    except InvalidInput as error:
        raise input_error(error) from None
    key = _path_key(request)
    emptied = "" if request.has_body else explain_emptied(key, services.store.get(key))
    response = _write(services, request, key, parse_query(request.head.query).parameters, content_type)
    return with_warnings([emptied], response) if emptied else response


def delete_value(services: ApiServices, request: Request) -> Response:
    """Deletes one key: 204 if it had a value, 404 otherwise."""
    return _delete(services, request, [_path_key(request)], parse_query(request.head.query).parameters)


def _path_key(request: Request) -> bytes:
    if not (text := request.head.path[len("/map/") :]):
        raise HttpError(422, f"a key is empty; name it after /map/, or for k=<key>, {without_slash('/map')}")
    return parse_path_key(text)


def _write(
    services: ApiServices, request: Request, key: bytes, parameters: Mapping[str, str], content_type: bytes = b""
) -> Response:
    """Stores the request body under `key` if the request's `If-…` headers hold. The response has the new ETag.

    `parameters` are the query parameters, such as `ttl` and `wait`.
    """
    store, condition = services.store, write_condition(request.head.headers)
    write = Write(services, parameters, OVERWRITE, condition)
    if store.draining:
        raise StoreDraining
    if not (request.has_body and request.body):
        _refuse_update(parameters)

    def respond(written: tuple[Entry, bool]) -> Response:
        if write.waits:
            # Release the memory acquired for the request body: the value is stored, and the wait for acks may be long.
            request.acquire_memory(0)
        entry, created = written
        return Response(201 if created else 204, headers=(("ETag", etag(entry)),))

    def start(value: bytes) -> Finish:
        attributes = write.replica.policy_of(key).for_http(parse_attributes(store, parameters, content_type))
        return write.start(
            lambda keyspace: keyspace.put(key, value, attributes, condition), (key,), respond, SHOWS_VERSION
        )

    finish = start(request.body)
    return finish()


def _refuse_update(parameters: Mapping[str, str]) -> None:
    """Raises HttpError 422 for the parameter `add` or `renew`, whose sender doesn't mean to replace a value."""
    if not {"add", "renew"}.isdisjoint(map(str.lower, parameters)):
        raise HttpError(
            422,
            "use POST /add?k=<key>&n=5 to add to a counter, or POST /renew?k=<key>&ttl=30 to renew; "
            "if the Python client has sent this, see docs/operate/upgrading.md#the-python-client",
        )


def _delete(services: ApiServices, request: Request, keys: Sequence[bytes], parameters: Mapping[str, str]) -> Response:
    condition = write_condition(request.head.headers)
    write = Write(services, parameters, DELETE, condition)
    return write.run(
        lambda keyspace: keyspace.delete(keys, condition),
        keys,
        lambda deleted: Response(204) if deleted else _absent(keys),
    )
