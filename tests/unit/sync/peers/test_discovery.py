"""Discovery with fake lookups; `tests/integration/discovery` uses a real DNS server."""

import io
import logging
import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from types import SimpleNamespace
from typing import Any, cast

import dns.flags
import dns.message
import dns.name
import dns.nameserver
import dns.resolver
import dns.rrset
import pytest
from dns.exception import Timeout
from dns.rdatatype import A as A_RECORD
from dns.resolver import NXDOMAIN, NoAnswer, NoNameservers

from gossip.parsing.address import Address
from gossip.sync.peers.discovery import (
    Discovery,
    DnsDiscovery,
    DnsUnavailable,
    HostDiscovery,
    ReadyPods,
    known_peers,
    search_names,
    split_by_kind,
    valid_lines,
)
from tests.support.fakes import FakeMonotonicClock
from tests.support.mentions import Mentions
from tests.support.nodes import wait_until
from tests.unit.logged import logged

A, B = Address("10.0.0.1", 1), Address("10.0.0.2", 2)
NO_SUCH_HOST = socket.gaierror(socket.EAI_NONAME, "Name or service not known")
OUTAGE = socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")


class Scripted(Discovery):
    """Finds one result after the other, and raises those that are exceptions."""

    def __init__(self, *results: tuple[Address, ...] | Exception) -> None:
        super().__init__(())
        self._results = iter(results)

    def refresh(self) -> float:
        result = next(self._results, self.addresses)
        if isinstance(result, Exception):
            raise result
        self.addresses = result
        return 0.01

    def search_seconds(self, any_node_answers: bool) -> float:
        raise NotImplementedError


@pytest.mark.slow
def test_thread_refreshes_until_it_is_stopped_and_survives_a_bug(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.sync.peers.discovery.MAX_REFRESH_SECONDS", 0.01)
    discovery = Scripted((A,), RuntimeError("a bug"), (B,))
    discovery.start()
    wait_until(lambda: discovery.addresses == (B,))
    assert discovery.alive
    discovery.stop()
    wait_until(lambda: not discovery.alive)


def test_refresh_does_not_wait_if_it_is_needed_now(hosts: dict[str, Any]) -> None:
    hosts["a"] = ["10.0.0.1"]
    discovery = HostDiscovery([Address("a", 1)])
    discovery.start()
    wait_until(lambda: discovery.addresses)
    hosts["a"] = ["10.0.0.1", "10.0.0.2"]
    discovery.refresh_now(10)
    assert len(discovery.addresses) == 2
    discovery.stop()


def test_names_are_looked_up_each_second_while_it_is_urgent(
    monkeypatch: pytest.MonkeyPatch, hosts: dict[str, Any]
) -> None:
    hosts["a"] = ["10.0.0.1"]
    discovery = HostDiscovery([Address("a", 1)])
    urgent, pauses = iter([True, False]), []

    def wait(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 2:
            discovery.stop()

    monkeypatch.setattr(discovery._wake, "wait", wait)
    discovery.start(lambda: next(urgent))
    wait_until(lambda: not discovery.alive)
    assert 1.0 <= pauses[0] <= 1.2
    assert 30.0 <= pauses[1] <= 36.0


def test_refreshes_are_up_to_a_fifth_late_at_random(monkeypatch: pytest.MonkeyPatch) -> None:
    discovery = Scripted()
    pauses: list[float] = []
    monkeypatch.setattr(discovery._wake, "wait", lambda seconds: pauses.append(seconds / 0.01))
    discovery.start()
    wait_until(lambda: len(pauses) >= 40)
    discovery.stop()
    assert all(1.0 <= pause <= 1.2 for pause in pauses)
    assert max(pauses) - min(pauses) > 0.1


def test_peers_are_split_into_addresses_and_names() -> None:
    named, ipv6 = Address("node-1", 3), Address("::1", 4)
    assert split_by_kind([A, named, ipv6, A, named]) == ([A, ipv6], [named])


def test_known_peers_are_joined_without_duplicates() -> None:
    one, other = Scripted(), Scripted()
    one.addresses, other.addresses = (B, A), (A, Address("10.0.0.3", 3))
    assert known_peers([A], [one, other]) == [A, B, Address("10.0.0.3", 3)]
    assert known_peers([], [one]) is one.addresses


@pytest.fixture
def hosts(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The result for each host name: IP addresses, or an exception."""
    results: dict[str, Any] = {}

    def getaddrinfo(host: str, port: int, type: int) -> list[Any]:
        if isinstance(results[host], Exception):
            raise results[host]
        return [(socket.AF_INET6 if ":" in ip else socket.AF_INET, type, 6, "", (ip, port)) for ip in results[host]]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return results


def test_host_gives_its_ipv4_addresses_or_else_its_ipv6_ones(hosts: dict[str, Any]) -> None:
    hosts.update({"a": ["::1", "10.0.0.1", "10.0.0.2"], "b": ["fd00::1"]})
    discovery = HostDiscovery([Address("a", 1), Address("b", 2)])
    assert discovery.refresh() == 30.0
    assert [str(address) for address in discovery.addresses] == ["10.0.0.1:1", "10.0.0.2:1", "[fd00::1]:2"]


def test_host_that_no_longer_exists_is_dropped_at_once_and_looked_up_often(hosts: dict[str, Any]) -> None:
    hosts.update({"a": ["10.0.0.1"], "b": ["10.0.0.2"]})
    discovery = HostDiscovery([Address("a", 1), Address("b", 2)])
    discovery.refresh()
    hosts["a"] = NO_SUCH_HOST
    assert discovery.refresh() == 1.0
    assert [*discovery.addresses] == [B]


@pytest.mark.parametrize("error", [OUTAGE, UnicodeError("label empty or too long"), OSError("no network")])
def test_host_that_cannot_be_looked_up_keeps_its_addresses(hosts: dict[str, Any], error: Exception) -> None:
    hosts.update({"a": ["10.0.0.1"], "b": ["10.0.0.2"]})
    discovery = HostDiscovery([Address("a", 1), Address("b", 2)])
    discovery.refresh()
    hosts["a"] = error
    discovery.refresh()
    assert [*discovery.addresses] == [A, B]


def search_seconds(discovery: Discovery) -> tuple[float, float]:
    """How long a node without the map looks for more peers: if a node answers at one of the addresses, and if not."""
    return discovery.search_seconds(any_node_answers=True), discovery.search_seconds(any_node_answers=False)


def test_search_for_listed_peers_takes_a_few_lookups_unless_all_are_found(hosts: dict[str, Any]) -> None:
    hosts.update({"a": ["10.0.0.1"], "b": ["10.0.0.2"]})
    discovery = HostDiscovery([Address("a", 1), Address("b", 2)])
    assert search_seconds(discovery) == (10.0, 10.0), "DNS has not answered"
    discovery.refresh()
    assert search_seconds(discovery) == (0.0, 3.0)
    hosts["a"] = NO_SUCH_HOST
    discovery.refresh()
    assert search_seconds(discovery) == (3.0, 3.0)


def test_addresses_of_this_machine_are_never_outdated(hosts: dict[str, Any]) -> None:
    hosts["localhost"] = ["127.0.0.1"]
    discovery = HostDiscovery([Address("localhost", 1)])
    discovery.refresh()
    assert search_seconds(discovery) == (0.0, 0.0)


def test_outcome_of_lookups_is_logged_when_it_changes(hosts: dict[str, Any], caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "gossipcar")
    discovery = HostDiscovery([Address("a", 1)])
    for result in (NO_SUCH_HOST, NO_SUCH_HOST, ["10.0.0.1"], OUTAGE, OUTAGE, ["10.0.0.1"]):
        hosts["a"] = result
        discovery.refresh()
    assert logged(caplog) == [
        'level=info logger=peers msg="DNS has no addresses yet" asked=a',
        'level=info logger=peers msg="DNS has addresses now" asked=a',
        f'level=warning logger=peers msg="DNS fails" asked=a so="the last addresses are kept" error="{OUTAGE}"',
        'level=info logger=faults msg="DNS answers again" asked=a',
    ]


class FakeAnswer:
    def __init__(self, records: list[Any], ttl: int = 5, additional: tuple[Any, ...] = ()) -> None:
        self.rrset = SimpleNamespace(ttl=ttl)
        self.response = SimpleNamespace(additional=additional)
        self._records = records

    def __iter__(self) -> Iterator[Any]:
        return iter(self._records)


class FakeResolver:
    """Answers from `results`, by record type or by (name, type); raises those that are exceptions."""

    search: tuple[Any, ...] = ()
    domain = dns.name.root
    ndots: int | None = None
    timeout = 0.0

    def __init__(self, **results: Any) -> None:
        self.results: dict[Any, Any] = results
        self.asked: list[str] = []
        """The record types of all lookups, in order."""

    def resolve(self, name: Any, kind: Any, search: bool, lifetime: float) -> FakeAnswer:
        assert 0 < lifetime <= 2
        self.asked.append(kind)
        result = self.results.get((str(name), kind), self.results.get(kind, NoAnswer))
        if isinstance(result, FakeAnswer):
            return result
        raise result


def records(*addresses: str, ttl: int = 5) -> FakeAnswer:
    return FakeAnswer([SimpleNamespace(address=address) for address in addresses], ttl)


def dns_discovery(
    fake: FakeResolver, name: str = "cars", interval: float = 1.0, now: FakeMonotonicClock | None = None
) -> DnsDiscovery:
    return DnsDiscovery(name, 99, interval, lambda: cast(dns.resolver.Resolver, fake), now or FakeMonotonicClock())


def test_a_and_aaaa_records_get_the_default_port() -> None:
    discovery = dns_discovery(FakeResolver(A=records("10.0.0.1", "10.0.0.2"), AAAA=records("fd00::1")))
    discovery.refresh()
    assert [str(address) for address in discovery.addresses] == ["10.0.0.1:99", "10.0.0.2:99", "[fd00::1]:99"]


@pytest.mark.parametrize(
    ("ttls", "interval", "pause"),
    [((5, 7), 1.0, 5.0), ((5, 2), 1.0, 2.0), ((0, 0), 1.0, 1.0), ((300, 300), 1.0, 30.0), ((5, 5), 60.0, 30.0)],
)
def test_refresh_delay_is_the_shortest_ttl_between_the_interval_and_30_seconds(
    ttls: tuple[int, int], interval: float, pause: float
) -> None:
    fake = FakeResolver(A=records("10.0.0.1", "10.0.0.2", ttl=ttls[0]), AAAA=records("fd00::1", ttl=ttls[1]))
    assert dns_discovery(fake, interval=interval).refresh() == pause


def test_node_that_finds_only_its_own_addresses_looks_for_peers_each_second() -> None:
    fake = FakeResolver(A=records("10.0.0.1", ttl=600), AAAA=records("fd00::1", ttl=600))
    assert dns_discovery(fake).refresh() == 1.0


@pytest.mark.parametrize("error", [NoAnswer, NXDOMAIN])
def test_dns_answer_without_addresses_is_believed_at_once(error: type[Exception]) -> None:
    fake = FakeResolver(A=records("10.0.0.1"))
    discovery = dns_discovery(fake)
    discovery.refresh()
    fake.results["A"] = error
    assert discovery.refresh() == 1.0
    assert not discovery.addresses


@pytest.mark.parametrize("error", [Timeout, NoNameservers, OSError("no network")])
def test_failure_of_one_record_type_keeps_its_addresses(error: Any) -> None:
    fake = FakeResolver(A=records("10.0.0.1"), AAAA=records("fd00::1"))
    discovery = dns_discovery(fake)
    discovery.refresh()
    fake.results.update(A=error, AAAA=records("fd00::2"))
    discovery.refresh()
    assert [*discovery.addresses] == [Address("10.0.0.1", 99), Address("fd00::2", 99)]


class TruncatingServer:
    """A DNS server that can only be reached over UDP, where its answers are too long."""

    def __init__(self) -> None:
        self.addresses: list[str] = []
        """The addresses that fit into a truncated answer."""
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind(("127.0.0.1", 0))
        self.port = int(self._socket.getsockname()[1])
        threading.Thread(target=self._run, daemon=True).start()

    def close(self) -> None:
        self._socket.sendto(b"end", ("127.0.0.1", self.port))  # closing the socket wouldn't wake the thread

    def _run(self) -> None:
        while True:
            wire, client = self._socket.recvfrom(1000)
            if wire == b"end":
                self._socket.close()
                return
            response = dns.message.make_response(dns.message.from_wire(wire))
            question = response.question[0]
            if question.rdtype == A_RECORD:
                response.flags |= dns.flags.TC
                response.answer.append(dns.rrset.from_text(question.name, 5, "IN", "A", *self.addresses))
            self._socket.sendto(response.to_wire(), client)


def test_truncated_answer_adds_addresses_and_removes_none_for_five_minutes(caplog: pytest.LogCaptureFixture) -> None:
    server, now = TruncatingServer(), FakeMonotonicClock()
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers = [dns.nameserver.Do53Nameserver("127.0.0.1", server.port)]
    discovery = DnsDiscovery("cars.", 99, 1.0, lambda: resolver, now)
    with closing(server):
        for seconds, found, known in ((0, "1 2", "1 2"), (299, "2 3", "1 2 3"), (1, "3", "2 3")):
            now.now += seconds
            server.addresses = [f"10.0.0.{number}" for number in found.split()]
            discovery.refresh()
            assert {address.host for address in discovery.addresses} == {f"10.0.0.{each}" for each in known.split()}
    assert logged(caplog) == [Mentions("level=warning logger=peers", "truncated", "asked=cars. ", "allow TCP")]


@pytest.mark.parametrize(("present", "missing"), [("A", "AAAA"), ("AAAA", "A")])
def test_record_type_that_a_name_never_had_is_looked_up_every_five_minutes(present: str, missing: str) -> None:
    fake, now = FakeResolver(**{present: records("10.0.0.1")}), FakeMonotonicClock(1000.0)
    discovery = dns_discovery(fake, now=now)
    discovery.refresh()
    discovery.refresh()
    fake.asked.clear()
    now.now = 1299.9
    discovery.refresh()
    assert fake.asked == [present]
    fake.results[missing] = records("10.0.0.2")
    now.now = 1300.0
    discovery.refresh()
    assert {address.host for address in discovery.addresses} == {"10.0.0.1", "10.0.0.2"}


@pytest.mark.parametrize(("before", "after"), [("A", "AAAA"), ("AAAA", "A")])
def test_name_that_changes_from_one_record_type_to_the_other_is_found_at_the_next_refresh(
    before: str, after: str
) -> None:
    fake = FakeResolver(**{before: records("10.0.0.1")})
    discovery = dns_discovery(fake)
    discovery.refresh()
    fake.results = {after: records("10.0.0.2")}
    discovery.refresh()
    discovery.refresh()
    assert [*discovery.addresses] == [Address("10.0.0.2", 99)]


def test_record_type_that_a_name_had_is_looked_up_at_each_refresh() -> None:
    fake = FakeResolver(A=records("10.0.0.1"), AAAA=records("fd00::1"))
    discovery = dns_discovery(fake)
    discovery.refresh()
    del fake.results["AAAA"]
    discovery.refresh()
    discovery.refresh()
    assert fake.asked == ["A", "AAAA"] * 3


@pytest.mark.parametrize("included", [True, False])
def test_srv_records_give_ports_and_names_whose_addresses_are_looked_up_unless_included(included: bool) -> None:
    class Included(list[Any]):
        name, rdtype = dns.name.from_text("a.cars."), A_RECORD

    additional = (Included([SimpleNamespace(address="10.0.0.1")]),) if included else ()
    fake = FakeResolver(SRV=FakeAnswer([SimpleNamespace(port=7000, target=Included.name)], additional=additional))
    fake.results["a.cars.", "A"] = records("10.0.0.2")
    discovery = dns_discovery(fake, "_peer._tcp.cars")
    discovery.refresh()
    assert [*discovery.addresses] == [Address("10.0.0.1" if included else "10.0.0.2", 7000)]


def test_search_for_the_pods_of_a_service_outlasts_dns_caches() -> None:
    fake = FakeResolver(A=records("10.0.0.1"))
    discovery = dns_discovery(fake)
    assert search_seconds(discovery) == (40.0, 40.0), "DNS has not answered"
    discovery.refresh()
    assert search_seconds(discovery) == (0.0, 40.0)
    fake.results["A"] = NXDOMAIN
    discovery.refresh()
    assert search_seconds(discovery) == (10.0, 10.0)
    fake.results["A"] = Timeout
    discovery.refresh()
    assert search_seconds(discovery) == (40.0, 40.0)


@pytest.mark.parametrize(("ndots", "found"), [(None, "10.0.0.2"), (1, "10.0.0.2"), (0, "10.0.0.1")])
def test_name_without_dots_is_tried_as_written_first_if_ndots_is_0(ndots: int | None, found: str) -> None:
    fake = FakeResolver()
    fake.results.update({("cars.", "A"): records("10.0.0.1"), ("cars.company.", "A"): records("10.0.0.2")})
    fake.search, fake.ndots = (dns.name.from_text("company"),), ndots
    discovery = dns_discovery(fake)
    discovery.refresh()
    assert [address.host for address in discovery.addresses] == [found]


@pytest.mark.parametrize(("present", "missing"), [("A", "AAAA"), ("AAAA", "A")])
def test_wildcard_of_a_domain_further_down_the_search_list_adds_no_peers(present: str, missing: str) -> None:
    fake = FakeResolver(**{missing: NoAnswer})
    fake.search = (dns.name.from_text("cluster"), dns.name.from_text("company"))
    fake.results["cars.cluster.", present] = records("10.0.0.1")
    fake.results["cars.company.", "A"] = fake.results["cars.company.", "AAAA"] = records("10.0.0.9")
    discovery = dns_discovery(fake)
    discovery.refresh()
    discovery.refresh()
    assert [address.host for address in discovery.addresses] == ["10.0.0.1"]


def test_service_takes_one_query_per_record_type_whatever_the_domain_of_the_cluster() -> None:
    fake = FakeResolver()
    fake.search, fake.ndots = tuple(map(dns.name.from_text, ("shop.svc.k8s.company", "svc.k8s.company", "company"))), 5
    fake.results["cars.shop.svc.k8s.company.", "A"] = records("10.0.0.1")
    discovery = dns_discovery(fake, "cars.shop.svc")
    discovery.refresh()
    assert [address.host for address in discovery.addresses] == ["10.0.0.1"]
    assert fake.asked == ["A", "AAAA"]


def resolver_in_pod(outside: Any) -> FakeResolver:
    """Returns the resolver of a pod in the namespace `shop`. `outside` is the result for each name of the company."""
    fake = FakeResolver(A=NXDOMAIN, AAAA=NXDOMAIN)
    domains = "shop.svc.cluster.local", "svc.cluster.local", "cluster.local", "company"
    fake.search, fake.ndots = tuple(map(dns.name.from_text, domains)), 5
    for name in ("ready", "ready.shop", "ready.shop.svc", "ready.shop.svc.cluster.local"):
        fake.results[f"{name}.company.", "A"] = outside
    return fake


@pytest.mark.parametrize("outside", [records("192.0.2.1"), Timeout], ids=["wildcard", "failure"])
@pytest.mark.parametrize(
    "name", ["ready", "ready.shop", "ready.shop.svc", "ready.shop.svc.cluster.local", "Ready.shop.SVC.cluster.local."]
)
def test_ready_list_in_a_pod_is_looked_up_only_in_the_domain_of_the_cluster(name: str, outside: Any) -> None:
    fake = resolver_in_pod(outside)
    ready_pods = ReadyPods(name, 99, 1.0, lambda: cast(dns.resolver.Resolver, fake))
    ready_pods.refresh()
    assert (ready_pods.addresses, ready_pods.failure, fake.asked) == ((), None, ["A", "AAAA"])
    fake.results[name if name.endswith(".") else "ready.shop.svc.cluster.local.", "A"] = records("10.0.0.1")
    ready_pods.refresh()
    assert ready_pods.addresses == (Address("10.0.0.1", 99),)


@pytest.mark.parametrize("kind", [DnsDiscovery, ReadyPods])
@pytest.mark.parametrize(
    ("own_namespace", "name", "full_name"),
    [
        ("svc", "cars.svc.svc", "cars.svc.svc.cluster.local."),
        ("svc", "cars.shop.svc", "cars.shop.svc.cluster.local."),
        ("svc", "cars.svc", "cars.svc.svc.cluster.local."),
        ("svc", "cars", "cars.svc.svc.cluster.local."),
        ("shop", "cars.svc.svc", "cars.svc.svc.cluster.local."),
        ("shop", "cars.svc", "cars.svc.svc.cluster.local."),
        ("shop", "svc", "svc.shop.svc.cluster.local."),
    ],
)
def test_namespace_or_service_may_be_called_svc(kind: Any, own_namespace: str, name: str, full_name: str) -> None:
    fake = FakeResolver(A=NXDOMAIN, AAAA=NXDOMAIN)
    domains = f"{own_namespace}.svc.cluster.local", "svc.cluster.local", "cluster.local"
    fake.search, fake.ndots = tuple(map(dns.name.from_text, domains)), 5
    fake.results[full_name, "A"] = records("10.0.0.1")
    discovery = kind(name, 99, 1.0, lambda: fake)
    discovery.refresh()
    assert discovery.addresses == (Address("10.0.0.1", 99),)


@pytest.mark.parametrize(
    ("domains", "name", "names"),
    [
        ("svc.svc.k8s svc.k8s", "_peer._tcp.cars.svc.svc", "_peer._tcp.cars.svc.svc.k8s."),
        ("shop.svc.k8s svc.k8s", "_peer._tcp.cars.svc",
         "_peer._tcp.cars.svc.shop.svc.k8s. _peer._tcp.cars.svc.svc.k8s. _peer._tcp.cars.svc."),
        ("shop.svc.svc.k8s svc.svc.k8s svc.k8s", "cars.shop.svc", "cars.shop.svc.svc.k8s."),
        ("svc.k8s", "cars.shop.svc", "cars.shop.svc.k8s."),
    ],
)  # fmt: skip
def test_only_a_name_with_service_and_namespace_before_svc_skips_the_search(domains, name, names) -> None:
    fake = FakeResolver()
    fake.search, fake.ndots = tuple(map(dns.name.from_text, domains.split())), 5
    assert [*map(str, search_names(cast(dns.resolver.Resolver, fake), name))] == names.split()


@pytest.mark.parametrize(("name", "is_in_pod"), [("ready.shop.svc.clusterset.local", True), ("ready", False)])
def test_ready_list_outside_the_cluster_is_still_found(name: str, is_in_pod: bool) -> None:
    fake = resolver_in_pod(outside=records("10.0.0.1"))
    fake.results["ready.shop.svc.clusterset.local.", "A"] = records("10.0.0.1")
    fake.search = fake.search if is_in_pod else fake.search[-1:]
    ready_pods = ReadyPods(name, 99, 1.0, lambda: cast(dns.resolver.Resolver, fake))
    ready_pods.refresh()
    assert ready_pods.addresses == (Address("10.0.0.1", 99),)


def test_missing_dns_configuration_is_reported_at_start() -> None:
    def unavailable() -> dns.resolver.Resolver:
        raise DnsUnavailable("no DNS here")

    with pytest.raises(DnsUnavailable, match="no DNS here"):
        DnsDiscovery("cars", 99, 1.0, unavailable)


SERVER = "nameserver 10.0.0.1\n"


@pytest.mark.parametrize(
    ("text", "servers", "domains"),
    [
        (SERVER + "search a.test b.test\n", ["10.0.0.1"], ["a.test.", "b.test."]),
        (f"nameserver 127.0.0.1#53\n{SERVER}", ["10.0.0.1"], []),
        ("nameserver 127.0.0.1#53\n", ["127.0.0.1"], []),
        ("nameserver dns.test\nnameserver\n", ["127.0.0.1"], []),
        (f"{SERVER}search {'a' * 64}.test b.test a..test\n", ["10.0.0.1"], ["b.test."]),
        (f"{SERVER}domain {'a' * 64}\n", ["10.0.0.1"], []),
        ("nameserver 10.0.0.1\r\nsearch a.test\r\n", ["10.0.0.1"], ["a.test."]),
        (f"# nameserver 10.0.0.9\n; search b.test\n\n{SERVER}", ["10.0.0.1"], []),
        ("nameserver 10.0.0.1 # the router\n", ["10.0.0.1"], []),
        ("nameserver fe80::1%eth0\n", ["fe80::1%eth0"], []),
        (f"{SERVER}options no-such-option ndots:many timeout: trust-ad\nsortlist 10.0.0.0\n", ["10.0.0.1"], []),
    ],
)
def test_tolerated_lines_of_resolv_conf_do_no_harm(text: str, servers: list[str], domains: list[str]) -> None:
    resolver = dns.resolver.Resolver(io.StringIO(valid_lines(text)))
    assert (resolver.nameservers, [str(domain) for domain in resolver.search]) == (servers, domains)
