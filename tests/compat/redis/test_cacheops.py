"""django-cacheops, unchanged, in three pods with one database: a write in one pod invalidates the queries of all."""

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from tests.support.resp import Servers, connected

PROGRAM = Path(__file__).parent / "programs" / "cacheops_pod.py"

Pod = Callable[..., object]
"""Runs an action of the program, given as name and arguments, and returns its result."""


def ask(process: subprocess.Popen, *action: object) -> object:
    print(json.dumps(action), file=process.stdin, flush=True)
    return json.loads(process.stdout.readline() or pytest.fail("the application has raised an exception"))


@contextmanager
def running_pods(servers: Servers, folder: Path, **settings: object) -> Iterator[list[Pod]]:
    """Yields an application beside each node, with an empty cache, and a database that has the item `a`."""
    with ExitStack() as stack:
        assert stack.enter_context(connected(servers.ports[0])).ask("FLUSHALL") == "+OK"
        pods = []
        for port in servers.ports:
            command = [sys.executable, PROGRAM, str(port), folder / "db.sqlite3", json.dumps(settings)]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            stack.enter_context(process)
            stack.callback(process.kill)
            pods.append(partial(ask, process))
        pods[0]("migrate")
        pods[0]("create", "a")
        yield pods


@pytest.mark.parametrize("is_inside_out", [False, True])
def test_filter_on_null_is_cached_and_invalidated(servers: Servers, tmp_path: Path, is_inside_out: bool) -> None:
    with running_pods(servers, tmp_path, CACHEOPS_INSIDEOUT=is_inside_out) as pods:
        assert pods[0]("not_deleted") == ["a"]
        pods[0]("rename_unnoticed", "b")
        assert [pod("not_deleted") for pod in pods] == [["a"]] * 3
        pods[1]("create", "c")
        assert [pod("not_deleted") for pod in pods] == [["b", "c"]] * 3
        pods[2]("soft_delete", "b")
        assert [pod("not_deleted") for pod in pods] == [["c"]] * 3


def test_one_write_invalidates_many_cached_queries(servers: Servers, tmp_path: Path, is_full_run: bool) -> None:
    count = 8000 if is_full_run else 1100
    with running_pods(servers, tmp_path) as pods, connected(servers.ports[2]) as client:
        assert pods[0]("search", count) == ["a"]
        pods[0]("rename_unnoticed", "b")
        assert (len(client.ask("KEYS", "q:*")), pods[2]("search", 0, count, 100)) == (count, ["a"])
        pods[1]("create", "c")
        assert (len(client.ask("KEYS", "q:*")), pods[2]("search", 0, count, 100)) == (0, ["b c"])
