"""Redisson, Quarkus' cache and XMemcached give the same results in three pods as on one server.

Spring's HTTP clients, with the manual's lines, read and write UTF-8.
"""

from collections.abc import Iterator

import pytest

from tests.compat.services.backend import Backend
from tests.compat.services.builds import build_java, build_quarkus
from tests.compat.services.dialogue import Ask, dialogue
from tests.compat.services.shops import Command, Services, assert_pages_are_shared_and_evicted
from tests.support.nodes import RunningNode

pytestmark = [pytest.mark.cpu, pytest.mark.release]

REDISSON = {
    "bucket": "[a, false, true, false, c, e, false]",
    "map": "[null, 1, 2, true, true, 4, 0, {a=2, c=5}]",
    "lock": "[false, true, true, false]",
    "topic": "[hello, hello, hello]",
    "cache": "[1, 3, null, 3, null]",
    "expiring-cache": "[1, 3, null, 3, null]",
    "bounded-cache": "[null, cached]",
    "short-cache": "[null, false]",
    "cache-listener": "[a=1, 1>2]",
    "memory-listener": "[true]",
}


@pytest.fixture(scope="module")
def redisson_command(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    return [*build_java(tmp_path_factory.mktemp("redisson"), "redisson"), "Objects"]


@pytest.fixture(scope="module")
def redisson(redisson_command: list[str], backend: Backend) -> Iterator[Ask]:
    with dialogue(redisson_command, backend.redis_ports) as ask:
        yield ask


@pytest.mark.parametrize("check", REDISSON)
def test_redisson(redisson: Ask, backend: Backend, check: str) -> None:
    assert redisson(check, check) == REDISSON[check]
    assert backend.refused_commands() == set()


@pytest.fixture(scope="module")
def quarkus(tmp_path_factory: pytest.TempPathFactory) -> Command:
    command = build_quarkus(tmp_path_factory.mktemp("quarkus"))
    return lambda redis_port, port: [
        command[0],
        f"-Dquarkus.redis.hosts=redis://127.0.0.1:{redis_port}",
        "-Dquarkus.http.host=127.0.0.1",
        f"-Dquarkus.http.port={port}",
        *command[1:],
    ]


def test_quarkus_cache(quarkus: Command, backend: Backend) -> None:
    with Services(quarkus, backend.redis_ports) as services:
        assert_pages_are_shared_and_evicted(services.urls)
    assert backend.refused_commands() == set()


@pytest.fixture(scope="module")
def clients(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    return build_java(tmp_path_factory.mktemp("clients"), "clients")


def test_springs_http_clients_keep_each_character(clients: list[str]) -> None:
    with RunningNode() as node, dialogue([*clients, "Http"], [node.client_port]) as ask:
        for name in ("RestClient", "RestTemplate"):
            assert ask(name) == "true"
            assert node.get(name) == f"{name}=héllo €\n".encode()


def test_xmemcached(clients: list[str], backend: Backend) -> None:
    with dialogue([*clients, "Memcached"], backend.memcached_ports) as ask:
        assert ask("values", "session") == "[[ann, 1], false, true, false, cy, true, true, null, 1, 6]"
