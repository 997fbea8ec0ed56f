"""Spring Boot and go-redis keep sessions and a cache with the manual's settings: as on Redis, and through faults."""

import json
import time
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.compat.applications import OUTAGE_SECONDS
from tests.compat.services.builds import build_go, build_java
from tests.compat.services.shops import (
    Browser,
    Command,
    Services,
    Users,
    assert_pages_are_shared_and_evicted,
    get,
    spring,
)
from tests.support.cluster import are_in_sync, syncs_succeed
from tests.support.deployment import Deployment
from tests.support.nodes import wait_until
from tests.support.programs import redis_server

pytestmark = [pytest.mark.cpu, pytest.mark.early]

ACTUATOR = (
    "--management.endpoints.web.exposure.include=health,metrics",
    "--management.endpoint.health.show-components=always",
    "--spring.cache.cache-names=pages",
    "--spring.cache.redis.enable-statistics=true",
)
SPRING = {
    "boot-4": ("boot-4", ()),
    "boot-3": ("boot-3", ()),
    "jedis": ("boot-4,jedis", ("--spring.data.redis.client-type=jedis",)),
}
"""The Maven profiles and the options of each Spring shop."""

SHOPS = ["boot-4", "go", *(pytest.param(name, marks=pytest.mark.release) for name in ("boot-3", "jedis"))]


@pytest.fixture(scope="module", params=SHOPS)
def kind(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def command(kind: str, tmp_path_factory: pytest.TempPathFactory) -> Command:
    folder = tmp_path_factory.mktemp(kind)
    if kind == "go":
        (binary,) = build_go(folder, "shop")
        return lambda redis_port, port: [binary, f"127.0.0.1:{redis_port}", f"127.0.0.1:{port}"]
    profiles, options = SPRING[kind]
    java = build_java(folder, "shop", f"--activate-profiles={profiles}")
    return spring(java, "shop.Shop", *ACTUATOR, *options, is_boot_3=kind == "boot-3")


@pytest.fixture(scope="module")
def deployment(kind: str) -> Iterator[Deployment]:
    """Three nodes with room for a hundred pages, anew for each `kind`."""
    with Deployment("--max-store-bytes=1Mi", in_sync=syncs_succeed) as deployment:
        yield deployment
        assert [node.log for node in deployment.nodes if "Traceback" in node.log] == []


@pytest.fixture(scope="module")
def shops(command: Command, deployment: Deployment) -> Iterator[Services]:
    with Services(command, [node.redis_port for node in deployment.nodes]) as shops:
        yield shops


@pytest.fixture(scope="module")
def shops_on_redis(command: Command) -> Iterator[Services]:
    with redis_server() as port, Services(command, [port] * 2) as shops:
        yield shops


@pytest.fixture(params=["nodes", "redis"])
def urls(request: pytest.FixtureRequest, shops: Services, shops_on_redis: Services) -> list[str]:
    """Three pods' URLs. On Redis, two services are enough."""
    return shops.urls if request.param == "nodes" else (shops_on_redis.urls * 2)[:3]


def test_session_follows_its_user_from_pod_to_pod(urls: list[str]) -> None:
    a, b, c = urls
    for _ in range(10):
        browser, thief = Browser(), Browser()
        visits = f"{a}/login/guest", f"{b}/cart/tea", f"{c}/cart/milk"
        assert [*map(browser.get, visits)] == ["guest", "tea", "tea,milk"]

        thief.cookies = dict(browser.cookies)
        assert browser.get(f"{b}/login/ann") == "ann"
        assert [thief.get(f"{url}/user") for url in urls] == ["anonymous"] * 3, "the ID from before the log-in"
        assert [browser.get(f"{c}/user"), browser.get(f"{a}/cart/jam")] == ["ann", "tea,milk,jam"]

        thief.cookies = dict(browser.cookies)
        assert browser.get(f"{c}/logout") == "anonymous"
        assert [thief.get(f"{url}/user") for url in urls] == ["anonymous"] * 3


def test_pods_share_cached_pages_until_one_evicts_them(urls: list[str], kind: str) -> None:
    assert_pages_are_shared_and_evicted(urls)
    if kind in SPRING:
        assert_actuator_reports_health_and_cache_hits(urls[0])


def assert_actuator_reports_health_and_cache_hits(url: str) -> None:
    def hits() -> float:
        return json.loads(get(f"{url}/actuator/metrics/cache.gets?tag=result:hit"))["measurements"][0]["value"]

    health = json.loads(get(f"{url}/actuator/health"))
    assert (health["status"], health["components"]["redis"]["status"]) == ("UP", "UP")
    get(f"{url}/page/counted")
    before = hits()
    get(f"{url}/page/counted")
    assert hits() == before + 1


def test_cache_that_fills_the_map_logs_nobody_out(shops: Services, deployment: Deployment) -> None:
    idle = Browser()
    idle.get(f"{shops.urls[0]}/login/ann")
    with Users(shops) as users:
        pages = [get(f"{shops.urls[number % 3]}/page/{number}") for number in range(400)]
        users.await_rounds()
    assert (users.failures, users.wrong_answers) == ([], [])
    assert [idle.get(f"{url}/user") for url in shops.urls] == ["ann"] * 3
    assert get(f"{shops.urls[0]}/page/399") == pages[399]
    assert get(f"{shops.urls[0]}/page/0") != pages[0]
    assert [node.stats().get("refusedCommands", "") for node in deployment.nodes] == [""] * 3


def test_requests_wait_for_a_killed_sidecar(shops: Services, deployment: Deployment, kind: str) -> None:
    with Users(shops) as users:
        with ExitStack() as outage:
            with shops.unready(0):  # Lettuce fails a command whose connection is reset
                outage.enter_context(deployment.killed(0))
            time.sleep(OUTAGE_SECONDS)
        users.await_rounds()
    assert users.wrong_answers == []
    assert bool(users.failures) == (kind == "jedis"), users.failures
    wait_until(lambda: are_in_sync(deployment.nodes), 90, "equal maps")


def test_other_pods_serve_beside_a_hung_one(shops: Services, deployment: Deployment) -> None:
    with Users(shops) as users:
        with shops.unready(2), deployment.hung(2):
            users.await_rounds()
        users.await_rounds()
    assert (users.failures, users.wrong_answers) == ([], [])
    wait_until(lambda: are_in_sync(deployment.nodes), 90, "equal maps")


def test_rollout_fails_no_request(shops: Services, deployment: Deployment) -> None:
    with Users(shops) as users:
        for number in range(3):
            with deployment.replaced(number) as node:
                shops.replace(number, node.redis_port)
        users.await_rounds()
    assert (users.failures, users.wrong_answers) == ([], [])
