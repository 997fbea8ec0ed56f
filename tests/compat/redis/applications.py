"""Runs small web applications with the Redis settings of `docs/use/frameworks.md`, each beside a node."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.compat.applications import DJANGO, FLASK, SERVE, documented_settings, running
from tests.support.nodes import RunningNode
from tests.support.ports import free_ports
from tests.support.programs import program

EXPRESS = """
import express from "express";
import session from "express-session";
{settings}
app.get("/login/:name", (request, response) => {{
  request.session.user = request.params.name;
  response.send(request.params.name);
}});
app.get("/user", (request, response) => response.send(request.session.user ?? "anonymous"));
app.listen(Number(process.argv[2]), "127.0.0.1");
"""

SOCKET_IO = """
import {{ createServer }} from "node:http";
import {{ Server }} from "socket.io";
const server = createServer(async (request, response) => {{
  if (request.url === "/user") return response.end("anonymous");
  if (request.url === "/count") return response.end(String((await io.fetchSockets()).length));
  io.emit("news", request.url.slice(1));
  response.end();
}});
const io = new Server(server);
{settings}
server.listen(Number(process.argv[2]), "127.0.0.1");
"""

PHP = """<?php
session_start();
[$_, $page, $name] = explode("/", $_SERVER["REQUEST_URI"] . "/");
if ($page == "login") $_SESSION["user"] = $name;
echo $_SESSION["user"] ?? "anonymous";
"""

PROGRAMS = {
    "Django": ("python", DJANGO + SERVE),
    "Flask": ("python", FLASK + SERVE),
    "Express": ("js", EXPRESS),
    "Socket.IO": ("js", SOCKET_IO),
    "PHP": ("ini", PHP),
}


def settings(framework: str, language: str, node: RunningNode) -> str:
    """Returns a framework's settings code from the documentation, pointed at this node's Redis port."""
    return documented_settings(framework, language, "localhost:6379", node.redis_port)[0]


@contextmanager
def application(framework: str, node: RunningNode, folder: Path) -> Iterator[str]:
    """Runs a framework's application beside a node, and yields its URL. `folder` has the npm packages."""
    (port,) = free_ports(1)
    language, code = PROGRAMS[framework]
    found = settings(framework, language, node)
    path = folder / f"app-{port}.{'mjs' if language == 'js' else 'php'}"
    if language == "python":
        command = [sys.executable, "-c", code.format(settings=found), str(port)]
    elif language == "js":
        path.write_text(code.format(settings=found.replace("app.use", "const app = express();\napp.use")))
        command = [program("node"), str(path), str(port)]
    else:
        path.write_text(code)
        options = [f"-d{line.replace(' ', '')}" for line in found.splitlines()]
        command = [program("php"), *options, "-S", f"127.0.0.1:{port}", str(path)]
    with running(command, port, framework) as url:
        yield url
