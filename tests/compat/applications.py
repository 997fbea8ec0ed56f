"""Web applications and helpers that the Redis and memcached framework tests share.

Each application is source code with a `{settings}` placeholder, which a test fills from `docs/use/frameworks.md`.
"""

import re
import subprocess
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from functools import partial

import requests

from tests.packaging.docs.markdown import DOCS
from tests.support.cluster import peers_flag
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import is_listening
from tests.support.resp import connected

OUTAGE_SECONDS = 1.5
"""Seconds for which a killed sidecar stays down while requests wait for it."""

SMALL_MAP = "--max-store-bytes=256Ki"
"""Room for a third of 80 pages of 10 kB."""

SERVE = """
from werkzeug.serving import make_server
make_server("127.0.0.1", int(sys.argv[1]), app, threaded=True).serve_forever()
"""

FLASK = """
import sys
from uuid import uuid4
from flask import Flask, session
from flask_caching import Cache
from flask_session import Session

app = Flask(__name__)
{settings}

@app.get("/login/<name>")
def login(name):
    session["user"] = name
    return name

@app.get("/user")
def user():
    return session.get("user", "anonymous")

@app.get("/report")
@cache.cached(timeout=600)
def report():
    return uuid4().hex
"""

DJANGO = """
import sys
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

{settings}
middleware = ["django.contrib.sessions.middleware.SessionMiddleware"]
settings.configure(
    ALLOWED_HOSTS=["*"], SECRET_KEY="secret", ROOT_URLCONF=__name__, MIDDLEWARE=middleware, CACHES=CACHES,
    SESSION_ENGINE=SESSION_ENGINE, SESSION_CACHE_ALIAS=globals().get("SESSION_CACHE_ALIAS", "default"),
)

def login(request, name):
    request.session["user"] = name
    return HttpResponse(name)

def user(request):
    return HttpResponse(request.session.get("user", "anonymous"))

urlpatterns = [path("login/<name>", login), path("user", user)]
app = get_wsgi_application()
"""


def _section(framework: str) -> str:
    sections = (DOCS / "use/frameworks.md").read_text().split("\n## ")
    (section,) = [section for section in sections if section.startswith(f"{framework}\n")]
    return section


def documented_blocks(framework: str, language: str) -> list[str]:
    """Returns the code blocks under a framework's heading."""
    return re.findall(rf"^```{language}\n(.*?)^```", _section(framework), re.DOTALL | re.MULTILINE)


def documented_settings(framework: str, language: str, address: str, port: int) -> list[str]:
    """Returns the code blocks under a framework's heading that use `address`, pointed at a node's port instead."""
    blocks = documented_blocks(framework, language)
    return [block.replace(address, f"127.0.0.1:{port}") for block in blocks if address in block]


class Pods:
    """Two peered nodes, each of which can be restarted on its old ports."""

    def __init__(self, port_flag: str, *flags: str) -> None:
        """`port_flag` is the flag for the port that the applications use, such as `--redis-port`."""
        ports = free_ports(6)
        self._client_ports = ports[4:]
        self._places = [*zip(ports[:2], ports[2:4], strict=True)]
        self._peers = peers_flag([peer_port for peer_port, _ in self._places])
        self._port_flag, self._flags = port_flag, flags
        self.nodes = [self._run(0), self._run(1)]

    def _run(self, number: int) -> RunningNode:
        peer_port, port = self._places[number]
        flags = self._peers, f"{self._port_flag}={port}", *self._flags
        return RunningNode(*flags, client_port=self._client_ports[number], peer_port=peer_port)

    def restart_node(self, number: int) -> None:
        """Stops a node as Kubernetes does, and starts it again."""
        self.nodes[number].process.terminate()
        self.nodes[number].process.wait(30)
        self.nodes[number].kill()
        self.nodes[number] = self._run(number)

    def during_crash(self, *calls):
        """Kills the first node with SIGKILL, makes the calls while it is down, and starts it again.

        Returns the result of each call. The node stays down until all calls have returned, or for OUTAGE_SECONDS.
        """
        self.nodes[0].kill()
        with ThreadPoolExecutor(len(calls)) as threads:
            results = [threads.submit(call) for call in calls]
            wait(results, timeout=OUTAGE_SECONDS)
            self.nodes[0] = self._run(0)
            return [result.result() for result in results]

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()


@contextmanager
def listening(command: list[str], port: int, **variables: str) -> Iterator[str]:
    """Starts an application with these environment variables, waits until it listens on `port`, and yields its URL."""
    process = subprocess.Popen(command, env={"PATH": "/usr/local/bin:/usr/bin:/bin", **variables})

    def is_up() -> bool:
        assert process.poll() is None
        return is_listening(port)

    try:
        wait_until(is_up, what=command[0])
        yield f"http://127.0.0.1:{port}"
    finally:
        process.kill()
        process.wait()


@contextmanager
def running(command: list[str], port: int, what: str) -> Iterator[str]:
    """Starts an application, waits until it serves sessions, and yields its URL. `what` names it in errors."""
    with listening(command, port, SESSION_SECRET="secret") as url:
        wait_until(lambda: user(url, {}) == "anonymous", what=what)
        yield url


def log_in(url: str, name: str) -> Mapping[str, str]:
    """Logs a user in at an application, and returns the cookies of the new session."""
    response = requests.get(f"{url}/login/{name}", timeout=10)
    assert response.text == name
    return response.cookies.get_dict()


def user(url: str, cookies: Mapping[str, str], seconds: float = 10) -> str:
    """Returns the name of the user whom an application finds in the session of these cookies, or `anonymous`."""
    return requests.get(f"{url}/user", cookies=dict(cookies), timeout=seconds).text


def assert_idle_user_outlasts_a_cache(url: str, node: RunningNode) -> None:
    """Asserts that a log-in survives 80 cached pages of 10 kB, at a node with `SMALL_MAP` and a Redis port.

    The first few pages are kept, so a later one shows the eviction.
    """
    cookies = log_in(url, "ann")
    with connected(node.redis_port) as redis:
        assert {*redis.pipeline([("SETEX", f"page-{number}", 600, bytes(10_000)) for number in range(80)])} == {"+OK"}
        assert [redis.ask("EXISTS", key) for key in ("page-10", "page-79")] == [0, 1]
    assert user(url, cookies) == "ann"


def assert_crash_goes_unnoticed(pods: Pods, urls: list[str]) -> None:
    """Asserts that one user stays logged in, and another can log in, while the sidecar of the first URL is down."""
    cookies = log_in(urls[0], "ann")
    name, new_cookies = pods.during_crash(partial(user, urls[0], cookies), partial(log_in, urls[0], "bob"))
    assert name == "ann"
    assert [user(url, each) for url in urls for each in (cookies, new_cookies)] == ["ann", "bob"] * 2
