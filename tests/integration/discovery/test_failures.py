"""Failing DNS servers: the last good answer is kept, and lookups take bounded time."""

import time

import dns.rcode
import pytest

from gossip.sync.peers import discovery
from tests.integration.discovery.lookup import Lookup, record_timeouts
from tests.support.dns_server import Dnsmasq, ErrorServer, resolver_at

HOSTS = ["10.0.0.1 gossip.test", "fd00::1 gossip.test"]
PEERS = {"10.0.0.1:46747", "[fd00::1]:46747"}


@pytest.fixture
def lookup(server: Dnsmasq) -> Lookup:
    """The discovery of a name that was found once."""
    server.run(hosts=HOSTS)
    lookup = Lookup(server.resolver)
    assert lookup.peers() == PEERS
    return lookup


def test_lookups_of_a_silent_server_take_bounded_time(
    server: Dnsmasq, lookup: Lookup, monkeypatch: pytest.MonkeyPatch
) -> None:
    server.silence()
    timeouts = record_timeouts(monkeypatch)
    assert lookup.peers() == PEERS
    assert 0 < sum(timeouts) <= 5


@pytest.mark.parametrize("rcode", [dns.rcode.SERVFAIL, dns.rcode.REFUSED, dns.rcode.FORMERR])
def test_errors_keep_the_last_good_answer_without_delay(
    lookup: Lookup, rcode: dns.rcode.Rcode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(discovery, "LOOKUP_SECONDS", 120.0)  # 30 s for each try
    monkeypatch.setattr(discovery, "REFRESH_SECONDS", 120.0)
    with ErrorServer(rcode) as server:
        lookup.resolver = resolver_at(server.port)
        began = time.monotonic()
        assert lookup.peers() == PEERS
        assert time.monotonic() - began < 30
        assert server.questions


def test_last_good_answer_is_kept_however_long_dns_fails(lookup: Lookup) -> None:
    with ErrorServer(dns.rcode.SERVFAIL) as server:
        lookup.resolver = resolver_at(server.port)
        for _ in range(3):
            lookup.now.now += 3600
            assert lookup.peers() == PEERS


@pytest.mark.parametrize("rcode", [None, dns.rcode.SERVFAIL])
def test_second_server_is_asked_when_the_first_fails(server: Dnsmasq, rcode: dns.rcode.Rcode | None) -> None:
    server.run(hosts=HOSTS)
    with ErrorServer(rcode) as failing:
        assert Lookup(resolver_at(failing.port, server.port)).peers() == PEERS
        assert failing.questions


@pytest.mark.parametrize("rcode", [None, dns.rcode.SERVFAIL])
def test_failing_domain_in_the_search_list_does_not_hide_a_full_name(
    server: Dnsmasq, rcode: dns.rcode.Rcode | None
) -> None:
    name = "gossip.default.svc.cluster.test"
    with ErrorServer(rcode) as upstream:
        server.run(f"server=/company.example/127.0.0.1#{upstream.port}", hosts=[f"10.0.0.1 {name}"])
        in_a_pod = resolver_at(server.port, search=["default.svc.cluster.test", "company.example"], ndots=5)
        assert Lookup(in_a_pod, name).peers() == {"10.0.0.1:46747"}
        assert upstream.questions
