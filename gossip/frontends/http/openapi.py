"""The OpenAPI 3.1 document for the client port, which is the machine-readable form of `docs/reference/http.md`.

The routes give the paths and the query parameters, and `_OPERATIONS` has the rest for each. Users generate clients from
the document, so it keeps to features that code generators understand:

- Stable names: generated code is named after operations, parameters and schemas, so these never change their
  names or their order.
- No alternatives: an object has optional fields instead of `oneOf`, and a response has one content type.
- JSON errors: generated clients ask for JSON with the `FORMAT` parameter. The document omits HEAD, and errors that only
  broken clients get.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial

from gossip import __version__
from gossip.config.settings import FALLBACK_CLIENT_PORT
from gossip.frontends.http.flags import EVENTS_PATH, FLAGS_PATH
from gossip.frontends.http.formats.encoding import JSON
from gossip.frontends.http.parameters import COUNT, FORMAT, KEY, SECONDS_TO_LIVE, STRING, Parameter, Spec, array
from gossip.frontends.http.reports.status import HTML
from gossip.input.json_input import MAX_EXPIRY, MIN_EXPIRY
from gossip.net.http.response import OCTET_STREAM, TEXT
from gossip.parsing.spelling import enumeration
from gossip.store.entries.value_types import COLLECTION_TYPES

type Query = list[Spec]
"""The OpenAPI form of a route's query parameters."""

EVENTS = "text/event-stream"

BYTES: Spec = {"type": "string", "format": "binary"}
MICROS: Spec = {"type": "integer", "minimum": 0, "description": "microseconds since 1970"}
ORIGIN: Spec = {
    "type": "string",
    "pattern": "^[0-9a-f]{16}$",
    "description": "ID of the node that wrote it; a node gets a new ID when it starts",
}
FINGERPRINT: Spec = {"type": "string", "pattern": "^[0-9a-f]{16}$", "description": "hash of a node's whole map"}
_COLLECTION_NAMES = enumeration([f"`{each.name}`" for each in COLLECTION_TYPES], "or")
VALUE_TYPE: Spec = {
    "type": "string",
    "description": f"{_COLLECTION_NAMES} if the value is the JSON of a Redis collection",
}
BASE64: Spec = {
    "type": "string",
    "pattern": "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$",
    "contentEncoding": "base64",
    "description": "the value in base64, if it is not valid UTF-8",
}


def _parameter(name: str, schema: Spec, description: str, place: str, required: bool = False) -> Spec:
    return {"name": name, "in": place, "required": required, "schema": schema, "description": description}


def _in_query(parameter: Parameter) -> Spec:
    return _parameter(parameter.name, parameter.schema, parameter.description, "query", parameter.required)


def _header(schema: Spec, required: bool = True) -> Spec:
    return {"schema": schema, "required": required}


PATH_KEY = _parameter("key", KEY, "the key; it can contain slashes", required=True, place="path")
IF_MATCH, IF_NONE_MATCH = (
    _parameter(header, STRING, "`*` or ETags; see `wait` for which nodes decide", place="header")
    for header in ("If-Match", "If-None-Match")
)
IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE = (
    _parameter(header, STRING, f"a date; ignored if there is `{stronger}`", place="header")
    for header, stronger in (("If-Modified-Since", "If-None-Match"), ("If-Unmodified-Since", "If-Match"))
)
CONDITIONS = [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE]
VALUE = {OCTET_STREAM: BYTES}
"""The OpenAPI content of a raw value. The actual response has the content type that the value was written with."""
BODY = {"required": True, "content": {OCTET_STREAM: {"schema": BYTES}}}
CONTEXT: Spec = {"type": "object", "description": "who asks; all get the same values"}
EVALUATION = {"content": {JSON: {"schema": {"type": "object", "properties": {"context": CONTEXT}}}}}
VALUE_HEADERS = {
    "ETag": _header(STRING),
    "Last-Modified": _header(STRING),
    "Gossip-Origin": _header(ORIGIN),
    "Gossip-Expiry": _header(MICROS, required=False),
    "Gossip-Type": _header(VALUE_TYPE, required=False),
}

ERRORS = {
    401: "The node requires a token (`CLIENT_TOKEN_FILE`).",
    403: "The request comes from a web page of another origin (`CLIENT_ORIGINS`).",
    404: "None of the keys has a value.",
    409: "You can't add to a value that is not a whole number, or renew a counter.",
    411: "The body has no length.",
    412: "A condition (`If-…`) does not hold.",
    413: "The value, the body or the number of keys is over its limit.",
    415: "The body is compressed.",
    421: "`Host` is not localhost, an IP address or one of `CLIENT_HOSTS`.",
    422: "A key, a parameter, a header or the JSON is missing or wrong.",
    429: "The rate limit is reached.",
    503: "The node is starting, stopping or overloaded, or it can't reserve the keys of a conditional write.",
    504: "Too few peers have acked a conditional write, or a delete of absent keys, in time. It may or may not last.",
    507: "The map is full, or its rest is reserved for other keys. You can still overwrite values with shorter ones.",
}
_COMMON_ERRORS = (401, 403, 421, 503)
"""The error statuses that every operation can return."""
_BODY_ERRORS = (411, 413, 415, 507)


def document(routes: Iterable[tuple[str, str, Iterable[Parameter]]]) -> Spec:
    """Builds the OpenAPI document of the client port from each route's (method, path, query parameters)."""
    paths: dict[str, Spec] = {}
    for method, path, parameters in routes:
        template = f"{path}{{key}}" if path.endswith("/") and path != "/" else path
        paths.setdefault(template, {})[method.lower()] = _OPERATIONS[method, path]([*map(_in_query, parameters)])
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Gossipcar",
            "version": __version__,
            "summary": "An in-memory key-value map that the pods of a Deployment share.",
            "description": "`docs/reference/http.md` explains this API. A `Warning` header names ignored parameters.",
            "license": {"name": "MIT", "identifier": "MIT"},
        },
        "servers": [
            {"url": "http://localhost", "description": "the sidecar"},
            {"url": f"http://localhost:{FALLBACK_CLIENT_PORT}", "description": "without permission to open port 80"},
        ],
        "security": [{}, {"token": []}],
        "paths": paths,
        "components": {
            "schemas": _schemas(),
            "responses": {str(status): _error(status) for status in ERRORS},
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": ERRORS[401]}},
        },
    }


def _plain_get(id: str, summary: str, content_type: str, schema: Spec) -> Callable[[Query], Spec]:
    """Returns the builder of the OpenAPI operation for a GET endpoint whose only status of its own is 200."""
    return lambda query: _operation(id, summary, query, {200: _response(summary, {content_type: schema})})


def _read_values(query: Query) -> Spec:
    response = _response("the keys that have values", {JSON: _by_key(_ref("Entry"))})
    return _operation("readValues", "Read values; as JSON, with their metadata", query, {200: response}, 404, 422)


def _read_value(query: Query) -> Spec:
    responses = {
        200: _response("the value, with the content type that it was written with", VALUE, VALUE_HEADERS),
        304: _response("the client has this value already", {}, VALUE_HEADERS),
    }
    parameters = [PATH_KEY, *query, *CONDITIONS, IF_MODIFIED_SINCE]
    return _operation("readValue", "Read one value", parameters, responses, 404, 412, 422)


def _write_value(query: Query, in_path: bool) -> Spec:
    id, key, typed = ("writeValue", [PATH_KEY], " and its content type") if in_path else ("writeKey", [], "")
    done = {201: "the key had no value", 204: "the key had a value"}
    headers = {"ETag": _header(STRING, required=in_path)}
    spec = _write(id, "Write the body as the value" + typed, key + query, done, *_BODY_ERRORS, headers=headers)
    return {**spec, "requestBody": BODY}


def _delete(query: Query, in_path: bool) -> Spec:
    id, key = ("deleteValue", [PATH_KEY]) if in_path else ("deleteKeys", [])
    return _write(
        id,
        "Delete one value" if in_path else "Delete keys",
        key + query,
        {204: "at least one of the keys had a value"},
        404,
    )


def _write_many(query: Query) -> Spec:
    done, errors = {200: "the number of keys written"}, (409, *_BODY_ERRORS)
    content = {JSON: _ref("Written")}
    spec = _write("writeMany", "Write many values, all or none", query, done, *errors, content=content)
    return {**spec, "requestBody": {"content": {JSON: {"schema": {**_by_key(_ref("Item")), "minProperties": 1}}}}}


def _add_to_counter(query: Query) -> Spec:
    content = {JSON: {"type": "integer"}}
    return _write("addToCounter", "Add to a counter", query, {200: "the new total"}, 409, 507, content=content)


def _renew_value(query: Query) -> Spec:
    headers = {"ETag": _header(STRING)}
    done = {204: "the value was renewed"}
    return _write("renewValue", "Change when a value expires", query, done, 404, 409, 507, headers=headers)


def _take_value(query: Query) -> Spec:
    done, summary = {200: "the value, which is deleted"}, "Read and delete a value in one step"
    return _write("takeValue", summary, query, done, 404, content=VALUE, headers=VALUE_HEADERS)


def _limit_rate(query: Query) -> Spec:
    headers = {
        "RateLimit-Policy": _header({"type": "string", "pattern": '^"default";q=[0-9]+;w=[0-9]+$'}),
        "RateLimit": _header({"type": "string", "pattern": '^"default";a=[0-9]+;w=[0-9]+$'}),
    }
    responses = {200: _response("the request is within the limit", {}, headers)}
    summary = "Count a request if it is within a rate limit of all nodes"
    return _operation("limitRate", summary, query, responses, 422, 429, 507)


def _list_keys(query: Query) -> Spec:
    responses = {200: _response("a page of keys", {JSON: _ref("Page")})}
    return _operation("listKeys", "The keys that have values, sorted by their UTF-8 bytes", query, responses, 422)


def _delete_prefix(query: Query) -> Spec:
    content, acks = {JSON: _ref("Deleted")}, {"Gossip-Confirmed": _header(COUNT, False)}
    responses = {
        200: _response("how many keys had a value, and where to go on", content, acks),
        202: _response("the keys are deleted at this node, but too few peers have acked it", content, acks),
    }
    return _operation("deletePrefix", "Delete the keys that begin with a text", query, responses, 422)


def _export_records(query: Query) -> Spec:
    responses = {200: _response("a page of records, as JSON Lines; empty after the last key", {OCTET_STREAM: BYTES})}
    body = {**BODY, "required": False, "description": "the last key of the previous page; empty for the first page"}
    summary = "Read values with all their attributes, to copy the map"
    return _operation("exportRecords", summary, query, responses, 411, 413, 415, 422, body=body)


def _import_records(query: Query) -> Spec:
    content, acks = {JSON: _ref("Imported")}, {"Gossip-Confirmed": _header(COUNT, False)}
    responses = {
        200: _response("how many records were written, had expired, and were skipped", content, acks),
        202: _response("the records are written at this node, but too few peers have acked it", content, acks),
    }
    body = {**BODY, "required": False, "description": "up to 1,000 records of `/export`, as JSON Lines"}
    summary = "Write exported records, all or none"
    return _operation("importRecords", summary, query, responses, 422, 504, *_BODY_ERRORS, body=body)


def _watch(query: Query) -> Spec:
    parameters = [*query[:3], _parameter("Last-Event-ID", STRING, "same as `since`", place="header"), *query[3:]]
    responses = {200: _response("a stream of the events `put`, `delete`, `reset` and `synced`", {EVENTS: STRING})}
    return _operation("watch", "Watch changes, as server-sent events", parameters, responses, 422)


def _publish(query: Query) -> Spec:
    responses = {204: _response("the message is on its way", {})}
    summary = "Send the body to the subscribers in all pods"
    return _operation("publish", summary, query, responses, 411, 413, 415, 422, body=BODY)


def _subscribe(query: Query) -> Spec:
    responses = {200: _response("a stream of messages", {EVENTS: STRING})}
    return _operation("subscribe", "Get messages, as server-sent events", query, responses, 422)


def _evaluate_flag(query: Query) -> Spec:
    name = _parameter("key", STRING, "the flag; its value has the key `flags/<flag>`", required=True, place="path")
    responses = {
        200: _response("the value of the flag", {JSON: _ref("Flag")}),
        400: _response("the request or the value is malformed", {JSON: _ref("Flag")}),
        404: _response("there is no such flag", {JSON: _ref("Flag")}),
    }
    return _operation(
        "evaluateFlag", "Read a feature flag (OFREP)", [name, *query], responses, 413, 415, body=EVALUATION
    )


def _evaluate_flags(query: Query) -> Spec:
    headers = {"ETag": _header(STRING)}
    responses = {
        200: _response("the values of all flags", {JSON: _ref("Flags")}, headers),
        304: _response("the client has these values already", {}, headers),
        400: _response("the request is malformed", {JSON: _ref("Flag")}),
    }
    parameters = [*query, IF_NONE_MATCH]
    return _operation(
        "evaluateFlags", "Read all feature flags (OFREP)", parameters, responses, 413, 415, body=EVALUATION
    )


_FORMAT_JSON = replace(FORMAT, schema={"type": "string", "enum": ["json"], "default": "json"})
"""The document describes the responses in JSON, so it leaves out `format=text`."""


def _operation(
    id: str, summary: str, parameters: list[Spec], responses: dict[int, Spec], *errors: int, body: Spec | None = None
) -> Spec:
    """Returns an OpenAPI operation with the operationId `id`, and with `body` as its request body.

    `errors` are the HTTP error statuses that it can return, besides the ones that every operation can return.
    """
    refs = {status: {"$ref": f"#/components/responses/{status}"} for status in sorted((*_COMMON_ERRORS, *errors))}
    return {
        "operationId": id,
        "summary": summary,
        "parameters": [*parameters, _in_query(_FORMAT_JSON)],
        "responses": {str(status): spec for status, spec in (responses | refs).items()},
        **({"requestBody": body} if body else {}),
    }


def _write(
    id: str,
    summary: str,
    parameters: list[Spec],
    done: dict[int, str],
    *errors: int,
    content: Spec | None = None,
    headers: Spec | None = None,
) -> Spec:
    """Returns the OpenAPI operation for a write, with the headers for conditions, and the responses for acks.

    `done` maps each success status to its description, and `errors` are further error statuses. `content` and `headers`
    describe the body and the headers of a successful response.
    """

    def response(meaning: str, has_waited: bool) -> Spec:
        count = {**COUNT, "description": "number of peers that acked the write; sent if you used `wait`"}
        return _response(meaning, content or {}, {**(headers or {}), "Gossip-Confirmed": _header(count, has_waited)})

    responses = {status: response(meaning, has_waited=False) for status, meaning in done.items()}
    responses[202] = response("done, but too few peers acked it in time", has_waited=True)
    return _operation(id, summary, [*parameters, *CONDITIONS], responses, 412, 422, 504, *errors)


def _response(description: str, content: Mapping[str, Spec], headers: Spec | None = None) -> Spec:
    """Returns an OpenAPI response. `content` maps the body's content type to its schema, and is empty without a
    body.
    """
    return {
        "description": description,
        **({"headers": headers} if headers else {}),
        **({"content": {name: {"schema": schema} for name, schema in content.items()}} if content else {}),
    }


def _error(status: int) -> Spec:
    retry_after = {"Retry-After": _header({"type": "integer"})}
    headers = {401: {"WWW-Authenticate": _header(STRING)}, 429: retry_after, 503: retry_after}
    return _response(ERRORS[status], {JSON: _ref("Problem")}, headers.get(status))


_SYNC_STATES = (
    "`in sync` if the last sync succeeded; `different`, the only problem, if all syncs have failed for 10 s; otherwise "
    "`unknown`, `starting` or `leaving`"
)


def _schemas() -> Spec:
    number, boolean = {"type": "number"}, {"type": "boolean"}
    value = {"value": {**STRING, "description": "the value, if it is valid UTF-8"}, "base64": BASE64}
    entry = {
        **value,
        "stamp": MICROS,
        "origin": ORIGIN,
        "expiry": _or_null(MICROS),
        "contentType": STRING,
        "type": VALUE_TYPE,
        "counter": _described(boolean, "true for a counter, whose `origin` is no node's ID"),
        "size": _described(COUNT, "bytes of the whole value, if `preview` has cut it; a cut collection is empty"),
    }
    content_type = {"type": "string", "maxLength": 255, "pattern": "^([!-~][ -~]*)?$"}
    expiry = {
        **MICROS,
        "minimum": MIN_EXPIRY,
        "maximum": MAX_EXPIRY,
        "description": "when the value expires, in microseconds since 1970; `ttl` overrides it",
    }
    item = {**value, "ttl": SECONDS_TO_LIVE, "contentType": content_type, "expiry": _or_null(expiry)}
    page = {"keys": array(KEY), "next": _or_null(KEY), "entries": _by_key(_ref("Entry"))}
    flag = {
        "key": STRING,
        "value": {"description": "a boolean, a number, text or an object"},
        "reason": STRING,
        "variant": STRING,
        "errorCode": {**STRING, "description": "an error code of OpenFeature, instead of the value"},
        "errorDetails": STRING,
    }
    peer = {
        "origin": ORIGIN,
        "name": _described(STRING, "name of the pod"),
        "version": _described(STRING, "its release; empty if it has not told yet"),
        "older": _described(boolean, "whether it runs an older minor release than this node"),
        "address": _described(_or_null(STRING), "its peer port; null if it only sends requests"),
        "syncState": _described(STRING, _SYNC_STATES),
        "syncSinceSecs": _described(_or_null(number), "for how long the syncs with it have all succeeded, or failed"),
        "agrees": _described(boolean, "whether it had the same fingerprint at the last contact"),
        "agreesSinceSecs": _described(number, "time since `agrees` last changed"),
        "lastExchangeSecsAgo": _described(number, "time since the last contact"),
        "roundTripMs": _described(_or_null(number), "round-trip time; null until measured"),
        "clockOffsetMs": _described(_or_null(number), "by how much its clock is ahead; null until measured"),
        "fingerprint": FINGERPRINT,
        "latestStamp": _described(MICROS, "latest timestamp that it has seen, in microseconds since 1970"),
        "leaving": _described(boolean, "whether it is stopping"),
    }
    peers = {
        "origin": ORIGIN,
        "fingerprint": FINGERPRINT,
        "latestStamp": peer["latestStamp"],
        "agreeing": _described(COUNT, "number of peers that agree and aren't leaving; often 0 during writes"),
        "inSync": _described(COUNT, "number of peers that are in sync; a large cluster always has some others"),
        "outOfSync": _described(COUNT, "number of peers that are `different` or in `noAnswer`; 0 if all is well"),
        "peers": _described(array(_ref("Peer")), "peers with a recent contact"),
        "notHeard": _described(array(STRING), "known addresses of all other peers"),
        "noAnswer": _described(array(STRING), "addresses in `notHeard` that are failing"),
        "left": _described(array(STRING), "addresses in `notHeard` whose node has announced its stop"),
        "neverHeard": _described(array(STRING), "other addresses in `notHeard`, at which no node was ever heard"),
        "lastSeen": _described(array(_ref("Peer")), "last nodes at the addresses in `noAnswer` and `left`"),
    }
    totals = {
        "keys": _described(COUNT, "number of keys that have a value"),
        "bytes": _described(COUNT, "bytes that these keys count against MAX_STORE_BYTES"),
        "unevictableBytes": _described(COUNT, "part of `bytes` that eviction can't free"),
        "keptBytes": _described(COUNT, "part of `unevictableBytes` in values with a TTL whose kind is small"),
    }
    usage = {
        **totals,
        "maxValueBytes": _described(COUNT, "MAX_VALUE_BYTES"),
        "prefixes": _described(array(_ref("PrefixUsage")), "the 20 key prefixes with the most bytes"),
        "largest": _described(array(_ref("LargeValue")), "the 20 largest values"),
    }
    return {
        "Problem": _object({"error": {**STRING, "description": "what to do"}, "status": COUNT}),
        "Entry": _object(entry, optional=("value", "base64", "expiry", "contentType", "type", "counter", "size")),
        "Item": {**_object(item, optional=item), "description": "`value` or `base64` is needed"},
        "Page": _object(page, optional=("entries",)),
        "Deleted": _object({"deleted": COUNT, "next": _or_null(KEY)}),
        "Written": _object({"created": COUNT, "overwritten": COUNT}),
        "Imported": _object({"imported": COUNT, "expired": COUNT, "skipped": COUNT}, optional=["skipped"]),
        "Flag": _object(flag, optional=flag),
        "Flags": _object({"flags": array(_ref("Flag"))}),
        "Peers": _object(peers, optional=["left", "neverHeard", "lastSeen"]),
        "Peer": _object(peer, optional=("name", "version", "older")),
        "Usage": _object(usage),
        "PrefixUsage": _object({"prefix": STRING, **totals}),
        "LargeValue": _object({"key": KEY, "valueBytes": COUNT, "evictable": boolean}),
    }


def _described(schema: Spec, description: str) -> Spec:
    return {**schema, "description": description}


def _ref(schema: str) -> Spec:
    return {"$ref": f"#/components/schemas/{schema}"}


def _object(properties: Spec, optional: Collection[str] = ()) -> Spec:
    """Returns the schema of a JSON object with `properties`, which are required unless named in `optional`.

    The schema allows other properties, which later releases may add.
    """
    required = [name for name in properties if name not in optional]
    return {"type": "object", "properties": properties, **({"required": required} if required else {})}


def _by_key(schema: Spec) -> Spec:
    """Returns the schema of a JSON object whose property names are keys of the map, and whose values match `schema`."""
    return {"type": "object", "propertyNames": KEY, "additionalProperties": schema}


def _or_null(schema: Spec) -> Spec:
    return {**schema, "type": [schema["type"], "null"]}


_OPERATIONS: dict[tuple[str, str], Callable[[Query], Spec]] = {
    ("GET", "/"): _plain_get("page", "Status page for people", HTML, STRING),
    ("GET", "/map"): _read_values,
    ("PUT", "/map"): partial(_write_value, in_path=False),
    ("DELETE", "/map"): partial(_delete, in_path=False),
    ("POST", "/map"): _write_many,
    ("GET", "/map/"): _read_value,
    ("PUT", "/map/"): partial(_write_value, in_path=True),
    ("DELETE", "/map/"): partial(_delete, in_path=True),
    ("POST", "/add"): _add_to_counter,
    ("POST", "/renew"): _renew_value,
    ("POST", "/take"): _take_value,
    ("POST", "/limit"): _limit_rate,
    ("GET", "/keys"): _list_keys,
    ("DELETE", "/keys"): _delete_prefix,
    ("POST", "/export"): _export_records,
    ("POST", "/import"): _import_records,
    ("GET", "/watch"): _watch,
    ("POST", "/publish"): _publish,
    ("GET", "/subscribe"): _subscribe,
    ("POST", FLAGS_PATH): _evaluate_flags,
    ("POST", f"{FLAGS_PATH}/"): _evaluate_flag,
    ("GET", EVENTS_PATH): _plain_get(
        "watchFlags", "Watch feature flags (OFREP), as server-sent events", EVENTS, STRING
    ),
    ("GET", "/stats"): _plain_get("stats", "Statistics of this node, as `name=value` lines", TEXT, STRING),
    ("GET", "/peers"): _plain_get("peers", "State of the peers, as this node sees them", JSON, _ref("Peers")),
    ("GET", "/usage"): _plain_get("usage", "What fills the map, by key prefix and by key", JSON, _ref("Usage")),
    ("GET", "/openapi.json"): _plain_get("openapi", "The OpenAPI description of this API", JSON, {"type": "object"}),
}
"""For each route's (method, path), the function that builds its operation."""
