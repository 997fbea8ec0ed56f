"""The programs of `docs/use/recipes.md` and `docs/use/flags.md`, and an application that runs one of them."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path

from websockets.sync.client import ClientConnection, connect

from tests.packaging.docs.markdown import text_of
from tests.support.gate import Gate
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import program

INTRODUCTION, *RECIPES = text_of("use/recipes").split("\n## ")
RECIPES += [section for section in text_of("use/flags").split("\n## ")[1:] if not section.startswith("Flags from git")]
CALLS = {
    "python": """
import json, sys
for line in sys.stdin:
    name, *arguments = json.loads(line)
    try:
        print(json.dumps(globals()[name](*arguments)), flush=True)
    except Exception:
        print('"raised"', flush=True)
""",
    "js": """
import { createInterface } from "node:readline";
for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...parameters] = JSON.parse(line);
  const call = async () => eval(name)(...parameters);
  console.log(JSON.stringify((await call().catch(() => "raised")) ?? null));
}
""",
}
"""Calls the functions that the test names on standard input. Prints what they return, or "raised" for an error."""


def code(section: str, language: str) -> str:
    """Returns the only example in this language."""
    (example,) = re.findall(rf"^```{language}\n(.*?)^```", section, re.DOTALL | re.MULTILINE)
    return str(example)


def recipe(title: str) -> str:
    (section,) = [section for section in RECIPES if section.startswith(f"{title}\n")]
    return section


def for_test(source: str, port: int) -> str:
    """Returns the code of a recipe with longer timeouts, and with its WebSocket server at `port`."""
    source = re.sub(r"(?<= )((?:Async)?Client)\(\)", r"\1(timeout=10)", source)
    source = source.replace("timeout(1000)", "timeout(10_000)").replace("timeout=1)", "timeout=10)")
    source = source.replace("port=8765", f"host='127.0.0.1', port={port}")
    return source.replace("port: 8765", f"host: '127.0.0.1', port: {port}")


def wait_for_delivery(sender: ClientConnection, receiver: ClientConnection, text: str) -> None:
    """Repeats a message until it arrives, because the receiver's pod may not be subscribed yet."""

    def has_arrived() -> bool:
        sender.send(text)
        with suppress(TimeoutError):
            while receiver.recv(timeout=0.1) != text:
                pass
            return True
        return False

    wait_until(has_arrived, what=f"the message {text!r}")


class Application:
    """A program with the code of a recipe, which uses the node in its pod."""

    def __init__(
        self,
        language: str,
        node: RunningNode,
        title: str,
        rest: str = "",
        folder: Path = ROOT,
        edits: Mapping[str, str] = {},
    ) -> None:
        """`rest` follows the recipe's code. By default, the test can call the functions of the recipe.

        The program runs in `folder`, where it finds its packages. `edits` replaces texts in its code, such as times.
        """
        (self._port,) = free_ports(1)
        source = code(INTRODUCTION, language) + code(recipe(title), language) + (rest or CALLS[language])
        for old, new in edits.items():
            source = source.replace(old, new)
        source = for_test(source, self._port)
        self._browsers = ExitStack()
        self._is_python = language == "python"
        command = [sys.executable, "-uc"] if self._is_python else [program("node"), "--input-type=module", "-e"]
        self._process = subprocess.Popen(
            [*command, source],
            cwd=folder,
            env={**os.environ, "GOSSIPCAR_URL": node.url},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def read_line(self) -> str:
        assert self._process.stdout
        return self._process.stdout.readline()

    def read(self) -> object:
        """Returns the next value that the program prints."""
        return json.loads(self.read_line())

    def call(self, name: str, *arguments: str) -> object:
        """Calls a function by its name in Python."""
        assert self._process.stdin
        if not self._is_python:
            name = re.sub(r"_(.)", lambda match: match[1].upper(), name)
        print(json.dumps([name, *arguments]), file=self._process.stdin, flush=True)
        return self.read()

    def visit(self) -> ClientConnection:
        """Returns a browser's connection to the program's WebSocket server, as soon as that server listens."""
        browsers = []

        def is_connected() -> bool:
            with suppress(ConnectionRefusedError):
                browsers.append(self._browsers.enter_context(connect(f"ws://127.0.0.1:{self._port}", proxy=None)))
            return bool(browsers)

        wait_until(is_connected, what="the WebSocket server")
        return browsers[0]

    def visit_through(self, gate: Gate) -> ClientConnection:
        """Returns the connection of a browser behind a gate. The WebSocket server must be listening."""
        url = f"ws://127.0.0.1:{gate.proxy(self._port)}/gated"
        return self._browsers.enter_context(
            connect(url, proxy=None, compression=None, ping_interval=None, max_queue=None)
        )

    def __enter__(self) -> Application:
        return self

    def __exit__(self, *_: object) -> None:
        with self._process:  # closes its pipes
            self._process.kill()
        self._browsers.close()
