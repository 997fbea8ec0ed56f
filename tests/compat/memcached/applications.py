"""Small applications with the settings in `docs/redis-memcached.md`, each in a process of its own beside a node."""

import re
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import requests

from gossip.commands.demo.nodes import free_ports
from tests.packaging.docs.markdown import DOCS
from tests.support.cluster import peers_flag
from tests.support.nodes import RunningNode, wait_until

PAGE = (DOCS / "redis-memcached.md").read_text().partition("\n## memcached\n")[2]

SERVE = """
from werkzeug.serving import make_server
make_server("127.0.0.1", int(sys.argv[1]), app, threaded=True).serve_forever()
"""

FLASK = """
import sys
from uuid import uuid4
from flask import Flask, session
from flask_caching import Cache
from flask_limiter import Limiter
from flask_limiter.util import get_remote_address
from flask_session import Session
from pymemcache.client.base import PooledClient
from pymemcache.client.retrying import RetryingClient

app = Flask(__name__)
{settings}

@app.get("/login/<name>")
def login(name):
    session["user"] = name
    return name

@app.get("/user")
def user():
    return session.get("user", "nobody")

@app.get("/report")
@cache.cached(timeout=600)
def report():
    return uuid4().hex

@app.get("/limited")
@limiter.limit("5/hour")
def limited():
    return "ok"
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
    SESSION_ENGINE=SESSION_ENGINE,
)

def login(request, name):
    request.session["user"] = name
    return HttpResponse(name)

def user(request):
    return HttpResponse(request.session.get("user", "nobody"))

urlpatterns = [path("login/<name>", login), path("user", user)]
app = get_wsgi_application()
"""

EXPRESS = """
const express = require("express");
const session = require("express-session");
const app = express();
{settings}
app.get("/login/:name", (request, response) => {{
  request.session.user = request.params.name;
  response.send(request.params.name);
}});
app.get("/user", (request, response) => response.send(request.session.user ?? "nobody"));
app.listen(Number(process.argv[2]), "127.0.0.1");
"""

PROGRAMS = {"Django": ("python", DJANGO), "Flask": ("python", FLASK), "Express": ("js", EXPRESS)}


def settings(framework: str, language: str, node: RunningNode) -> str:
    """Returns the settings for a framework, which then uses this node."""
    (section,) = re.findall(rf"^### {framework}\n(.*?)^### ", PAGE, re.DOTALL | re.MULTILINE)
    code = "\n".join(re.findall(rf"^```{language}\n(.*?)^```", section, re.DOTALL | re.MULTILINE))
    assert "localhost:11211" in code
    return code.replace("localhost:11211", f"127.0.0.1:{node.memcached_port}")


class Pods:
    """Two nodes, which can be restarted at the same ports."""

    def __init__(self, port_flag: str, *flags: str) -> None:
        """`port_flag` opens the port that the applications use."""
        ports = free_ports(4)
        self._places = [*zip(ports[:2], ports[2:], strict=True)]
        self._peers = peers_flag([peer_port for peer_port, _ in self._places])
        self._port_flag, self._flags = port_flag, flags
        self.nodes = [self._run(0), self._run(1)]

    def _run(self, number: int) -> RunningNode:
        peer_port, port = self._places[number]
        return RunningNode(self._peers, f"{self._port_flag}={port}", *self._flags, peer_port=peer_port)

    def restart_node(self, number: int) -> None:
        """Stops a node as Kubernetes does, and starts it again."""
        self.nodes[number].process.terminate()
        self.nodes[number].process.wait(30)
        self.nodes[number].kill()
        self.nodes[number] = self._run(number)

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()


@contextmanager
def application(framework: str, node: RunningNode, folder: Path) -> Iterator[str]:
    """Runs an application beside a node, and yields its URL. Node's packages are in this folder."""
    (port,) = free_ports(1)
    language, program = PROGRAMS[framework]
    code = program.format(settings=settings(framework, language, node))
    if language == "python":
        command = [sys.executable, "-c", code + SERVE, str(port)]
    else:
        path = folder / f"app-{port}.js"
        path.write_text(code)
        command = ["node", str(path), str(port)]
    with running(command, port, framework) as url:
        yield url


@contextmanager
def running(command: list[str], port: int, what: str) -> Iterator[str]:
    """Runs an application that serves this port, and yields its URL."""
    environ = {"PATH": "/usr/local/bin:/usr/bin:/bin", "SESSION_SECRET": "secret"}
    process = subprocess.Popen(command, env=environ)
    url = f"http://127.0.0.1:{port}"

    def answers() -> bool:
        assert process.poll() is None
        try:
            return requests.get(f"{url}/user", timeout=10).text == "nobody"
        except requests.ConnectionError:
            return False

    try:
        wait_until(answers, what=what)
        yield url
    finally:
        process.kill()
        process.wait()


def log_in(url: str, name: str) -> Mapping[str, str]:
    """Returns the cookies of the new session."""
    response = requests.get(f"{url}/login/{name}", timeout=10)
    assert response.text == name
    return response.cookies.get_dict()


def user(url: str, cookies: Mapping[str, str]) -> str:
    return requests.get(f"{url}/user", cookies=dict(cookies), timeout=10).text
