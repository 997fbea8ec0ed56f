"""Spring's limiter, locks and listeners act across three pods as they do on one Redis server."""

import subprocess
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import pytest

from tests.compat.services.backend import Backend
from tests.compat.services.builds import build_java
from tests.compat.services.shops import Browser, Command, Services, get, spring
from tests.support.commands import doctor
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import connected

pytestmark = [pytest.mark.cpu, pytest.mark.release]


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Command:
    return spring(build_java(tmp_path_factory.mktemp("gateway"), "gateway"), "gateway.Gateway")


@pytest.fixture(scope="module")
def neighbours(tmp_path_factory: pytest.TempPathFactory) -> Command:
    return spring(build_java(tmp_path_factory.mktemp("neighbours"), "neighbours"), "neighbours.Neighbours")


@pytest.fixture(scope="module")
def urls(neighbours: Command, backend: Backend) -> Iterator[list[str]]:
    with Services(neighbours, backend.redis_ports) as services:
        yield services.urls


def test_limit_of_the_gateway_holds_over_all_pods(gateway: Command, backend: Backend) -> None:
    with Services(gateway, backend.redis_ports) as services, ThreadPoolExecutor(30) as threads:
        for user in ("ann", "bob"):
            burst = [f"{url}/api?user={user}" for url in services.urls * 50]
            assert Counter(threads.map(lambda url: Browser().get(url), burst)) == {"allowed": 10, "status 429": 140}


def test_shedlock_runs_a_job_in_one_pod_at_a_time(urls: list[str]) -> None:
    def runs() -> list[tuple[int, ...]]:
        return sorted(tuple(map(int, line.split())) for url in urls for line in get(f"{url}/runs").splitlines())

    earlier = len(runs())
    wait_until(lambda: len(runs()) >= earlier + 8, 60, "eight more runs")
    assert [(first, second) for first, second in pairwise(runs()) if second[0] < first[1]] == []


@pytest.mark.parametrize("kind", ["SPIN_LOCK", "PUB_SUB_LOCK"])
def test_lock_registry_lets_no_update_get_lost(urls: list[str], kind: str) -> None:
    with ThreadPoolExecutor(6) as threads:
        sums = threads.map(get, [f"{url}/add/{kind}" for url in urls * 20])
    assert {*sums} == {str(number) for number in range(1, 61)}


def test_message_reaches_the_listener_of_each_pod(urls: list[str], backend: Backend) -> None:
    with connected(backend.redis_ports[0]) as redis:  # a service opens its port before it subscribes
        wait_until(lambda: redis.ask("PUBSUB", "NUMSUB", "news") == [b"news", 3], 60, "three listeners")
    for number, url in enumerate(urls):
        get(f"{url}/publish/{number}")
    wait_until(lambda: [sorted(get(f"{url}/news").split(",")) for url in urls] == [["0", "1", "2"]] * 3)
    assert backend.refused_commands() == set()


def test_doctor_names_the_refusal_that_stops_the_indexed_session_repository(tmp_path) -> None:
    java = build_java(tmp_path, "shop", "--activate-profiles=boot-4")
    command = spring(java, "shop.Shop", "--spring.session.data.redis.repository-type=indexed")
    with RunningNode("--redis-port=0") as node:
        start = subprocess.run(command(node.redis_port, 0), capture_output=True, text=True, timeout=300)
        (line,) = doctor(f"--client-port={node.client_port}").about("commands")
    assert (start.returncode, "Gossipcar has no CONFIG SET" in start.stdout) == (1, True)
    assert line.startswith("warning commands: the node here has refused commands")
