"""Peers from the A and AAAA records of a name."""

import dns.flags
import dns.message
import dns.name
import dns.query
import pytest

from tests.integration.discovery.lookup import Lookup
from tests.support.dns_server import Dnsmasq
from tests.support.nodes import wait_until

NAME = "gossip.test"


def test_both_record_types_are_found_as_often_as_their_ttl_allows(server: Dnsmasq) -> None:
    server.run(hosts=[f"10.0.0.1 {NAME}", f"10.0.0.2 {NAME}", f"fd00::1 {NAME}", "10.0.0.9 other.test"], ttl=7)
    lookup = Lookup(server.resolver)
    assert lookup.peers() == {"10.0.0.1:46747", "10.0.0.2:46747", "[fd00::1]:46747"}
    assert lookup.discovery.refresh() == 7.0


@pytest.mark.parametrize(
    ("name", "search", "ndots"),
    [
        ("gossip", "a.test b.test c.test", None),
        ("gossip.b.test", "default.svc.b.test svc.b.test b.test", 5),  # as in a pod
        ("gossip.b.test.", "elsewhere.example", None),
    ],
    ids=["short name", "full name", "final dot"],
)
def test_name_is_looked_up_along_the_search_list(server: Dnsmasq, name: str, search: str, ndots: int | None) -> None:
    server.run(hosts=["10.0.0.1 gossip.b.test", "10.0.0.2 gossip.c.test"])
    server.resolver.search = [dns.name.from_text(suffix) for suffix in search.split()]
    server.resolver.ndots = ndots
    assert Lookup(server.resolver, name).peers() == {"10.0.0.1:46747"}


def test_service_is_found_whatever_the_domain_of_the_cluster(server: Dnsmasq) -> None:
    server.run("address=/company.test/10.0.0.9", hosts=["10.0.0.1 gossip.shop.svc.k8s.test"])
    search = ["shop.svc.k8s.test", "svc.k8s.test", "k8s.test", "company.test"]
    server.resolver.search = [dns.name.from_text(suffix) for suffix in search]
    server.resolver.ndots = 5
    assert Lookup(server.resolver, "gossip.shop.svc").peers() == {"10.0.0.1:46747"}
    assert Lookup(server.resolver, "absent.shop.svc").peers() == set(), "a wildcard answers for the company's domain"


def ipv4(count: int) -> list[str]:
    return [f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}" for number in range(1, count + 1)]


def peers_of_many(server: Dnsmasq, hosts: list[str]) -> set[str]:
    server.run(hosts=[f"{host} {NAME}" for host in hosts])
    lookup = Lookup(server.resolver)
    wait_until(lookup.peers, 30, "dnsmasq's first answer, which takes longer than a lookup may")
    return {address.host for address in lookup.discovery.addresses}


def is_truncated(server: Dnsmasq, tcp: bool) -> bool:
    query = dns.query.tcp if tcp else dns.query.udp
    answer = query(dns.message.make_query(NAME, "A"), "127.0.0.1", timeout=10, port=server.port)
    return bool(answer.flags & dns.flags.TC)


@pytest.mark.parametrize(("count", "needs_tcp"), [(30, False), (31, True), (4_000, True)])
def test_all_records_are_found_whether_they_fit_into_a_datagram_or_not(
    server: Dnsmasq, count: int, needs_tcp: bool
) -> None:
    assert peers_of_many(server, ipv4(count)) == {*ipv4(count)}
    assert is_truncated(server, tcp=False) == needs_tcp


def test_as_many_records_are_found_as_fit_into_64_kib(server: Dnsmasq) -> None:
    found = peers_of_many(server, ipv4(5_000))
    assert is_truncated(server, tcp=True)
    assert len(found) == 4_094
    assert found < {*ipv4(5_000)}
