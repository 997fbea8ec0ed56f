"""The service of `examples/` behaves alike in each language, beside three real nodes with a secret."""

import itertools
import os
import re
import select
import shlex
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import BaseRequestHandler
from urllib.parse import parse_qs, urlsplit

import pytest
import requests

from gossip.client import Client
from tests.packaging.docs.markdown import EXAMPLES, examples
from tests.support.deployment import Deployment
from tests.support.freezing import freeze
from tests.support.go import GO_VARIABLES, run_go
from tests.support.margins import Stopwatch, assert_below
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import is_listening, program, run

NAMES = ["Ann Lee", "a+b", "a&k=b#c?", "50%", "../..", 'quote"\\', "Zoë 🙂"]

each_language = pytest.mark.parametrize("language", ["python", "go", "java"])


def gson():
    """Returns the path of Debian's Gson. Skips the test if this machine lacks it."""
    jar = "/usr/share/java/gson.jar"
    if not Path(jar).exists():
        pytest.skip("libgoogle-gson-java is not installed")
    return jar


@pytest.fixture(scope="module")
def go_command(tmp_path_factory):
    binary = str(tmp_path_factory.mktemp("go") / "greeter")
    run_go("build", "-o", binary, str(ROOT / "examples/go/main.go"))
    return [binary]


@pytest.fixture(scope="module")
def java_command(tmp_path_factory):
    classes = str(tmp_path_factory.mktemp("java"))
    run(program("javac"), "-cp", gson(), "-d", classes, str(ROOT / "examples/java/Greeter.java"), seconds=600)
    return [program("java"), "-cp", f"{gson()}:{classes}", "Greeter"]


@pytest.fixture
def python_command():
    return [sys.executable, str(ROOT / "examples/python/main.py")]


@pytest.fixture
def command(language, request):
    """The command that runs the service as a single process."""
    return request.getfixturevalue(f"{language}_command")


class Service:
    def __init__(self, port, process):
        self.port, self.process = port, process
        self.url, self._numbers = f"http://127.0.0.1:{port}", itertools.count()

    def wait_until_listening(self, seconds=60):
        wait_until(lambda: self.process.poll() is not None or is_listening(self.port), seconds, "the service")
        assert self.process.poll() is None

    def assert_exits_promptly(self):
        with Stopwatch() as stopwatch:
            assert self.process.wait(60) in (0, -signal.SIGTERM, 128 + signal.SIGTERM)
        assert_below(stopwatch.seconds, 5, "s")  # half of the shutdown timeout

    def hello(self, user):
        return requests.get(f"{self.url}/hello", params={"user": user}, timeout=60)

    def greeting(self):
        """Greets a new user, which must succeed. Returns the greeting without the name."""
        response = self.hello(f"user-{next(self._numbers)}")
        assert response.status_code == 200, response.text
        return response.text.rpartition(", ")[0]

    def online(self):
        return requests.get(f"{self.url}/online", timeout=60).text.splitlines()


@contextmanager
def starting_service(command, sidecar_url):
    (port,) = free_ports(1)
    environ = {"GOSSIPCAR_URL": sidecar_url, "PORT": str(port), "PYTHONPATH": str(ROOT)}
    with subprocess.Popen(command, env=environ) as process:
        try:
            yield Service(port, process)
        finally:
            process.kill()


@contextmanager
def service_beside(command, sidecar_url):
    with starting_service(command, sidecar_url) as service:
        service.wait_until_listening()
        yield service


@contextmanager
def serving(handler):
    """Runs a server with this handler class, and yields its URL."""
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@contextmanager
def sidecar_that_holds(request_start):
    """Yields the URL of a node that never answers requests with this start, and an event for the first of them."""
    is_holding = threading.Event()

    class Proxy(BaseRequestHandler):
        def handle(self):
            with suppress(OSError), socket.create_connection(("127.0.0.1", node.client_port)) as upstream:
                other_end = {self.request: upstream, upstream: self.request}
                while True:
                    source = select.select([*other_end], [], [])[0][0]
                    if not (data := source.recv(2**16)):
                        return
                    if data.startswith(request_start):
                        is_holding.set()
                    else:
                        other_end[source].sendall(data)

    with RunningNode() as node, serving(Proxy) as url:
        yield url, is_holding


def greet_until_online(service, user):
    """Greets a user who is not online. One greeting may not do: if the machine stalls, the service skips presence."""

    def is_online():
        if user in service.online():
            return True
        service.hello(user)
        return False

    wait_until(is_online, 60, f"the presence of {user}", pause=1)


@each_language
def test_pods_share_setting_presence_and_limit_also_through_a_restart(command):
    with (
        Deployment() as pods,
        service_beside(command, pods.nodes[0].url) as service,
        Client(pods.nodes[1].url, 60) as other_pod,
    ):
        assert [service.hello(name).text for name in NAMES] == [f"Hello, {name}!\n" for name in NAMES]
        assert [service.hello(name).status_code for name in ("", "a\nb", "x" * 101)] == [400] * 3
        assert requests.get(f"{service.url}/hello-there?user=Ann", timeout=60).status_code == 404
        for name in NAMES:
            greet_until_online(service, name)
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
                assert service.hello("in the outage").text == "Ahoy, in the outage!\n"
                assert "Bob" in service.online()
                other_pod.delete("config/greeting", "online/Bob")
            assert [each.result() for each in load] == [None] * 4
        wait_until(lambda: "Bob" not in service.online())
        greet_until_online(service, "after the outage")


@each_language
@pytest.mark.parametrize("fault", [RunningNode.kill, freeze])
def test_greeting_takes_about_a_second_at_most_while_the_sidecar_is_down(command, fault):
    with RunningNode() as node:
        node.put("config/greeting", b"Ahoy")
        with service_beside(command, node.url) as service:
            assert service.greeting() == "Ahoy"
            fault(node)
            with Stopwatch() as stopwatch:
                assert service.greeting() == "Ahoy"
            assert_below(stopwatch.seconds, 3, "s")


@each_language
def test_greeting_takes_about_a_second_if_only_its_presence_write_hangs(command):
    with sidecar_that_holds(b"PUT /map") as (url, is_holding), service_beside(command, url) as service:
        wait_until(lambda: service.greeting() and is_holding.is_set())
        with Stopwatch() as stopwatch:
            assert service.greeting() == "Hello"
        assert_below(stopwatch.seconds, 3, "s")


@each_language
def test_service_finishes_a_running_request_at_sigterm(command):
    with (
        sidecar_that_holds(b"POST /limit") as (url, is_holding),
        service_beside(command, url) as service,
        ThreadPoolExecutor(1) as threads,
    ):
        service.greeting()  # a slow JVM can spend the first greeting's second on loading classes
        is_holding.clear()
        running = threads.submit(service.hello, "Ann")
        assert is_holding.wait(60)
        service.process.terminate()
        assert running.result().text == "Hello, Ann!\n"
        service.assert_exits_promptly()


@each_language
def test_idle_connection_and_hung_sidecar_do_not_delay_the_exit(command):
    with RunningNode() as node, service_beside(command, node.url) as service, requests.Session() as keep_alive:
        assert keep_alive.get(f"{service.url}/online", timeout=60).ok
        freeze(node)
        service.process.terminate()
        service.assert_exits_promptly()


@pytest.mark.parametrize("language", ["go", "java"])
def test_sigterm_ends_the_wait_for_the_first_copy(command):
    with sidecar_that_holds(b"GET /watch") as (url, is_holding), starting_service(command, url) as service:
        assert is_holding.wait(60)
        service.process.terminate()
        service.assert_exits_promptly()


@each_language
def test_service_waits_for_a_sidecar_that_starts_late(command):
    (port,) = free_ports(1)
    with (
        socket.create_server(("127.0.0.1", port)) as placeholder,
        starting_service(command, f"http://127.0.0.1:{port}") as service,
    ):
        assert select.select([placeholder], [], [], 60)[0], "the service has not tried to connect"
        placeholder.close()
        with pytest.raises(subprocess.TimeoutExpired):
            service.process.wait(2)  # longer than a greeting would wait
        assert not is_listening(service.port)
        with RunningNode(client_port=port):
            service.wait_until_listening()
            greet_until_online(service, "Ann")


@pytest.mark.parametrize("language", ["go", "java"])
def test_service_disconnects_a_client_that_never_completes_its_request(command):
    with (
        RunningNode() as node,
        service_beside(command, node.url) as service,
        socket.create_connection(("127.0.0.1", service.port), timeout=30) as client,
    ):
        client.sendall(b"GET /online HTTP/1.1\r\n")
        assert client.recv(100) == b""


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

    with serving(BreakingSidecar) as url, service_beside(command, url) as service:
        wait_until(lambda: service.online() == ["ann", "bob"])
    assert resumed_after[:4] == ["none", "none", "none", "2"]


@pytest.mark.parametrize("language", ["go", "java"])
def test_watch_reads_any_valid_json(command):
    data = r'{"key" : "config\/greeting", "value": "Ahoy", "unknown": {"value": "nested"}}'
    events = f"event: reset\ndata: {{}}\n\n: idle\n\nevent: put\ndata: {data}\n\nevent: synced\ndata: {{}}\n\n"

    class Sidecar(BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(f"HTTP/1.0 200 OK\r\nContent-Type: text/event-stream\r\n\r\n{events}".encode())

    with serving(Sidecar) as url, service_beside(command, url) as service:
        assert service.greeting() == "Ahoy"


@each_language
def test_readme_command_runs_the_service_beside_three_nodes(language):
    (line,) = re.findall(rf"`python3 (examples/run.py .*examples/{language}/.*)`", EXAMPLES.read_text())
    runner, name, *arguments = shlex.split(line)
    command = [sys.executable, runner, sys.executable if language == "python" else program(name), *arguments]
    assert language != "java" or gson() in arguments
    ports = free_ports(7)
    first = next(port for port in ports if {*range(port, port + 4)} <= {*ports})
    environ = {**os.environ, **GO_VARIABLES, "PORT": str(first), "PYTHONPATH": str(ROOT)}

    def prints_as_shown(example):
        line = re.sub(r":800(\d)", lambda match: f":{first + int(match[1])}", example.command)
        return example.matches(run("sh", "-c", line).decode())

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=ROOT, env=environ, **pipes) as process:
        try:
            service = Service(first, process)
            service.wait_until_listening(600)
            for name in ("Ann Lee", "Bob"):
                greet_until_online(service, name)
            for example in examples(EXAMPLES):
                wait_until(lambda: prints_as_shown(example), what=example.command, pause=1)  # noqa: B023
            second = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True)
            assert second.stderr.startswith(f"run.py: port {first} is in use; ")
            print(file=process.stdin, flush=True)
            assert any(line.startswith("The sidecar is killed") for line in process.stdout)
            assert service.greeting() == "Ahoy"
        finally:
            process.terminate()
    wait_until(lambda: not any(map(is_listening, range(first, first + 4))), what="the end of service and nodes")


def test_go_and_java_pass_their_linters(tmp_path):
    assert run(program("gofmt"), "-l", str(ROOT / "examples/go")) == b""
    run_go("vet", str(ROOT / "examples/go/main.go"))
    options = "-Xlint:all", "-Werror", "--release", "25", "-cp", gson(), "-d", str(tmp_path)
    run(program("javac"), *options, str(ROOT / "examples/java/Greeter.java"), seconds=600)
