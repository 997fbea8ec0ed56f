"""Each setting and job on the manual's page for Spring does what the page says, with real Spring Security.

The JVMs outlive the tests: each test starts its own three nodes at the same Redis ports, and Lettuce reconnects.
"""

import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import NamedTuple

import pytest
import requests

from tests.compat.services.backend import Backend
from tests.compat.services.builds import build_java
from tests.compat.services.shops import Services, get, spring
from tests.packaging.docs.markdown import text_of
from tests.support.cluster import are_in_sync, start_node
from tests.support.gate import Gate
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.resp import Client, connected

pytestmark = [pytest.mark.cpu, pytest.mark.early]

BROWSER_HEADERS = {
    "Accept": "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8",
    "Accept-Language": "en-US,en;q=0.9",
    "User-Agent": "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0",
}
"""Spring Security's saved request includes the headers, so they count for a session's size."""


class Visitor:
    """A browser with its cookies, which follows no redirect."""

    def __init__(self) -> None:
        self.cookies: dict[str, str] = {}

    def send(self, method: str, url: str, form: dict[str, str] | None = None, **headers: str) -> str:
        """Returns the text of the response, or `to PATH` for a redirect, or else the status."""
        options = {"headers": BROWSER_HEADERS | headers, "cookies": self.cookies, "allow_redirects": False}
        response = requests.request(method, url, data=form, timeout=60, **options)
        for cookie in response.raw.headers.getlist("Set-Cookie"):
            name, _, value = cookie.partition(";")[0].partition("=")
            self.cookies[name] = value
        if response.is_redirect:
            return "to " + re.sub(r"^http://[^/]+", "", response.headers["Location"])
        return response.text if response.status_code == 200 else f"status {response.status_code}"

    def get(self, url: str) -> str:
        return self.send("GET", url)

    def csrf_token(self, pod: str) -> str:
        (token,) = re.findall(r'name="_csrf".*? value="(.*?)"', self.get(f"{pod}/login"))
        return token

    def log_in(self, pod: str, name: str, password: str = "secret") -> str:
        form = {"username": name, "password": password, "_csrf": self.csrf_token(pod)}
        return self.send("POST", f"{pod}/login", form)

    def log_out(self, pod: str) -> str:
        return self.send("POST", f"{pod}/logout", {"_csrf": self.csrf_token(pod)})

    def accounts(self, pods: list[str]) -> list[str]:
        return [self.get(f"{pod}/account") for pod in pods]

    def copy(self) -> Visitor:
        thief = Visitor()
        thief.cookies = dict(self.cookies)
        return thief


def logged_in(pod: str, name: str) -> Visitor:
    visitor = Visitor()
    assert visitor.log_in(pod, name) == "to /"
    return visitor


class Sidecars(NamedTuple):
    nodes: list[RunningNode]
    redis: Client
    """A connection to the third node, which has no shop."""
    gate: Gate
    """Closing the gate cuts the first node off."""


@contextmanager
def sidecars(redis_ports: list[int], *flags: str) -> Iterator[Sidecars]:
    """Runs three nodes with these Redis ports and flags."""
    first, second, third = peer_ports = free_ports(3)
    with ExitStack() as stack:
        gate = stack.enter_context(Gate())
        peers = [gate.proxy(second), gate.proxy(third)], [gate.proxy(first), third], [gate.proxy(first), second]
        nodes = [
            stack.enter_context(start_node(port, others, ROOT, f"--redis-port={redis_port}", *flags))
            for port, others, redis_port in zip(peer_ports, peers, redis_ports, strict=True)
        ]
        wait_until(lambda: all(node.is_ready() for node in nodes) and are_in_sync(nodes), 90, "nodes in sync")
        yield Sidecars(nodes, stack.enter_context(connected(redis_ports[2])), gate)
        assert [node.log for node in nodes if "Traceback" in node.log] == []


StartShops = Callable[..., AbstractContextManager[Services]]
"""Runs a shop beside each of the given Redis ports, with a Spring profile, and the properties of further sections."""


@pytest.fixture(scope="module", params=["boot-4", pytest.param("boot-3", marks=pytest.mark.release)])
def start_shops(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> StartShops:
    java = build_java(tmp_path_factory.mktemp(request.param), "shop", f"--activate-profiles={request.param}")

    def start(redis_ports: list[int], profiles: str, *sections: str) -> Services:
        option, is_boot_3 = f"--spring.profiles.active={profiles}", request.param == "boot-3"
        command = spring(java, "shop.Shop", option, sections=("set-it-up", *sections), is_boot_3=is_boot_3)
        return Services(command, redis_ports)

    return start


@pytest.fixture(scope="module")
def ports() -> list[int]:
    """The Redis ports of the three nodes."""
    return free_ports(3)


@pytest.fixture(scope="module")
def pods(start_shops: StartShops, ports: list[int]) -> Iterator[list[str]]:
    """The URLs of two shops with the manual's settings, beside the first two nodes."""
    with start_shops(ports[:2], "jobs") as shops:
        yield shops.urls


# Anonymous visitors

ANONYMOUS_VISITS: dict[str, Callable[[str], object]] = {
    "the log-in page": lambda pod: Visitor().get(f"{pod}/login"),
    "a protected page": lambda pod: Visitor().get(f"{pod}/account"),
    "a failed log-in": lambda pod: Visitor().log_in(pod, "ann", "wrong"),
}


@pytest.mark.parametrize("flags", [(), ("--cache-prefixes=cache:",)], ids=["default", "CACHE_PREFIXES"])
def test_crawler_stops_no_log_in_and_logs_nobody_out(pods: list[str], ports: list[int], flags: tuple[str, ...]) -> None:
    with sidecars(ports, "--max-store-bytes=32Ki", *flags) as (_, redis, _):
        ann = logged_in(pods[0], "ann")
        for pod in pods * 30:  # as sessions, each kind of visit would fill the map
            for visit in ANONYMOUS_VISITS.values():
                visit(pod)
            Visitor().send("POST", f"{pod}/login")
        bob = logged_in(pods[1], "bob")
        assert (ann.accounts(pods), bob.accounts(pods)) == (["ann", "ann"], ["bob", "bob"])
        assert redis.ask("DBSIZE") == 2


def test_form_works_across_pods_without_an_anonymous_session(pods: list[str], ports: list[int]) -> None:
    first, second = pods
    with sidecars(ports):
        ann = Visitor()
        assert ann.get(f"{first}/account?tab=orders") == "to /login"
        assert ann.send("GET", f"{first}/favicon.ico", Accept="image/*,*/*;q=0.8") == "to /login"
        assert ann.log_in(second, "ann", "wrong") == "to /login?error"
        assert "_csrf" in ann.get(f"{first}/login?error")
        form = {"username": "ann", "password": "secret"}
        assert ann.send("POST", f"{second}/login", form | {"_csrf": Visitor().csrf_token(first)}) == "status 403"
        assert ann.send("POST", f"{second}/login", form | {"_csrf": ann.csrf_token(first)}) == "to /account?tab=orders"
        thief = ann.copy()
        assert thief.accounts(pods) == ["ann", "ann"]
        assert ann.log_out(first) == "to /login?logout"
        assert thief.accounts(pods) == ["to /login", "to /login"]


def test_sessions_have_the_sizes_in_the_manual(start_shops: StartShops, pods: list[str], ports: list[int]) -> None:
    with sidecars(ports) as (_, redis, _), start_shops(ports[:1], "default-security") as by_default:

        def kilobytes(visit: Callable[[str], object], pod: str) -> float:
            visit(pod)
            (key,) = redis.ask("KEYS", "*")
            size = redis.ask("MEMORY", "USAGE", key)
            redis.ask("DEL", key)
            return size / 1000

        sizes = {name: kilobytes(visit, by_default.urls[0]) for name, visit in ANONYMOUS_VISITS.items()}
        sizes["a log-in"] = kilobytes(lambda pod: logged_in(pod, "ann"), pods[0])
    rows = re.findall(r"^\| (.+) \| ([\d.]+) kB \|", text_of("operate/sizing#springs-sessions"), re.MULTILINE)
    assert sizes == pytest.approx({name: float(size) for name, size in rows}, rel=0.1)
    assert "25,000 of Spring's" in (ROOT / "examples/helm/values.yaml").read_text()
    assert 0.65 < 25_000 * sizes["a log-in"] * 1000 / 2**26 < 0.8, "alerts begin at 80 percent"


# Session writes


@contextmanager
def slow_request(visitor: Visitor, pod: str, route: str) -> Iterator[None]:
    """During the block, a request waits in a route of `SlowCart`. The request has ended after the block."""
    with ThreadPoolExecutor() as threads:
        reply = threads.submit(visitor.copy().get, f"{pod}/admin/{route}")
        try:
            wait_until(lambda: get(f"{pod}/admin/waiting") == "1", what="the slow request")
            yield
        finally:
            get(f"{pod}/admin/release")
    assert reply.result() == ""


def test_change_reaches_the_other_pod_before_its_request_ends(pods: list[str], ports: list[int]) -> None:
    with sidecars(ports):
        ann = logged_in(pods[0], "ann")
        with slow_request(ann, pods[0], "set-and-wait/tea"):
            assert ann.get(f"{pods[1]}/admin/cart") == "tea"


def test_change_after_a_log_out_leaves_the_old_cookie_anonymous(pods: list[str], ports: list[int]) -> None:
    with sidecars(ports):
        ann = logged_in(pods[0], "ann")
        old_cookie = ann.copy()
        with slow_request(ann, pods[0], "wait-and-set/tea"):
            assert ann.log_out(pods[1]) == "to /login?logout"
        assert old_cookie.accounts(pods) == ["to /login", "to /login"]


@pytest.mark.release
def test_quick_requests_lose_no_change(pods: list[str], ports: list[int]) -> None:
    with sidecars(ports):
        ann = logged_in(pods[0], "ann")
        carts = [ann.get(f"{pod}/cart/tea") for pod in pods * 100]
    assert carts[-1].count("tea") == 200


# Partitions


def test_log_out_holds_through_a_partition(pods: list[str], ports: list[int]) -> None:
    cut_off, connected_pod = pods
    with sidecars(ports) as (nodes, _, gate):
        ann, bob = logged_in(connected_pod, "ann"), logged_in(connected_pod, "bob")
        thief = ann.copy()
        wait_until(lambda: are_in_sync(nodes), what="the sessions in all pods")
        with gate.closed():
            wait_until(lambda: [node.stats()["failingPeers"].count(":") for node in nodes] == [2, 1, 1], 90)
            assert ann.log_out(connected_pod) == "to /login?logout"
            assert thief.get(f"{cut_off}/account") == "ann"
            assert bob.get(f"{connected_pod}/account") == "bob"
        wait_until(lambda: are_in_sync(nodes) and bob.accounts(pods) == ["bob", "bob"], 90, "the end of the partition")
        assert thief.accounts(pods) == ["to /login", "to /login"]


# Indexes

USER_INDEX = (
    "spring:session:index:org.springframework.session.FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME"
)


def test_user_is_logged_out_everywhere_and_the_job_cleans_the_index(start_shops: StartShops) -> None:
    ports = free_ports(3)
    with (
        sidecars(ports) as (nodes, redis, _),
        start_shops(ports[:2], "indexed,jobs", "log-a-user-out-everywhere") as shops,
    ):
        first, second = pods = shops.urls
        logged_in(first, "bob")
        (expired,) = redis.ask("KEYS", "spring:session:sessions:????????-*")
        assert redis.ask("PEXPIRE", expired, 1) == 1  # its real TTL is over five minutes
        laptop, phone, bob = logged_in(first, "ann"), logged_in(second, "ann"), logged_in(second, "bob")
        get(f"{first}/admin/logout/ann")
        assert [user.accounts(pods) for user in (laptop, phone, bob)] == [["to /login"] * 2] * 2 + [["bob"] * 2]

        assert redis.ask("SCARD", f"{USER_INDEX}:bob") == 2
        get(f"{second}/admin/jobs")
        assert [redis.ask("SCARD", f"{USER_INDEX}:{name}") for name in ("ann", "bob")] == [0, 1]
        get(f"{first}/admin/logout/bob")
        assert bob.accounts(pods) == ["to /login", "to /login"]
        assert {*get(f"{first}/admin/events").split(",")} == {"SessionCreatedEvent"}
        assert Backend(ports, [], nodes).refused_commands() == {"redis subscribe"}

        cay = logged_in(first, "cay")
        old_cookie = cay.copy()
        with slow_request(cay, first, "wait-and-set/tea"):
            assert cay.log_in(second, "cay") == "to /"  # renames the session
        assert old_cookie.accounts(pods) == ["to /login", "to /login"]


def test_job_lets_a_repository_with_a_full_set_save_again(pods: list[str], ports: list[int]) -> None:
    first, second = pods
    with sidecars(ports, "--max-value-bytes=4Ki") as (_, redis, _):
        lasting = get(f"{first}/admin/tokens/ann/new/3600")
        saves = [Visitor().get(f"{pod}/admin/tokens/ann/new/1") for pod in pods * 55]
        wait_until(lambda: get(f"{second}/admin/tokens/ann") == lasting, what="the tokens' expiry")
        assert Visitor().get(f"{first}/admin/tokens/ann/new/1") == "status 500"
        listed = 111 - saves.count("status 500")
        assert int(get(f"{first}/admin/tokens")) == listed
        assert listed * 256 == pytest.approx(27_000, rel=0.02), "the manual's figure for 1 MiB"

        get(f"{second}/admin/jobs")
        assert (get(f"{first}/admin/tokens"), redis.ask("SCARD", "token:user:ann")) == ("1", 1)
        assert redis.ask("KEYS", "token:*:idx") == [f"token:{lasting}:idx".encode()]
        new = get(f"{first}/admin/tokens/ann/new/3600")
        assert {*get(f"{second}/admin/tokens/ann").split(",")} == {lasting, new}
