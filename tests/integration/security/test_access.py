"""Access control of the client port: hosts, web origins and tokens."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from gossip.client import Client, RequestRefused
from tests.support.mentions import Mentions
from tests.support.nodes import RunningNode, wait_until
from tests.support.sockets import connect, statuses, talk

PAGE = "https://app.example"


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode("--client-hosts=map", f"--client-origins={PAGE}") as running:
        running.put("secret", b"1")
        yield running
        assert running.get("secret") == b"secret=1\n", "no refused request has changed it"
        assert "level=warning" not in running.log


def ask(node: RunningNode, method: str, host: str = "localhost", **headers: str) -> requests.Response:
    """Returns the response to a request with these headers, whose names have underscores for hyphens."""
    headers = {"Host": host, **{name.replace("_", "-"): value for name, value in headers.items()}}
    return requests.request(method, f"{node.url}/map?k=secret", data=b"evil", headers=headers, timeout=10)


def test_unknown_host_is_refused(node: RunningNode) -> None:
    assert ask(node, "GET", "map:8080").text == "secret=1\n"
    response = ask(node, "PUT", "rebound.example")
    assert response.status_code == 421
    assert response.text == Mentions("localhost, map and IP addresses", "CLIENT_HOSTS")


def test_only_web_pages_of_allowed_origins_have_access(node: RunningNode) -> None:
    assert ask(node, "PUT", Origin="http://evil.example").status_code == 403
    assert "Access-Control-Allow-Origin" not in ask(node, "GET", Origin="http://evil.example").headers
    preflight = ask(node, "OPTIONS", Origin=PAGE, Access_Control_Request_Method="PUT")
    assert (preflight.status_code, preflight.headers["Access-Control-Allow-Origin"]) == (204, PAGE)


def test_access_is_checked_for_each_request_of_a_connection(node: RunningNode) -> None:
    """Access control also applies to a request whose head is in the server's request cache."""
    good = b"GET /map?k=secret HTTP/1.1\r\nHost: localhost\r\n\r\n"
    bad = good.replace(b"localhost", b"rebound.example")
    last = good.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n")
    assert statuses(talk(node.client_port, good + bad + good + bad + last)) == [200, 421, 200, 421, 200]
    with connect(node.client_port) as client:
        received = []
        for head in (bad, good, bad, good):
            client.sendall(head)
            received += statuses(client.recv(4096))
        assert received == [421, 200, 421, 200]


@pytest.fixture
def tokens(tmp_path: Path) -> Path:
    path = tmp_path / "tokens"
    path.write_text("first\nsecond\n")
    return path


def status_with(node: RunningNode, token: str, path: str = "/map?k=a") -> int:
    return requests.get(node.url + path, headers={"Authorization": f"Bearer {token}"}, timeout=10).status_code


def test_requests_without_a_token_are_refused(tokens: Path) -> None:
    with RunningNode(f"--client-token-file={tokens}") as node:
        paths = ["/map?k=a", "/map/a", "/keys", "/watch", "/stats", "/peers", "/usage", "/openapi.json", "/nowhere"]
        for path in paths:
            answer = requests.get(node.url + path, timeout=10)
            assert (answer.status_code, answer.headers["WWW-Authenticate"]) == (401, "Bearer")
        page = requests.get(node.url, timeout=10)
        assert (page.status_code, page.headers["Content-Type"]) == (200, "text/html; charset=UTF-8"), (
            "the status page asks for the token"
        )
        assert requests.get(f"{node.url}/stats", timeout=10).status_code == 401
        assert requests.post(node.url, timeout=10).status_code == 401
        assert requests.put(f"{node.url}/map?k=a", data=b"x" * 2**20, timeout=10).status_code == 401
        assert status_with(node, "first") == 404, "nothing was written"
        assert requests.get(f"{node.peer_url}/readyz", timeout=10).status_code == 200, "kubelets have no token"
        assert "first" not in node.log


def test_removed_token_is_refused(tokens: Path) -> None:
    head = b"GET /stats HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer first\r\n\r\n"
    with RunningNode(f"--client-token-file={tokens}") as node, connect(node.client_port) as client:

        def status() -> list[int]:
            client.sendall(head)
            return statuses(client.recv(8192))

        assert [status(), status()] == [[200], [200]]
        assert status_with(node, "third") == 401
        tokens.write_text("second\nthird\n")
        wait_until(lambda: status() == [401], what="the first token to be refused")
        assert (status_with(node, "second"), status_with(node, "third")) == (404, 404)
        tokens.unlink()
        wait_until(lambda: status_with(node, "third") == 404)
        assert status() == [401]


def test_client_sends_its_token(tokens: Path) -> None:
    with RunningNode(f"--client-token-file={tokens}") as node:
        with Client(node.url, token="second") as client, client.watch("a") as events:
            assert client.put("a", "1").created
            assert next(events).key == "a"
        with pytest.raises(RequestRefused, match="this node wants a token") as refused:
            Client(node.url, token="wrong").get("a")
        assert refused.value.status == 401
        with pytest.raises(ValueError, match="a token is printable"):
            Client(node.url, token="two\r\nlines")
