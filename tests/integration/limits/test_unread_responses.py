"""Requests whose responses take much more memory than the values, by clients that read nothing."""

import time
from base64 import b64encode
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

import pytest
import requests

from tests.support.hostile.attack import TIMEOUT_SECONDS, Attack, UnreadingClient
from tests.support.messages import Like
from tests.support.nodes import RunningNode, wait_until
from tests.support.watcher import Watcher

pytestmark = pytest.mark.cpu


def get(target: str) -> bytes:
    return f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()


def test_requests_for_many_tiny_entries(node: RunningNode, attack: Callable[..., Attack], is_full_run: bool) -> None:
    """As JSON an entry takes 30 times its size, and while it is encoded 100 times."""
    for first in range(0, 10_000, 1000):
        items = {f"t{number:x}": {"value": ""} for number in range(first, first + 1000)}
        assert requests.post(f"{node.url}/map", json=items, timeout=TIMEOUT_SECONDS).status_code == 200
    with attack(max_mib=100), ExitStack() as stack:
        for _ in range(80 if is_full_run else 25):
            UnreadingClient(stack, node.client_port, get("/keys?values=1&limit=10000&prefix=t"))
        normal = requests.get(f"{node.url}/keys?values=1&limit=10000&prefix=t", timeout=TIMEOUT_SECONDS)
        assert normal.status_code in (200, 503), "it waits for memory behind the others"


def test_requests_for_long_keys(node: RunningNode, attack: Callable[..., Attack]) -> None:
    for first in (10, 40):
        items = {f"long {number}{'k' * 65_000}": {"value": ""} for number in range(first, first + 30)}
        assert requests.post(f"{node.url}/map", json=items, timeout=TIMEOUT_SECONDS).status_code == 200
    with attack() as others, ExitStack() as stack:
        for _ in range(60):
            UnreadingClient(stack, node.client_port, get("/keys?limit=10000"))
        others.last()
    list_keys = partial(requests.get, f"{node.url}/keys?limit=10000&prefix=long+1", timeout=TIMEOUT_SECONDS)
    wait_until(lambda: list_keys().status_code != 503, what="the end of the requests that still wait for memory")
    assert [len(key) for key in list_keys().json()["keys"]] == [65_007] * 10


def test_watchers_that_each_read_another_event_slowly(node: RunningNode, attack: Callable[..., Attack]) -> None:
    """A value of 1 MiB takes 6 MiB as JSON."""
    with attack(), ExitStack() as stack:
        for _ in range(60):
            client = UnreadingClient(stack, node.client_port, get("/watch?k=grown"))
            client.wait()
            node.put("grown", b"\x1f" * 2**20)
            time.sleep(0.05)  # so that the next watcher begins after this event


def test_watchers_of_different_keys_share_large_events(node: RunningNode, attack: Callable[..., Attack]) -> None:
    """All are sent the same event of 6 MiB, each after a different small one."""
    grown = {"base64": b64encode(b"\x1f" * 2**20).decode()}
    items = {**{f"own {number}": {"value": "v"} for number in range(40)}, "grown": grown, "last": {"value": "v"}}
    with attack(), ExitStack() as stack:
        for number in range(40):
            client = UnreadingClient(stack, node.client_port, get(f"/watch?k=grown&k=own+{number}"))
            client.wait()
        last = stack.enter_context(Watcher(node.url, "?k=last"))
        assert requests.post(f"{node.url}/map", json=items, timeout=TIMEOUT_SECONDS).status_code == 200
        assert last.next().data["key"] == "last", "it is sent its event after all others"


def test_values_that_grow_sixfold_as_json(node: RunningNode, attack: Callable[..., Attack]) -> None:
    for number in range(15):
        node.put(f"control {number}", b"\x1f" * 2**20)
    keys = "&".join(f"k=control+{number}" for number in range(15))
    with attack():
        answer = requests.get(f"{node.url}/map?{keys}", headers={"Accept": "application/json"}, timeout=TIMEOUT_SECONDS)
        assert answer.status_code == 422
        assert answer.json()["error"] == Like("... over 33554432 bytes as JSON ...")
        few = requests.get(
            f"{node.url}/map?{keys[:40]}", headers={"Accept": "application/json"}, timeout=TIMEOUT_SECONDS
        )
        assert few.json()["control 0"]["value"] == "\x1f" * 2**20
