"""compose.yaml is valid, and its commands in `docs/start/tutorial.md` run a cluster on a laptop."""

import json
import shutil
import subprocess
import sys

import pytest
import yaml

from tests.packaging.docs.markdown import TUTORIAL, examples
from tests.packaging.image.engine import Engine
from tests.support.nodes import ROOT, wait_until

# Debian's package has Compose as a program of its own, not as a plugin of `docker`.
UP, DOWN = (
    example.command.replace("docker compose", "docker-compose")
    for example in examples(TUTORIAL)
    if example.command.startswith("docker compose")
)
PUT, GET = (e for e in examples(TUTORIAL) if e.program == "curl" and "/map/colour'" in e.command)


def test_compose_file_is_valid_and_publishes_ports_on_loopback_only() -> None:
    command = ["check_jsonschema", "--builtin-schema", "vendor.compose-spec", "compose.yaml"]
    subprocess.run([sys.executable, "-m", *command], cwd=ROOT, check=True)
    (service,) = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"].values()
    assert (service["ports"], service["scale"]) == (["127.0.0.1:8001-8005:80"], 5)
    assert service["environment"]["REDIS_PORT"] == 6379


def test_five_containers_form_a_cluster_until_compose_down(engine: Engine, image: str) -> None:
    if shutil.which("docker-compose", path="/usr/bin") is None:
        pytest.skip("there is no Compose (Debian: apt-get install docker-compose)")
    try:
        engine.run(UP)
        status = [f"curl -sf http://localhost:{port}/peers" for port in range(8001, 8006)]
        wait_until(lambda: all(engine.attempt(command).returncode == 0 for command in status), 60, "five nodes")
        wait_until(lambda: json.loads(engine.run(status[0]))["agreeing"] == 4, 30, "a cluster in sync")
        engine.run(PUT.command)
        wait_until(lambda: engine.run(GET.command) == GET.output, what="the value at another node")
        ids = engine.run("docker ps -q").split()
        logs = [engine.run(f"docker logs {container} 2>&1") for container in ids]
        assert ["msg=settings" in log for log in logs] == [True] * 5
        warnings = [line for log in logs for line in log.splitlines() if "level=warning" in line]
        assert [line for line in warnings if "stranger refused" in line] == []
        read_only = engine.run(f"docker inspect --format '{{{{.HostConfig.ReadonlyRootfs}}}}' {' '.join(ids)}")
        assert read_only.split() == ["true"] * 5
    finally:
        engine.run(DOWN)
    assert engine.run("docker ps -aq") == ""
