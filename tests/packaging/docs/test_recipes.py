"""The recipes of the guide work in Python and in Node, and their effects reach another pod."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from gossip.client import Client
from tests.compat.applications import Pods
from tests.packaging.docs.markdown import GUIDE
from tests.support.cluster import cluster
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.programs import program

INTRODUCTION, *RECIPES = GUIDE.read_text().partition("\n## Recipes\n")[2].split("\n### ")

CALLS = {
    "python": """
import json, sys
for line in sys.stdin:
    name, *arguments = json.loads(line)
    print(json.dumps(globals()[name](*arguments)), flush=True)
""",
    "js": """
import { createInterface } from "node:readline";
for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...parameters] = JSON.parse(line);
  console.log(JSON.stringify((await eval(name)(...parameters)) ?? null));
}
""",
}
"""Calls the functions that the test names on standard input, and prints what they return."""


def code(section: str, language: str) -> str:
    """Returns the only example in this language."""
    (example,) = re.findall(rf"^```{language}\n(.*?)^```", section, re.DOTALL | re.MULTILINE)
    return str(example)


def recipe(title: str) -> str:
    (section,) = [section for section in RECIPES if section.startswith(f"{title}\n")]
    return section


class Application:
    """A program with the code of a recipe, which uses the node in its pod."""

    def __init__(self, language: str, node: RunningNode, title: str, rest: str = "", folder: Path = ROOT) -> None:
        """`rest` follows the recipe's code. By default, the test can call the functions of the recipe.

        The program runs in `folder`, where it finds its packages.
        """
        recipe_code = code(INTRODUCTION, language) + code(recipe(title), language)
        recipe_code = recipe_code.replace(" Client()", f" Client('{node.url}', timeout=10)")
        recipe_code = recipe_code.replace("http://localhost:80", node.url)
        assert node.url in recipe_code
        self._is_python = language == "python"
        command = [sys.executable, "-c"] if self._is_python else [program("node"), "--input-type=module", "-e"]
        self._process = subprocess.Popen(
            [*command, recipe_code + (rest or CALLS[language])],
            cwd=folder,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def read(self) -> object:
        """Returns the next value that the program prints."""
        assert self._process.stdout
        return json.loads(self._process.stdout.readline())

    def call(self, name: str, *arguments: str) -> object:
        """Calls a function by its name in Python."""
        assert self._process.stdin
        if not self._is_python:
            name = re.sub(r"_(.)", lambda match: match[1].upper(), name)
        print(json.dumps([name, *arguments]), file=self._process.stdin, flush=True)
        return self.read()

    def end_input(self) -> None:
        assert self._process.stdin
        self._process.stdin.close()

    def __enter__(self) -> "Application":
        return self

    def __exit__(self, *_: object) -> None:
        with self._process:  # closes its pipes
            self._process.kill()


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[RunningNode]]:
    with cluster([[], []]) as nodes:
        yield nodes


@pytest.fixture
def node(nodes: list[RunningNode]) -> RunningNode:
    """The node in the application's pod."""
    return nodes[0]


@pytest.fixture
def other_pod(nodes: list[RunningNode]) -> Iterator[Client]:
    with Client(nodes[1].url, timeout=10) as client:
        yield client
        client.delete(*client.keys(), wait="all")


@pytest.fixture(params=["python", "js"])
def language(request: pytest.FixtureRequest) -> str:
    return str(request.param)


def test_presence(language: str, node: RunningNode, other_pod: Client) -> None:
    connection = {
        "python": "import sys\nserve(sys.stdin, 'ann')",
        "js": """
            import { EventEmitter } from "node:events";
            const connection = new EventEmitter();
            connected(connection, "ann");
            for await (const message of process.stdin);
            connection.emit("close");
        """,
    }

    def expiry() -> int:
        return next((entry.expiry or 0 for _, entry in other_pod.entries("presence/ann/")), 0)

    with Application(language, node, "Presence") as application:
        assert application.call("online") == []
        with Application(language, node, "Presence", rest=connection[language]) as server:
            wait_until(lambda: application.call("online") == ["ann"])
            wait_until(expiry)
            first = expiry()
            wait_until(lambda: expiry() > first, what="a renewal")
            server.end_input()
            wait_until(lambda: application.call("online") == [], seconds=5)


def test_cache_invalidation(language: str, nodes: list[RunningNode]) -> None:
    access = {
        "python": "def fill(key): cache[key] = 1\ndef has(key): return key in cache\n",
        "js": "const fill = (key) => void cache.set(key, 1);\nconst has = (key) => cache.has(key);\n",
    }
    rest = access[language] + CALLS[language]
    reader, writer = (Application(language, node, "Cache invalidation", rest) for node in nodes)

    def change(key: str) -> None:
        reader.call("fill", key)
        reader.call("fill", "other")
        writer.call("changed", key)
        wait_until(lambda: not reader.call("has", key))

    with reader, writer:
        change("first")  # the application in Node may clear its whole cache until then
        change("price")
        change("price")
        assert reader.call("has", "other") is True


def test_live_updates(language: str, nodes: list[RunningNode]) -> None:
    browser = {
        "python": """
from queue import Queue
class Browser:
    def __init__(self): self.texts, self.written = [], Queue()
    def send(self, text): self.texts.append(text)
    def __iter__(self): return iter(self.written.get, None)
browser = Browser()
Thread(target=serve, args=(browser,), daemon=True).start()
def received(): return browser.texts
def write(text): browser.written.put(text)
""",
        "js": """
import { EventEmitter } from "node:events";
const browser = new EventEmitter();
const texts = [];
browser.send = (text) => texts.push(text);
connected(browser);
const received = () => texts;
const write = (text) => void browser.emit("message", Buffer.from(text));
""",
    }
    first, second = (Application(language, node, "Live updates", browser[language] + CALLS[language]) for node in nodes)
    with first, second:
        for writer, reader in ((first, second), (second, first)):  # which may not be subscribed yet
            wait_until(
                lambda pair=(writer, reader): pair[0].call("write", "begin") or "begin" in pair[1].call("received")
            )
        first.call("write", "hello\nworld")
        for reader in (first, second):
            wait_until(lambda reader=reader: "hello\nworld" in reader.call("received"))
            assert reader.call("received").count("hello\nworld") == 1


def test_rate_limits(language: str, node: RunningNode, other_pod: Client) -> None:
    with Application(language, node, "Rate limits") as application:
        user = f"ann/{language}"
        assert [application.call("may_log_in", user) for _ in range(6)] == [True] * 5 + [False]
        assert application.call("may_log_in", "bob") is True
        wait_until(lambda: not other_pod.limit(f"login/{user}", max=5, per=60, cost=0))


def test_recipes_go_on_after_a_killed_sidecar(language: str) -> None:
    """Presence, cache invalidation and live updates run in the background, so they must resume by themselves."""
    rests = {
        "python": {
            "Presence": "from queue import Queue\nThread(target=serve, args=(iter(Queue().get, 0), 'ann')).start()",
            "Cache invalidation": "cache['price'] = 1\ndef seen(): return 'price' not in cache\n"
            "def fill(): cache['price'] = 1",
            "Live updates": "texts = []\nclass Browser: send = texts.append\nconnections.add(Browser())\n"
            "def seen(): return bool(texts)",
        },
        "js": {
            "Presence": "connected({ on() {} }, 'ann');",
            "Cache invalidation": "const fill = () => void cache.set('price', 1), seen = () => !cache.has('price');",
            "Live updates": "let text; connected({ on() {}, send: (got) => (text = got) }); const seen = () => !!text;",
        },
    }[language]
    with ExitStack() as stack:
        pods = Pods("--redis-port")
        stack.callback(pods.kill)
        other_pod = stack.enter_context(Client(pods.nodes[1].url, timeout=10))
        presence, cache, updates = (
            stack.enter_context(Application(language, pods.nodes[0], title, rest + CALLS[language]))
            for title, rest in rests.items()
        )
        wait_until(lambda: presence.call("online") == ["ann"])
        cache.call("changed", "price")
        wait_until(lambda: cache.call("seen"))
        assert updates.call("seen") is False
        cache.call("fill")

        pods.during_crash(lambda: other_pod.put("changed/price", "while the sidecar is down"))

        other_pod.delete_prefix("presence/")
        wait_until(lambda: presence.call("online") == ["ann"], what="a renewal")
        wait_until(lambda: cache.call("seen"), what="the missed invalidation")
        wait_until(lambda: other_pod.publish("chat", "hello") or updates.call("seen"), what="a message")


def test_every_recipe_is_tested() -> None:
    titles = [section.partition("\n")[0] for section in RECIPES]
    elsewhere = ["Feature flags", "Rate limits in Express"]  # in tests/compat/openapi and tests/compat/redis
    here = ["Presence", "Cache invalidation", "Live updates", "Rate limits"]
    assert sorted(titles) == sorted(elsewhere + here)
