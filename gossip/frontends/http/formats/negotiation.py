"""Content negotiation: finds out whether a client asks for JSON, and converts plain-text errors to JSON if so."""

import json
import re
from functools import lru_cache

from gossip.frontends.http.formats.encoding import JSON
from gossip.net.http.parser import RequestHead
from gossip.net.http.request import Endpoint, Router
from gossip.net.http.response import TEXT, Response

_JSON_IN_URL = re.compile(rb"(^|&)format=json(&|$)", re.IGNORECASE)
_TEXT_IN_URL = re.compile(rb"(^|&)format=text(&|$)", re.IGNORECASE)


def asks_for_json(head: RequestHead) -> bool:
    """Returns whether a request asks for JSON: with `format=json`, or with its Accept header unless it has
    `format=text`."""
    if _JSON_IN_URL.search(head.query):
        return True
    return wants_json(head.headers.get(b"accept", b"")) and not _TEXT_IN_URL.search(head.query)


@lru_cache(maxsize=32)
def wants_json(accept: bytes) -> bool:
    """Returns whether an Accept header asks for JSON (RFC 9110, section 12.5.1).

    Any quality above 0 selects JSON, even if another type ranks higher, because released applications rely on that.
    """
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
        return endpoint if is_python else endpoint.map_responses(_to_json)

    return find


def _to_json(response: Response) -> Response:
    """Converts a plain-text error response to JSON. Returns any other response unchanged."""
    if response.status < 400 or response.content_type != TEXT:
        return response
    message = b"".join(response.body).decode().rstrip("\n")
    body = json.dumps({"error": message, "status": response.status}).encode() + b"\n"
    return response._replace(body=(body,), content_type=JSON)
