"""Go's libraries give the same results in three pods as on one server."""

import pytest

from tests.compat.services.backend import Backend
from tests.compat.services.builds import HERE, build_go
from tests.compat.services.dialogue import dialogue
from tests.support.commands import doctor
from tests.support.nodes import RunningNode
from tests.support.programs import program, run

pytestmark = pytest.mark.cpu

RESULTS = {
    "go-redis": "[OK value redis: nil false 1 map[field:value] redis: transaction failed <nil> hello]",
    "rueidis": "[<nil> redis nil message first 1 map[f:v]]",
    "redigo": "[[OK 1] value 2 value]",
    "redsync": "[<nil> lock already taken, locked nodes: [0] true true <nil>]",
    "redis_rate": "[10 20]",
    "gomemcache": "[1 7 memcache: item not stored <nil> memcache: compare-and-swap conflict 6 <nil> <nil> "
    "memcache: cache miss]",
}


@pytest.fixture(scope="module")
def command(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    return build_go(tmp_path_factory.mktemp("go"), "libraries")


@pytest.mark.parametrize("library", RESULTS)
def test_library(command: list[str], backend: Backend, library: str) -> None:
    with dialogue(command, backend.memcached_ports if library == "gomemcache" else backend.redis_ports) as ask:
        assert ask(library, library) == RESULTS[library]
    assert backend.refused_commands() == set()


def test_doctor_names_the_refused_cache_of_rueidis(command: list[str]) -> None:
    with RunningNode("--redis-port=0") as node, dialogue(command, [node.redis_port] * 3) as ask:
        assert "no client-side caching" in ask("rueidis-default", "key")
        (line,) = doctor(f"--client-port={node.client_port}").about("commands")
    assert line.startswith("warning commands: the node here has refused commands")
    assert "client (" in line


def test_programs_are_formatted() -> None:
    assert run(program("gofmt"), "-l", str(HERE / "go")) == b""
