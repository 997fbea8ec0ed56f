"""Locks, rate limits and caches of stock libraries, in races between three pods with default settings.

Redis passes these tests too (`REDIS_TEST_TARGET=redis`).
"""

import asyncio
import shutil
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import django.conf
import pytest
import redis
import requests
from cashews import Cache
from cashews.exceptions import CircuitBreakerOpen, RateLimitError
from django_redis.cache import RedisCache
from flask import Flask
from flask_limiter import Limiter
from redis.exceptions import LockNotOwnedError

from tests.compat.applications import listening
from tests.compat.redis.comparison import empty
from tests.support.ports import free_ports
from tests.support.programs import program
from tests.support.resp import Servers

PROGRAMS = Path(__file__).with_name("programs")
ROUNDS = 20
"""Number of races in a test. Without coordination between the pods, nearly each race has several winners."""


def race(pods: Sequence, act: Callable, rounds: int = ROUNDS) -> list[list]:
    """Calls `act(pod, round)` in all pods at the same moment, round after round. Returns the results of each round."""
    start = threading.Barrier(len(pods))

    def run(pod: object, number: int) -> object:
        start.wait(60)
        return act(pod, number)

    with ThreadPoolExecutor(len(pods)) as threads:
        return [[*threads.map(run, pods, [number] * len(pods))] for number in range(rounds)]


def tally(rounds: list[list]) -> dict:
    """Returns how often each result occurs in these rounds."""
    return dict(Counter(result for results in rounds for result in results))


def winners(rounds: list[list[bool]]) -> list[int]:
    """Asserts that exactly one pod has won each round, and returns the index of each round's winner."""
    assert [sorted(results) for results in rounds] == [[False, False, True]] * len(rounds)
    return [results.index(True) for results in rounds]


@pytest.fixture(autouse=True)
def _empty_databases(servers: Servers) -> None:
    empty(servers)


@contextmanager
def applications(servers: Servers, command: Callable[[int], list[str]]) -> Iterator[list[str]]:
    """Runs a web application in each pod, and yields the URLs. `command` returns the command line for an HTTP port."""
    with ExitStack() as stack:
        yield [
            stack.enter_context(listening(command(port), port, PORT=str(port), REDIS_PORT=str(redis_port)))
            for port, redis_port in zip(free_ports(3), servers.ports, strict=True)
        ]


# redis-py


@pytest.fixture
def clients(servers: Servers) -> Iterator[list[redis.Redis]]:
    with ExitStack() as stack:
        yield [stack.enter_context(redis.Redis("127.0.0.1", port)) for port in servers.ports]


def test_redis_py_lock_has_one_holder(clients: list[redis.Redis]) -> None:
    winners(race(clients, lambda client, number: client.lock(f"job-{number}", timeout=600).acquire(blocking=False)))


def test_redis_py_lock_protects_a_read_and_a_write(clients: list[redis.Redis]) -> None:
    def deposit(client: redis.Redis, _: int) -> None:
        with client.lock("account", timeout=600, sleep=0.005, blocking_timeout=60):
            client.set("balance", int(client.get("balance") or 0) + 1)

    race(clients, deposit)
    assert [client.get("balance") for client in clients] == [b"60"] * 3


def test_redis_py_lock_is_extended_and_released_only_by_its_holder(clients: list[redis.Redis]) -> None:
    holder, other = (client.lock("job", timeout=1000, blocking=False) for client in clients[:2])
    assert (holder.acquire(), other.acquire(), holder.extend(1000)) == (True, False, True)
    assert [round(client.ttl("job"), -3) for client in clients] == [2000] * 3
    clients[2].delete("job")  # as if it had expired
    assert other.acquire()
    with pytest.raises(LockNotOwnedError):
        holder.release()
    assert other.owned()
    other.release()
    assert [client.exists("job") for client in clients] == [0] * 3


# Flask-Limiter


@pytest.mark.parametrize("strategy", ["fixed-window", "sliding-window-counter"])
def test_flask_limiter_admits_exactly_its_limit(servers: Servers, strategy: str) -> None:
    pods = []
    for port in servers.ports:
        app = Flask(__name__)
        limiter = Limiter(lambda: "ann", app=app, storage_uri=f"redis://127.0.0.1:{port}", strategy=strategy)
        app.get("/")(limiter.limit("20 per hour")(lambda: ""))
        pods.append((app.test_client(), limiter))  # the application refers to its limiter only weakly
    assert tally(race(pods, lambda pod, _: pod[0].get("/").status_code)) == {200: 20, 429: 40}


# cashews

cashews_warning = pytest.mark.filterwarnings("ignore:Call to deprecated close")


def race_in_cashews(servers: Servers, decorate: Callable[[Cache], Callable]) -> dict[type, int]:
    """Calls a decorated function that raises LookupError in all pods at once, round after round. Counts the errors.

    cashews doesn't count calls that began later, so a round that crosses a limit can exceed it, on Redis too. The
    tests' limits are therefore multiples of three.
    """

    async def fail() -> None:
        raise LookupError

    async def run() -> list[list]:
        pods = [Cache() for _ in servers.ports]
        for cache, port in zip(pods, servers.ports, strict=True):
            cache.setup(f"redis://127.0.0.1:{port}", socket_timeout=60, suppress=False)
        calls = [decorate(cache)(fail) for cache in pods]
        try:
            return [await asyncio.gather(*(call() for call in calls), return_exceptions=True) for _ in range(ROUNDS)]
        finally:
            for cache in pods:
                await cache.close()

    return tally([[*map(type, errors)] for errors in asyncio.run(run())])


@cashews_warning
def test_cashews_admits_exactly_its_limit(servers: Servers) -> None:
    errors = race_in_cashews(servers, lambda cache: cache.slice_rate_limit(21, period="1h"))
    assert errors == {LookupError: 21, RateLimitError: 39}


@cashews_warning
def test_cashews_circuit_breaker_opens_for_all_pods(servers: Servers) -> None:
    errors = race_in_cashews(servers, lambda cache: cache.circuit_breaker(50, period="1h", ttl="1h", min_calls=19))
    assert errors == {LookupError: 21, CircuitBreakerOpen: 39}


# django-redis


@pytest.fixture
def caches(servers: Servers) -> list[RedisCache]:
    if not django.conf.settings.configured:
        django.conf.settings.configure()
    return [RedisCache(f"redis://127.0.0.1:{port}", {}) for port in servers.ports]


def test_django_redis_shares_values(caches: list[RedisCache]) -> None:
    caches[0].set_many({"page:1": {"title": "One"}, "page:2": [2], "user": "ann"}, timeout=1000)
    assert caches[1].get_many(["page:1", "page:2"]) == {"page:1": {"title": "One"}, "page:2": [2]}
    assert (caches[1].delete_pattern("page:*"), caches[1].touch("user", 2000)) == (2, True)
    assert (caches[2].keys("*"), round(caches[2].ttl("user"), -3)) == (["user"], 2000)


def test_django_redis_add_has_one_winner(caches: list[RedisCache]) -> None:
    rounds = race(caches, lambda cache, number: cache.add(f"job-{number}", caches.index(cache)))
    assert [[cache.get(f"job-{number}") for number in range(ROUNDS)] for cache in caches] == [winners(rounds)] * 3


def test_django_redis_incr_returns_each_number_once(caches: list[RedisCache]) -> None:
    caches[0].set("hits", 0)
    assert tally(race(caches, lambda cache, _: cache.incr("hits"))) == dict.fromkeys(range(1, 61), 1)
    assert [cache.get("hits") for cache in caches] == [60] * 3
    with pytest.raises(ValueError, match="not found"):
        caches[0].incr("missing")


def test_django_redis_lock_protects_a_read_and_a_write(caches: list[RedisCache]) -> None:
    def append(cache: RedisCache, number: int) -> None:
        with cache.lock("cart-lock", timeout=600, sleep=0.005, blocking_timeout=60):
            cache.set("cart", [*cache.get("cart", []), number])

    race(caches, append)
    assert [cache.get("cart") for cache in caches] == [sorted([*range(ROUNDS)] * 3)] * 3


# rate-limit-redis


def test_rate_limit_redis_admits_exactly_its_limit(servers: Servers, packages: Path) -> None:
    script = shutil.copy(PROGRAMS / "express_limiter.mjs", packages)
    with applications(servers, lambda _: [program("node"), script]) as urls:
        assert tally(race(urls, lambda url, _: status(url))) == {200: 20, 429: 40}


def status(url: str) -> int:
    return requests.get(url, timeout=60).status_code


# Laravel


def php(script: str) -> Callable[[int], list[str]]:
    """Returns the `command` for `applications` that serves a script of `programs/`."""
    return lambda port: [program("php"), "-q", "-S", f"127.0.0.1:{port}", str(PROGRAMS / script)]


@pytest.fixture(scope="module")
def laravel(servers: Servers) -> Iterator[list[str]]:
    """The URL of `programs/laravel.php` in each pod."""
    with applications(servers, php("laravel.php")) as urls:
        yield urls


def ask(url: str) -> object:
    response = requests.get(url, timeout=60)
    assert response.status_code == 200
    return response.json()


def test_laravel_cache_is_shared(laravel: list[str]) -> None:
    assert ask(f"{laravel[0]}/put/user/ann") is True
    assert [ask(f"{url}/get/user") for url in laravel] == ["ann"] * 3
    assert ask(f"{laravel[1]}/forget/user") is True
    assert [ask(f"{url}/get/user") for url in laravel] == [None] * 3
    race(laravel, lambda url, _: ask(f"{url}/increment/visits"))
    assert [ask(f"{url}/get/visits") for url in laravel] == ["60"] * 3


def test_laravel_cache_add_has_one_winner(laravel: list[str]) -> None:
    rounds = race(laravel, lambda url, number: ask(f"{url}/add/job-{number}/{laravel.index(url)}"))
    assert [int(ask(f"{laravel[0]}/get/job-{number}")) for number in range(ROUNDS)] == winners(rounds)


def test_laravel_flushes_tagged_values_of_all_pods(laravel: list[str], clients: list[redis.Redis]) -> None:
    ask(f"{laravel[0]}/tags/news/put/first")  # gives the tag its ID; that step races on Redis too
    race(laravel, lambda url, number: ask(f"{url}/tags/news/put/page-{laravel.index(url)}-{number}"))
    assert (ask(f"{laravel[1]}/tags/news/get/page-2-0"), len(clients[0].keys("*:page-*"))) == ("page", 60)
    ask(f"{laravel[2]}/tags/news/flush")
    assert (ask(f"{laravel[1]}/tags/news/get/page-2-0"), len(clients[0].keys("*:page-*"))) == (None, 0)


def test_laravel_lock_has_one_holder_who_alone_releases_it(laravel: list[str]) -> None:
    def call(action: str) -> Callable[[str, int], object]:
        return lambda url, number: ask(f"{url}/{action}/job-{number}/owner-{laravel.index(url)}")

    holders = winners(race(laravel, call("lock")))
    assert winners(race(laravel, call("unlock"))) == holders
    winners(race(laravel, call("lock")))


def test_laravel_throttle_admits_exactly_its_limit(laravel: list[str]) -> None:
    """The middleware checks and counts in separate steps, so its first hit and its last ones race on Redis too."""
    urls = [f"{url}/throttle" for url in laravel]
    assert [status(url) for url in urls[:2]] == [200, 200]
    assert race(urls, lambda url, _: status(url), rounds=10) == [[200] * 3] * 6 + [[429] * 3] * 4


def test_laravel_throttle_with_redis_admits_exactly_its_limit(laravel: list[str]) -> None:
    assert tally(race(laravel, lambda url, _: status(f"{url}/throttle-with-redis"))) == {200: 20, 429: 40}


# Symfony


def test_symfony_lock_has_one_holder_or_many_readers(servers: Servers, clients: list[redis.Redis]) -> None:
    with applications(servers, php("symfony_lock.php")) as urls:
        winners(race(urls, lambda url, number: ask(f"{url}/acquire/job-{number}")))
        assert race(urls, lambda url, _: ask(f"{url}/acquireRead/report"), rounds=1) == [[True] * 3]
        assert (ask(f"{urls[0]}/acquire/report"), ask(f"{urls[0]}/acquireRead/job-0")) == (False, False)
    assert [round(client.ttl("job-0"), -3) for client in clients] == [1000] * 3, "the TTL comes from a score"
