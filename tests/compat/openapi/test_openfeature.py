"""The OFREP providers of OpenFeature read flags from a node, as applications and web pages use them."""

import json
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from openfeature import api
from openfeature.contrib.provider.ofrep import OFREPProvider

from tests.integration.page.browser import Browser
from tests.packaging.docs.recipes import Application
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import program

Evaluate = Callable[[str, str, object], object]
"""Takes the type of a flag, its name and a default. Returns a list of the value, and an error code or None."""


class Pods:
    """Two nodes: the sidecar of the application, and that of another pod."""

    def __init__(self) -> None:
        self.site_port, self._client_port, self._peer_port, other = free_ports(4)
        """The web pages have the first port. They need the permission of the sidecar."""
        self._flags = f"--peers=127.0.0.1:{other}", f"--client-origins=http://127.0.0.1:{self.site_port}"
        self.start()
        self.other = RunningNode(f"--peers=127.0.0.1:{self._peer_port}", peer_port=other)

    def start(self) -> None:
        self.sidecar = RunningNode(*self._flags, client_port=self._client_port, peer_port=self._peer_port)

    def change(self, flag: str, value: bytes) -> None:
        """Writes a flag in the other pod."""
        self.other.put(f"flags/{flag}", value)

    def kill(self) -> None:
        self.sidecar.kill()
        self.other.kill()


@pytest.fixture(scope="module")
def pods() -> Iterator[Pods]:
    pods = Pods()
    yield pods
    pods.kill()


@pytest.fixture(params=["python", "node", "browser"])
def evaluate(request: pytest.FixtureRequest, pods: Pods) -> Iterator[Evaluate]:
    pods.change("dark-mode", b"on")
    wait_until(lambda: pods.sidecar.get("flags/dark-mode") == b"flags/dark-mode=on\n")
    if request.param == "python":
        yield evaluate_in_python(pods)
        api.shutdown()
        return
    start = evaluate_in_node if request.param == "node" else evaluate_in_browser
    with start(pods, request.getfixturevalue("packages")) as evaluate:
        yield evaluate


def evaluate_in_python(pods: Pods) -> Evaluate:
    api.set_provider(OFREPProvider(pods.sidecar.url))
    client = api.get_client()

    def evaluate(type: str, flag: str, default: object) -> object:
        method = "get_integer_details" if type == "Number" else f"get_{type.lower()}_details"
        details = getattr(client, method)(flag, default)
        return [details.value, details.error_code and details.error_code.value]

    return evaluate


@contextmanager
def evaluate_in_node(pods: Pods, packages: Path) -> Iterator[Evaluate]:
    command = [program("node"), str(packages / "openfeature.js"), pods.sidecar.url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as application:

        def evaluate(*question: object) -> object:
            assert application.stdin
            assert application.stdout
            print(json.dumps(question), file=application.stdin, flush=True)
            return json.loads(application.stdout.readline())

        yield evaluate
        application.kill()


@contextmanager
def evaluate_in_browser(pods: Pods, packages: Path) -> Iterator[Evaluate]:
    handler = partial(SimpleHTTPRequestHandler, directory=str(packages))
    with ThreadingHTTPServer(("127.0.0.1", pods.site_port), handler) as site, Browser() as browser:
        threading.Thread(target=site.serve_forever).start()
        try:
            browser.open(f"http://127.0.0.1:{pods.site_port}/openfeature.html?{pods.sidecar.url}")
            browser.wait(lambda: browser.run("return 'evaluate' in window"), "the provider", seconds=30)
            yield lambda *question: browser.run("return evaluate(...arguments)", *question)
        finally:
            site.shutdown()


def test_flags_have_types(pods: Pods, evaluate: Evaluate) -> None:
    flags = {"number": b"5", "colour": b"blue", "switch": b'"on"', "shop/limits": b'{"a": [1, 2]}'}
    for flag, value in flags.items():
        pods.change(flag, value)
    wait_until(lambda: evaluate("Object", "shop/limits", {}) == [{"a": [1, 2]}, None])
    assert evaluate("Boolean", "dark-mode", False) == [True, None]
    assert evaluate("Number", "number", 1) == [5, None]
    assert evaluate("String", "colour", "red") == ["blue", None]
    assert evaluate("String", "switch", "") == ["on", None]
    assert evaluate("String", "dark-mode", "red") == ["red", "TYPE_MISMATCH"]
    assert evaluate("Boolean", "unknown", True) == [True, "FLAG_NOT_FOUND"]


def test_change_in_another_pod_arrives(pods: Pods, evaluate: Evaluate) -> None:
    assert evaluate("Boolean", "dark-mode", False) == [True, None]
    pods.change("dark-mode", b"off")
    wait_until(lambda: evaluate("Boolean", "dark-mode", True) == [False, None])


def test_only_web_pages_keep_values_while_the_sidecar_restarts(
    pods: Pods, evaluate: Evaluate, request: pytest.FixtureRequest
) -> None:
    assert evaluate("Boolean", "dark-mode", False) == [True, None]
    pods.sidecar.kill()
    is_page = "browser" in request.node.name
    assert evaluate("Boolean", "dark-mode", False) == ([True, None] if is_page else [False, "GENERAL"])
    pods.start()
    wait_until(lambda: evaluate("Boolean", "dark-mode", False) == [True, None])
    pods.change("dark-mode", b"off")
    wait_until(lambda: evaluate("Boolean", "dark-mode", True) == [False, None])


@pytest.mark.parametrize("language", ["python", "js"])
def test_recipe(language: str, pods: Pods, packages: Path) -> None:
    pods.change("beta", b"on")
    folder = packages if language == "js" else ROOT
    with Application(language, pods.sidecar, "Feature flags", folder=folder) as application:
        wait_until(lambda: application.call("is_on", "beta") is True)
        assert application.call("is_on", "unknown") is False
        pods.change("beta", b"off")
        wait_until(lambda: application.call("is_on", "beta") is False)
        pods.sidecar.kill()
        pods.change("beta", b"on")
        assert application.call("is_on", "beta") is False, "the default in the code"
        pods.start()
        wait_until(lambda: application.call("is_on", "beta") is True)
