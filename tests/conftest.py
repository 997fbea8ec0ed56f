"""The options `--full` and `--half`, npm packages, the folders' names of 0.5, and the rule that CI skips no test."""

import os
import re
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from gossip import near_limit
from tests.support.programs import install_npm_packages

_MOVED = {
    "properties": "unit/properties",
    "integrations": "compat/openapi",
    **{name: f"integration/{name}" for name in ("processes", "http", "hostile", "fuzz", "page", "dns", "metrics")},
    **{name: f"compat/{name}" for name in ("redis", "memcached")},
    **{name: f"system/{name}" for name in ("netns", "chaos", "kubernetes")},
    **{name: f"packaging/{name}" for name in ("image", "manifests", "release", "docs")},
}
"""Where the folders of release 0.5 are now. The commands that it documented keep working."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--full", action="store_true", help="try all seeds, inputs and earlier releases")
    parser.addoption("--half", type=int, choices=(1, 2), help="run every other test, from the first or the second on")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if half := config.getoption("--half"):
        # Sorted, so that two processes divide the tests alike even if they collect them in different orders.
        chosen = {*sorted(item.nodeid for item in items)[half - 1 :: 2]}
        items[:] = [item for item in items if item.nodeid in chosen]


def pytest_runtest_setup() -> None:
    """Keeps one test's uses near a limit out of the next test's log and statistics, as they belong to the process."""
    near_limit.forget()


@pytest.fixture(scope="session")
def is_full_run(request: pytest.FixtureRequest) -> bool:
    return request.config.getoption("--full")


@pytest.fixture(scope="session")
def install_once(tmp_path_factory: pytest.TempPathFactory) -> Callable[[Path], Path]:
    return cache(lambda source: install_npm_packages(source, tmp_path_factory.mktemp("npm")))


@pytest.fixture(scope="module")
def packages(request: pytest.FixtureRequest, install_once: Callable[[Path], Path]) -> Path:
    """A folder in which Node.js programs find the packages of the `package.json` beside the test."""
    return install_once(request.path.parent)


def _follow_move(argument: str) -> str:
    return re.sub(r"^(?:\./)?tests/(\w+)", lambda old: f"tests/{_MOVED.get(old[1], old[1])}", argument)


def pytest_configure(config: pytest.Config) -> None:
    config.args[:] = map(_follow_move, config.args)
    # Unless PROPERTY_INPUTS asks for others, each run has the same inputs: a commit passes everywhere, or nowhere.
    # No test depends on how fast the machine is.
    random_inputs = int(os.environ.get("PROPERTY_INPUTS", "0"))
    settings.register_profile(
        "gossipcar",
        max_examples=random_inputs or (200 if config.getoption("--full") else 30),
        derandomize=not random_inputs,
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
    )
    settings.load_profile("gossipcar")


def pytest_sessionfinish(session: pytest.Session) -> None:
    """In CI, a skipped test fails the run, unless its reason begins with `unavoidable:`."""
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if reporter is None or not os.environ.get("CI"):
        return
    reasons = [str(report.longrepr) for report in reporter.stats.get("skipped", [])]
    if any("unavoidable:" not in reason for reason in reasons):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
