"""The image is built and run by a real Docker engine with the commands in the docs, and is minimal and hardened."""

import json
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import gossip
from tests.packaging.docs.markdown import TUTORIAL, examples
from tests.packaging.image import base_image
from tests.packaging.image.engine import Engine
from tests.packaging.manifests.manifest import load
from tests.support.nodes import ROOT, wait_until

BUILD, RUN, STOP = [e.command for e in examples(TUTORIAL) if e.program == "docker"][:3]
REQUESTS = [example for example in examples() if example.program == "curl" and "/map?k=" in example.command]

HARDENED = RUN.replace(" --rm ", " --rm --read-only --cap-drop ALL --security-opt no-new-privileges ")


@pytest.fixture(params=[RUN, HARDENED], ids=["as in the docs", "hardened"])
def container(engine: Engine, image: str, request: pytest.FixtureRequest) -> Iterator[str]:
    """The name of a container whose node answers."""
    try:
        engine.run(request.param)
        wait_until(lambda: engine.attempt("curl -sf http://127.0.0.1:8080/stats").returncode == 0, 60)
        yield "gossipcar"
    finally:
        engine.attempt("docker rm -f gossipcar")
        wait_until(lambda: not engine.run("docker ps -aq"))


@pytest.mark.parametrize("buildkit", ["0", "1"])
def test_both_builders_can_build_the_image(engine: Engine, image: str, buildkit: str) -> None:
    result = engine.attempt(BUILD, DOCKER_BUILDKIT=buildkit)
    if "buildx component is missing" in result.stderr:
        pytest.skip("this client has BuildKit as a plugin (Debian: apt-get install docker-buildx)")
    assert result.returncode == 0, result.stderr


def test_image_has_the_python_of_the_dockerfile(engine: Engine, image: str) -> None:
    printed = engine.run(f"docker run --rm --network none --entrypoint python {image} --version")
    assert printed.startswith(f"Python {base_image.python_version()}.")


def test_published_port_serves_the_map(engine: Engine, container: str) -> None:
    assert len(REQUESTS) == 3
    for example in REQUESTS:
        printed = engine.run(example.command)
        assert example.matches(printed), printed


def test_each_command_of_the_help_runs_in_the_image(engine: Engine, image: str) -> None:
    script = """
        until_line() { python -c 'import subprocess as s, sys
p = s.Popen(sys.argv[2:], stdout=s.PIPE, text=True)
found = any(sys.argv[1] in line for line in p.stdout)
p.terminate(), p.wait(), sys.exit(not found)' "$@"; }
        set -e
        gossipcar put a 1; gossipcar get a; gossipcar renew a 60; gossipcar add n 2; gossipcar keys
        gossipcar export | gossipcar import; gossipcar take a; gossipcar delete n; gossipcar limit l 1 9
        gossipcar peers; gossipcar stats; gossipcar doctor
        (while gossipcar put w seen && gossipcar publish news seen; do :; done) >/dev/null 2>&1 &
        until_line seen gossipcar watch; until_line seen gossipcar subscribe news; kill $!
        until_line "share one map" gossipcar demo --nodes 2
    """
    try:
        engine.run(f"docker run --rm -d --name all --network none --read-only --cap-drop ALL {image}")
        wait_until(lambda: engine.attempt("docker exec all gossipcar stats").returncode == 0, 60)
        offered = re.findall(r"(?m)^  ([a-z]+)  ", engine.run("docker exec all gossipcar --help"))
        assert {*offered} == {*re.findall(r"gossipcar ([a-z]+)", script)}
        engine.run(f"docker exec all sh -c {shlex.quote(script)}")
    finally:
        engine.attempt("docker rm -f all")


def test_process_1_is_python_without_root_or_capabilities(engine: Engine, container: str) -> None:
    command = engine.run(f"docker exec {container} grep -az . /proc/1/cmdline")
    assert command.split("\0") == ["python", "/app/gossipcar.py", ""]
    lines = engine.run(f"docker exec {container} grep . /proc/1/status").splitlines()
    status = dict(line.split(":\t", 1) for line in lines)
    assert set(status["Uid"].split()) == set(status["Gid"].split()) == {"65532"}
    assert int(status["CapEff"], 16) == 0


@pytest.mark.parametrize("user", ["", "--user 1000680000:0"], ids=["user of the image", "user chosen by OpenShift"])
def test_container_becomes_healthy(engine: Engine, image: str, user: str) -> None:
    try:
        engine.run(f"docker run --rm -d --name healthy --read-only --health-interval 200ms {user} {image}")
        health = "docker inspect --format '{{.State.Health.Status}}' healthy"
        wait_until(lambda: engine.run(health) == "healthy\n", 20)
    finally:
        engine.attempt("docker rm -f healthy")


def test_docker_stop_ends_the_node_with_status_0(engine: Engine, container: str) -> None:
    start = time.time()
    assert engine.run(STOP) == "gossipcar\n"
    assert time.time() - start < 9, "Docker kills it after 10 s"
    status = "--filter event=die --format '{{.Actor.Attributes.exitCode}}'"
    assert engine.run(f"docker events --since {start:.9f} --until {time.time():.9f} {status}") == "0\n"
    wait_until(lambda: not engine.run("docker ps -aq"), what="removal of the container")


def test_example_application_of_the_manifest_runs_in_the_image(engine: Engine, image: str) -> None:
    _, option, program = load().app["command"]
    pod = "--network container:node -e HOSTNAME=pod-1 --user 1000680000:0 --read-only --cap-drop ALL"
    try:
        engine.run(f"docker run -d --name node {image}")
        engine.run(f"docker run -d --name app {pod} --entrypoint python {image} {option} {shlex.quote(program)}")
        wait_until(lambda: "last writer: b'pod-1'" in engine.run("docker logs app"), 30)
        start = time.time()
        engine.run("docker stop app")
        assert time.time() - start < 9, "it ignores SIGTERM"
    finally:
        engine.attempt("docker rm -f app node")


def run_python(engine: Engine, image: str, program: str, options: str = "--read-only --cap-drop ALL") -> str:
    """Return the output of a Python program in a container."""
    return engine.run(f"docker run --rm --network none {options} --entrypoint python {image} -c {shlex.quote(program)}")


def test_image_has_only_the_node_and_its_dependencies(engine: Engine, image: str) -> None:
    names = run_python(engine, image, "import os; print(*os.listdir())").split()
    assert {name.split("-")[0] for name in names} == {
        "gossipcar.py", "__pycache__", "gossip", "dns", "dnspython", "lupa",
    }  # fmt: skip
    modules = ["pytest", "requests", "tests", "pip", "setuptools", "wheel", "ensurepip", "pkg_resources"]
    programs = ["pip", "pip3", "easy_install", "cc", "gcc", "g++", "c++", "ld", "as", "make", "cmake", "git", "curl"]
    program = f"""
import importlib.util, shutil
print([m for m in {modules} if importlib.util.find_spec(m)], [p for p in {programs} if shutil.which(p)])
"""
    assert run_python(engine, image, program) == "[] []\n"
    in_base = run_python(engine, base_image.tag(), program)
    assert in_base == "['pip', 'ensurepip'] ['pip', 'pip3']\n", "the build removed them"


def test_image_has_the_sources_unchanged(engine: Engine, image: str) -> None:
    program = """
import hashlib, pathlib
for file in sorted(pathlib.Path("gossip").rglob("*")):
    if file.is_file() and file.parent.name != "__pycache__":
        print(file, hashlib.sha256(file.read_bytes()).hexdigest())
"""
    checkout = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True)
    assert "gossip/page/main.js " in checkout
    assert run_python(engine, image, program).splitlines() == checkout.splitlines()


def test_image_runs_scripts_and_has_only_lua_5_1(engine: Engine, image: str) -> None:
    program = """
from pathlib import Path
from gossip.frontends.redis.scripts.engine import ScriptEngine
from gossip.frontends.redis.scripts.limits import Budget
scripts = ScriptEngine()
script = scripts.load(b"return cjson.encode({_VERSION})")
print(scripts.run(script, ([], []), print, False, Budget()))
print([file.name.split(".")[0] for file in Path("/app/lupa").glob("*.so")])
"""
    assert run_python(engine, image, program).splitlines() == [r"""b'$11\r\n["Lua 5.1"]\r\n'""", "['lua51']"]


def test_start_compiles_no_module(engine: Engine, image: str) -> None:
    program = """
import dns.resolver, gossip.cli.run_node, os, sys
import gossip.frontends.memcached.connection, gossip.frontends.redis.connection
specs = [getattr(module, "__spec__", None) for module in sys.modules.values()]
files = [spec.cached for spec in specs if spec and spec.cached]
print(len(files) > 100, [file for file in files if not os.path.exists(file)])
"""
    assert run_python(engine, image, program) == "True []\n"


def test_traceback_shows_its_source_lines(engine: Engine, image: str) -> None:
    program = """
import traceback
from gossip.parsing.units import to_bytes
try:
    to_bytes(None)
except Exception:
    print(traceback.format_exc())
"""
    printed = run_python(engine, image, program)
    path, number, line = re.findall(r'File "/app/(.+)", line (\d+).*\n(.*)', printed)[0]
    assert line.strip() == (ROOT / path).read_text().splitlines()[int(number) - 1].strip()


def test_node_can_write_no_file_outside_tmp(engine: Engine, image: str) -> None:
    program = """
import os
tops = [f"/{top}" for top in os.listdir("/") if top not in ("dev", "proc", "sys")]
walks = [walk for top in tops for walk in os.walk(top)]
paths = [path for path, _, _ in walks] + [os.path.join(path, name) for path, _, names in walks for name in names]
print([path for path in paths if os.access(path, os.W_OK)])
"""
    assert run_python(engine, image, program) == "[]\n"
    assert run_python(engine, image, program, options="") == "['/tmp']\n"


def test_node_explains_when_port_80_cannot_be_bound(engine: Engine, image: str) -> None:
    result = engine.attempt(f"docker run --rm --sysctl net.ipv4.ip_unprivileged_port_start=1024 {image}")
    assert result.returncode == 1
    (line,) = result.stderr.splitlines()
    assert line.startswith("gossipcar: ")
    assert "80" in line


def test_archive_can_be_loaded_and_matches_its_sbom(engine: Engine, image: str, tmp_path: Path) -> None:
    engine.run(f".ci/image {tmp_path}")
    sbom, archive = sorted(tmp_path.iterdir())
    architecture = engine.run("docker version --format '{{.Server.Arch}}'").strip()
    assert archive.name == f"gossipcar-{gossip.__version__}-{architecture}.tar"
    assert sbom.name == archive.name.replace(".tar", ".cdx.json")

    name = f"gossipcar:{gossip.__version__}"
    engine.run(f"docker rmi -f {name} {image}")
    assert engine.run(f"docker load -i {archive}").splitlines()[-1] == f"Loaded image: {name}"
    engine.run(f"docker tag {name} {image}")
    assert engine.run(f"docker run --rm {name} --version") == f"gossipcar {gossip.__version__}\n"
    versions = {component["name"]: component["version"] for component in json.loads(sbom.read_text())["components"]}
    assert versions["gossipcar"] == gossip.__version__
    assert versions["dnspython"] == run_python(engine, name, "import dns.version as v; print(v.version)").strip()
    assert versions["lupa"] == run_python(engine, name, "import lupa; print(lupa.__version__)").strip()
