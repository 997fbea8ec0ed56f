"""Peers from SRV records, each with a port of its own."""

import dns.name
import dns.rcode
import pytest

from tests.integration.discovery.lookup import Lookup, record_timeouts
from tests.support.dns_server import Dnsmasq, ErrorServer

NAME = "_gossip._tcp.pods.test"
ZERO, ONE = f"srv-host={NAME},zero.pods.test,7000", f"srv-host={NAME},one.pods.test,7001"


def test_addresses_may_be_included_in_the_answer(server: Dnsmasq) -> None:
    server.run(ZERO, ONE, hosts=["10.0.0.1 zero.pods.test", "fd00::1 zero.pods.test", "10.0.0.2 one.pods.test"])
    assert server.resolver.resolve(NAME, "SRV").response.additional
    assert Lookup(server.resolver, NAME).peers() == {"10.0.0.1:7000", "[fd00::1]:7000", "10.0.0.2:7001"}


def test_addresses_that_are_not_included_are_looked_up(server: Dnsmasq) -> None:
    server.run(ZERO, ONE, *(f"address=/{host}" for host in ("zero.pods.test/10.0.0.1", "zero.pods.test/fd00::1")))
    assert not server.resolver.resolve(NAME, "SRV").response.additional
    assert Lookup(server.resolver, NAME).peers() == {"10.0.0.1:7000", "[fd00::1]:7000"}, "one.pods.test does not exist"


def test_records_that_exceed_a_datagram_are_found(server: Dnsmasq) -> None:
    server.run(
        *(f"srv-host={NAME},node-{i}.pods.test,{7000 + i}" for i in range(60)),
        hosts=[f"10.0.0.{i + 1} node-{i}.pods.test" for i in range(60)],
    )
    assert Lookup(server.resolver, NAME).peers() == {f"10.0.0.{i + 1}:{7000 + i}" for i in range(60)}


def test_peers_are_kept_when_their_addresses_cannot_be_looked_up(server: Dnsmasq, short_lookups: float) -> None:
    records = f"srv-host={NAME},zero.far.test,7000", f"srv-host={NAME},one.far.test,7001"
    server.run(*records, "address=/zero.far.test/10.0.0.1", "address=/one.far.test/10.0.0.2")
    lookup = Lookup(server.resolver, NAME)
    assert lookup.peers() == {"10.0.0.1:7000", "10.0.0.2:7001"}
    with ErrorServer(dns.rcode.SERVFAIL) as upstream:
        server.run(*records, f"server=/far.test/127.0.0.1#{upstream.port}")
        assert lookup.peers() == {"10.0.0.1:7000", "10.0.0.2:7001"}
        assert upstream.questions


def test_refresh_with_many_silent_lookups_takes_bounded_time(
    server: Dnsmasq, short_lookups: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    with ErrorServer(None) as upstream:
        records = (f"srv-host={NAME},node-{i}.far.test,7000" for i in range(8))
        server.run(*records, f"server=/far.test/127.0.0.1#{upstream.port}")
        timeouts = record_timeouts(monkeypatch)
        Lookup(server.resolver, NAME).peers()
        assert 0 < sum(timeouts) < 3 * short_lookups
