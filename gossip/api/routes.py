"""The endpoints of all ports, and the router that finds the one for a request.

To add an endpoint, write its function, add its line here, and describe it in `openapi.py` and `docs/api.md`.
"""

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from gossip.api.conditions import has_condition
from gossip.api.exchange import answer_peer, exchange_limit, takes_long
from gossip.api.flags import (
    EVENTS_PATH,
    FLAGS_PATH,
    context_limit,
    evaluate_flag,
    evaluate_flags,
    is_large_flag,
    watch_flags,
)
from gossip.api.keys import delete_prefix, list_keys
from gossip.api.map import delete_keys, delete_value, read_value, read_values, write_key, write_many, write_value
from gossip.api.metrics import prometheus_metrics
from gossip.api.openapi import openapi_document
from gossip.api.parameters import has_parameter
from gossip.api.pubsub import message_limit, publish, publisher_must_wait, subscribe
from gossip.api.rate_limit import limit_rate
from gossip.api.serialization import asks_for_json
from gossip.api.services import ApiServices
from gossip.api.status import alive, peers, ready, stats, status_page
from gossip.api.updates import add_to_counter, is_bulk, is_update, renew_value, take_value, takes_much
from gossip.api.watch import watch
from gossip.api.writes import json_limit, value_limit
from gossip.http.parser import RequestHead
from gossip.http.request import NO_BODY, BodyLimit, Endpoint, Request
from gossip.http.response import Headers, HttpError, Response
from gossip.settings import DEFAULT_PEER_PORT

_NO_ETAG = "this request has no ETag that If-Match could match; leave it out, or use /map/<key>"

_CODINGS = re.compile(
    rb"\b(gzip|deflate|compress|br|brotli|zstd|zlib|zip|bzip2|xz|lzma|lz4|snappy|dcb|dcz|exi|aes128gcm|aws-chunked)\b",
    re.IGNORECASE,
)
"""Content codings that change the body. Other names are ignored, because clients put charsets into Content-Encoding."""

_RANGE_FROM_START = re.compile(rb"bytes[ =](?:0-([0-9]{1,18})|\*)/([0-9]{1,18})", re.IGNORECASE)


class Route(NamedTuple):
    """One endpoint. It returns a response or raises HttpError.

    What depends on the request is a function of its head.
    """

    method: str
    path: str
    """A path that ends with / includes all paths below it, except for / itself."""
    endpoint: Callable[[ApiServices, Request], Response]
    blocks: bool | Callable[[RequestHead], bool] = False
    """Whether the endpoint takes more than a millisecond, waits for something or streams its response. It then runs on
    a worker thread, because it would hold up all other requests on the event loop. Requests with `wait=` always do."""
    blocks_now: Callable[[ApiServices, Request], bool] | None = None
    """Says so if it depends on the body or on what the map contains. Called for each request that has arrived."""
    body: Callable[[ApiServices], BodyLimit] | None = None
    """Returns the limit for the body. Without this, the endpoint gets none."""
    reads_map: bool | Callable[[RequestHead], bool] = False
    """Whether the response depends on what the map contains. After a start it then waits until the node has synced, so
    that no client gets a wrong 404. Requests with a condition always wait."""
    has_etags: bool = False
    """Whether the endpoint checks conditions (`conditions.py`). Elsewhere, `If-Match` has no ETag to match."""
    decodes: bool = False
    """Whether the endpoint takes compressed bodies."""


def _reads_much(head: RequestHead) -> bool:
    return head.query.count(b"&") >= 100 or asks_for_json(head)


def _deletes_much(head: RequestHead) -> bool:
    return head.query.count(b"&") >= 20


CLIENT_ROUTES = (
    Route("GET", "/", status_page, blocks=True),
    Route("GET", "/map", read_values, blocks=_reads_much, reads_map=True),
    Route("PUT", "/map", write_key, body=value_limit, has_etags=True),
    Route("DELETE", "/map", delete_keys, blocks=_deletes_much, has_etags=True),
    Route("POST", "/map", write_many, blocks=is_bulk, body=json_limit, reads_map=is_update, has_etags=True),
    Route("GET", "/map/", read_value, reads_map=True, has_etags=True),
    Route("PUT", "/map/", write_value, body=value_limit, has_etags=True),
    Route("DELETE", "/map/", delete_value, has_etags=True),
    Route("POST", "/add", add_to_counter, reads_map=True, has_etags=True),
    Route("POST", "/renew", renew_value, reads_map=True, has_etags=True),
    Route("POST", "/take", take_value, blocks_now=takes_much, reads_map=True, has_etags=True),
    Route("POST", "/limit", limit_rate),
    Route("GET", "/keys", list_keys, blocks=True, reads_map=True),
    Route("DELETE", "/keys", delete_prefix, blocks=True, reads_map=True),
    Route("GET", "/watch", watch, blocks=True),
    Route("POST", "/publish", publish, blocks_now=publisher_must_wait, body=message_limit),
    Route("GET", "/subscribe", subscribe, blocks=True),
    Route("POST", FLAGS_PATH, evaluate_flags, blocks=True, body=context_limit, reads_map=True),
    Route("POST", f"{FLAGS_PATH}/", evaluate_flag, blocks_now=is_large_flag, body=context_limit, reads_map=True),
    Route("GET", EVENTS_PATH, watch_flags, blocks=True),
    Route("GET", "/stats", stats, blocks=True),
    Route("GET", "/peers", peers, blocks=True),
    Route("GET", "/openapi.json", openapi_document, blocks=True),
)

HEALTH_ROUTES = (
    Route("GET", "/healthz", alive),
    Route("GET", "/readyz", ready),
    Route("GET", "/peers", peers, blocks=True),
    Route("GET", "/metrics", prometheus_metrics, blocks=True),
)

PEER_ROUTES = (
    *HEALTH_ROUTES,
    Route("POST", "/exchange", answer_peer, blocks_now=takes_long, body=exchange_limit, decodes=True),
)

_HEALTH_PORT = f"health checks and metrics: {DEFAULT_PEER_PORT} by default (PEER_PORT, or HEALTH_PORT with TLS)"
_PORTS = {
    **dict.fromkeys((route.path for route in CLIENT_ROUTES), "clients: CLIENT_PORT"),
    **dict.fromkeys((route.path for route in HEALTH_ROUTES), _HEALTH_PORT),
}
"""Where each path is, for users who ask another port."""


class Router:
    """Finds the endpoint for a request by its path and method. HEAD is answered like GET."""

    def __init__(self, routes: Sequence[Route], services: ApiServices) -> None:
        self._routes: dict[bytes, dict[str, tuple[Route, Endpoint]]] = {}
        for route in routes:
            endpoint = Endpoint(
                partial(route.endpoint, services),
                blocks_now=_blocks_now(route, services),
                limit=route.body(services) if route.body else NO_BODY,
            )
            methods = self._routes.setdefault(route.path.encode(), {})
            methods[route.method] = route, endpoint
            if route.method == "GET":
                methods["HEAD"] = methods["GET"]
        self._services = services
        self._prefixes = [path for path in self._routes if path.endswith(b"/") and path != b"/"]
        paths = ", ".join(dict.fromkeys(route.path for route in routes))
        self._not_found = f"no such path on this port; use one of {paths}"

    def __call__(self, head: RequestHead) -> Endpoint:
        """Returns the endpoint, or one that raises HttpError: 404 for unknown paths, 405 for other methods."""
        methods = self._find_methods(head.path)
        if methods is None:
            port = _PORTS.get(head.path.decode("latin-1"))
            return failing_endpoint(404, f"this path is on the port for {port}" if port else self._not_found)
        if head.method not in methods:
            allowed = ", ".join(sorted(methods))
            return failing_endpoint(405, f"this path supports {allowed} only", (("Allow", allowed),))
        route, endpoint = methods[head.method]
        if b"if-match" in head.headers and not route.has_etags:
            return failing_endpoint(412, _NO_ETAG)
        if route.body and not route.decodes and (refusal := _refuse_body(head)):
            return refusal
        if not self._services.bootstrap.serves_reads and (
            _applies(route.reads_map, head) or has_condition(head.headers)
        ):
            return _after_bootstrap(self._services, endpoint)
        if _applies(route.blocks, head) or has_parameter(head.query, "wait"):
            return endpoint._replace(blocks=True)
        return endpoint

    def _find_methods(self, path: bytes) -> dict[str, tuple[Route, Endpoint]] | None:
        """Returns the route and the endpoint for each method that a path supports; None if the path is unknown."""
        if path in self._routes:
            return self._routes[path]
        for prefix in self._prefixes:
            if path.startswith(prefix):
                return self._routes[prefix]
        return None


def _refuse_body(head: RequestHead) -> Endpoint | None:
    """Returns the response to a body that would be stored as something else than the client means."""
    if b"content-encoding" in head.headers and _CODINGS.search(head.headers[b"content-encoding"]):
        message = "compressed bodies are not supported, because readers would get them as they are; send the plain data"
        return failing_endpoint(415, message, (("Accept-Encoding", "identity"),))
    if b"content-range" in head.headers and not _is_whole(head.headers[b"content-range"], head.framing.length):
        return failing_endpoint(400, "a part of a value can't be written; send all of it, without Content-Range")
    return None


def _is_whole(content_range: bytes, body_length: int | None) -> bool:
    """Returns whether a Content-Range covers the whole value. The length of a chunked body is None."""
    match = _RANGE_FROM_START.fullmatch(content_range)
    if not match:
        return False
    covered = int(match[1]) + 1 if match[1] else 0
    return covered == int(match[2]) and body_length in (covered, None)


def _blocks_now(route: Route, services: ApiServices) -> Callable[[Request], bool] | None:
    """Returns the test for whether a request that has arrived needs a worker thread; None if its head tells."""
    rule, long_transactions = route.blocks_now, services.keyspace.long_transactions
    uses_keys = route.has_etags or route.reads_map
    if not (rule or uses_keys):
        return None

    def blocks_now(request: Request) -> bool:
        if uses_keys and long_transactions:  # it may have to wait for one
            return True
        try:
            return rule is not None and rule(services, request)
        except HttpError:
            return False  # the endpoint raises it again

    return blocks_now


def _applies(rule: bool | Callable[[RequestHead], bool], head: RequestHead) -> bool:
    return rule if isinstance(rule, bool) else rule(head)


def _after_bootstrap(services: ApiServices, endpoint: Endpoint) -> Endpoint:
    """Holds requests back until the end of the first sync. Correct after it, too, because the server may cache it."""

    def answer(request: Request) -> Response:
        if missing := services.bootstrap.wait():
            raise HttpError(503, f"{missing}; try again later", (("Retry-After", "1"),))
        return endpoint.answer(request)

    return endpoint._replace(answer=answer, blocks=True)


def failing_endpoint(status: int, message: str, headers: Headers = ()) -> Endpoint:
    """Returns an endpoint that always raises this HttpError."""

    def fail(_: Request) -> Response:
        raise HttpError(status, message, headers)

    return Endpoint(fail)
