"""Django on three nodes whose store is always full: no user is logged out.

`SOAK_SECONDS=600 python -m pytest --full tests/compat/redis/test_full_cache.py` runs it for ten minutes.
"""

import os
import random
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from itertools import count

import pytest
import requests

from tests.compat.applications import DJANGO, SERVE, log_in, running
from tests.compat.redis.applications import settings
from tests.support.cluster import peers_flag
from tests.support.nodes import RunningNode
from tests.support.ports import free_ports

pytestmark = pytest.mark.release

SOAK_SECONDS = float(os.environ.get("SOAK_SECONDS", "15"))
STORE_BYTES = 256 * 1024
USERS = 20
"""Number of users, each of whom sends one request per round. Half rewrite their session, and half only read it."""

PAGE = """
import logging
from uuid import uuid4
import redis
from django.core.cache import cache

logging.getLogger("werkzeug").setLevel(logging.ERROR)
limiter = redis.Redis.from_url(CACHES["default"]["LOCATION"])

def page(request, action):
    name = request.session.get("user", "anonymous")
    if action == "write":
        request.session["seen"] = uuid4().hex
    with limiter.pipeline() as pipeline:
        for scope in ("address", "user", "page"):
            key = f"limit:{scope}:{uuid4().hex}"
            pipeline.incr(key).expire(key, 1)
        assert pipeline.execute() == [1, True] * 3
    cache.set_many({uuid4().hex: "x" * 200 for _ in range(8)}, 600)
    return HttpResponse(name)

urlpatterns.append(path("page/<action>", page))
"""

Pod = tuple[RunningNode, str]
"""A node, and the URL of the application beside it."""


@pytest.fixture
def pods() -> Iterator[list[Pod]]:
    ports = free_ports(6)
    peer_ports, application_ports = ports[:3], ports[3:]
    flags = peers_flag(peer_ports), "--redis-port=0", f"--max-store-bytes={STORE_BYTES}"
    with ExitStack() as stack:
        nodes = [stack.enter_context(RunningNode(*flags, peer_port=port)) for port in peer_ports]
        urls = []
        for node, port in zip(nodes, application_ports, strict=True):
            code = DJANGO.format(settings=settings("Django", "python", node)) + PAGE + SERVE
            urls.append(stack.enter_context(running([sys.executable, "-c", code, str(port)], port, "Django")))
        yield [*zip(nodes, urls, strict=True)]


def visit(url: str, cookies: Mapping[str, str]) -> str:
    """Returns the name of the user who is logged in."""
    response = requests.get(url, cookies=dict(cookies), timeout=30)
    assert response.status_code == 200
    return response.text


def evictions(node: RunningNode) -> int:
    return int(node.stats()["nEvictions"])


def test_users_stay_logged_in_while_the_cache_turns_over(pods: list[Pod]) -> None:
    rng, urls = random.Random(1), [url for _, url in pods]
    idle = log_in(urls[0], "idle")
    users = {f"user-{number}": log_in(rng.choice(urls), f"user-{number}") for number in range(USERS)}
    deadline = time.monotonic() + SOAK_SECONDS
    for turn in count():
        for number, (name, cookies) in enumerate(users.items()):
            action = "write" if number % 2 else "read"
            assert visit(f"{rng.choice(urls)}/page/{action}", cookies) == name, f"logged out in round {turn}"
        newcomer = log_in(rng.choice(urls), "newcomer")
        assert visit(f"{rng.choice(urls)}/user", newcomer) == "newcomer"
        # 30 rounds write five times what fits, and leave more tombstones than fit, however slow the machine is.
        if turn >= 30 and time.monotonic() >= deadline:
            break
    for node, url in pods:
        assert visit(f"{url}/user", idle) == "idle"
        assert evictions(node) > 1_000
        assert "Traceback" not in node.log
