"""A rollout of three pods keeps the map, whatever stands between them. After a real failure, a new pod starts."""

import random
import re
import signal
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from threading import Event, Lock
from typing import NamedTuple

import pytest
import requests

from tests.support.authority import Authority
from tests.support.commands import COMMAND, doctor_process
from tests.support.netns.mesh import Mesh, Proxy
from tests.support.netns.network import PEER_PORT, HostNode, Network
from tests.support.nodes import wait_until
from tests.support.programs import is_listening
from tests.support.resp import connected

pytestmark = pytest.mark.independent

OLD, NEW = range(3), range(3, 6)
SESSIONS = {f"session-{number}": random.Random(number).randbytes(150).hex().encode() for number in range(30)}
GIVE_UP_SECONDS = 40
HEALTH_PORT = 46748
GUEST = 6
"""The host for a pod that the Service selects, but that is no part of the rollout."""


class Deployment:
    """Pods with the settings of the manual's installs. Hosts 0 to 2 are for the old pods, and 3 to 5 for the new."""

    def __init__(self, network, folder) -> None:
        self.network, self.mesh, self._folder = network, Mesh(network, folder), folder
        (folder / "secret").write_text("0123456789abcdef" * 4)
        self.settings = {
            "PEER_SECRET_FILE": str(folder / "secret"),
            "BOOTSTRAP_POLICY": "strict",
            "WAIT_FOR_SUCCESSOR": "on",
            "REDIS_PORT": "6379",
            "GOSSIP_INTERVAL": "1",
            "SERVICE_DNS_NAME": "gossip",
        }
        self.pods: dict[int, HostNode] = {}
        self._listed: set[int] = set()
        network.dns.run()

    def use_tls(self) -> None:
        authority = Authority(self._folder / "authority")
        cert, key = authority.issue()
        self.settings |= {"PEER_TLS_CERT": cert, "PEER_TLS_KEY": key, "PEER_TLS_CA": authority.path("ca.crt")}

    def change_secret(self) -> None:
        (self._folder / "other").write_text("fedcba9876543210" * 4)
        self.settings["PEER_SECRET_FILE"] = str(self._folder / "other")

    def drop_tls(self) -> None:
        self.settings = {name: value for name, value in self.settings.items() if "TLS" not in name}

    def proxies(self, proxy: Proxy) -> None:
        for host in (*OLD, *NEW):
            self.mesh.set(host, proxy)

    def publish(self, *hosts: int) -> None:
        """Adds addresses to DNS. They stay there, as in a cache."""
        self._listed.update(hosts)
        self.network.dns.hosts(*self.network.records(*self._listed))

    def unpublish(self, *hosts: int) -> None:
        self._listed.difference_update(hosts)
        self.publish()

    def start(self, host: int, **settings: str) -> HostNode:
        self.publish(host)
        self.pods[host] = self.network.node(host, self._environ(host) | settings)
        return self.pods[host]

    def install(self) -> None:
        self.publish(*OLD)
        old = [*map(self.start, OLD)]
        wait_until(lambda: all(map(is_ready, old)), 60, "a new cluster")
        wait_until(lambda: all(pod.put_everywhere("probe", b"") == 2 for pod in old), what="pods that know each other")
        with self.network.at(OLD[0]), connected(6379) as redis:
            for key, value in SESSIONS.items():
                assert redis.ask("SET", key, value, "EX", 3600) == "+OK"
        wait_until(lambda: [*map(sessions_at, old)] == [SESSIONS] * 3, what="the sessions in all pods")

    def doctor(self, host: int) -> list[str]:
        """Returns the doctor's findings about peers, and any others that are not `ok`."""
        environ = {"PATH": "/usr/bin:/bin", "CLIENT_PORT": "80", **self._environ(host)}
        report = doctor_process([*self.network.command_prefix(host), *COMMAND, "doctor"], environ)
        return [line for line in report.lines if not line.startswith("ok") or " peer 10." in line]

    def _environ(self, host: int) -> dict[str, str]:
        return {**self.settings, "MY_POD_IP": self.network.address(host)}


@pytest.fixture
def deployment(tmp_path):
    with Network(tmp_path, hosts=7) as network:
        yield Deployment(network, tmp_path)


def is_ready(pod: HostNode) -> bool:
    return not pod.stats()["notReadyBecause"]


def sessions_at(pod: HostNode) -> dict[str, bytes]:
    lines = (line.partition(b"=") for line in (pod.get(*SESSIONS) or b"").splitlines())
    return {key.decode(): value for key, _, value in lines}


def total(pod: HostNode, metric: str) -> float:
    """Returns the sum of the samples whose name and labels begin with `metric`."""
    with pod.network.at(pod.host):
        port = HEALTH_PORT if is_listening(HEALTH_PORT) else PEER_PORT
        text = requests.get(f"http://127.0.0.1:{port}/metrics", timeout=10).text
    assert "gossipcar_build_info" in text
    return sum(map(float, re.findall(rf"^{re.escape(metric)}.* (\S+)$", text, re.MULTILINE)))


Change = Callable[[Deployment], object]


def nothing(_: Deployment) -> None:
    pass


def proxies(proxy: Proxy) -> Change:
    return lambda deployment: deployment.proxies(proxy)


def mtu(size: int) -> Change:
    return lambda deployment: [deployment.network.limit_mtu(host, size) for host in NEW]


def closed_port(hosts: range) -> Change:
    return lambda deployment: [deployment.network.drop(host, f"-i eth0 -p tcp --dport {PEER_PORT}") for host in hosts]


def both(first: Change, second: Change) -> Change:
    return lambda deployment: (first(deployment), second(deployment))


def drop_tls_and_close_health_port(deployment: Deployment) -> None:
    deployment.drop_tls()
    for host in OLD:
        deployment.network.drop(host, f"-i eth0 -p tcp --dport {HEALTH_PORT}")


def limit_of_2_mib(unevictable_mib: int) -> Change:
    def change(deployment: Deployment) -> None:
        for number in range(4 * unevictable_mib):
            assert deployment.pods[0].put_and_wait(f"large-{number}", bytes(256 * 1024), timeout=20).peers == 2
        deployment.settings["MAX_STORE_BYTES"] = "2Mi"

    return change


def hook(deployment: Deployment) -> None:
    pod = deployment.start(GUEST, BOOTSTRAP_POLICY="best-effort", WAIT_FOR_SUCCESSOR="off")
    wait_until(lambda: is_ready(pod), 90, "a hook that has given up", pause=0.5)


def other_application(credentials: Change = nothing) -> Change:
    def change(deployment: Deployment) -> None:
        own = {**deployment.settings}
        credentials(deployment)
        pod = deployment.start(GUEST, CLUSTER_NAME="blog", SERVICE_DNS_NAME="")
        deployment.settings = own
        wait_until(lambda: is_ready(pod), what="the other application")

    return change


def lose_old_pods(deployment: Deployment) -> None:
    deployment.unpublish(*OLD)
    wait_until(lambda: deployment.pods[NEW[0]].peer_count() <= 1, 60, "a new answer from DNS")
    for host in OLD:
        deployment.pods[host].kill()


class Obstacle(NamedTuple):
    add: Change
    cause: str = ""
    """What the log and the doctor say while the rollout stalls; empty if it goes on."""
    remove: Change | None = None
    """None if only new settings help, so that the stalled pod is replaced by one with the old settings."""
    before_install: Change = nothing
    diagnoses: int = 4
    """Number of the doctor's errors that name the cause: one about readiness, and maybe one about each old pod."""
    logged: str = ""
    """What the first old pod logs at the install."""
    loses_map: bool = False
    """Whether `remove` takes the map away, so that the stalled pod must warn."""


FORWARDING = proxies(Proxy.FORWARDS_HTTP)
TOO_SMALL, SIGNATURE = "compare MAX_STORE_BYTES", "signature"
SELECTOR = "Service's selector or PEERS"
FAULT_LINE_PREFIX = ["warning", "faults:"]
"""The first words of the doctor's line that counts one kind of fault. The kind's name may contain the cause."""
OBSTACLES = {
    "HTTP proxy": Obstacle(nothing, before_install=FORWARDING),
    "TCP proxy": Obstacle(nothing, before_install=proxies(Proxy.FORWARDS_TCP)),
    "proxy denies": Obstacle(proxies(Proxy.DENIES), "answered 403: RBAC: access denied", FORWARDING, FORWARDING),
    "proxy has no route": Obstacle(proxies(Proxy.HAS_NO_ROUTE), "answered 404: 404 Not Found", FORWARDING, FORWARDING),
    "small MTU": Obstacle(mtu(1450), "only small messages pass", mtu(1500)),
    "old pods closed": Obstacle(closed_port(OLD)),
    "new pods closed": Obstacle(closed_port(NEW)),
    "TLS removed": Obstacle(drop_tls_and_close_health_port, "requires TLS", before_install=Deployment.use_tls),
    "limit far too small": Obstacle(limit_of_2_mib(5), TOO_SMALL, diagnoses=1),
    "limit a little too small": Obstacle(limit_of_2_mib(3), TOO_SMALL, diagnoses=1),
    "hook with too small a limit": Obstacle(both(limit_of_2_mib(3), hook), TOO_SMALL, diagnoses=1),
    "hook with another secret": Obstacle(both(Deployment.change_secret, hook), SIGNATURE),
    "hook with TLS": Obstacle(both(Deployment.use_tls, hook), "it answers without TLS"),
    "other application": Obstacle(nothing, before_install=other_application(Deployment.change_secret), logged=SELECTOR),
    "other application with TLS": Obstacle(
        nothing, before_install=other_application(Deployment.use_tls), logged=SELECTOR
    ),
    "awaited pods leave DNS": Obstacle(Deployment.change_secret, SIGNATURE, lose_old_pods, loses_map=True),
}


@pytest.mark.ordinary_cases("proxy denies", "other application")
@pytest.mark.parametrize("obstacle", OBSTACLES.values(), ids=OBSTACLES.keys())
def test_rollout_keeps_the_map(deployment, obstacle):
    obstacle.before_install(deployment)
    deployment.install()
    wait_until(lambda: obstacle.logged in deployment.pods[0].log, what="the advice")
    old_settings = {**deployment.settings}
    obstacle.add(deployment)
    first, began = deployment.start(NEW[0]), time.monotonic()
    if obstacle.cause:
        wait_until(lambda: is_ready(first) or time.monotonic() > began + GIVE_UP_SECONDS + 8, 120, pause=0.5)
        assert not is_ready(first), f"it has {len(sessions_at(first))} sessions"
        assert [sessions_at(deployment.pods[host]) for host in OLD] == [SESSIONS] * 3
        assert obstacle.cause in [line for line in first.log.splitlines() if "not ready yet" in line][-1]
        findings = deployment.doctor(first.host)
        diagnoses = [line for line in findings if obstacle.cause in line and line.split()[:2] != FAULT_LINE_PREFIX]
        assert [line[:5] for line in diagnoses] == ["wrong"] * obstacle.diagnoses
        assert any("CLUSTER_NAME" in line or "Service" in line for line in findings) == (obstacle.cause == SIGNATURE)
        if obstacle.remove:
            obstacle.remove(deployment)
        else:
            first.stop()
            assert "successor" not in first.log
            if guest := deployment.pods.get(GUEST):
                guest.kill()
            deployment.settings = old_settings
            deployment.start(first.host)
    if obstacle.loses_map:
        assert_starts_and_warns(first)
        return
    for old, new in zip(OLD, NEW, strict=True):
        pod = deployment.pods.get(new) or deployment.start(new)
        wait_until(lambda: is_ready(pod), 90, "a ready pod")  # noqa: B023
        deployment.pods[old].process.terminate()
    for old in OLD:
        deployment.pods[old].process.wait(60)
    assert [sessions_at(deployment.pods[host]) for host in NEW] == [SESSIONS] * 3


def test_pods_that_a_policy_separates_have_no_majority_and_name_the_remedy(deployment):
    deployment.proxies(Proxy.FORWARDS_HTTP)
    deployment.install()
    deployment.proxies(Proxy.DENIES)
    pods = [*deployment.pods.values()]
    denials = 'gossipcar_faults_total{kind="unexpected answer"}'
    # The policy leaves open connections alone, and these last for 10 s.
    wait_until(lambda: all(total(pod, denials) >= 8 for pod in pods), 60, "denied pods", pause=0.5)
    assert [pod.put_and_wait("key", wait="majority")[:2] for pod in pods] == [(False, 0)] * 3
    new = deployment.start(NEW[0])
    wait_until(lambda: "allow port 46747" in new.log and "BOOTSTRAP_POLICY=best-effort" in new.log, what="the remedy")


def killed(deployment: Deployment) -> None:
    for pod in deployment.pods.values():
        pod.kill()


def frozen(deployment: Deployment) -> None:
    for pod in deployment.pods.values():
        pod.process.send_signal(signal.SIGSTOP)


def on_failed_machines(deployment: Deployment) -> None:
    for pod in deployment.pods.values():
        deployment.network.vanish(pod, pod.kill)


FAILURES = {
    "killed": (nothing, killed),
    "frozen": (nothing, frozen),
    "failed machines": (nothing, on_failed_machines),
    "killed behind HTTP proxy": (FORWARDING, killed),
    "frozen behind HTTP proxy": (FORWARDING, frozen),
    "killed behind TCP proxy": (proxies(Proxy.FORWARDS_TCP), killed),
    "killed behind TCP proxy with TLS": (both(Deployment.use_tls, proxies(Proxy.FORWARDS_TCP)), killed),
    "denied at the TCP level": (proxies(Proxy.FORWARDS_TCP), proxies(Proxy.DENIES_TCP)),
}


@pytest.mark.ordinary_cases("frozen", "killed behind HTTP proxy")
@pytest.mark.parametrize(("before_install", "failure"), FAILURES.values(), ids=FAILURES.keys())
def test_pod_starts_and_warns_if_all_others_look_dead(deployment, before_install, failure):
    before_install(deployment)
    deployment.install()
    failure(deployment)
    assert_starts_and_warns(deployment.start(NEW[0]))


def assert_starts_and_warns(new: HostNode) -> None:
    # `tests/unit/sync` has the exact limit. The margin is for a busy machine, and less than a second wait would take.
    wait_until(lambda: is_ready(new), GIVE_UP_SECONDS + 20, "a ready pod", pause=0.5)
    assert total(new, "gossipcar_bootstrap_incomplete") == 1
    wait_until(lambda: "ready, but the map may be incomplete" in new.log, what="the warning")


def test_denial_at_the_tcp_level_counts_for_the_alert_about_the_peer_port(deployment):
    deployment.proxies(Proxy.FORWARDS_TCP)
    deployment.install()
    deployment.proxies(Proxy.DENIES_TCP)
    unreachable = 'gossipcar_faults_total{kind="peer not reachable"}'
    wait_until(lambda: total(deployment.pods[0], unreachable) >= 3, 60, "failed connections", pause=0.5)


class Traffic:
    """Sends `SET`, `SET NX` and `INCR` to the serving pods in turn, until the end of a `with` block."""

    def __init__(self, pods, checks_reads: bool) -> None:
        self._checks_reads = checks_reads
        self.replies = Counter()
        self._pods, self._lock, self._end = [*pods], Lock(), Event()
        self._pool = ThreadPoolExecutor(1)
        self._outcome = self._pool.submit(self._run)

    def __enter__(self) -> Traffic:
        return self

    def __exit__(self, *error) -> None:
        self._end.set()
        self._pool.shutdown()
        self._outcome.result()

    def replace(self, old: HostNode, new: HostNode) -> None:
        with self._lock:
            self._pods[self._pods.index(old)] = new

    def _run(self) -> None:
        number = 0
        while not self._end.wait(0.01):
            number += 1
            with self._lock:
                self._visit(self._pods[number % len(self._pods)], number)

    def _visit(self, pod: HostNode, number: int) -> None:
        with pod.network.at(pod.host), connected(6379) as redis:
            if self._checks_reads and int(redis.ask("GET", "key") or 0) != number - 1:
                self.replies["an acked write is missing"] += 1
            self.replies[redis.ask("SET", "key", number)] += 1
            self.replies[redis.ask("SET", f"lock-{number}", 1, "NX")] += 1
            count = redis.ask("INCR", "count")
            self.replies["+OK" if count == number else count] += 1


@pytest.mark.ordinary_cases("TCP-all-3")
@pytest.mark.alone
@pytest.mark.parametrize(("wait", "replicas"), [("all", 3), ("majority", 3), ("all", 1)])
@pytest.mark.parametrize("proxy", [Proxy.FORWARDS_HTTP, Proxy.FORWARDS_TCP], ids=["HTTP", "TCP"])
def test_rollout_through_proxies_has_no_error_and_no_unacked_write(deployment, proxy, wait, replicas):
    deployment.proxies(proxy)
    deployment.settings["REDIS_WAIT"] = wait
    deployment.publish(*OLD[:replicas])
    old_pods = [*map(deployment.start, OLD[:replicas])]
    wait_until(lambda: all(map(is_ready, old_pods)), 60, "a new cluster")
    unacked = 0
    with Traffic(old_pods, checks_reads=wait == "all") as traffic:
        for old, host in zip(old_pods, NEW, strict=False):
            deployment.publish(host)  # the proxy runs before the node does
            wait_until(lambda: old.peer_count() >= host - NEW[0] + replicas, what="the new address")  # noqa: B023
            new = deployment.start(host)
            wait_until(lambda: is_ready(new), what="a ready pod")  # noqa: B023
            traffic.replace(old, new)
            unacked += total(old, "gossipcar_writes_unacked_total")
            old.stop()
            time.sleep(2.5)  # traffic goes on while each node probes the address that has left
    unacked += sum(total(deployment.pods[host], "gossipcar_writes_unacked_total") for host in NEW[:replicas])
    assert ([*traffic.replies], unacked) == (["+OK"], 0)
    assert not [line for pod in deployment.pods.values() for line in pod.log.splitlines() if "without a pod" in line]
