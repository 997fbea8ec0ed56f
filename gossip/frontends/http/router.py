"""Finds the endpoint for a request in a port's table of routes."""

import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from gossip.frontends.http.formats.conditions import blame_proxy, is_changed_by_proxy
from gossip.frontends.http.formats.url import without_slash
from gossip.frontends.http.parameters import Parameter
from gossip.frontends.http.query_review import QueryReviewer, Review
from gossip.net.http import reasons
from gossip.net.http.parser import RequestHead
from gossip.net.http.request import NO_BODY, BodyLimit, Endpoint, Request
from gossip.net.http.request_cache import ShapeRules
from gossip.net.http.response import Headers, HttpError, Response, with_warnings
from gossip.observability.ignored_input import IgnoredInput

_SPELLINGS_IGNORED = "parameters in other spellings are ignored, because they don't fit the rest; use lower case"
_NO_ETAG = "this request has no ETag that If-Match could match; leave it out, or use /map/<key>"

_CODINGS = re.compile(
    rb"\b(gzip|deflate|compress|br|brotli|zstd|zlib|zip|bzip2|xz|lzma|lz4|snappy|dcb|dcz|exi|aes128gcm|aws-chunked)\b",
    re.IGNORECASE,
)
"""The Content-Encodings that transform a body. Others are ignored, because some clients put a charset there."""

_RANGE_FROM_START = re.compile(rb"bytes[ =](?:0-([0-9]{1,18})|\*)/([0-9]{1,18})", re.IGNORECASE)


class Route(NamedTuple):
    """One row of a port's routing table: a method and a path, their handler, and the requests that it accepts."""

    method: str
    path: str
    """A path that ends with `/` matches all paths below it, except that the root `/` matches only itself."""
    endpoint: Callable[[Any, Request], Response]
    """The handler, which returns a response, or raises HttpError. `bind` gives it its first argument."""
    parameters: Sequence[Parameter] = ()
    """The query parameters that the handler reads, besides `format`. The router names any other in a warning."""
    streams: bool = False
    """Whether the handler streams its response."""
    body: Callable[[Any], BodyLimit] | None = None
    """Returns the size limit for the request body. If this field is None, the route accepts no body."""
    has_etags: bool = False
    """Whether the handler evaluates conditional headers. On other routes, a request with If-Match gets 412."""
    decodes: bool = False
    """Whether the handler decompresses request bodies. On other routes, a compressed body gets 415."""
    ignores_query: bool = False
    """Whether unknown parameters pass without a warning, because probes and scrapers add their own."""
    gets_status: bool = False
    """Whether a handler of the client port gets the `NodeStatus`, instead of the `ApiServices`."""

    def bind(self, parts: object) -> tuple[Route, Endpoint]:
        """Returns the route with an endpoint whose handler gets these `parts` of the node, and no others."""
        limit = self.body(parts) if self.body else NO_BODY
        return self, Endpoint(partial(self.endpoint, parts), limit, self.streams)


class _Target(NamedTuple):
    """A route, and what the router has prepared for it."""

    route: Route
    endpoint: Endpoint
    reviewer: QueryReviewer | None


class Router:
    """Finds the endpoint for a request by its path and method. HEAD is answered like GET."""

    def __init__(
        self, routes: Sequence[tuple[Route, Endpoint]], ignored_input: IgnoredInput, port_of_path: Mapping[str, str]
    ) -> None:
        self._ignored_input = ignored_input
        self._port_of_path = port_of_path
        self._routes: dict[bytes, dict[str, _Target]] = {}
        for route, endpoint in routes:
            methods = self._routes.setdefault(route.path.encode(), {})
            reviewer = QueryReviewer(route.parameters, is_read=route.method == "GET")
            methods[route.method] = _Target(route, endpoint, None if route.ignores_query else reviewer)
            if route.method == "GET":
                methods["HEAD"] = methods["GET"]
        self._key_prefixes = [path for path in self._routes if path.endswith(b"/") and path != b"/"]
        """The paths that match all paths below them."""
        blank_ignored = {
            b"%b %b" % (method.encode(), path): target.reviewer.blank_ignored
            for path, methods in self._routes.items()
            for method, target in methods.items()
            if target.reviewer
        }
        self.shapes = ShapeRules(self._key_prefixes, blank_ignored)
        """For the request cache: the parts of a request target on which its endpoint doesn't depend."""
        paths = ", ".join(dict.fromkeys(route.path for route, _ in routes))
        self._not_found = f"no such path on this port; use one of {paths}"

    def __call__(self, head: RequestHead) -> Endpoint:
        """Returns the endpoint, or one that raises HttpError: 404 for unknown paths, 405 for other methods."""
        methods = self._find_methods(head.path)
        if methods is None:
            return failing_endpoint(404, self._explain_unknown(head.path), reasons.headers(reasons.UNKNOWN_PATH))
        if head.method not in methods:
            allowed, bare = ", ".join(sorted(methods)), next(iter(methods.values())).route.path.rstrip("/")
            message = f"this path supports {allowed} only"
            if head.method in self._routes.get(bare.encode(), ()):
                message += f"; for {head.method}, {without_slash(bare)}"
            return failing_endpoint(405, message, (("Allow", allowed),))
        route, endpoint, reviewer = methods[head.method]
        if b"if-match" in head.headers and not route.has_etags:
            return failing_endpoint(412, _NO_ETAG)
        if route.body and not route.decodes and (refusal := _refuse_body(head)):
            return refusal
        if reviewer and (review := reviewer.review(head)):
            endpoint = self._reviewed(route, endpoint, review)
        if head.framing.chunked and not route.body:
            endpoint = _receiving_empty_body(endpoint)
        if is_changed_by_proxy(head.headers.get(b"if-match", b"")):
            endpoint = endpoint.map_responses(blame_proxy)
        return endpoint

    def _explain_unknown(self, path: bytes) -> str:
        bare = path.removesuffix(b"/") if path.strip(b"/") else path
        if bare in self._routes:
            return f"no such path; {without_slash(bare.decode())}"
        port = self._port_of_path.get("/map/" if path.startswith(b"/map/") else bare.decode("latin-1"))
        return f"this path is on the port for {port}" if port else self._not_found

    def _reviewed(self, route: Route, endpoint: Endpoint, review: Review) -> Endpoint:
        """Returns an endpoint that passes on the corrected query, and names the ignored parameters."""
        place = f"{route.method} {route.path}"
        for_log = [problem.for_log for problem in review.problems if problem.for_log]

        def answer(request: Request) -> Response:
            self._ignored_input.note(place, for_log)
            if not review.corrections:
                return endpoint.answer(request)
            return self._answer_corrected(place, endpoint, request, review)

        warn = partial(with_warnings, [problem.text for problem in review.problems])
        return endpoint._replace(answer=answer).map_responses(warn)

    def _answer_corrected(self, place: str, endpoint: Endpoint, request: Request, review: Review) -> Response:
        """Answers with the corrected query. If only that is invalid, the other spellings stay ignored: a value can be
        valid alone, but not beside the others. An endpoint has changed nothing when it raises 422."""
        typed = request.head.query
        request.replace_query(review.correct(typed))
        try:
            return endpoint.answer(request)
        except HttpError as error:
            if error.response.status != 422:
                raise
            reason = str(error)
        request.replace_query(typed)
        try:
            response = endpoint.answer(request)
        except HttpError as error:
            if error.response.status != 422:
                raise
            raise HttpError(422, reason) from None
        self._ignored_input.note(place, [_SPELLINGS_IGNORED])
        return with_warnings([_SPELLINGS_IGNORED], response)

    def _find_methods(self, path: bytes) -> dict[str, _Target] | None:
        """Returns the target of each method that a path supports; None if the path is unknown."""
        if path in self._routes:
            return self._routes[path]
        for prefix in self._key_prefixes:
            if path.startswith(prefix):
                return self._routes[prefix]
        return None


def _refuse_body(head: RequestHead) -> Endpoint | None:
    """Returns a failing endpoint if the body is compressed or partial, and so must not be stored as a value."""
    if b"content-encoding" in head.headers and _CODINGS.search(head.headers[b"content-encoding"]):
        message = "compressed bodies are not supported, because readers would get them as they are; send the plain data"
        return failing_endpoint(415, message, (("Accept-Encoding", "identity"),))
    if b"content-range" in head.headers and not _covers_whole_body(head.headers[b"content-range"], head.framing.length):
        return failing_endpoint(400, "a part of a value can't be written; send all of it, without Content-Range")
    return None


def _receiving_empty_body(endpoint: Endpoint) -> Endpoint:
    """Returns an endpoint that also accepts an empty chunked body. Clients send one for an empty stream."""

    def answer(request: Request) -> Response:
        request.receive_if_empty()
        return endpoint.answer(request)

    return endpoint._replace(answer=answer)


def _covers_whole_body(content_range: bytes, body_length: int | None) -> bool:
    """Returns whether a Content-Range header covers the whole value. `body_length` is None for a chunked body."""
    match = _RANGE_FROM_START.fullmatch(content_range)
    if not match:
        return False
    covered = int(match[1]) + 1 if match[1] else 0
    return covered == int(match[2]) and body_length in (covered, None)


def failing_endpoint(status: int, message: str, headers: Headers = ()) -> Endpoint:
    """Returns an endpoint that answers every request by raising an HttpError with the given status and message."""

    def fail(_: Request) -> Response:
        raise HttpError(status, message, headers)

    return Endpoint(fail)
