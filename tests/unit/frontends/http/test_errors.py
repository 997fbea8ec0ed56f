import json

import pytest

from gossip.config.settings import load_settings
from gossip.frontends.http.access import AccessControl
from gossip.frontends.http.formats.negotiation import with_json_errors
from gossip.frontends.limits import client_limits
from gossip.net.http.response import HttpError, Response
from tests.support.fakes import request_of, text_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import Api, outcome
from tests.unit.net.http.serving import bodies, connect, serving, talk

SENTENCE = Like("none of the keys ...")


def get(target: str, *headers: str, host: str = "localhost") -> Response:
    """Returns the response of the client port."""
    head = "\r\n".join((f"GET {target} HTTP/1.1", f"Host: {host}", *headers, "", ""))
    request = request_of(head.encode())
    try:
        return with_json_errors(AccessControl(Api().route))(request.head).answer(request)
    except HttpError as error:
        return error.response


@pytest.mark.parametrize(
    ("target", "headers"),
    [
        ("/map/a?format=json", []),
        ("/map?k=a&format=json", []),
        ("/map/a", ["Accept: application/json"]),
        ("/map?k=a", ["Accept: application/json", "User-Agent: curl/8"]),
    ],
)
def test_client_that_asks_for_json_gets_json_errors(target: str, headers: list[str]) -> None:
    response = get(target, *headers)
    assert (response.status, response.content_type) == (404, "application/json")
    assert json.loads(text_of(response)) == {"error": SENTENCE, "status": 404}


@pytest.mark.parametrize(
    ("target", "headers"),
    [
        ("/map/a", []),
        ("/map?k=format=json", []),
        ("/map/a?format=text", ["Accept: application/json"]),
        ("/map/a?format=jsonp", ["Accept: */*"]),
        # The Python client sends this Accept header without a User-Agent.
        ("/map?k=a", ["Accept: application/json"]),
    ],
)
def test_other_clients_get_plain_text(target: str, headers: list[str]) -> None:
    response = get(target, *headers)
    assert (outcome(response), response.content_type) == ((404, SENTENCE), "text/plain; charset=UTF-8")


def test_invalid_request_gets_a_json_error_whichever_thread_it_needs() -> None:
    """Some routes parse a request to choose its thread. An error during that check must also be returned as JSON."""
    route = with_json_errors(AccessControl(Api().route))
    head = b"POST /take?k=%zz&format=json HTTP/1.1\r\nHost: localhost\r\n\r\n"
    with serving(route(request_of(head).head)) as server, connect(server) as client:
        # The request is sent repeatedly, so that it is also served from the request cache.
        for _ in range(3):
            client.sendall(head)
            status, _, body = client.recv(1000).partition(b"\r\n")
            # Only the status code is compared, because Python versions differ in the reason phrase for 422.
            assert status.startswith(b"HTTP/1.1 422 ")
            assert body.endswith(b'write % itself as %25", "status": 422}\n')


def test_refused_request_gets_a_json_error_and_its_headers() -> None:
    response = get("/stats?format=json", host="evil.example")
    assert (response.status, json.loads(text_of(response))["status"]) == (421, 421)


LONG_URL = "path and query ... (limit {} bytes); ... raise "


@pytest.mark.parametrize(
    ("settings", "length", "message"),
    [
        ({}, 10_000, LONG_URL.format(8192) + "MAX_TARGET_BYTES"),
        ({}, 20_000, LONG_URL.format(8192) + "MAX_TARGET_BYTES and MAX_HEAD_BYTES"),
        ({"MAX_TARGET_BYTES": "64Ki"}, 20_000, LONG_URL.format(16384) + "MAX_HEAD_BYTES"),
        (
            {"MAX_HEAD_BYTES": "1000"},
            980,
            "request line and headers ... (limit 1000 bytes); ... MAX_HEAD_BYTES",
        ),
        ({"MAX_FIELDS": "1"}, 1, "too many headers (limit 1); send fewer, or raise MAX_FIELDS"),
    ],
    ids=["target", "both", "head limits the target", "head", "fields"],
)
def test_limit_on_a_head_names_the_setting_that_applies(settings: dict[str, str], length: int, message: str) -> None:
    with serving(limits=client_limits(load_settings({}, settings))) as server:
        response = talk(server, b"GET /%b HTTP/1.1\r\nHost: x\r\nAccept: */*\r\n\r\n" % (b"a" * length))
    assert bodies(response) == [Like(message)]
