"""Feature flags for OpenFeature: the OpenFeature Remote Evaluation Protocol (OFREP), version 0.3.

The flag `dark-mode` is the key `flags/dark-mode`. All users get the same value, so the evaluation context of a request
is validated and then ignored. OFREP prescribes the format of the responses, including errors.
"""

import hashlib
import json
import threading
from functools import lru_cache
from typing import Any, NamedTuple, override

from gossip.frontends.http.formats.collections_json import shown_value
from gossip.frontends.http.formats.conditions import matches_etag
from gossip.frontends.http.formats.encoding import JSON, max_json_bytes
from gossip.frontends.http.formats.url import parse_path_key, without_slash
from gossip.frontends.http.formats.watch_filters import WatchFilter
from gossip.frontends.http.keys import entries_with_prefix
from gossip.frontends.http.services import ApiServices
from gossip.frontends.http.watch import STREAM, Watcher
from gossip.input.flag_types import boolean_of
from gossip.input.json_errors import TOO_DEEP
from gossip.input.json_input import MAX_JSON_ELEMENTS, parse_json, parse_lock_for
from gossip.keyspace.effect import READ
from gossip.net.blocking import about_to_block
from gossip.net.http.request import BodyLimit, Request
from gossip.net.http.response import Headers, HttpError, Response
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.parsing.text import decode_text
from gossip.store.entries.entry import Entry
from gossip.store.keys.flags import FLAG_PREFIX

FLAGS_PATH = "/ofrep/v1/evaluate/flags"
EVENTS_PATH = "/ofrep/v1/events"

MAX_FLAGS_BYTES = 16 * 2**20
"""Maximum size in bytes of the JSON of all flags, which the node keeps in memory. About 150,000 flags fit."""

_STREAMS = [{"type": "sse", "endpoint": {"requestUri": EVENTS_PATH}}]
"""The OFREP `eventStreams` field, which tells OpenFeature client libraries where to listen for changes of flags."""

_SMALL_FLAG_BYTES = 4096
"""A flag with a value of up to this many bytes is evaluated without `_evaluation_lock`."""

_evaluation_lock = threading.Lock()
"""Lets one thread at a time evaluate large flags, or all flags.

Parsing 1 MB of JSON may take 30 MB of memory, and because of the GIL two threads would not be faster than one.
"""

_MAX_DEPTH = 20
"""Levels of JSON up to which a flag is served as JSON, and not as a string. All flags share one response, which the
node must be able to encode, and each client to parse."""


class _Evaluation(NamedTuple):
    """The values of all feature flags, as the JSON body of a response, and the body's ETag."""

    content: bytes
    etag: str


class _Snapshot(NamedTuple):
    """The JSON of all feature flags, with the `id()` of their store and when they were read, in monotonic seconds."""

    store_id: int
    read_at: float
    evaluation: _Evaluation


_latest: _Snapshot | None = None
"""The most recent evaluation of all feature flags, shared by concurrent requests under `_evaluation_lock`."""


class _EvaluationError(Exception):
    """Raised if a flag cannot be evaluated, because the request or the flag's value is invalid."""

    def __init__(self, code: str, details: str) -> None:
        """Builds the OFREP error fields from an OpenFeature error `code`, such as PARSE_ERROR, and a message."""
        super().__init__(details)
        self.fields = {"errorCode": code, "errorDetails": details}


def context_limit(_: ApiServices) -> BodyLimit:
    """Returns the size limit for the body of a flag evaluation request, which has OpenFeature's user attributes."""
    return BodyLimit(SMALL_BODY_BYTES, "the context is too long (limit {} bytes); send fewer attributes")


def evaluate_flag(services: ApiServices, request: Request) -> Response:
    """Returns the value of the feature flag in the path, in OpenFeature's format (OFREP); 404 if there is none."""
    name = request.head.path[len(FLAGS_PATH) + 1 :].decode("latin-1")
    try:
        key = parse_path_key(_encoded_key(request))
    except HttpError as error:
        return _json_response(400, {"key": name, "errorCode": "GENERAL", "errorDetails": str(error)})
    name = _name(key)
    entry = services.executor.replica_for(READ).get(key)
    try:
        _check_context(request)
        if entry is None:
            details = f"there is no such flag; to add it, write the key {key.decode()[:100]!r}"
            if not name:
                details = f"the flag's name is empty; for all flags, {without_slash(FLAGS_PATH)}"
            return _json_response(404, {"key": name, "errorCode": "FLAG_NOT_FOUND", "errorDetails": details})
        if len(entry.value or b"") <= _SMALL_FLAG_BYTES:
            return _json_response(200, _evaluate(key, entry))
        request.acquire_memory(max_json_bytes(entries=[(key, entry)]))
        about_to_block()
        with _evaluation_lock:
            return _json_response(200, _evaluate(key, entry))
    except _EvaluationError as failure:
        return _json_response(400, {"key": name, **failure.fields})


def evaluate_flags(services: ApiServices, request: Request) -> Response:
    """Returns all feature flags in OpenFeature's format (OFREP), or 304 if the client's ETag is still current."""
    about_to_block()
    store, keyspace, arrival = services.store, services.executor.replica_for(READ), services.monotonic()

    def read() -> _Evaluation:
        """Builds the JSON of all feature flags, or reuses JSON that was read after this request had arrived.

        Many clients ask at once after a change, and so share one read of the flags.
        """
        global _latest
        with _evaluation_lock:
            if _latest is None or _latest.store_id != id(store) or _latest.read_at <= arrival:
                began = services.monotonic()
                evaluation = _evaluate_all(tuple(entries_with_prefix(keyspace, FLAG_PREFIX)))
                _latest = _Snapshot(store_id=id(store), read_at=began, evaluation=evaluation)
            return _latest.evaluation

    try:
        _check_context(request)
        content, etag = request.read_within_budget(read, lambda result: len(result.content))
    except _EvaluationError as failure:
        return _json_response(400, failure.fields)
    headers: Headers = (("ETag", etag),)
    if matches_etag(etag, request.head.headers.get(b"if-none-match", b"")):
        return Response(304, headers=headers)
    return Response(200, (content,), JSON, headers)


# The latest response is cached, because OpenFeature clients poll all feature flags, which seldom change.
@lru_cache(maxsize=1)
def _evaluate_all(flags: tuple[tuple[bytes, Entry], ...]) -> _Evaluation:
    """Returns the OpenFeature (OFREP) JSON for feature flags, given as (key, entry), and its ETag.

    Raises _EvaluationError if the JSON is too long.
    """
    chunks: list[bytes] = []
    size = 0
    for key, entry in flags:
        try:
            flag = _evaluate(key, entry)
        except _EvaluationError as failure:
            flag = {"key": _name(key), **failure.fields}
        chunks.append(json.dumps(flag).encode())
        size += len(chunks[-1])
        if size > MAX_FLAGS_BYTES:
            raise _EvaluationError(
                "GENERAL",
                f"the flags are too large: together, their JSON may take {MAX_FLAGS_BYTES} bytes; delete keys below "
                f"{FLAG_PREFIX.decode()}, or read the flags one by one",
            )
    near_limit.note(Limit.FLAGS_BYTES, size, MAX_FLAGS_BYTES)
    content = b'{"flags": [%b], "eventStreams": %b}\n' % (b", ".join(chunks), json.dumps(_STREAMS).encode())
    # The ETag is a hash of the content, so that it survives a restart of the node and a rewrite of the same value.
    return _Evaluation(content, etag=f'"{hashlib.sha256(content).hexdigest()[:32]}"')


class _FlagWatcher(Watcher):
    """An event stream that tells an OpenFeature client to fetch the feature flags again whenever they change."""

    @override
    def next_chunk(self, now: float) -> bytes:
        chunk = super().next_chunk(now)
        # In server-sent events, a leading colon marks a keep-alive comment, which is passed on to the client as it is.
        if not chunk or chunk.startswith(b":"):
            return chunk
        return self.events.encode(self.last or 0, "message", {"type": "refetchEvaluation"})


def watch_flags(services: ApiServices, request: Request) -> Response:
    """Streams notifications of flag changes, by raising the StreamResponse that hands over the connection.

    A new client gets an event at once, because flags may have changed since the client read them.
    """
    head, events = request.head, services.events
    services.store.changes.start(services.streamer.wake)
    last = events.parse_id(head.headers.get(b"last-event-id", b"").decode("latin-1"))
    watcher = _FlagWatcher(
        events, WatchFilter(prefixes=(FLAG_PREFIX,)), last, poll_until=None, executor=services.executor
    )
    raise services.streamer.open(head, STREAM, watcher)


def _encoded_key(request: Request) -> bytes:
    return FLAG_PREFIX + request.head.path[len(FLAGS_PATH) + 1 :]


def _name(key: bytes) -> str:
    return key[len(FLAG_PREFIX) :].decode()


def _check_context(request: Request) -> None:
    """Raises _EvaluationError unless the body is a JSON object whose `context` is an object. Both are optional."""
    if not (request.has_body and request.body):
        return
    try:
        with parse_lock_for(request.body):
            content = parse_json(request.body)
    except ValueError as error:
        raise _EvaluationError("PARSE_ERROR", f"the body is not valid JSON: {error}") from None
    if not isinstance(content, dict) or not isinstance(content.get("context", {}), dict):
        raise _EvaluationError("INVALID_CONTEXT", 'send a JSON object, such as {"context": {"targetingKey": "ann"}}')


def _evaluate(key: bytes, entry: Entry) -> dict[str, Any]:
    """Returns one feature flag in OpenFeature's result format (OFREP).

    The stored value is read as a boolean word, as JSON, or else as a string. Raises _EvaluationError if it is not text:
    UTF-8, with or without a byte order mark, or UTF-16 with one.
    """
    try:
        text = decode_text(shown_value(entry))
    except UnicodeDecodeError:
        raise _EvaluationError(
            "PARSE_ERROR", "the value of this flag is not valid UTF-8; write it as text or JSON"
        ) from None
    if sum(map(text.count, '",[{')) > MAX_JSON_ELEMENTS:
        raise _EvaluationError("PARSE_ERROR", "the value of this flag has too many elements; split it into several")
    value: Any = boolean_of(text)
    if value is None:
        try:
            value = _parse_value(text)
        except ValueError:
            # A one-line flag value loses its final line break, which editors and `echo` add.
            line = text.rstrip("\r\n")
            value = text if "\n" in line else line
    # A flag set to JSON null means "use the application's default", which OFREP expresses by omitting the value.
    content = {"reason": "DEFAULT"} if value is None else {"value": value, "reason": "STATIC"}
    # Some OpenFeature client libraries require a `variant`, a name for the flag's value, so there always is one.
    return {"key": _name(key), **content, "variant": "default"}


def _parse_value(text: str) -> Any:
    """Returns the value of a flag that is JSON of at most `_MAX_DEPTH` levels. Raises ValueError."""
    value = parse_json(text.encode())
    level = [value]
    for _ in range(_MAX_DEPTH):
        containers = (each for each in level if isinstance(each, (list, dict)))
        level = [member for each in containers for member in (each.values() if isinstance(each, dict) else each)]
    if any(isinstance(each, (list, dict)) for each in level):
        raise ValueError(TOO_DEEP)
    return value


def _json_response(status: int, content: object) -> Response:
    return Response(status, (json.dumps(content).encode() + b"\n",), JSON)
