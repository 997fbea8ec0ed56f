"""The Dockerfile makes a small image that runs without root and stops on SIGTERM."""

import json
import re
import subprocess
import sys

import pytest

from gossip.config.settings import DEFAULT_PEER_PORT, SETTINGS
from tests.support.nodes import ROOT, RunningNode

TEXT = (ROOT / "Dockerfile").read_text()
LINES = re.sub(r"^\s*(#.*)?\n", "", TEXT, flags=re.MULTILINE).replace("\\\n", " ").splitlines()
INSTRUCTIONS = [(name, arguments) for name, arguments in (line.strip().split(None, 1) for line in LINES)]
LAST_STAGE = INSTRUCTIONS[max(i for i, (name, _) in enumerate(INSTRUCTIONS) if name == "FROM") :]


def arguments_of(name: str) -> str:
    """Return the arguments of the one instruction of this name in the last stage."""
    (arguments,) = [arguments for other, arguments in LAST_STAGE if other == name]
    return arguments


ENVIRONMENT = dict(pair.split("=", 1) for pair in arguments_of("ENV").split())
HEALTH_COMMAND: list[str] = json.loads(arguments_of("HEALTHCHECK").partition("CMD ")[2])


def test_all_stages_use_one_pinned_base_image() -> None:
    (base,) = [arguments for name, arguments in INSTRUCTIONS if name == "ARG"]
    assert re.fullmatch(r"PYTHON=python:3\.\d+-slim", base)
    assert [arguments.split()[0] for name, arguments in INSTRUCTIONS if name == "FROM"] == ["${PYTHON}"] * 2


def test_user_is_numeric_and_not_root() -> None:
    assert re.fullmatch(r"[1-9]\d*:[1-9]\d*", arguments_of("USER"))
    names = [name for name, _ in LAST_STAGE]
    assert not {"RUN", "COPY", "ADD"} & set(names[names.index("USER") :])


def test_both_ports_are_exposed() -> None:
    default = {setting.name: setting.default for setting in SETTINGS}
    assert arguments_of("EXPOSE").split() == [default["CLIENT_PORT"], default["PEER_PORT"]]


def test_environment_suits_a_read_only_file_system_and_has_known_names_only() -> None:
    assert ENVIRONMENT.items() >= {"PYTHONDONTWRITEBYTECODE": "1", "PYTHONUNBUFFERED": "1"}.items()
    assert any("compileall" in arguments for _, arguments in INSTRUCTIONS)
    known = {setting.name for setting in SETTINGS} | {"MALLOC_ARENA_MAX"}
    assert {name for name in ENVIRONMENT if not name.startswith("PYTHON")} <= known


def test_build_context_and_image_have_only_the_node() -> None:
    copied = {a.split()[0] for name, a in INSTRUCTIONS if name == "COPY" and not a.startswith("--from")}
    assert copied == {"requirements-image.txt", "gossipcar.py", "gossip"}
    lines = (ROOT / ".dockerignore").read_text().splitlines()
    patterns = [line for line in lines if line and not line.startswith("#")]
    assert patterns[0] == "*"
    assert {pattern for pattern in patterns if pattern.startswith("!")} == {f"!{name}" for name in copied}


def run_health_check(**environ: str) -> int:
    assert HEALTH_COMMAND[:2] == ["python", "-c"], "no shell"
    command = [sys.executable, *HEALTH_COMMAND[1:]]
    return subprocess.run(command, env=environ, stderr=subprocess.DEVNULL).returncode


@pytest.mark.parametrize("proxies", [{}, {"http_proxy": "http://127.0.0.1:9"}])
def test_health_check_tells_a_living_node_from_a_dead_one(proxies: dict[str, str]) -> None:
    with RunningNode() as node:
        assert run_health_check(PEER_PORT=str(node.peer_port), **proxies) == 0
    assert run_health_check(PEER_PORT=str(node.peer_port), **proxies) == 1
    assert str(DEFAULT_PEER_PORT) in HEALTH_COMMAND[2]


def test_health_check_prefers_the_health_port() -> None:
    with RunningNode("--health-port=0") as node:
        assert run_health_check(HEALTH_PORT=node.health_url.rpartition(":")[2], PEER_PORT="9") == 0
    assert "e.get('PEER_TLS_CERT') and 46748" in HEALTH_COMMAND[2]
