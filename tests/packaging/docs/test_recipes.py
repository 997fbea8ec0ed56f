"""The recipes of the guide work as printed, in Python and in Node, also when visitors leave and the sidecar restarts.

The WebSocket's port and the timeouts are replaced. Tests of silent connections make further `edits`.
"""

import json
import re
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from websockets.sync.client import ClientConnection

from gossip.client import Client
from tests.compat.applications import Pods
from tests.packaging.docs.recipes import CALLS, RECIPES, Application, recipe, wait_for_delivery
from tests.packaging.docs.shared_configuration import CONFIG_ACCESS
from tests.support.cluster import cluster
from tests.support.gate import Gate
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.watcher import Watcher

PRESENCE_SERVER = {
    "python": """
import threading, websockets.sync.server
server = websockets.sync.server.serve(lambda connection: serve(connection, "ann"), port=8765)
threading.Thread(target=server.serve_forever, daemon=True).start()
""",
    "js": """
import { WebSocketServer } from "ws";
new WebSocketServer({ port: 8765 }).on("connection", (connection) => connected(connection, "ann"));
""",
}
"""A WebSocket server around the recipe "Presence", at which every visitor is `ann`."""

CACHE_ACCESS = {
    "python": "def fill(key): cache[key] = 1\ndef has(key): return key in cache\n",
    "js": "const fill = (key) => void cache.set(key, 1);\nconst has = (key) => cache.has(key);\n",
}

FAST_PINGS = {"25_000": "2000", "port=8765": "port=8765, ping_interval=1, ping_timeout=3, close_timeout=0.1"}

USER_IS_PATH = {
    'serve(connection, "ann")': 'serve(connection, connection.request.path[1:] or "ann")',
    '(connection) => connected(connection, "ann")': '(ws, { url }) => connected(ws, url.slice(1) || "ann")',
}

COUNT_BROWSERS = {
    "serve(connected,": "serve(counted,",
    "asyncio.run(main())": """
import threading
served = set()  # unlike `server.connections`, also those that are stuck while they close
async def counted(connection):
    served.add(connection)
    await connected(connection)
    served.remove(connection)
threading.Thread(target=asyncio.run, args=(main(),), daemon=True).start()
def browsers(): return len(served)
""",
    "async function deliver": "const browsers = () => server.clients.size;\nasync function deliver",
}
"""Adds the function `browsers` to the recipe "Live updates"."""

MALFORMED_FRAME = b"\xff\x80\x00\x00\x00\x00"
"""A WebSocket frame with reserved bits and an unknown opcode."""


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


@pytest.fixture
def folder(language: str, request: pytest.FixtureRequest) -> Path:
    """The folder in which a program in this language finds its packages."""
    return request.getfixturevalue("packages") if language == "js" else ROOT


def vanish(browser: ClientConnection) -> None:
    """Ends a connection without the closing handshake."""
    browser.socket.shutdown(socket.SHUT_RDWR)


def send_malformed_frame(browser: ClientConnection) -> None:
    browser.socket.sendall(MALFORMED_FRAME)


WAYS_TO_LEAVE = (ClientConnection.close, vanish, send_malformed_frame)


def test_presence(language: str, folder: Path, node: RunningNode, other_pod: Client) -> None:
    with Application(language, node, "Presence", PRESENCE_SERVER[language] + CALLS[language], folder) as application:
        assert application.call("online") == []
        for leave in WAYS_TO_LEAVE:
            browser = application.visit()
            browser.send(b"\xff")
            wait_until(lambda: application.call("online") == ["ann"] and any(other_pod.keys("presence/ann/")))
            leave(browser)
            wait_until(lambda: application.call("online") == [], seconds=8, what="a delete before the TTL ends")


def test_silent_browser_goes_offline_and_quiet_user_stays(language, folder, node, other_pod) -> None:
    rest, edits = PRESENCE_SERVER[language] + CALLS[language], FAST_PINGS | USER_IS_PATH
    with Gate() as gate, Application(language, node, "Presence", rest, folder, edits) as application:
        ann = application.visit()
        application.visit_through(gate)
        wait_until(lambda: application.call("online") == ["ann", "gated"])
        with gate.closed():
            wait_until(lambda: application.call("online") == ["ann"], what="only the quiet user")
        assert ann.ping().wait(20)


@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="needs Linux")
def test_silent_browser_goes_offline_during_a_send(node, other_pod) -> None:
    (advice,) = re.findall(r"`(connection\.socket\.setsockopt.*?)`", recipe("Presence"))
    edits = USER_IS_PATH | {
        "    with client.keep": f"    import socket; {advice}\n    with client.keep",
        "...  # your application": "while True: connection.send(bytes(50_000)); time.sleep(0.01)",
        "import os": "import os, time",
        "40_000": "2000",
    }
    rest = PRESENCE_SERVER["python"] + CALLS["python"]
    with Gate() as gate, Application("python", node, "Presence", rest, edits=edits) as application:
        application.visit()
        browser = application.visit_through(gate)
        browser.send("begin")
        browser.recv(timeout=20)
        with gate.closed():
            wait_until(lambda: application.call("online") == ["ann"], what="only the quiet user")


def test_cache_invalidation(language: str, nodes: list[RunningNode]) -> None:
    rest = CACHE_ACCESS[language] + CALLS[language]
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


def test_live_updates(language: str, folder: Path, nodes: list[RunningNode], other_pod: Client) -> None:
    first, second = (Application(language, node, "Live updates", folder=folder) for node in nodes)
    with first, second:
        ann, bob = first.visit(), second.visit()
        wait_for_delivery(bob, ann, "begin")
        wait_for_delivery(ann, bob, "begin")
        for leave in WAYS_TO_LEAVE * 2:
            visitor = first.visit()
            visitor.send(b"\xff")
            visitor.send("bye")
            leave(visitor)
        other_pod.publish("chat", b"\xff")

        texts = [f"line\r\n{number} ü" for number in range(20)]
        for text in texts:
            ann.send(text)
        for browser in (ann, bob):
            received = []
            while len(received) < len(texts):
                if (text := browser.recv(timeout=20)) not in ("begin", "bye", "\ufffd"):
                    received.append(text)
            assert received == texts


def test_live_updates_drop_a_silent_browser_with_a_full_buffer(language, folder, node, other_pod) -> None:
    edits = FAST_PINGS | COUNT_BROWSERS
    with Gate() as gate, Application(language, node, "Live updates", folder=folder, edits=edits) as application:
        ann = application.visit()
        wait_for_delivery(ann, ann, "begin")
        application.visit_through(gate)
        wait_until(lambda: application.call("browsers") == 2)
        with gate.closed():
            for _ in range(20):  # more than the kernel's buffers hold
                ann.send("x" * 500_000)
                while ann.recv(timeout=20) == "begin":
                    pass
            wait_until(lambda: application.call("browsers") == 1, what="the end of the silent connection")
        wait_for_delivery(ann, ann, "end")


def test_live_updates_replace_a_silent_subscription(packages, node) -> None:
    with Gate() as gate:
        gate.max_bytes = 1000
        proxy = SimpleNamespace(url=f"http://127.0.0.1:{gate.proxy(urlsplit(node.url).port)}")
        with Application("js", proxy, "Live updates", folder=packages, edits={"40_000": "1000"}) as application:
            ann = application.visit()
            wait_for_delivery(ann, ann, "before")
            with Client(node.url, timeout=10) as own_pod:
                own_pod.publish("chat", "x" * 5000)  # stalls the stream
            wait_for_delivery(ann, ann, "after")


def test_rate_limits(node: RunningNode, other_pod: Client) -> None:
    with Application("js", node, "Rate limits") as application:
        user = "ann/lee"
        assert [application.call("may_log_in", user) for _ in range(6)] == [True] * 5 + [False]
        assert application.call("may_log_in", "bob") is True
        wait_until(lambda: not other_pod.limit(f"login/{user}", max=5, per=60, cost=0))


TOKEN_ENDPOINT = """
PATIENCE = 2

def request_token():
    expires_at = time.time() + 4
    time.sleep(0.3)
    return {"access_token": expires_at, "expires_in": 4}

def use_tokens(count):
    "Returns the tokens, each of which is its expiry, with the time at which it was last returned."
    tokens = {}
    while len(tokens) < int(count):
        token = access_token()
        tokens[token] = time.time()
        time.sleep(0.02)
    return [*tokens.items()]
"""


def test_pods_share_access_tokens_and_get_no_expired_one(nodes: list[RunningNode], other_pod: Client) -> None:
    rest = TOKEN_ENDPOINT + CALLS["python"]
    first, second = (Application("python", node, "Share an access token", rest) for node in nodes)
    with first, second, ThreadPoolExecutor(2) as threads:
        uses = [use for pod in threads.map(lambda pod: pod.call("use_tokens", "3"), (first, second)) for use in pod]
    assert [(expiry, returned_at) for expiry, returned_at in uses if returned_at >= expiry] == []
    assert len(dict(uses)) < len(uses) == 6, "the pods share tokens"


def test_recipes_go_on_after_a_killed_sidecar(language: str, folder: Path) -> None:
    rests = {
        "Presence": PRESENCE_SERVER[language],
        "Cache invalidation": CACHE_ACCESS[language],
        "Live updates": "",
    }
    with ExitStack() as stack:
        pods = Pods("--redis-port")
        stack.callback(pods.kill)
        other_pod = stack.enter_context(Client(pods.nodes[1].url, timeout=10))
        presence, cache, updates = (
            stack.enter_context(Application(language, pods.nodes[0], title, rest + CALLS[language], folder))
            for title, rest in rests.items()
        )
        limits = stack.enter_context(Application("js", pods.nodes[0], "Rate limits"))
        presence.visit()
        wait_until(lambda: presence.call("online") == ["ann"])
        cache.call("fill", "first")
        cache.call("changed", "first")
        wait_until(lambda: cache.call("has", "first") is False)
        cache.call("fill", "price")
        browser = updates.visit()
        wait_for_delivery(browser, browser, "before")
        assert [limits.call("may_log_in", "ann") for _ in range(5)] == [True] * 5
        wait_until(lambda: not other_pod.limit("login/ann", max=5, per=60, cost=0))

        pods.during_crash(
            lambda: other_pod.put("changed/price", "while the sidecar is down"),
            lambda: browser.send("while the sidecar is down"),
            lambda: limits.call("may_log_in", "bob"),
        )

        other_pod.delete_prefix("presence/")
        wait_until(lambda: presence.call("online") == ["ann"], what="a renewal")
        wait_until(lambda: cache.call("has", "price") is False, what="the missed invalidation")
        wait_for_delivery(browser, browser, "after")
        assert limits.call("may_log_in", "carol") is True
        # The window slides, so one more attempt may be allowed by now.
        assert False in [limits.call("may_log_in", "ann") for _ in range(4)]
        pods.nodes[0].kill()
        assert limits.call("may_log_in", "carol") == "raised"


def test_every_recipe_is_tested() -> None:
    titles = [section.partition("\n")[0] for section in RECIPES]
    elsewhere = ["Feature flags", "Rate limits in Express"]  # in tests/compat/openapi and tests/compat/redis
    elsewhere += ["Run a job in one pod"]  # in test_ordinary_day.py
    elsewhere += ["Keep a file up to date"]  # in test_file_recipe.py
    here = ["Shared configuration", "Presence", "Cache invalidation", "Live updates", "Rate limits"]
    here += ["Share an access token"]
    assert sorted(titles) == sorted(elsewhere + here)


def test_shared_configuration_is_right_wherever_its_stream_breaks(packages, node) -> None:
    breaks = [(0, ""), (1, "a"), (2, "b"), (4, "c"), (4, "d"), (1, "")]
    """For each connection, the number of events after which it breaks, and the key that is then deleted."""
    sent = []

    class BreakingProxy(BaseHTTPRequestHandler):
        def do_GET(self):
            count, deleted = breaks.pop(0) if breaks else (0, "")
            if not count:
                self.send_error(503)
                return
            with Watcher(node.url, self.path.removeprefix("/watch"), self.headers["Last-Event-ID"]) as watcher:
                events = [watcher.next() for _ in range(count)]
            sent.append(" ".join(event.name for event in events))
            own_pod.delete(f"config/{deleted}")
            self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Type: text/event-stream\r\n\r\nretry: 1\n\n")
            for id, name, data in events:
                self.wfile.write(f"id: {id}\nevent: {name}\ndata: {json.dumps(data)}\n\n".encode())

    with ExitStack() as stack:
        own_pod = stack.enter_context(Client(node.url, 10))
        own_pod.put_many({f"config/{name}": "v" for name in "abcde"})
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), BreakingProxy))
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        stack.callback(server.shutdown)
        proxy = SimpleNamespace(url=f"http://127.0.0.1:{server.server_port}")
        application = stack.enter_context(Application("js", proxy, "Shared configuration", CONFIG_ACCESS, packages))
        wait_until(lambda: application.call("all") == {"config/e": "v"})
    assert sent == ["reset", "reset put", "reset put put put", "reset put put synced", "delete"]
