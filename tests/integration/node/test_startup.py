"""How a node starts: where it listens, when it is ready, and how a start fails."""

import ast
import os
import shutil
import subprocess
import sys

import pytest
import requests

from tests.support.mentions import Mentions
from tests.support.nodes import ROOT, RunningNode


def test_output_says_where_the_node_listens() -> None:
    with RunningNode() as node:
        assert node.lines[0].startswith(f"gossipcar: clients at http://127.0.0.1:{node.client_port}")
        assert node.lines[1] == f"gossipcar: peers at http://[::]:{node.peer_port} (all addresses)"


def test_clients_are_served_on_both_loopback_addresses_only() -> None:
    with RunningNode() as node:
        listening = subprocess.run(["ss", "-Hltn"], capture_output=True, text=True, check=True).stdout
        local = [line.split()[3] for line in listening.splitlines() if line.split()[3].endswith(f":{node.client_port}")]
        assert sorted(local) == [f"127.0.0.1:{node.client_port}", f"[::1]:{node.client_port}"][: len(local)]
        if len(local) < 2:
            pytest.skip("unavoidable: this machine has no ::1")
        requests.put(f"http://[::1]:{node.client_port}/map?k=a", data=b"1", timeout=5)
        assert node.get("a") == b"a=1\n"


def test_node_needs_no_installed_package() -> None:
    with RunningNode(python_flags=["-S"]) as node:  # without site-packages
        assert node.put("a", b"1") == 201


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("unshare"), reason="needs root, for a network of its own")
def test_client_port_is_8080_without_rights_to_port_80() -> None:
    start = f"exec setpriv --bounding-set=-net_bind_service {sys.executable} -u {ROOT}/gossipcar.py"
    node = subprocess.Popen(
        ["unshare", "--net", "sh", "-c", f"ip link set lo up && {start}"],
        stdout=subprocess.PIPE,
        text=True,
        cwd="/",
        env={"PATH": os.environ["PATH"]},
    )
    try:
        assert node.stdout
        line = node.stdout.readline().strip()
        assert line.startswith("gossipcar: clients at http://127.0.0.1:8080")
        assert line.endswith(":8080 (this process may not open port 80)")
    finally:
        node.kill()
        node.communicate()


def failed_start(*flags: str) -> tuple[int, str, str]:
    """Returns the exit status, the output and the errors."""
    command = [sys.executable, "-S", str(ROOT / "gossipcar.py"), *flags]
    done = subprocess.run(command, env={}, capture_output=True, text=True, timeout=20, check=False)
    return done.returncode, done.stdout, done.stderr


@pytest.mark.parametrize(
    ("flag", "parts"),
    [
        ("--log-format=xml", ("--log-format 'xml'", "logfmt or json")),
        ("--peer-secret-file=/none", ("PEER_SECRET_FILE", "No such file", "is not shown")),
        ("--service-dns-name=cars", ("SERVICE_DNS_NAME=cars", "pip install dnspython")),
    ],
)
def test_wrong_setting_ends_the_start_with_one_line_and_status_2(flag: str, parts: tuple[str, ...]) -> None:
    status, output, errors = failed_start("--client-port=0", flag)
    assert (status, output, errors.splitlines()) == (2, "", [Mentions("gossipcar: ", *parts)])
    assert "/none" not in errors


def test_older_python_ends_the_start_with_one_line(monkeypatch: pytest.MonkeyPatch) -> None:
    script = ast.parse((ROOT / "gossipcar.py").read_text(), feature_version=(3, 7))
    with monkeypatch.context() as patch, pytest.raises(SystemExit) as stop:  # noqa: PT012
        patch.setattr(sys, "version_info", (3, 13, 9))
        patch.setattr(sys, "version", "3.13.9 (main)")
        exec(compile(script, "gossipcar.py", "exec"), {"__name__": "older"})
    assert stop.value.code == Mentions("gossipcar: Python 3.14 or newer", "3.13.9")
