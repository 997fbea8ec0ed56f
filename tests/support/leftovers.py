"""A pytest plugin that fails a test which leaves a thread or a process.

A thread or process must end with its *owner*. That is the test that started it, unless a fixture of wider scope may
still use it: then the owner is that fixture's module or session, and the failure shows at the owner's last test.

The check sees the threads of `threading`, and the children that `subprocess` and `multiprocessing` start.
"""

import gc
import inspect
import multiprocessing
import subprocess
import threading
import time
from collections.abc import Iterator
from functools import wraps
from multiprocessing.process import BaseProcess
from typing import NamedTuple

import pytest

GRACE_SECONDS = 30.0
"""Time that a thread or process gets to end after its owner, since a loaded machine may be slow to schedule it."""

_FOREIGN_THREADS = (
    "Dummy-",  # started without `threading`, as by pytest-xdist; Python may never notice that they end
)
"""Name prefixes of the threads that libraries keep until the process ends."""

Task = threading.Thread | subprocess.Popen | BaseProcess
Owner = pytest.Item | pytest.Collector


class _Origin(NamedTuple):
    owner: Owner
    started_by: str


class Leftovers:
    """The plugin, with the owner of each thread and process that runs."""

    def __init__(self) -> None:
        self._children: list[subprocess.Popen] = []
        self._origins: dict[Task, _Origin | None] = {}
        """None for a task that no test has started, or that was reported."""
        self._fixture_owners: dict[str, Owner] = {}
        """By name, the module or session of each wider fixture that has a teardown."""

    def pytest_configure(self, config: pytest.Config) -> None:
        start = subprocess.Popen.__init__

        @wraps(start)
        def start_and_record(process: subprocess.Popen, *args: object, **options: object) -> None:
            start(process, *args, **options)
            self._children.append(process)

        patch = pytest.MonkeyPatch()
        patch.setattr(subprocess.Popen, "__init__", start_and_record)
        config.add_cleanup(patch.undo)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        self._origins = {task: self._origins.get(task) for task in self._running()}

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef, request: pytest.FixtureRequest) -> Iterator[None]:
        if fixturedef.scope == "function":
            return (yield)
        # A package's fixtures apply to all of its tests, which would then never be checked on their own.
        if inspect.isgeneratorfunction(fixturedef.func) and fixturedef.scope != "package":
            self._fixture_owners[fixturedef.argname] = request.node
        before = self._running()
        try:
            return (yield)
        finally:
            self._assign(self._running() - before, _Origin(request.node, f"the fixture {fixturedef.argname}"))

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
        yield
        # A test can use fixtures that it doesn't name (`getfixturevalue`), so all of its module's count.
        fixture_owners = {
            owner
            for name, owner in self._fixture_owners.items()
            if owner is not item.session or name in item.fixturenames
        }
        widest = next((node for node in item.listchain() if node in fixture_owners), item)
        self._assign(self._running(), _Origin(widest, item.nodeid))

        lasting = nextitem.listchain() if nextitem else []
        due = {task: origin for task, origin in self._origins.items() if origin and origin.owner not in lasting}
        if left := _wait_for_end(list(due)):
            self._origins.update(dict.fromkeys(left))
            lines = [f"{_describe(task)} is still running; {due[task].started_by} started it" for task in left]
            pytest.fail("\n".join(lines), pytrace=False)

    def _running(self) -> set[Task]:
        for ended in [child for child in self._children if not _is_running(child)]:
            self._children.remove(ended)
        threads = [thread for thread in threading.enumerate() if not thread.name.startswith(_FOREIGN_THREADS)]
        return {*threads, *self._children, *multiprocessing.active_children()}

    def _assign(self, tasks: set[Task], origin: _Origin) -> None:
        for task in tasks:
            self._origins.setdefault(task, origin)


def _wait_for_end(tasks: list[Task]) -> list[Task]:
    """Returns the tasks that still run after GRACE_SECONDS."""
    started, has_collected = time.perf_counter(), False
    while (tasks := [*filter(_is_running, tasks)]) and (waited := time.perf_counter() - started) < GRACE_SECONDS:
        if waited > 1 and not has_collected:
            gc.collect()  # a library may end its threads only when their pool is collected
            has_collected = True
        time.sleep(max(0.001, waited / 10))
    return tasks


def _is_running(task: Task) -> bool:
    return task.poll() is None if isinstance(task, subprocess.Popen) else task.is_alive()


def _describe(task: Task) -> str:
    return f"process {task.pid} {task.args}" if isinstance(task, subprocess.Popen) else repr(task)
