"""Feature flags for OpenFeature: the OpenFeature Remote Evaluation Protocol (OFREP), version 0.3.

The flag `dark-mode` is the key `flags/dark-mode`. All users get the same value, so the context of a request is checked
and ignored. OFREP prescribes the responses, also those for errors.
"""

import hashlib
import json
import threading
from functools import lru_cache
from typing import Any

from gossip.api.conditions import is_listed
from gossip.api.events import KeyFilter
from gossip.api.keys import entries_below
from gossip.api.parameters import parse_path_key
from gossip.api.serialization import JSON, max_json_bytes, parse_json
from gossip.api.services import ApiServices
from gossip.api.text import to_utf8
from gossip.api.watch import STREAM, Watcher
from gossip.http.request import BodyLimit, Request
from gossip.http.response import Headers, HttpError, Response
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.store.entry import Entry

PREFIX = b"flags/"
"""The keys of flags begin with this."""

FLAGS_PATH = "/ofrep/v1/evaluate/flags"
EVENTS_PATH = "/ofrep/v1/events"

MAX_FLAGS_BYTES = 16 * 2**20
"""Limit for the JSON of all flags, which the node keeps in memory: that of about 150,000 flags."""

_STREAMS = [{"type": "sse", "endpoint": {"requestUri": EVENTS_PATH}}]
"""Where providers in browsers hear of changes."""

_SWITCHES = {"on": True, "off": False}
"""Flags that people write by hand, besides JSON."""

_QUICK_BYTES = 4096
"""Longer values and contexts are parsed on a worker thread."""

_evaluating = threading.Lock()
"""Held by worker threads while they evaluate: 1 MB of JSON may take 30 MB of memory, and two threads would not be
faster than one."""

_latest: tuple[int, float, tuple[bytes, str]] | None = None
"""The identity of a store, when its flags were last read, and their JSON with its ETag."""


class _Failure(Exception):
    """A request or a flag that can't be evaluated."""

    def __init__(self, code: str, details: str) -> None:
        """`code` is one of the error codes of OpenFeature."""
        super().__init__(details)
        self.fields = {"errorCode": code, "errorDetails": details}


def context_limit(_: ApiServices) -> BodyLimit:
    return BodyLimit(SMALL_BODY_BYTES, "the context is too long (limit {} bytes); send fewer attributes")


def is_large_flag(services: ApiServices, request: Request) -> bool:
    """Whether `evaluate_flag` takes long."""
    entry = services.keyspace.peek(parse_path_key(_encoded_key(request)))
    has_large_context = (request.head.framing.length or 0) > _QUICK_BYTES
    return has_large_context or (entry is not None and len(entry.value or b"") > _QUICK_BYTES)


def evaluate_flag(services: ApiServices, request: Request) -> Response:
    """Returns the value of one flag, or 404 if there is none."""
    name = request.head.path[len(FLAGS_PATH) + 1 :].decode("latin-1")
    try:
        key = parse_path_key(_encoded_key(request))
    except HttpError as error:
        return _respond(400, {"key": name, "errorCode": "GENERAL", "errorDetails": str(error)})
    name = _name(key)
    try:
        entry = services.keyspace.get(key)
        _check_context(request)
        if entry is None:
            details = f"there is no such flag; to add it, write the key {key.decode()[:100]!r}"
            return _respond(404, {"key": name, "errorCode": "FLAG_NOT_FOUND", "errorDetails": details})
        if not request.may_block:
            return _respond(200, _evaluate(key, entry))
        request.reserve_memory(max_json_bytes(entries=[(key, entry)]))
        with _evaluating:
            return _respond(200, _evaluate(key, entry))
    except _Failure as failure:
        return _respond(400, {"key": name, **failure.fields})


def evaluate_flags(services: ApiServices, request: Request) -> Response:
    """Returns the values of all flags, or 304 if the client has them already."""
    store, arrival = services.store, services.monotonic()

    def read() -> tuple[bytes, str]:
        """Clients that ask at the same time, as after a change, share what was read after they had asked."""
        global _latest
        with _evaluating:
            if _latest is None or _latest[0] != id(store) or _latest[1] <= arrival:
                began = services.monotonic()
                _latest = id(store), began, _evaluate_all(tuple(entries_below(services.keyspace, PREFIX)))
            return _latest[2]

    try:
        _check_context(request)
        content, etag = request.read_within_budget(read, lambda result: len(result[0]))
    except _Failure as failure:
        return _respond(400, failure.fields)
    headers: Headers = (("ETag", etag),)
    if is_listed(etag, request.head.headers.get(b"if-none-match", b"")):
        return Response(304, headers=headers)
    return Response(200, (content,), JSON, headers)


@lru_cache(maxsize=1)  # providers read all flags again and again
def _evaluate_all(flags: tuple[tuple[bytes, Entry], ...]) -> tuple[bytes, str]:
    """Returns the JSON of these flags, and its ETag. Raises _Failure if it is too long."""
    pieces: list[bytes] = []
    size = 0
    for key, entry in flags:
        try:
            flag = _evaluate(key, entry)
        except _Failure as failure:
            flag = {"key": _name(key), **failure.fields}
        pieces.append(json.dumps(flag).encode())
        size += len(pieces[-1])
        if size > MAX_FLAGS_BYTES:
            raise _Failure(
                "GENERAL",
                f"the flags are too large: together, their JSON may take {MAX_FLAGS_BYTES} bytes; delete keys below "
                f"{PREFIX.decode()}, or read the flags one by one",
            )
    content = b'{"flags": [%b], "eventStreams": %b}\n' % (b", ".join(pieces), json.dumps(_STREAMS).encode())
    # Of the content, so that it stays the same when the node restarts, and after a write of the same value.
    return content, f'"{hashlib.sha256(content).hexdigest()[:32]}"'


class _Notifier(Watcher):
    """The feed of a provider, which reads all flags again after each event."""

    def next_piece(self, now: float) -> bytes:
        piece = super().next_piece(now)
        if not piece or piece.startswith(b":"):  # a comment keeps the connection open
            return piece
        return self.events.encode(self.last or 0, "message", {"type": "refetchEvaluation"})


def watch_flags(services: ApiServices, request: Request) -> Response:
    """Hands the connection to the streaming thread, by raising StreamResponse.

    A new client gets an event at once, because flags may have changed since it read them.
    """
    head, events = request.head, services.events
    services.store.changes.start(services.streamer.wake)
    last = events.parse_id(head.headers.get(b"last-event-id", b"").decode("latin-1"))
    notifier = _Notifier(events, KeyFilter(prefixes=(PREFIX,)), last, None, services.bootstrap)
    raise services.streamer.open(head, STREAM, notifier)


def _encoded_key(request: Request) -> bytes:
    return PREFIX + request.head.path[len(FLAGS_PATH) + 1 :]


def _name(key: bytes) -> str:
    return key[len(PREFIX) :].decode()


def _check_context(request: Request) -> None:
    """Raises _Failure unless the body is a JSON object whose `context` is an object. Both may be absent."""
    if not request.has_body:
        return
    try:
        content = parse_json(request.body)
    except ValueError as error:
        raise _Failure("PARSE_ERROR", f"the body is not valid JSON: {error}") from None
    if not isinstance(content, dict) or not isinstance(content.get("context", {}), dict):
        raise _Failure("INVALID_CONTEXT", 'send a JSON object, such as {"context": {"targetingKey": "ann"}}')


def _evaluate(key: bytes, entry: Entry) -> dict[str, Any]:
    """Returns the value of a flag with its type. Raises _Failure if the value is not text."""
    try:
        text = to_utf8(entry.value or b"").decode()
    except UnicodeDecodeError:
        raise _Failure("PARSE_ERROR", "the value of this flag is not valid UTF-8; write it as text or JSON") from None
    value: Any = _SWITCHES.get(text.strip())
    if value is None:
        try:
            value = parse_json(text.encode())
        except ValueError:
            line = text.rstrip("\r\n")  # editors and `echo` end a single line with a line break
            value = text if "\n" in line else line
    # null stands for the default in the code of the application, which OFREP expresses by leaving the value out
    content = {"reason": "DEFAULT"} if value is None else {"value": value, "reason": "STATIC"}
    return {"key": _name(key), **content, "variant": "default"}  # some providers need a variant


def _respond(status: int, content: object) -> Response:
    return Response(status, (json.dumps(content).encode() + b"\n",), JSON)
