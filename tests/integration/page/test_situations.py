"""In each situation of three real nodes with a secret and DNS, the doctor, the log, `/peers` and the page agree."""

import re
import signal
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest
import requests

from tests.integration.page.browser import Browser
from tests.support.cluster import are_in_sync, know_each_other
from tests.support.commands import DoctorReport, doctor_process, run
from tests.support.dns_server import Dnsmasq
from tests.support.freezing import freeze
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.resp import connected

OVERLOAD = re.compile("timed out|not confirmed in time|after a pause")
"""Matches the warnings that are true on a busy machine."""


class Pods:
    """Nodes with an address each. DNS goes on listing those that have stopped, as a cache does."""

    def __init__(self, stack: ExitStack, folder: Path, flags: list[str]) -> None:
        (folder / "secret").write_text("a-secret-that-is-long-enough-for-the-nodes")
        self._stack, self._dns = stack, stack.enter_context(Dnsmasq(folder))
        self._dns.run()
        self._listed: set[int] = set()
        (self._port,) = free_ports(1)
        self._flags = [f"--peer-secret-file={folder}/secret", "--service-dns-name=gossip.test", *flags]
        self.running: dict[int, RunningNode] = {}

    def address(self, number: int) -> str:
        return f"127.0.0.{number + 1}:{self._port}"

    def list_in_dns(self, *numbers: int) -> None:
        self._listed.update(numbers)
        self._dns.hosts(*(f"127.0.0.{number + 1} gossip.test" for number in self._listed))

    def _flags_of(self, number: int) -> list[str]:
        host = f"127.0.0.{number + 1}"
        own = f"--peer-host={host}", f"--my-pod-ip={host}", f"--my-pod-name=pod-{number}"
        return [*self._flags, *own, "--gossip-interval=0.2", "--redis-port=0", "--redis-scripts=off"]

    def start(self, *numbers: int) -> None:
        """Starts nodes at once, and returns when all running nodes are in sync."""

        def launch(number: int) -> RunningNode:
            flags = self._flags_of(number)
            return self._stack.enter_context(
                RunningNode(*flags, peer_port=self._port, python_flags=self._dns.python_flags)
            )

        self.list_in_dns(*numbers)
        with ThreadPoolExecutor(len(numbers)) as pool:
            self.running |= zip(numbers, pool.map(launch, numbers), strict=True)
        nodes = [*self.running.values()]
        wait_until(lambda: not any(node.stats()["notReadyBecause"] for node in nodes) and are_in_sync(nodes), 60)
        wait_until(lambda: know_each_other({self.address(number): node for number, node in self.running.items()}))

    def stop(self, number: int) -> None:
        node = self.running.pop(number)
        node.process.send_signal(signal.SIGTERM)
        assert node.process.wait(30) == 0
        assert warnings_of(node) == set()

    def kill(self, number: int) -> None:
        self.running.pop(number).kill()
        wait_until(lambda: all(self.address(number) in peers_of(node)["noAnswer"] for node in self.running.values()))

    def doctor(self, number: int) -> DoctorReport:
        ports = f"--client-port={self.running[number].client_port}", f"--peer-port={self._port}"
        program = sys.executable, *self._dns.python_flags, str(ROOT / "gossipcar.py")
        return doctor_process([*program, "doctor", *self._flags_of(number), *ports], {})


def peers_of(node: RunningNode) -> dict:
    return requests.get(f"{node.url}/peers", timeout=10).json()


def warnings_of(node: RunningNode) -> set[str]:
    lines = [line for line in node.log.splitlines() if "level=info" not in line and not OVERLOAD.search(line)]
    return {re.search('msg="?([^";]*)', line)[1] for line in lines}


# The situations. Each begins with the healthy pods 1 to 3, and is then examined at the highest running pod.


def healthy(pods: Pods) -> None:
    pass


def starting(pods: Pods) -> None:
    pods.list_in_dns(4)


def just_after_a_rollout(pods: Pods) -> None:
    for old in (1, 2, 3):
        pods.start(old + 3)
        with connected(pods.running[old + 3].redis_port) as client:
            assert client.ask("SET", "session", old) == "+OK"
        pods.stop(old)


def scaled_down(pods: Pods) -> None:
    pods.stop(1)


def killed(pods: Pods) -> None:
    pods.kill(1)


def killed_before_this_pod_started(pods: Pods) -> None:
    pods.kill(1)
    pods.start(4)


def hung(pods: Pods) -> None:
    freeze(pods.running.pop(1))


def back(pods: Pods) -> None:
    pods.kill(1)
    pods.start(1)


def killed_again(pods: Pods) -> None:
    for _ in range(2):
        back(pods)
    pods.kill(1)


def crawled(pods: Pods, session: str = "visitor") -> None:
    with connected(pods.running[2].redis_port) as client:
        assert client.ask("SET", session, "ann", "EX", 86400) == "+OK"
        for page in range(150):
            assert client.ask("SET", f"cache/{page}", "x" * 1000, "EX", 86400) == "+OK"


def crowded(pods: Pods) -> None:
    with connected(pods.running[2].redis_port) as client:
        for user in range(150):
            assert client.ask("SET", f"session:{user}", "x" * 1000, "EX", 86400) == "+OK"
        assert client.ask("DEL", *(f"session:{user}" for user in range(150))) < 150


class Truth(NamedTuple):
    """What all four must show."""

    verdict: str
    """The page's header."""
    failing: tuple[int, ...] = ()
    left: tuple[int, ...] = ()
    last_word: str = ""
    """The log's last message about pod 1."""
    warning: str = ""
    """The start of the node's own warning."""


SMALL = "--max-store-bytes=100Ki"
ONE_SILENT = "1 of 2 peers in sync, 1 without an answer"
NOT_REACHABLE, STOPPED = "peer not reachable", "peer has stopped"

SITUATIONS: dict[str, tuple[Callable[[Pods], None], list[str], Truth]] = {
    "healthy": (healthy, [], Truth("All 2 peers in sync")),
    "starting": (starting, [], Truth("2 of 3 peers in sync, 1 not known yet")),
    "just after a rollout": (
        just_after_a_rollout, [], Truth("2 peers in sync, 3 stopped", (), (1, 2, 3), STOPPED)
    ),
    "scaled down": (scaled_down, [], Truth("1 peer in sync, 1 stopped", (), (1,), STOPPED)),
    "killed": (killed, [], Truth(ONE_SILENT, (1,), (), NOT_REACHABLE)),
    "killed before this pod started": (
        killed_before_this_pod_started, [], Truth("2 of 3 peers in sync, 1 without an answer", (1,), (), NOT_REACHABLE)
    ),
    "hung": (hung, [], Truth(ONE_SILENT, (1,), (), "exchange failed")),
    "back": (back, [], Truth("All 2 peers in sync", last_word="peer answers again")),
    "killed again": (killed_again, [], Truth(ONE_SILENT, (1,), (), NOT_REACHABLE)),
    "full cache": (crawled, [SMALL, "--cache-prefixes=cache/"], Truth("All 2 peers in sync")),
    "spared session": (lambda pods: crawled(pods, "session:8f3a"), [SMALL], Truth("All 2 peers in sync")),
    "full map without prefixes": (crawled, [SMALL], Truth("All 2 peers in sync")),
    "evicted sessions": (
        crowded, [SMALL], Truth("1 warning · All 2 peers in sync", warning="the full map has evicted")
    ),
}  # fmt: skip


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def eventually(check: Callable[[], None], seconds: float = 30) -> None:
    """Repeats a check until it passes. The deadline is below the minute after which DNS may no longer lag."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


@pytest.mark.ordinary_cases("killed", "healthy")
@pytest.mark.parametrize("situation", SITUATIONS)
def test_all_reports_tell_the_truth(situation: str, browser: Browser, stack: ExitStack, tmp_path: Path) -> None:
    happen, flags, truth = SITUATIONS[situation]
    pods = Pods(stack, tmp_path, flags)
    pods.start(1, 2, 3)
    happen(pods)
    number = max(pods.running)
    node, failing = pods.running[number], [*map(pods.address, truth.failing)]
    is_healthy = not (failing or truth.warning)

    def check_peers() -> None:
        report = peers_of(node)
        assert (report["noAnswer"], sorted(report["left"])) == (failing, [*map(pods.address, truth.left)])
        assert (report["inSync"], report["outOfSync"]) == (len(pods.running) - 1, len(failing))
        assert len(report["peers"]) == len(pods.running) - 1

    def check_log() -> None:
        words = re.findall(rf'msg="([^"]*)".* address={pods.address(1)}', node.log)
        if truth.last_word or not OVERLOAD.search(node.log):
            assert words[-1:] == [truth.last_word] * bool(truth.last_word)
        allowed = {NOT_REACHABLE, "exchange failed"} if failing or situation == "back" else set()
        allowed |= {"sessions are at risk"} if truth.warning else set()  # until the situation deletes them
        dropped = {"the map is full, so it drops cached values and sessions"} if truth.warning else set()
        assert warnings_of(node) - allowed == dropped

    def check_page() -> None:
        assert browser.text("#verdict") == truth.verdict
        assert ("warn" in browser.element("#verdict").get_attribute("class")) != is_healthy
        assert browser.texts(".facts .problem dt") == ["Problems with peers"] * bool(failing)
        notices = "".join(browser.texts(".notice:not([hidden], .plain)"))
        assert notices.startswith(f"Warning: {truth.warning}") if truth.warning else notices == ""

    def check_doctor() -> None:
        status, output, _ = run(["doctor", "--url", node.url], {})
        for report in pods.doctor(number), DoctorReport(status, output.decode().splitlines(), ""):
            problems = [" ".join(line.split()) for line in report.lines if line.startswith(("warning", "wrong"))]
            expected = [f"warning sessions: {truth.warning}"] if truth.warning else []
            for address in failing:
                expected += ["warning sync: ", f"wrong peer {address}: "]
                assert address in report.about("sync")[0]
            assert [line[: len(start)] for line, start in zip(problems, expected, strict=False)] == expected, problems
            assert (len(problems), report.status) == (len(expected), int(bool(failing))), problems
            assert (report.lines[-1] == "nothing is wrong") == is_healthy

    eventually(check_peers)
    eventually(check_log)
    browser.open(node.url)
    eventually(check_page)
    eventually(check_doctor)
    assert ("of their room" in browser.text("#store-facts")) == (situation == "spared session")
    facts = dict(zip(browser.texts("#store-facts dt"), browser.texts("#store-facts dd"), strict=True))
    assert (facts["Sessions evicted"] == "0") == (situation != "evicted sessions")
    if SMALL in flags:
        prefix = "session:" if situation == "evicted sessions" else "cache/"
        assert facts["Evicted within an hour"] == f"about {facts['LRU evictions']} under “{prefix}”"
    if situation == "back":
        assert re.search(r"\(peer not reachable.*; last (just now|.* ago)\)", browser.text("#replication-facts"))
