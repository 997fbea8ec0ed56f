"""Handlers run concurrently, on one of three nodes with a peer secret."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from gossip.client import Client
from tests.support.cluster import cluster
from tests.support.nodes import RunningNode, wait_until
from tests.support.watcher import Watcher

THREADS = 8


@pytest.fixture(scope="module")
def pod(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningNode]:
    secret = tmp_path_factory.mktemp("secret") / "secret"
    secret.write_text("the secret of the threads\n")
    with cluster([[f"--peer-secret-file={secret}"]] * 3) as nodes:
        yield nodes[0]


@pytest.mark.parametrize("size", [2, 120])
def test_read_sees_each_answered_write_and_no_half_of_one(pod: RunningNode, size: int) -> None:
    keys = [f"{size}/{number}" for number in range(size)]

    def work(thread: int) -> None:
        with Client(pod.url, timeout=60) as writer, Client(pod.url, timeout=60) as reader:
            for turn in range(10):
                value = b"%d-%d" % (thread, turn)
                writer.put_many(dict.fromkeys(keys, value))
                assert len({*reader.get_many(keys).values()}) == 1
                writer.put(f"own/{thread}", value)
                assert reader.get(f"own/{thread}") == value

    with ThreadPoolExecutor(THREADS) as pool:
        [*pool.map(work, range(THREADS))]


@pytest.mark.parametrize("wait", [None, "all"])
def test_one_of_several_conditional_writes_wins(pod: RunningNode, wait: str | None) -> None:
    with Client(pod.url, timeout=60) as client, ThreadPoolExecutor(THREADS) as pool:
        for turn in range(20):
            key = f"lock/{wait}/{turn}"
            client.put(key, b"prize", wait=wait)
            taken = pool.map(lambda key: client.take(key, wait=wait), [key] * THREADS)
            assert [value for value in taken if value] == [b"prize"]


def test_watchers_hold_no_threads(pod: RunningNode) -> None:
    threads = Path(f"/proc/{pod.process.pid}/task")
    with ExitStack() as stack:
        watchers = [stack.enter_context(Watcher(pod.url, "?k=watched")) for _ in range(100)]
        wait_until(lambda: len([*threads.iterdir()]) < 50)
        pod.put("watched", b"v")
        assert [watcher.next().data["value"] for watcher in watchers] == ["v"] * 100
