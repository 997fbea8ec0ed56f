"""What a node logs: its settings, requests if configured, one line per event whatever happens."""

import json
import re
import signal
import socket
import subprocess
import sys
from typing import Any

import requests

from tests.support.mentions import Mentions
from tests.support.nodes import ROOT, RunningNode, wait_until

EVENT = re.compile(r"time=\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z level=[a-z]+ logger=[a-z.]+ msg=.*")


def events(log: str, text: str) -> list[str]:
    """Returns the lines that contain the text, without their time. Fails if any line is not an event."""
    lines = log.splitlines()
    assert all(map(EVENT.fullmatch, lines)), log
    return [line.partition(" ")[2] for line in lines if text in line]


def stop(node: RunningNode) -> None:
    node.process.send_signal(signal.SIGTERM)
    assert node.process.wait(timeout=10) == 0


def test_start_logs_the_settings_by_source_and_warns_about_open_ports() -> None:
    with RunningNode("--max-fields=50", environ={"PEER_ADMISSION": "any", "MAX_FIELDS": "60"}) as node:
        wait_until(lambda: "is up" in node.log)
        flags, environment = events(node.log, "msg=settings")
        (warning,) = events(node.log, "level=warning")
    assert flags == "level=info logger=node msg=settings from=flags CLIENT_PORT=0 PEER_PORT=0 MAX_FIELDS=50"
    assert environment == "level=info logger=node msg=settings from=environment PEER_ADMISSION=any"
    assert "anyone who can connect" in warning


def test_defaults_and_misspelled_variables_are_in_the_log() -> None:
    with RunningNode("--log-level=debug", environ={"PEER": "10.0.0.1"}) as node:
        wait_until(lambda: "is up" in node.log)
        _, defaults = events(node.log, "msg=settings")
        (misspelled,) = events(node.log, "variable PEER ")
    assert " CLIENT_HOST=127.0.0.1,::1 " in defaults
    assert defaults.endswith(" LOG_FORMAT=logfmt ACCESS_LOG=off")
    assert misspelled == (
        'level=warning logger=node msg="the environment variable PEER is ignored; did you mean PEERS?"'
    )


def test_ignored_password_is_one_warning_without_the_password() -> None:
    environ = {"REDIS_PASSWORD": "sesame", "REDIS_ARGS": "--requirepass sesame"}
    with RunningNode("--redis-port=0", "--log-level=debug", environ=environ) as node:
        wait_until(lambda: "is up" in node.log)
        assert events(node.log, "REDIS_PASSWORD") == [
            Mentions("level=warning logger=node", "REDIS_ARGS, REDIS_PASSWORD is ignored", "CLIENT_TOKEN_FILE")
        ]
        assert "sesame" not in node.log


def test_start_logs_variables_that_kubernetes_made_from_services() -> None:
    environ = {"HEALTH_PORT": "tcp://10.96.190.168:80"}
    with RunningNode(environ=environ) as node:
        wait_until(lambda: "is up" in node.log)
        assert events(node.log, "ignored") == [
            Mentions("level=info logger=node", "from Services", "HEALTH_PORT=tcp://10.96.190.168:80")
        ]
        assert "msg=settings from=environment" not in node.log


def test_access_log_can_hide_keys() -> None:
    with RunningNode("--access-log=without-keys", "--memcached-port=0", "--redis-port=0") as node:
        assert node.put("sesame", b"value") == 201
        assert requests.get(f"{node.url}/map/sesame", timeout=5).text == "value"
        with socket.create_connection(("127.0.0.1", node.memcached_port), timeout=5) as client:
            client.sendall(b"get sesame\r\n")
            assert client.recv(100) == b"VALUE sesame 0 5\r\nvalue\r\nEND\r\n"
        wait_until(lambda: len(events(node.log, "logger=access")) == 3)
        assert "sesame" not in node.log
        put, get, command = events(node.log, "logger=access")
    assert put.startswith("level=info logger=access msg=request method=PUT path=/map status=201 ")
    assert get.startswith("level=info logger=access msg=request method=GET path=/map/... status=200 ")
    assert command.startswith("level=info logger=access msg=command command=get status=200 ")


def test_access_log_has_each_client_request_whatever_the_level() -> None:
    with RunningNode("--access-log=on", "--log-level=error") as node:
        assert node.put("a b", b"value") == 201
        assert node.get("a b") == b"a b=value\n"
        assert requests.get(f"{node.peer_url}/healthz", timeout=5).status_code == 200
        wait_until(lambda: len(events(node.log, "logger=access")) == 2)
        put, get = events(node.log, "logger=access")
    start = "level=info logger=access msg=request method"
    end = r" ms=[0-9.]+ client=127\.0\.0\.1:\d+"
    assert re.fullmatch(rf'{start}=PUT path=/map query="k=a\+b" status=201 bytes=0{end}', put)
    assert re.fullmatch(rf'{start}=GET path=/map query="k=a\+b" status=200 bytes=10{end}', get)


def test_repeated_fault_is_one_line_and_a_summary_at_the_end() -> None:
    with RunningNode() as peer, RunningNode(f"--peers=127.0.0.1:{peer.peer_port}", "--gossip-interval=0.02") as node:
        wait_until(lambda: node.stats()["lastExchangeSecsAgo"] != "never")
        assert node.put("a", b"1") == 201
        wait_until(lambda: peer.get("a"))
        peer.kill()
        wait_until(lambda: int(node.stats()["nPeerFaults"]) >= 25)  # the kill may also break a few requests
        assert len(events(node.log, 'logger=faults msg="peer not reachable"')) == 1
        stop(node)
        first, summary = events(node.log, 'logger=faults msg="peer not reachable"')
        assert events(node.log, "logger=access") == [], "off by default"
    # The errors differ in their ends if the kill has reset a connection: the summary has the last error.
    start = f'level=warning logger=faults msg="peer not reachable" error="127.0.0.1:{peer.peer_port} is not reachable: '
    assert first.startswith(start)
    assert "count=" not in first
    end = rf'[^"]*refused[^"]*" address=127.0.0.1:{peer.peer_port} count=(\d+) first=\S+Z last=\S+Z'
    assert int(re.fullmatch(re.escape(start) + end, summary)[1]) >= 19


class PipedNode:
    """A node whose output and errors go to pipes."""

    def __init__(self, *flags: str) -> None:
        command = [sys.executable, str(ROOT / "gossipcar.py"), "--client-port=0", "--peer-port=0", *flags]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env={})
        assert self.process.stdout
        assert self.process.stderr
        self.output, self.errors = self.process.stdout, self.process.stderr

    def __enter__(self) -> PipedNode:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        self.output.close()
        self.errors.close()

    def next_event(self) -> dict[str, Any]:
        event: dict[str, Any] = json.loads(self.errors.readline())
        assert list(event)[:4] == ["time", "level", "logger", "msg"]
        return event


def test_json_log_has_everything_that_a_node_prints() -> None:
    with PipedNode("--log-format=json", "--client-host=127.0.0.1", "--peer-host=::1", "--access-log=on") as node:
        clients, peers, flags, empty, up = (node.next_event() for _ in range(5))
        assert (clients["msg"], clients["for"], peers["for"]) == ("listening", "clients", "peers")
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+", clients["at"])
        assert re.fullmatch(r"http://\[::1\]:\d+", peers["at"])
        assert (flags["from"], flags["CLIENT_PORT"], flags["LOG_FORMAT"]) == ("flags", 0, "json")
        assert (empty["level"], empty["msg"]) == ("info", "started an empty map")
        assert (up["level"], up["msg"], up["cluster"]) == ("info", "node is up", "gossipcar")
        requests.get(f"{clients['at']}/map?k=\u00fc%0A", timeout=5)
        request = node.next_event()
        assert (request["query"], request["status"], request["bytes"]) == ("k=%C3%BC%0A", 404, 41)
        node.process.send_signal(signal.SIGTERM)
        output, errors = node.process.communicate(timeout=20)
        assert output == ""
        assert [json.loads(line)["msg"] for line in errors.splitlines()] == ["node is down"]


def test_node_serves_requests_while_its_log_cannot_be_written() -> None:
    with PipedNode("--access-log=on") as node:
        url = node.output.readline().split()[3]
        node.errors.close()
        assert [requests.get(f"{url}/stats", timeout=5).status_code for _ in range(3)] == [200] * 3


FAILURES = """
import atexit, sys, threading, warnings
sys.path.insert(0, sys.argv[1])
from gossip.observability import logs
from gossip.observability.output import LineWriter
errors = LineWriter(sys.stderr)
atexit.register(errors.close)
logs.configure("info", "logfmt", errors)

class FailsToEnd:
    def __del__(self):
        raise RuntimeError("c\\nd")

thread = threading.Thread(target=lambda: 1 // 0)
thread.start()
thread.join()
warnings.warn("a\\nb")
FailsToEnd()
raise KeyError("e\\nf")
"""


def test_warnings_and_uncaught_exceptions_are_events() -> None:
    command = [sys.executable, "-c", FAILURES, str(ROOT)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
    assert done.returncode == 1
    in_thread, warning, in_del, in_main = events(done.stderr, "")
    assert 'msg="a thread stopped because of an error" error="ZeroDivisionError: ' in in_thread
    assert r"UserWarning: a\nb" in warning
    assert r'error="RuntimeError: c\nd" trace="Traceback (most recent call last):\n' in in_del
    stopped = 'level=critical logger=node msg="a thread stopped because of an error"'
    assert in_main.startswith(rf"""{stopped} error="KeyError: 'e\\nf'" trace="Traceback""")
