"""Web services in Java and Go, each beside a node, and users who visit them.

A *shop* has these routes, all for GET:

| route | does | returns |
| --- | --- | --- |
| `/login/NAME` | logs in, with a new session ID | the name |
| `/user` | reads the session | the name, or `anonymous` |
| `/cart/ITEM` | adds an item to the session | the items, with commas |
| `/logout` | ends the session | `anonymous` |
| `/page/NAME` | reads a page through the cache | a random ID, and 10 kB of spaces |
| `/evict/NAME`, `/evict` | removes one page from the cache, or all | nothing |

The Spring shop also has Spring Security's log-in, and routes under `/admin`, for `test_spring_advice.py`.
"""

import itertools
import subprocess
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager

import requests

from tests.compat.services.builds import documented_block
from tests.support.nodes import wait_until
from tests.support.ports import free_ports
from tests.support.programs import is_listening

Command = Callable[[int, int], list[str]]
"""Returns the command that runs a service, given the Redis port and the port to listen on."""


def spring(
    java: list[str], main_class: str, *options: str, sections: Sequence[str] = ("set-it-up",), is_boot_3: bool = False
) -> Command:
    """Returns the command for a Spring Boot service with the properties in these sections of the manual's page."""
    text = "".join(documented_block(f"use/spring#{section}", "spring.session.data.redis.") for section in sections)
    if is_boot_3:
        text = text.replace("spring.session.data.redis.", "spring.session.redis.")
    properties = text.splitlines()

    def command(redis_port: int, port: int) -> list[str]:
        documented = [f"--{line}".replace("localhost:6379", f"127.0.0.1:{redis_port}") for line in properties]
        quiet = "--logging.level.root=warn", "--spring.main.banner-mode=off"
        return [*java, main_class, *documented, *quiet, "--server.address=127.0.0.1", f"--server.port={port}", *options]

    return command


def get(url: str) -> str:
    """Returns the text of a successful response."""
    response = requests.get(url, timeout=60)
    assert response.ok, response.text
    return response.text.strip()


def assert_pages_are_shared_and_evicted(urls: list[str]) -> None:
    """Asserts that all pods get the same cached page, and that the very next request after an eviction doesn't."""

    def shared(name: str) -> str:
        wait_until(lambda: len({get(f"{url}/page/{name}") for url in urls * 2}) == 1, what="one page in all pods")
        return get(f"{urls[0]}/page/{name}")

    for url in urls * 5:
        first, second = shared("first"), shared("second")
        get(f"{urls[1]}/evict/first")
        assert get(f"{url}/page/first") != first
        assert get(f"{url}/page/second") == second
        get(f"{urls[2]}/evict")
        assert get(f"{url}/page/second") != second


class Services(ExitStack):
    """Runs a service beside each Redis port for a `with` block, and balances requests between their `urls`."""

    def __init__(self, command: Command, redis_ports: Iterable[int]) -> None:
        super().__init__()
        self._command, self._redis_ports = command, redis_ports
        self._processes: dict[str, subprocess.Popen] = {}
        self._lock, self._turns = threading.Lock(), itertools.count()
        self._in_flight: Counter[str] = Counter()
        self._excluded: set[str] = set()

    def __enter__(self) -> Services:
        try:
            self.urls = self._start(self._redis_ports)
        except BaseException:
            self.close()
            raise
        return self

    def _start(self, redis_ports: Iterable[int]) -> list[str]:
        started = {}
        for redis_port in redis_ports:
            (port,) = free_ports(1)
            started[port] = self.enter_context(subprocess.Popen(self._command(redis_port, port)))
            self.callback(started[port].kill)

        def are_up() -> bool:
            assert all(process.poll() is None for process in started.values())
            return all(map(is_listening, started))

        wait_until(are_up, 300, "the services", pause=0.1)
        by_url = {f"http://127.0.0.1:{port}": process for port, process in started.items()}
        self._processes |= by_url
        return [*by_url]

    @contextmanager
    def next_url(self) -> Iterator[str]:
        """Yields the URL for one request."""
        with self._lock:
            urls = [url for url in self.urls if url not in self._excluded]
            url = urls[next(self._turns) % len(urls)]
            self._in_flight[url] += 1
        try:
            yield url
        finally:
            with self._lock:
                self._in_flight[url] -= 1

    @contextmanager
    def unready(self, number: int) -> Iterator[None]:
        """During the block, a service has no requests, as if its pod were not ready."""
        url = self.urls[number]
        with self._lock:
            self._excluded.add(url)
        wait_until(lambda: not self._in_flight[url], 60, "the last requests")
        yield
        self._excluded.remove(url)

    def replace(self, number: int, redis_port: int) -> None:
        """Starts a service beside another node, and then stops the old one, as a rollout does."""
        old, (new,) = self.urls[number], self._start([redis_port])
        with self.unready(number):
            self.urls[number] = new
        self._processes[old].terminate()
        self._processes[old].wait(60)


class Browser:
    """One user's cookies."""

    def __init__(self) -> None:
        self.cookies: dict[str, str] = {}

    def get(self, url: str) -> str:
        """Returns the text of the response, or its status if that is not 200."""
        response = requests.get(url, cookies=self.cookies, timeout=60)
        self.cookies |= response.cookies.get_dict()
        return response.text.strip() if response.status_code == 200 else f"status {response.status_code}"


class Users:
    """Users who log in, and then read and change their sessions in all pods until the end of the `with` block."""

    def __init__(self, shops: Services, count: int = 6) -> None:
        self._shops = shops
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._shop, args=(f"user-{number}",)) for number in range(count)]
        self._rounds: Counter[str] = Counter()
        self.failures: list[str] = []
        """The requests that got an error."""
        self.wrong_answers: list[str] = []
        """The requests that showed a log-out, or a lost change of the session."""

    def __enter__(self) -> Users:
        for thread in self._threads:
            thread.start()
        self.await_rounds()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def await_rounds(self) -> None:
        """Waits until each user has sent some more requests to each pod."""
        before = self._rounds.copy()

        def are_done() -> bool:
            return sum(rounds >= 4 for rounds in (self._rounds - before).values()) == len(self._threads)

        wait_until(are_done, 120, "the users' requests")

    def _shop(self, name: str) -> None:
        browser = Browser()

        def visit(path: str, is_right: Callable[[str], bool]) -> bool:
            with self._shops.next_url() as url:
                text = browser.get(f"{url}/{path}")
            has_failed = text.startswith("status ")
            if has_failed or not is_right(text):
                (self.failures if has_failed else self.wrong_answers).append(f"{name}, {url}/{path}: {text[-60:]}")
            return not has_failed

        visit(f"login/{name}", name.__eq__)
        acked: set[str] = set()
        for item in map(str, itertools.count()):
            if visit(f"cart/{item}", lambda cart: acked <= {*cart.split(",")}):
                acked.add(item)
            visit("user", name.__eq__)
            self._rounds[name] += 1
            if self._stop.wait(0.1):
                return
