"""Applications in two pods, with the settings in `docs/use/frameworks.md` and no code for Gossipcar."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
import requests

from tests.compat.applications import (
    SMALL_MAP,
    Pods,
    assert_crash_goes_unnoticed,
    assert_idle_user_outlasts_a_cache,
    log_in,
    user,
)
from tests.compat.memcached.applications import PROGRAMS, application
from tests.support.nodes import RunningNode


class PodsWithApplications(Pods):
    """Two nodes, with one application of each framework beside each node."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        super().__init__("--memcached-port")
        stack.callback(self.kill)
        self.urls = {
            framework: [stack.enter_context(application(framework, node, folder)) for node in self.nodes]
            for framework in PROGRAMS
        }


@pytest.fixture(scope="module")
def pods(packages: Path) -> Iterator[Pods]:
    with ExitStack() as stack:
        yield PodsWithApplications(stack, packages)


@pytest.mark.parametrize("framework", PROGRAMS)
def test_users_stay_logged_in_while_sidecars_restart(pods: Pods, framework: str) -> None:
    urls = pods.urls[framework]
    cookies = log_in(urls[0], "ann")
    for number in (0, 1):
        pods.restart_node(number)
        assert [user(url, cookies) for url in urls] == ["ann", "ann"]


@pytest.mark.parametrize("framework", ["Flask", "Express"])
def test_requests_wait_for_a_killed_sidecar(pods: Pods, framework: str) -> None:
    assert_crash_goes_unnoticed(pods, pods.urls[framework])


def test_django_logs_out_only_users_who_come_while_the_sidecar_is_down(pods: Pods) -> None:
    url = pods.urls["Django"][0]
    active, idle = log_in(url, "ann"), log_in(url, "bob")
    assert pods.during_crash(lambda: user(url, active)) == ["anonymous"]
    assert user(url, idle) == "bob"


@pytest.mark.parametrize("framework", PROGRAMS)
def test_session_is_spared_without_a_setting(packages: Path, framework: str) -> None:
    with (
        RunningNode("--memcached-port=0", "--redis-port=0", SMALL_MAP) as node,
        application(framework, node, packages) as url,
    ):
        assert_idle_user_outlasts_a_cache(url, node)


def test_pods_share_cached_pages(pods: Pods) -> None:
    reports = {requests.get(f"{url}/report", timeout=10).text for url in pods.urls["Flask"] * 2}
    assert len(reports) == 1


def test_pods_share_rate_limits(pods: Pods) -> None:
    statuses = [requests.get(f"{url}/limited", timeout=10).status_code for url in pods.urls["Flask"] * 4]
    assert statuses == [200] * 5 + [429] * 3


def test_no_log_in_is_missing_at_the_other_pod(pods: Pods, is_full_run: bool) -> None:
    here, there = pods.urls["Django"]
    numbers = range(1000 if is_full_run else 100)

    def log_in_and_move_on(number: int) -> str:
        return user(there, log_in(here, f"user-{number}"))

    with ThreadPoolExecutor(4) as threads:
        assert [*threads.map(log_in_and_move_on, numbers)] == [f"user-{number}" for number in numbers]
