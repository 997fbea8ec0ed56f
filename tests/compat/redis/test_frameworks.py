"""Applications in two pods, with the settings in `docs/redis-memcached.md` and no code for Gossipcar."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import requests

from tests.compat.applications import Pods, log_in, user
from tests.compat.memcached.test_django import run_django_tests
from tests.compat.redis.applications import application, settings
from tests.packaging.docs.test_recipes import Application
from tests.support.nodes import RunningNode, wait_until
from tests.support.programs import program, run

WITH_SESSIONS = ["Django", "Flask", "Express", "PHP"]


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder in which programs find the npm packages."""
    folder = tmp_path_factory.mktemp("npm")
    shutil.copy(Path(__file__).with_name("package.json"), folder)
    run(program("npm"), "install", "--silent", "--no-audit", "--no-fund", f"--prefix={folder}", seconds=300)
    return folder


@pytest.fixture(scope="module")
def pods() -> Iterator[Pods]:
    pods = Pods("--redis-port")
    yield pods
    pods.kill()


@pytest.mark.parametrize("framework", WITH_SESSIONS)
def test_users_stay_logged_in_while_sidecars_restart(pods: Pods, packages: Path, framework: str) -> None:
    with ExitStack() as stack:
        urls = [stack.enter_context(application(framework, node, packages)) for node in pods.nodes]
        for number in range(20):  # the next request reaches the other pod at once
            assert user(urls[1], log_in(urls[0], f"user-{number}")) == f"user-{number}"
        cookies = log_in(urls[0], "ann")
        for number in (0, 1):
            pods.restart_node(number)
            assert [user(url, cookies) for url in urls] == ["ann", "ann"]


def test_pods_share_cached_pages(pods: Pods, packages: Path) -> None:
    with ExitStack() as stack:
        urls = [stack.enter_context(application("Flask", node, packages)) for node in pods.nodes]
        assert len({requests.get(f"{url}/report", timeout=10).text for url in urls * 2}) == 1


LISTEN = """
import {{ io }} from "socket.io-client";
const socket = io("{url}");
socket.on("connect", () => console.log("connected"));
socket.on("news", (text) => console.log(text));
"""


def test_socket_io_reaches_clients_of_all_pods(pods: Pods, packages: Path) -> None:
    with ExitStack() as stack:
        urls = [stack.enter_context(application("Socket.IO", node, packages)) for node in pods.nodes]
        listeners = []
        for url in urls:
            command = [program("node"), "--input-type=module", "-e", LISTEN.format(url=url)]
            listener = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=packages)
            listeners.append(stack.enter_context(listener))
            stack.callback(listener.kill)
        assert [listener.stdout.readline() for listener in listeners] == ["connected\n"] * 2
        wait_until(lambda: [requests.get(f"{url}/count", timeout=10).text for url in urls] == ["2", "2"])
        requests.get(f"{urls[0]}/hello", timeout=10)
        assert [listener.stdout.readline() for listener in listeners] == ["hello\n"] * 2


CHANNELS = """
import asyncio
from importlib import import_module
{settings}

def layer():
    module, _, name = CHANNEL_LAYERS["default"]["BACKEND"].rpartition(".")
    return getattr(import_module(module), name)(**CHANNEL_LAYERS["default"]["CONFIG"])
"""


def test_channels_reach_consumers_of_all_pods(pods: Pods) -> None:
    here, there = ({}, {})
    for node, names in zip(pods.nodes, (here, there), strict=True):
        exec(CHANNELS.format(settings=settings("Django", "python", node)), names)

    async def talk() -> object:
        sender, receiver = here["layer"](), there["layer"]()
        channel = await receiver.new_channel()
        await receiver.group_add("room", channel)
        await sender.group_send("room", {"type": "chat", "text": "hello"})
        return await here["asyncio"].wait_for(receiver.receive(channel), 10)

    assert here["asyncio"].run(talk()) == {"type": "chat", "text": "hello"}


def test_rate_limits_in_express(pods: Pods, packages: Path) -> None:
    """The documented store for express-rate-limit enforces one limit across both pods."""
    ask = """
import express from "express";
const app = express();
app.use(limiter);
app.get("/", (request, response) => response.end());
app.listen(0, "127.0.0.1", function () { console.log(JSON.stringify(this.address().port)); });
"""
    start = 'import { rateLimit } from "express-rate-limit";\n'
    with ExitStack() as stack:
        urls = []
        for node in pods.nodes:
            running = Application("js", node, "Rate limits in Express", start + ask, packages)
            stack.enter_context(running)
            urls.append(f"http://127.0.0.1:{running.read()}")
        statuses = [requests.get(url, timeout=10).status_code for url in urls * 10]
        assert statuses[:5] == [200] * 5
        assert statuses[5:].count(200) <= 2, "some, while a busy pod doesn't know yet; five without a shared limit"


DJANGO_SETTINGS = """
from test_sqlite import *
CACHES = {{
    "default": {{
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": "redis://127.0.0.1:{port}",
    }}
}}
"""


def test_cache_and_session_tests_of_django_pass(node: RunningNode, tmp_path: Path) -> None:
    labels = ["cache.tests.RedisCacheTests", "sessions_tests.tests.CacheSessionTests"]
    assert run_django_tests(tmp_path, DJANGO_SETTINGS.format(port=node.redis_port), *labels) > 80
