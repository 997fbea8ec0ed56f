"""The commands in the docs print what the pages show."""

import os
import re
import shutil
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from gossip.cli.main import COMMANDS
from tests.packaging.docs.markdown import EXAMPLES, PAGES, README, TUTORIAL, Example, examples, examples_of
from tests.support.nodes import ROOT

OUTPUT_SECONDS = 30

WITH_THE_TUTORIALS_NODES = (
    *("reference/http", "reference/commands#export-format", "operate/monitoring"),
    *("reference/redis#connect", "reference/guarantees", "operate/sizing#choose-a-size"),
)
WITH_A_NODE_OF_THEIR_OWN = (
    *("use/flags", "use/recipes", "use/sessions-and-cache", "operate/sizing#a-full-map"),
    *("operate/security#peer-secrets", "operate/security#tls-between-pods", "operate/security#client-access"),
    *("reference/commands#commands", "reference/settings", "reference/memcached", "reference/redis#lua-scripts"),
)


class Terminal:
    """A command that runs until it is stopped."""

    def __init__(self, command: list[str], folder: Path, environ: dict[str, str]) -> None:
        self._process = subprocess.Popen(command, cwd=folder, env=environ, stdout=subprocess.PIPE, text=True)

    def lines(self, count: int) -> str:
        """Return the next lines that it prints; fewer if they take too long."""
        timer = threading.Timer(OUTPUT_SECONDS, self._process.kill)
        timer.start()
        try:
            assert self._process.stdout
            return "".join(self._process.stdout.readline() for _ in range(count))
        finally:
            timer.cancel()

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()


class Machine:
    """A network namespace, in which all ports are free, and port 80 needs privileges that processes don't have."""

    def __init__(self, folder: Path) -> None:
        """`folder` stands for a clone of the repository, and gets the files that commands write."""
        self._folder = folder
        (folder / "gossipcar.py").symlink_to(ROOT / "gossipcar.py")
        self._namespace = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "ip link set lo up && echo up && exec sleep 600"],
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self._namespace.stdout
        assert self._namespace.stdout.readline() == "up\n"
        self.may_open_port_80 = False
        self._terminals: list[Terminal] = []
        path = f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}"
        self._environ = {"PATH": path, "PYTHONDONTWRITEBYTECODE": "1"}

    def _inside(self, command: str) -> list[str]:
        enter = ["nsenter", "--net", f"--target={self._namespace.pid}"]
        enter += [] if self.may_open_port_80 else ["setpriv", "--bounding-set=-net_bind_service"]
        # Without a terminal, curl would print its progress, and redis-cli would leave out the types of replies.
        command = re.sub(r"\bcurl ", "curl -sS ", command, count=1).replace("redis-cli ", "redis-cli --no-raw ")
        return [*enter, "bash", "-c", command]

    def run(self, example: Example) -> str:
        """Return what the example prints. Repeat a read until its output is right, as replication takes time.

        The output that a page shows includes standard error. The command must succeed, unless that is an error line.
        """
        deadline = time.monotonic() + 30
        while True:
            printed = subprocess.run(
                self._inside(example.command),
                stdout=subprocess.PIPE, stderr=subprocess.STDOUT if example.output else None,
                cwd=self._folder, env=self._environ, text=True, timeout=30,
                check=not example.output.startswith("gossipcar: "),
            ).stdout  # fmt: skip
            if example.matches(printed) or not example.is_read or time.monotonic() > deadline:
                return printed
            time.sleep(0.1)

    def start(self, example: Example) -> Terminal:
        self._terminals.append(Terminal(self._inside(f"exec {example.command}"), self._folder, self._environ))
        return self._terminals[-1]

    def close(self) -> None:
        for terminal in self._terminals:
            terminal.close()
        self._namespace.kill()
        self._namespace.communicate()


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    if os.geteuid() != 0 or not all(map(shutil.which, ("unshare", "nsenter", "setpriv", "ip", "curl", "redis-cli"))):
        pytest.skip("needs root, util-linux, iproute2, curl and redis-cli, for a network where every port is free")
    machine = Machine(tmp_path)
    yield machine
    machine.close()


def check(example: Example, printed: str) -> None:
    assert example.matches(printed), f"{example.command}\nprinted\n{printed}\nnot\n{example.output}"


def is_run_elsewhere(example: Example) -> bool:
    """Whether it needs Kubernetes (test_kubectl.py), Docker (`image/`), or pip (`release/` and `.ci/run`)."""
    return example.is_for_kubernetes or example.program == "docker" or ".venv/" in example.command


def follow(machine: Machine, page: list[Example]) -> None:
    """Run the examples in order, and compare their output."""
    watchers: list[tuple[Example, Terminal, str]] = []
    for example in page:
        if example.runs_nodes:
            check(example, machine.start(example).lines(example.output.count("\n")))
        elif example.is_watcher:
            terminal = machine.start(example)
            # `subscribe` prints nothing when it connects. Its page waits for the subscription with `stats` instead.
            watchers.append((example, terminal, terminal.lines(0 if " subscribe " in example.command else 1)))
        elif not is_run_elsewhere(example):
            check(example, machine.run(example))
    for example, terminal, first_line in watchers:
        check(example, first_line + terminal.lines(example.output.count("\n") - first_line.count("\n")))


@pytest.mark.parametrize("is_root", [False, True], ids=["ordinary user", "root"])
def test_readme(machine: Machine, is_root: bool) -> None:
    machine.may_open_port_80 = is_root
    follow(machine, examples())


def test_tutorial_leaves_an_empty_map_for_the_examples_of_the_api(machine: Machine) -> None:
    follow(machine, [*examples(TUTORIAL), Example("python3 gossipcar.py keys --url http://localhost:8002", "")])


def test_pages_that_use_the_three_nodes_of_the_tutorial(machine: Machine) -> None:
    nodes = [example for example in examples(TUTORIAL) if example.runs_nodes]
    assert len(nodes) == 3
    follow(machine, nodes + examples_of(*WITH_THE_TUTORIALS_NODES))


@pytest.mark.parametrize("page", WITH_A_NODE_OF_THEIR_OWN)
def test_page_that_starts_its_own_node(machine: Machine, page: str) -> None:
    follow(machine, examples_of(page))


def test_each_command_of_the_command_line_has_an_example() -> None:
    shown = {example.command.split()[2] for example in examples_of("reference/commands#commands")}
    assert {*COMMANDS} - shown == set()


def test_every_command_is_tested() -> None:
    def count(found: list[Example], is_for_kubernetes: bool) -> Counter[Example]:
        return Counter(example for example in found if example.is_for_kubernetes is is_for_kubernetes)

    shown = [example for page in PAGES for example in examples(page)]
    here = examples(TUTORIAL) + examples_of(*WITH_THE_TUTORIALS_NODES, *WITH_A_NODE_OF_THEIR_OWN)
    elsewhere = examples_of("internals/development", "use/moving-from-redis")  # .ci/run, and test_moving.py
    elsewhere += examples(EXAMPLES)  # tests/packaging/examples
    assert count(shown, False) == count(examples(README) + here + elsewhere, False)
    in_test_kubectl = examples_of(
        *("runbook", "use/flags", "install/kustomize", "install/helm", "operate/sizing", "operate/upgrading"),
        *("operate/keep-the-map#drains-and-restarts", "operate/keep-the-map#backup"),
        *("operate/security#lock-it-down", "operate/security#peer-secrets", "operate/security#tls-between-pods"),
    )
    assert count(shown, True) == count(in_test_kubectl, True)
    assert [example for example in here if ".venv/" in example.command] == []
