import pytest

from gossip.frontends.http.access import AccessControl
from gossip.net.http.parser import parse_head
from gossip.net.http.request import Endpoint, Request
from gossip.net.http.response import HttpError, Response, StreamResponse, text_response
from gossip.net.limits import Limits
from tests.support.fakes import request_of
from tests.support.messages import Like
from tests.unit.frontends.http.api import outcome

DONE = (200, "done")
FOREIGN = (403, Like("... another origin; ... CLIENT_ORIGINS"))
PAGE = "https://app.example"


def route(_: object) -> Endpoint:
    return Endpoint(lambda request: text_response(200, "done"))


def respond(access: AccessControl, method: str = "GET", host: str | None = "localhost", **headers: str) -> Response:
    """Returns the response, also if it is an error. Without a host the request is HTTP/1.0."""
    lines = [f"{method} /map?k=a HTTP/1.{0 if host is None else 1}"]
    lines += [] if host is None else [f"Host: {host}"]
    lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
    return respond_to("\r\n".join((*lines, "", "")).encode(), access)


def respond_to(head: bytes, access: AccessControl) -> Response:
    try:
        return access(parse_head(head, Limits())).answer(request_of(head))
    except HttpError as error:
        return error.response


@pytest.mark.parametrize(
    "host",
    ["localhost", "LocalHost", "localhost:8001", "localhost.", "localhost:", "127.0.0.1", "127.0.0.1:80", "10.1.2.3",
     "[::1]", "[::1]:8080", "[fe80::1]", "map", "MAP:80", "map.shop.svc", None],
)  # fmt: skip
def test_known_host_names_and_ip_addresses_are_served(host: str | None) -> None:
    assert outcome(respond(AccessControl(route, hosts=("map", "map.shop.svc")), host=host)) == DONE


@pytest.mark.parametrize(
    "host",
    ["evil.example", "evil.example:80", "localhost.evil.example", "notlocalhost", "127.0.0.1.evil.example", "127.1",
     "[127.0.0.1]", "map", ""],
)  # fmt: skip
@pytest.mark.parametrize("method", ["GET", "PUT", "OPTIONS"])
def test_other_hosts_are_refused(method: str, host: str) -> None:
    message = Like("... host name, ... CLIENT_HOSTS")
    assert outcome(respond(AccessControl(route), method, host)) == (421, message)


def test_star_allows_any_host() -> None:
    assert outcome(respond(AccessControl(route, hosts=("*",)), host="any.example")) == DONE


def test_host_in_the_target_overrides_the_header() -> None:
    """The host in an absolute URL replaces the Host header (RFC 9112, section 3.2.2)."""
    evil = b"GET http://evil.example/map?k=a HTTP/1.1\r\nHost: localhost\r\n\r\n"
    assert respond_to(evil, AccessControl(route)).status == 421
    good = b"GET http://localhost:80/map?k=a HTTP/1.1\r\nHost: evil.example\r\n\r\n"
    assert respond_to(good, AccessControl(route)).status == 200


@pytest.mark.parametrize("method", ["PUT", "POST", "DELETE", "PATCH"])
@pytest.mark.parametrize(
    ("host", "origin"),
    [("localhost:8080", "http://evil.example"), ("localhost:8080", "null"), ("localhost:8080", "http://localhost"),
     ("localhost:8080", "http://localhost:3000"), ("localhost", "http://localhost:8080"), ("10.1.2.3",
     "http://6.6.6.6"), ("localhost", "http://localhost, http://evil.example"), ("localhost", "file://"), ("localhost",
     "localhost"), ("localhost", "ftp://localhost"), (None, "http://evil.example"), ("localhost:80",
     "https://localhost")],
)  # fmt: skip
def test_pages_of_other_origins_cannot_write(method: str, host: str | None, origin: str) -> None:
    assert outcome(respond(AccessControl(route), method, host, Origin=origin)) == FOREIGN


@pytest.mark.parametrize(
    ("host", "origin"),
    [("localhost:8001", "http://localhost:8001"), ("localhost", "http://localhost"), ("localhost:80",
    "http://localhost"),
     ("[::1]:8080", "http://[::1]:8080"), ("LOCALHOST", "http://localhost"), ("localhost", "https://localhost")],
)  # fmt: skip
def test_pages_of_the_node_itself_can_write(host: str, origin: str) -> None:
    assert outcome(respond(AccessControl(route), "PUT", host, Origin=origin)) == DONE


def test_read_by_a_foreign_page_is_answered_without_cors_headers() -> None:
    """Without CORS headers, the browser hides the response from the foreign page."""
    assert respond(AccessControl(route), Origin="http://evil.example") == text_response(200, "done")


@pytest.mark.parametrize(
    ("site", "mode", "status"),
    [("cross-site", "no-cors", 403), ("same-site", "no-cors", 403), ("cross-site", "navigate", 200),
     ("same-site", "navigate", 200), ("same-origin", "no-cors", 200), ("none", "no-cors", 200),
     ("none", "navigate", 200), ("cross-site", "cors", 200), ("same-site", "cors", 200)],
)  # fmt: skip
def test_foreign_page_cannot_run_a_value_as_a_script(site: str, mode: str, status: int) -> None:
    """`<script src="http://localhost/map?k=secret">` would set the variable `secret` in the foreign page.

    `same-site` is refused too, because browsers count a page on another port as the same site.
    """
    assert respond(AccessControl(route), Sec_Fetch_Site=site, Sec_Fetch_Mode=mode).status == status


def test_allowed_origin_can_read_and_write() -> None:
    access = AccessControl(route, origins=(PAGE,))
    for method in ("GET", "PUT"):
        response = respond(access, method, Origin=PAGE)
        assert outcome(response) == DONE
        assert ("Access-Control-Allow-Origin", PAGE) in response.headers
        assert ("Vary", "Origin") in response.headers
    assert respond(access, "PUT", Origin="https://evil.example").status == 403
    assert respond(access, "PUT", "evil.example", Origin=PAGE).status == 421


def test_allowed_origin_can_read_all_headers_of_a_response() -> None:
    response = Response(200, headers=(("ETag", '"1"'), ("Gossip-New", "x")))
    access = AccessControl(lambda _: Endpoint(lambda _: response), origins=(PAGE,))
    assert dict(respond(access, Origin=PAGE).headers)["Access-Control-Expose-Headers"] == "ETag, Gossip-New"
    assert "Access-Control-Expose-Headers" not in dict(respond(access).headers)


def test_allowed_origin_can_read_errors_and_streams() -> None:
    def fail(request: Request) -> Response:
        raise HttpError(404, "nothing is here")

    def stream(request: Request) -> Response:
        raise StreamResponse(Response(200), None, lambda *_: None)

    allowed = ("Access-Control-Allow-Origin", PAGE)
    assert allowed in respond(AccessControl(lambda _: Endpoint(fail), origins=(PAGE,)), Origin=PAGE).headers
    with pytest.raises(StreamResponse) as streamed:
        respond(AccessControl(lambda _: Endpoint(stream), origins=(PAGE,)), Origin=PAGE)
    assert allowed in streamed.value.response.headers


def test_preflight_request_of_an_allowed_origin_needs_no_token() -> None:
    access = AccessControl(route, origins=(PAGE,), tokens=lambda: (b"secret",))
    response = respond(access, "OPTIONS", Origin=PAGE, Access_Control_Request_Method="PUT")
    headers = dict(response.headers)
    assert response.status == 204
    assert headers["Access-Control-Allow-Methods"] == "GET, HEAD, PUT, POST, DELETE"
    assert "Authorization" in headers["Access-Control-Allow-Headers"]
    foreign = respond(AccessControl(route), "OPTIONS", Origin=PAGE, Access_Control_Request_Method="PUT")
    assert foreign.headers == ()


@pytest.mark.parametrize(
    "headers",
    [{}, {"Authorization": "Bearer"}, {"Authorization": "Bearer "}, {"Authorization": "Bearer wrong"},
     {"Authorization": "Bearer one two"}, {"Authorization": "Bearer on"}, {"Authorization": "Bearer oneone"},
     {"Authorization": "Basic one"}, {"Authorization": "one"}, {"Cookie": "one"}],
)  # fmt: skip
@pytest.mark.parametrize("method", ["GET", "HEAD", "PUT", "OPTIONS"])
def test_request_without_a_valid_token_is_refused(method: str, headers: dict[str, str]) -> None:
    message = "this node wants a token: send Authorization: Bearer <token>, with a token from CLIENT_TOKEN_FILE"
    response = respond(AccessControl(route, tokens=lambda: (b"one", b"two")), method, **headers)
    assert response == text_response(
        401, message, (("WWW-Authenticate", "Bearer"), ("Gossip-Reason", "token-required"))
    )


@pytest.mark.parametrize("header", ["Bearer one", "bearer two", "BEARER  one"])
def test_any_of_the_tokens_is_valid(header: str) -> None:
    access = AccessControl(route, tokens=lambda: (b"one", b"two"))
    assert outcome(respond(access, "PUT", Authorization=header)) == DONE


def test_token_does_not_allow_other_hosts_or_origins() -> None:
    access = AccessControl(route, tokens=lambda: (b"one",))
    assert respond(access, host="evil.example", Authorization="Bearer one").status == 421
    assert respond(access, "PUT", Origin=PAGE, Authorization="Bearer one").status == 403


def test_removed_token_is_refused() -> None:
    tokens = [b"one"]
    access = AccessControl(route, tokens=lambda: tuple(tokens))
    assert outcome(respond(access, Authorization="Bearer one")) == DONE
    tokens[0] = b"two"
    access.version()
    assert respond(access, Authorization="Bearer one").status == 401


def test_decision_for_one_request_is_not_used_for_other_headers() -> None:
    access = AccessControl(route)
    for _ in range(2):
        assert outcome(respond(access)) == DONE
        assert outcome(respond(access, "PUT")) == DONE
        assert outcome(respond(access, "PUT", Origin=PAGE)) == FOREIGN
        assert outcome(respond(access, Origin=PAGE)) == DONE


def test_all_tokens_are_compared_in_constant_time(monkeypatch: pytest.MonkeyPatch) -> None:
    compared: list[tuple[bytes, bytes]] = []

    def compare(given: bytes, token: bytes) -> bool:
        compared.append((given, token))
        return given == token

    monkeypatch.setattr("hmac.compare_digest", compare)
    access = AccessControl(route, tokens=lambda: (b"one", b"two"))
    assert respond(access, Authorization="Bearer one").status == 200
    assert respond(access, Authorization="Bearer o").status == 401
    assert compared == [(b"one", b"one"), (b"one", b"two"), (b"o", b"one"), (b"o", b"two")]
