"""A request gets the same head and the same response with the request cache as without it."""

import itertools
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.frontends.http.access import AccessControl
from gossip.frontends.http.formats.negotiation import with_json_errors
from gossip.frontends.http.routes import CLIENT_ROUTES
from gossip.net.http.parser import parse_head
from gossip.net.http.request_cache import _BLANK_LINE, RequestCache, ShapeRules, _blank_tracing
from gossip.net.http.response import HttpError
from gossip.net.limits import Limits
from tests.support.fakes import request_with, text_of
from tests.support.nodes import ROOT
from tests.unit.frontends.http.api import Api
from tests.unit.net.http.serving import echo


def head_of(target, *lines, method="GET"):
    return "\r\n".join((f"{method} {target} HTTP/1.1", "Host: localhost", *lines, "", "")).encode("latin-1")


def cache_of(route=lambda head: echo, **limits):
    return RequestCache(route, Limits(**limits), lambda: None, ShapeRules([b"/map/"]))


def look_up(cache, raw):
    return cache.get(raw) or cache.find(raw)


@pytest.mark.parametrize("target", ["/map?k=%d", "/map/%d?ttl=60", "/map?k=a&k=%d&format=json"])
@pytest.mark.parametrize("header", ["traceparent", "X-Request-ID", "X-B3-TraceId", "sentry-trace", "baggage"])
def test_requests_with_many_keys_and_trace_ids_are_routed_once(target, header):
    routed = []
    cache = cache_of(lambda head: routed.append(head) or echo)
    for number in range(3):
        head, *_ = look_up(cache, head_of(target % number, f"{header}: {number}"))
        assert (head.path + b"?" + head.query).rstrip(b"?").decode() == target % number
    assert len(routed) == 1


def test_no_endpoint_reads_a_header_that_the_cache_leaves_out():
    source = "".join(path.read_text() for path in (ROOT / "gossip").glob("*/**/*.py"))
    names = {*re.findall(r'headers(?:\.get\(|\[)b"([a-z-]+)"', source), *re.findall(r'b"([a-z-]+)" in ', source)}
    assert {"authorization", "origin", "if-match"} <= names
    assert [name for name in names if _blank_tracing(_BLANK_LINE, b"\r\n%b: 1" % name.encode())[1]] == []


def test_no_route_has_a_path_that_the_cache_would_take_for_a_key():
    paths, prefixes = {route.path.encode() for route in CLIENT_ROUTES}, Api().route.shapes.key_prefixes
    assert b"/map/" in prefixes
    assert {path.partition(b"{")[0] for path in paths if path.startswith(tuple(prefixes))} == {*prefixes}


@pytest.mark.parametrize("start", ["/", "/map/", "/map?k="])
def test_long_target_with_an_unescaped_character_is_parsed_at_once(start):
    """A regular expression that backtracks would take an hour."""
    head, *_ = look_up(cache_of(), head_of(start + "a" * 8000 + "\xe4"))
    assert (head.path + head.query).endswith(b"aaa\xe4")


def test_decision_that_a_new_version_overtakes_is_not_cached():
    version, routed = ["old tokens"], []

    def route(head):
        routed.append(version[0])
        version[0] = "new tokens"
        cache.refresh()
        return echo

    cache = RequestCache(route, Limits(), lambda: version[0], ShapeRules())
    cache.refresh()
    for _ in range(3):
        look_up(cache, head_of("/map?k=a"))
    assert routed == ["old tokens", "new tokens"]


PIECES = [*"/?&=k #%\t\r\n\x7f\xe4", "map", "/map/", "k=", "%6b", "wait", "x-a:", "\r\nx-a: 1", "\r\nTraceparent"]
TEXT = st.lists(st.sampled_from(PIECES), max_size=6).map("".join)


@given(st.lists(st.tuples(TEXT, TEXT), min_size=1, max_size=4))
def test_any_head_is_parsed_or_refused_as_without_the_cache(requests):
    limits = Limits(target_bytes=20, fields=3)
    cache = cache_of(**limits._asdict())

    def outcome(parse, raw):
        try:
            head = parse(raw)
        except HttpError as error:
            return error.response.status, text_of(error.response)
        others = {name: value for name, value in head.headers.items() if not name.startswith((b"x-", b"trace"))}
        return head._replace(headers=others)

    for target, header in requests * 2:
        raw = head_of(f"/{target}", f"X-Trace: {header}")
        raw = raw[: raw.index(b"\r\n\r\n") + 4]
        assert outcome(lambda raw: look_up(cache, raw)[0], raw) == outcome(lambda raw: parse_head(raw, limits), raw)


def response_to(head, endpoint):
    try:
        response = endpoint.answer(request_with(head))
    except HttpError as error:
        response = error.response
    return response.status, response.content_type, response.headers, text_of(response)


def test_no_decision_about_access_is_carried_over_to_a_request_that_differs():
    api = Api()
    api.put("/map/a")
    route = with_json_errors(AccessControl(api.route, (), ("https://shop.example",), lambda: (b"token",)))
    cache, statuses = cache_of(route), set()
    for method, target, *lines in itertools.product(
        ["GET", "POST", "OPTIONS"],
        ["/map?k=a", "/map?k=b", "/map?k=b&format=json", "/map?k=format=json", "/map/a", "/map/b", "/?k=a", "/mapa"],
        ["Authorization: Bearer token", "Authorization: Bearer other", "X-Authorization: Bearer token"],
        ["X-Origin: https://shop.example", "Origin: https://shop.example", "Origin: https://other.example"],
        ["traceparent: 1", "traceparent: 2\r\nSec-Fetch-Mode: no-cors\r\nSec-Fetch-Site: cross-site"],
    ):
        for host in (b"localhost", b"other.example"):
            raw = head_of(target, *lines, method=method).replace(b"localhost", host)
            head, endpoint, _ = look_up(cache, raw)
            plain = parse_head(raw, Limits())
            response = response_to(head, endpoint)
            assert response == response_to(plain, route(plain)), raw
            statuses.add(response[0])
    assert {200, 401, 403, 404, 421} <= statuses
