"""Applications in two pods, with the settings in `docs/use/frameworks.md` and no code for Gossipcar."""

import asyncio
import re
import select
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import requests

from tests.compat.applications import (
    DJANGO,
    FLASK,
    SERVE,
    SMALL_MAP,
    Pods,
    assert_crash_goes_unnoticed,
    assert_idle_user_outlasts_a_cache,
    documented_settings,
    log_in,
    running,
    user,
)
from tests.compat.django_suite import run_django_tests
from tests.compat.redis.applications import application, settings
from tests.packaging.docs.markdown import DOCS
from tests.packaging.docs.recipes import Application
from tests.support.cluster import cluster
from tests.support.freezing import freeze
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import program
from tests.support.resp import connected

WITH_SESSIONS = ["Django", "Flask", "Express", "PHP"]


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


@pytest.mark.parametrize("framework", ["Django", "Flask", "Express"])
def test_requests_wait_for_a_killed_sidecar(pods: Pods, packages: Path, framework: str) -> None:
    with ExitStack() as stack:
        urls = [stack.enter_context(application(framework, node, packages)) for node in pods.nodes]
        assert_crash_goes_unnoticed(pods, urls)


@pytest.mark.parametrize("framework", ["Flask", "Express", "PHP"])
def test_page_view_renews_the_session_without_waiting_for_the_other_pod(packages: Path, framework: str) -> None:
    with cluster([["--redis-port=0"]] * 2) as (node, peer), application(framework, node, packages) as url:
        cookies = log_in(url, "ann")
        with connected(node.redis_port) as here, connected(peer.redis_port) as there:
            (key,) = [key for key in here.ask("KEYS", "*") if b"ann" in here.ask("GET", key)]
            expiry = here.ask("PEXPIRETIME", key)
            freeze(peer)
            wait_until(lambda: user(url, cookies) == "ann" and here.ask("PEXPIRETIME", key) > expiry)
            assert node.stats()["nUnackedWrites"] == "0"
            peer.process.send_signal(signal.SIGCONT)
            wait_until(lambda: there.ask("PEXPIRETIME", key) > expiry)


CACHE_PAGES = """
from django.core.cache import cache
urlpatterns.append(path("cached/<text>", lambda request, text: HttpResponse(cache.get_or_set("text", text))))
urlpatterns.append(path("clear", lambda request: HttpResponse(cache.clear())))
"""


def test_django_clears_sessions_with_the_cache_unless_the_cache_has_its_own_database(pods: Pods) -> None:
    basic, remedy = documented_settings("Django", "python", "localhost:6379", pods.nodes[0].redis_port)
    with ExitStack() as stack:
        urls = []
        for code, port in zip((basic, basic + remedy), free_ports(2), strict=True):
            command = [sys.executable, "-c", DJANGO.format(settings=code) + CACHE_PAGES + SERVE, str(port)]
            urls.append(stack.enter_context(running(command, port, "Django")))
        shared, separate = urls
        cookies = log_in(shared, "ann")

        pages = [requests.get(f"{separate}/{page}", timeout=10).text for page in ("cached/a", "clear", "cached/b")]
        assert pages == ["a", "True", "b"]
        assert user(separate, cookies) == "ann"

        assert requests.get(f"{shared}/clear", timeout=10).text == "True"
        assert user(shared, cookies) == "anonymous"


def small_node(prefixes: str = "") -> RunningNode:
    return RunningNode("--redis-port=0", SMALL_MAP, f"--cache-prefixes={prefixes}")


@pytest.mark.parametrize("framework", ["Express", "PHP"])
def test_session_is_spared_without_a_setting(packages: Path, framework: str) -> None:
    with small_node() as node, application(framework, node, packages) as url:
        assert_idle_user_outlasts_a_cache(url, node)


CRAWL = """
import contextlib, redis

def crawl():
    for number in range(80):
        with contextlib.suppress(redis.OutOfMemoryError):
            cache.set(f"page-{{number}}", "x" * 10_000, {timeout})
    return str([cache.get(key) is not None for key in ("page-10", "page-79")])
"""
CRAWLED = {
    "Django": DJANGO + CACHE_PAGES + 'urlpatterns.append(path("crawl", lambda request: HttpResponse(crawl())))',
    "Flask": FLASK + 'app.get("/crawl")(crawl)',
}
EVICTED, REFUSED = "[False, True]", "[True, False]"


@pytest.mark.parametrize(
    ("framework", "timeout", "prefixes", "pages"),
    [
        ("Django", 600, "", EVICTED),
        ("Django", None, "", REFUSED),
        ("Django", None, "db1:", EVICTED),
        ("Flask", 600, "", EVICTED),
        ("Flask", 0, "", REFUSED),
        ("Flask", 0, "flask_cache_", EVICTED),
    ],
)
def test_users_stay_logged_in_and_log_in_beside_a_full_cache(
    framework: str, timeout: int | None, prefixes: str, pages: str
) -> None:
    with small_node(prefixes) as node:
        (port,) = free_ports(1)
        blocks = documented_settings(framework, "python", "localhost:6379", node.redis_port)
        code = CRAWL.format(timeout=timeout) + CRAWLED[framework].format(settings="".join(blocks)) + SERVE
        with running([sys.executable, "-c", code, str(port)], port, framework) as url:
            cookies = log_in(url, "ann")
            assert requests.get(f"{url}/crawl", timeout=60).text == pages
            assert [user(url, cookies), user(url, log_in(url, "bob"))] == ["ann", "bob"]


def turn_over_laravel(node: RunningNode, cache_settings: str, *seconds: str) -> list[str]:
    """Returns what is left after Laravel has cached many pages, for `seconds` or forever, and after a flush."""
    script = Path(__file__).with_name("programs") / "laravel_full_cache.php"
    command = [program("php"), str(script), str(node.redis_port), cache_settings, *seconds]
    return subprocess.check_output(command, text=True, timeout=60).splitlines()


@pytest.mark.parametrize("prefix", ["laravel_cache_", ""], ids=["default prefix", "empty prefix of Laravel 11"])
def test_laravel_keeps_sessions_locks_and_rate_limits_without_a_setting(
    monkeypatch: pytest.MonkeyPatch, prefix: str
) -> None:
    monkeypatch.setenv("CACHE_PREFIX", prefix)
    with small_node() as node, connected(node.redis_port) as redis:
        after_eviction, _ = turn_over_laravel(node, "", "600")
        assert len(redis.ask("KEYS", "laravel_database_" + "[A-Za-z0-9]" * 40)) == (0 if prefix else 1)
    assert after_eviction == '{"pages":[false,true],"session":"ann","locked":true,"attempts":"1"}'


def test_laravel_keeps_them_under_cache_prefixes_through_eviction_and_a_flush() -> None:
    limiter, store = re.findall("`('(?:limiter|state)' => .*?)`", (DOCS / "use/sessions-and-cache.md").read_text())
    with small_node("db1:") as node:
        assert turn_over_laravel(node, f"{limiter}, 'stores' => [{store}]") == [
            '{"pages":[false,true],"session":"ann","locked":true,"attempts":"1"}',
            '{"pages":[false,false],"session":"ann","locked":true,"attempts":"1"}',
        ]


def test_php_lacks_the_session_only_while_the_sidecar_is_down(pods: Pods, packages: Path) -> None:
    with application("PHP", pods.nodes[0], packages) as url:
        cookies = log_in(url, "ann")
        (page,) = pods.during_crash(lambda: user(url, cookies))
        assert page.endswith("anonymous")
        assert user(url, cookies) == "ann"


def test_pods_share_cached_pages(pods: Pods, packages: Path) -> None:
    with ExitStack() as stack:
        urls = [stack.enter_context(application("Flask", node, packages)) for node in pods.nodes]
        (report,) = {requests.get(f"{url}/report", timeout=10).text for url in urls * 2}
        assert pods.during_crash(lambda: requests.get(f"{urls[0]}/report", timeout=10).text) == [report]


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

        pods.during_crash(lambda: requests.get(f"{urls[0]}/delayed", timeout=10))
        assert [listener.stdout.readline() for listener in listeners] == ["delayed\n"] * 2

        def event_arrives() -> bool:
            requests.get(f"{urls[1]}/again", timeout=10)
            readable, _, _ = select.select([listeners[0].stdout], [], [], 0.1)
            return bool(readable)

        wait_until(event_arrives, what="the new subscription")
        assert listeners[0].stdout.readline() == "again\n"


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
        exec(CHANNELS.format(settings=settings("Django Channels", "python", node)), names)

    async def talk() -> object:
        sender, receiver = here["layer"](), there["layer"]()
        channel = await receiver.new_channel()
        await receiver.group_add("room", channel)
        await sender.group_send("room", {"type": "chat", "text": "hello"})
        return await here["asyncio"].wait_for(receiver.receive(channel), 10)

    assert here["asyncio"].run(talk()) == {"type": "chat", "text": "hello"}


def test_channels_send_and_receive_after_a_killed_sidecar(pods: Pods) -> None:
    here, there = ({}, {})
    for node, names in zip(pods.nodes, (here, there), strict=True):
        exec(CHANNELS.format(settings=settings("Django Channels", "python", node)), names)

    async def talk() -> None:
        loop = asyncio.get_running_loop()
        crashing, other = here["layer"](), there["layer"]()
        crashing_channel, other_channel = await crashing.new_channel(), await other.new_channel()

        def send() -> None:
            asyncio.run_coroutine_threadsafe(crashing.send(other_channel, {"text": "delayed"}), loop).result(30)

        await asyncio.to_thread(pods.during_crash, send)
        assert await other.receive(other_channel) == {"text": "delayed"}
        received = asyncio.create_task(crashing.receive(crashing_channel))
        while not received.done():  # messages are lost until the consumer has subscribed again
            await other.send(crashing_channel, {"text": "again"})
            await asyncio.wait([received], timeout=0.1)
        assert received.result() == {"text": "again"}

    asyncio.run(asyncio.wait_for(talk(), 30))


def test_rate_limits_in_express(pods: Pods, packages: Path) -> None:
    """The documented store for express-rate-limit enforces one limit across both pods, for each limiter."""
    ask = """
import express from "express";
const app = express();
app.use(rateLimit({ limit: 100, windowMs: 60_000, store: new GossipcarStore("all") }));
app.get("/api", (request, response) => response.end());
app.use(limiter);
app.get("/", (request, response) => response.end());
app.listen(0, "127.0.0.1", function () { console.log(JSON.stringify(this.address().port)); });
"""
    with ExitStack() as stack:
        urls = []
        for node in pods.nodes:
            limited = Application("js", node, "Rate limits in Express", ask, packages)
            stack.enter_context(limited)
            urls.append(f"http://127.0.0.1:{limited.read()}")
        assert [requests.get(f"{urls[0]}/api", timeout=10).status_code for _ in range(5)] == [200] * 5
        assert [requests.get(url, timeout=10).status_code for url in (urls * 3)[:5]] == [200] * 5
        # A request that costs the whole limit is refused, so it counts nothing, and only tells what is left.
        probes = [f"{node.url}/limit?k=login/127.0.0.1&max=5&per=60&cost=5" for node in pods.nodes]
        wait_until(lambda: all("a=0;" in requests.post(url, timeout=10).headers["RateLimit"] for url in probes))
        assert [requests.get(url, timeout=10).status_code for url in urls] == [429, 429]
        assert pods.during_crash(lambda: requests.get(urls[0], timeout=10).status_code) == [500]
        wait_until(lambda: requests.get(urls[0], timeout=10).status_code == 429, what="the limit after the restart")


DJANGO_SETTINGS = """
from test_sqlite import *
CACHES = {{
    "default": {{
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": "redis://127.0.0.1:{port}",
    }}
}}
"""


@pytest.mark.release  # Django's suite sleeps for fixed times, so it depends on the machine's speed
def test_cache_and_session_tests_of_django_pass(node: RunningNode, tmp_path: Path) -> None:
    labels = ["cache.tests.RedisCacheTests", "sessions_tests.tests.CacheSessionTests"]
    assert run_django_tests(tmp_path, DJANGO_SETTINGS.format(port=node.redis_port), *labels) > 80
