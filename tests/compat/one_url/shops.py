"""One small shop in three frameworks. The lines of `docs/use/frameworks.md` replace the comment `{settings}` in each.

| page | reply |
| --- | --- |
| `/login/NAME` | the name, and the cookie of a new session |
| `/user` | the name in the session, or `anonymous` |
| `/guess` | 401 for a wrong password; after three of them from one address, 429 for an hour |
| `/page/NUMBER/BYTES?ttl=SECONDS` | `hit` if the page is cached; otherwise `miss`, and the shop tries to cache it |
"""

import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import cache
from pathlib import Path

import pytest
import requests

from tests.compat.applications import documented_blocks, running
from tests.support.deployment import Deployment
from tests.support.nodes import RunningNode
from tests.support.ports import free_ports
from tests.support.programs import copy_web_programs, program

HERE = Path(__file__).parent

RAILS, BETTER_AUTH, FASTAPI = "Rails", "better-auth and Keyv", "FastAPI"
"""The headings of the frameworks in the manual."""

_PROGRAMS = {RAILS: ("ruby", "shop.rb"), BETTER_AUTH: ("js", "shop.mjs"), FASTAPI: ("python", "shop.py")}
"""The language of each framework's code blocks, and its shop."""


def blocks(framework: str) -> list[str]:
    """Returns a framework's code blocks in the manual. The first one has no setting but the URL."""
    return documented_blocks(framework, _PROGRAMS[framework][0])


@cache
def _ruby() -> str:
    check = [program("ruby"), "-e", "%w[railties redis rack-attack webrick].each { |name| gem name }"]
    if subprocess.run(check, capture_output=True, check=False).returncode:
        pytest.skip("Rails is not installed: it needs ruby-railties, ruby-redis, ruby-rack-attack and ruby-webrick")
    return check[0]


class Shop:
    """A framework's shop with these lines of the manual. `folder` is an empty folder for its files."""

    def __init__(self, framework: str, settings: str, folder: Path) -> None:
        self._source, self._settings, self._folder = HERE / _PROGRAMS[framework][1], settings, folder
        if framework == RAILS:
            self._interpreter = ["env", "RAILS_ENV=production", _ruby()]
        elif framework == BETTER_AUTH:
            self._interpreter = ["env", "NODE_ENV=production", program("node")]
            copy_web_programs(HERE, folder)
        else:
            self._interpreter = [sys.executable]

    def beside(self, node: RunningNode) -> AbstractContextManager[str]:
        """Runs a copy of the shop for a `with` block, and yields its URL."""
        (port,) = free_ports(1)
        settings = self._settings.replace("localhost:6379", f"127.0.0.1:{node.redis_port}")
        path = self._folder / f"shop-{port}{self._source.suffix}"
        path.write_text(re.sub(r"(#|//) \{settings\}", lambda _: settings, self._source.read_text()))
        return running([*self._interpreter, str(path), str(port)], port, self._source.name)


class Site(ExitStack):
    """Runs a copy of a shop beside each node of a deployment, for a `with` block."""

    def __init__(self, shop: Shop, deployment: Deployment) -> None:
        super().__init__()
        self._shop, self._deployment = shop, deployment
        self._copies = [self.enter_context(ExitStack()) for _ in deployment.nodes]
        self._routing = threading.Lock()
        """Held while background requests use `urls`, so that an old copy stops only after its last reply."""

    def __enter__(self) -> Site:
        with ExitStack() as on_failure, ThreadPoolExecutor() as threads:
            on_failure.callback(self.close)
            self.urls = [*threads.map(self._start, self._copies, self._deployment.nodes)]
            on_failure.pop_all()
        return self

    def _start(self, copy: ExitStack, node: RunningNode) -> str:
        return copy.enter_context(self._shop.beside(node))

    def roll_out(self) -> None:
        """Replaces each pod: the new node and its shop start, and then the old shop and its node stop."""
        for number, old in enumerate(self._copies):
            with self._deployment.replaced(number) as node:
                self._copies[number] = self.enter_context(ExitStack())
                url = self._start(self._copies[number], node)
                with self._routing:
                    self.urls[number] = url
                old.close()

    @contextmanager
    def visited(self, visit: Callable[[], None]) -> Iterator[None]:
        """Calls `visit` again and again during the block, and then raises its first error."""
        stop = threading.Event()

        def keep_visiting() -> None:
            while not stop.wait(0.5):
                with self._routing:
                    visit()

        with ThreadPoolExecutor(1) as threads:
            visits = threads.submit(keep_visiting)
            try:
                yield
            finally:
                stop.set()
        visits.result()


def get(url: str) -> str:
    return requests.get(url, timeout=60).text


def guess(url: str, address: str) -> int:
    """Returns the status of a log-in with a wrong password from this address."""
    return requests.get(f"{url}/guess", headers={"X-Forwarded-For": address}, timeout=60).status_code
