"""The service of `examples/` behaves alike in each language, beside three real nodes with a secret."""

import itertools
import os
import re
import shlex
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import pytest
import requests

from gossip.client import Client
from tests.compat.applications import listening
from tests.packaging.docs.markdown import EXAMPLES, examples
from tests.support.deployment import Deployment
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import is_listening, program, run

NAMES = ["Ann Lee", "a+b", "a&k=b#c?", "50%", "../..", 'quote"\\', "Zoë 🙂"]

each_language = pytest.mark.parametrize("language", ["python", "go", "java"])


@pytest.fixture
def command(language, tmp_path):
    """The command that runs the service as a single process."""
    if language == "go":
        run(program("go"), "build", "-o", str(tmp_path / "greeter"), str(ROOT / "examples/go/main.go"), seconds=600)
        return [str(tmp_path / "greeter")]
    if language == "java":
        return [program("java"), str(ROOT / "examples/java/Greeter.java")]
    return [sys.executable, str(ROOT / "examples/python/main.py")]


class Service:
    def __init__(self, url):
        self._url, self._numbers = url, itertools.count()

    def hello(self, user):
        return requests.get(f"{self._url}/hello", params={"user": user}, timeout=60)

    def greeting(self):
        """Greets a new user, which must succeed. Returns the greeting without the name."""
        response = self.hello(f"user-{next(self._numbers)}")
        assert response.status_code == 200, response.text
        return response.text.rpartition(", ")[0]

    def online(self):
        return requests.get(f"{self._url}/online", timeout=60).text.splitlines()


@contextmanager
def service_beside(command, sidecar_url):
    (port,) = free_ports(1)
    with listening(command, port, GOSSIPCAR_URL=sidecar_url, PORT=str(port), PYTHONPATH=str(ROOT)) as url:
        yield Service(url)


@each_language
def test_pods_share_setting_presence_and_limit_also_through_a_restart(command):
    with (
        Deployment() as pods,
        service_beside(command, pods.nodes[0].url) as service,
        Client(pods.nodes[1].url, 60) as other_pod,
    ):
        assert [service.hello(name).text for name in NAMES] == [f"Hello, {name}!\n" for name in NAMES]
        assert [service.hello(name).status_code for name in ("", "a\nb", "x" * 101)] == [400] * 3
        wait_until(lambda: [*other_pod.keys()] == [f"online/{name}" for name in sorted(NAMES)])
        assert 0 < other_pod.entry("online/a+b").expiry - other_pod.entry("online/a+b").stamp < 61e6
        other_pod.put("online/Bob", "")
        other_pod.delete("online/50%")
        wait_until(lambda: service.online() == sorted({*NAMES, "Bob"} - {"50%"}))

        for value in ('"a"\\n\n\t$1 \x01 ü 🙂 "value": "x"'.encode(), b"\xff", b"", b'\\"' * 400_000, b"Ahoy"):
            other_pod.put("config/greeting", value)
            wait_until(lambda: service.greeting() == value.decode(errors="replace"))  # noqa: B023

        assert [service.hello("eve").status_code for _ in range(5)] == [200] * 5
        refusals = [response for response in map(service.hello, ["eve"] * 4) if response.status_code == 429]
        assert int(refusals[0].headers["Retry-After"]) > 0
        wait_until(lambda: not other_pod.limit("hello/eve", max=5, per=60, cost=0))

        with ThreadPoolExecutor(5) as threads:
            load = [threads.submit(wait_until, lambda: service.greeting() == "Hello", 120) for _ in range(4)]
            with pods.killed(0):
                waiting = threads.submit(service.hello, "in the outage")
                assert "Bob" in service.online()
                other_pod.delete("config/greeting", "online/Bob")
            assert (waiting.result().status_code, [each.result() for each in load]) == (200, [None] * 4)
        wait_until(lambda: "Bob" not in service.online() and "in the outage" in service.online())


@each_language
def test_greetings_succeed_in_a_full_map(command):
    with RunningNode("--max-store-bytes=1Ki") as node, service_beside(command, node.url) as service:
        assert [service.greeting() for _ in range(30)] == ["Hello"] * 30
        assert node.put("one more", bytes(100)) == 507


@pytest.mark.parametrize("language", ["go", "java"])
def test_watch_resumes_after_its_last_whole_event(command):
    def put(id, value):
        return f'id: {id}\nevent: put\ndata: {{"key": "online/{value}", "value": ""}}\n\n'

    begin, synced = "id: none\nevent: reset\ndata: {}\n\n", "id: 1\nevent: synced\ndata: {}\n\n"
    streams = [None, begin + put("none", "gone"), begin + synced + put(2, "ann") + put(3, "cut")[:-1], put(3, "bob")]
    resumed_after = []

    class BreakingSidecar(BaseHTTPRequestHandler):
        def do_GET(self):
            query, events = parse_qs(urlsplit(self.path).query), begin + synced
            if query["prefix"] == ["online/"]:
                resumed_after.extend(query["since"])
                events = streams.pop(0) if streams else None
            if events is None:
                self.send_error(503)
            else:
                self.wfile.write(f"HTTP/1.0 200 OK\r\nContent-Type: text/event-stream\r\n\r\n{events}".encode())

    with ExitStack() as stack:
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), BreakingSidecar))
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        stack.callback(server.shutdown)
        service = stack.enter_context(service_beside(command, f"http://127.0.0.1:{server.server_port}"))
        wait_until(lambda: service.online() == ["ann", "bob"])
    assert resumed_after[:4] == ["none", "none", "none", "2"]


@each_language
def test_readme_command_runs_the_service_beside_three_nodes(language):
    (line,) = re.findall(rf"`python3 (examples/run.py .*examples/{language}/.*)`", EXAMPLES.read_text())
    runner, name, *arguments = shlex.split(line)
    command = [sys.executable, runner, sys.executable if language == "python" else program(name), *arguments]
    ports = free_ports(7)
    first = next(port for port in ports if {*range(port, port + 4)} <= {*ports})
    environ = {**os.environ, "PORT": str(first), "PYTHONPATH": str(ROOT)}

    def prints_as_shown(example):
        line = re.sub(r":800(\d)", lambda match: f":{first + int(match[1])}", example.command)
        return example.matches(run("sh", "-c", line).decode())

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=ROOT, env=environ, **pipes) as process:
        try:
            wait_until(lambda: is_listening(first), 600)
            for example in examples(EXAMPLES):
                wait_until(lambda: prints_as_shown(example), what=example.command, pause=1)  # noqa: B023
            second = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True)
            assert second.stderr.startswith(f"run.py: port {first} is in use; ")
            print(file=process.stdin, flush=True)
            assert any(line.startswith("The sidecar is killed") for line in process.stdout)
            assert Service(f"http://127.0.0.1:{first}").greeting() == "Ahoy"
        finally:
            process.terminate()
    wait_until(lambda: not any(map(is_listening, range(first, first + 4))), what="the end of service and nodes")


def test_go_and_java_pass_their_linters(tmp_path):
    assert run(program("gofmt"), "-l", str(ROOT / "examples/go")) == b""
    without_c_compiler = "env", "CGO_ENABLED=0"
    run(*without_c_compiler, program("go"), "vet", str(ROOT / "examples/go/main.go"), seconds=600)
    options = "-Xlint:all", "-Werror", "--release", "17", "-d", str(tmp_path)
    run(program("javac"), *options, str(ROOT / "examples/java/Greeter.java"), seconds=600)
