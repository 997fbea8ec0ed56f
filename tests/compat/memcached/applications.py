"""Runs small web applications with the memcached settings of `docs/use/frameworks.md`, each beside a node."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.compat.applications import DJANGO, FLASK, SERVE, documented_settings, running
from tests.support.nodes import RunningNode
from tests.support.ports import free_ports
from tests.support.programs import program

FLASK_WITH_RATE_LIMIT = f"""
from flask_limiter import Limiter
from flask_limiter.util import get_remote_address
from pymemcache.client.base import PooledClient
from pymemcache.client.retrying import RetryingClient
{FLASK}
@app.get("/limited")
@limiter.limit("5/hour")
def limited():
    return "ok"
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
app.get("/user", (request, response) => response.send(request.session.user ?? "anonymous"));
app.listen(Number(process.argv[2]), "127.0.0.1");
"""

PROGRAMS = {"Django": ("python", DJANGO), "Flask": ("python", FLASK_WITH_RATE_LIMIT), "Express": ("js", EXPRESS)}


def settings(framework: str, language: str, node: RunningNode) -> str:
    """Returns a framework's settings code from the documentation, pointed at this node's memcached port."""
    return documented_settings(framework, language, "localhost:11211", node.memcached_port)[0]


@contextmanager
def application(framework: str, node: RunningNode, folder: Path) -> Iterator[str]:
    """Runs a framework's application beside a node, and yields its URL. `folder` has the npm packages."""
    (port,) = free_ports(1)
    language, source = PROGRAMS[framework]
    code = source.format(settings=settings(framework, language, node))
    if language == "python":
        command = [sys.executable, "-c", code + SERVE, str(port)]
    else:
        path = folder / f"app-{port}.js"
        path.write_text(code)
        command = [program("node"), str(path), str(port)]
    with running(command, port, framework) as url:
        yield url
