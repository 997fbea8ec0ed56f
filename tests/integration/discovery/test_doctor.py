"""What the doctor reports about name lookup, with a real DNS server."""

import re
from types import SimpleNamespace

import dns.name
import dns.rcode
import dns.resolver
import pytest

from gossip.cli.doctor.peers import NameLookup
from gossip.cli.doctor.ready_list import ReadyListCheck
from gossip.config import settings
from tests.support.dns_server import Dnsmasq, ErrorServer, resolver_at
from tests.support.mentions import Mentions

PORT_53 = "allow port 53"


def report(resolver: dns.resolver.Resolver, name: str = "gossip.test", **environ: str) -> tuple[list[str], list[str]]:
    """Returns its lines, with all times replaced by 1 ms, and the addresses that it found."""
    names = NameLookup(settings.load_settings({}, {"SERVICE_DNS_NAME": name, **environ}), lambda: resolver)
    lines = [re.sub(r"in \d+ ms", "in 1 ms", re.sub(" +", " ", str(finding))) for finding in names.check()]
    return lines, [str(address) for address in names.addresses]


def test_addresses_of_a_name_are_reported(server: Dnsmasq) -> None:
    server.run(hosts=["10.0.0.1 gossip.test", "10.0.0.2 gossip.test", "fd00::1 gossip.test"])
    server.resolver.search = [dns.name.from_text("nowhere.test"), dns.name.from_text("test")]
    lines, addresses = report(server.resolver, "gossip")
    assert re.fullmatch(rf"ok DNS servers: .*\b{server.port}; search list nowhere\.test test", lines[0])
    assert re.fullmatch(r"ok name gossip: 2 A and 1 AAAA \(10\.0\.0\.\d, 10\.0\.0\.\d, fd00::1\), in 1 ms", lines[1])
    assert sorted(addresses) == ["10.0.0.1:46747", "10.0.0.2:46747", "[fd00::1]:46747"]


def test_srv_records_are_reported(server: Dnsmasq) -> None:
    server.run("srv-host=_peers._tcp.gossip.test,one.test,7001", hosts=["10.0.0.1 one.test"])
    lines, addresses = report(server.resolver, "_peers._tcp.gossip.test")
    assert lines[1:] == ["ok name _peers._tcp.gossip.test: 1 by SRV (10.0.0.1), in 1 ms"]
    assert addresses == ["10.0.0.1:7001"]


def test_only_the_first_of_many_addresses_are_listed(server: Dnsmasq) -> None:
    server.run(hosts=[f"10.0.0.{host} gossip.test" for host in range(1, 8)])
    lines, addresses = report(server.resolver)
    assert re.fullmatch(
        r"ok name gossip\.test: 7 A and 0 AAAA \((10\.0\.0\.\d(, )?){5} and 2 more\), in 1 ms", lines[1]
    )
    assert len(addresses) == 7


def test_missing_name_comes_with_advice(server: Dnsmasq) -> None:
    server.run()
    lines, addresses = report(server.resolver)
    assert lines[1:] == [
        Mentions("wrong name gossip.test: has no addresses", "`clusterIP: None`", "`publishNotReadyAddresses: true`")
    ]
    assert addresses == []


def test_silent_server_comes_with_advice(short_lookups: float) -> None:
    with ErrorServer(None) as silent:
        lines, addresses = report(resolver_at(silent.port))
        assert silent.questions
    (line,) = lines[1:]
    assert line.startswith("wrong name gossip.test: cannot be looked up, in 1 ms (The resolution lifetime expired")
    assert line.endswith(PORT_53)
    assert addresses == []


def test_server_error_comes_with_advice(short_lookups: float) -> None:
    with ErrorServer(dns.rcode.SERVFAIL) as bad:
        (line,) = report(resolver_at(bad.port))[0][1:]
    assert re.fullmatch(rf"wrong name gossip\.test: cannot be looked up, in 1 ms \(.*SERVFAIL.*\): .*{PORT_53}", line)


def test_failure_of_one_record_type_is_a_warning(server: Dnsmasq, short_lookups: float) -> None:
    with ErrorServer(None) as upstream:
        server.run("address=/gossip.far.example/10.0.0.1", f"server=/gossip.far.example/127.0.0.1#{upstream.port}")
        lines, addresses = report(server.resolver, "gossip.far.example")
    assert lines[1].startswith(
        "warning name gossip.far.example: 1 A and 0 AAAA (10.0.0.1), in 1 ms, but some lookups failed ("
    )
    assert addresses == ["10.0.0.1:46747"]


@pytest.mark.parametrize(("listed", "warnings"), [("127.0.0.1", 0), ("203.0.113.77", 1)])
def test_service_may_list_a_dual_stack_pod_in_its_other_family(server: Dnsmasq, listed: str, warnings: int) -> None:
    server.run(hosts=[f"{listed} gossip.test"])
    assert len(report(server.resolver, MY_POD_IP="fd00::1")[0][2:]) == warnings


def test_service_may_list_a_new_pod_late(server: Dnsmasq) -> None:
    server.run(hosts=["10.0.0.1 gossip.test"])
    given = settings.load_settings({}, {"SERVICE_DNS_NAME": "gossip.test", "MY_POD_IP": "10.0.0.9"})
    node = SimpleNamespace(is_new=True, is_starting=True)
    assert [each.level for each in NameLookup(given, lambda: server.resolver).check(node)] == ["ok"] * 3
    server.hosts()
    assert [each.level for each in NameLookup(given, lambda: server.resolver).check(node)] == ["ok"] * 2


def test_service_without_this_node_is_a_warning(server: Dnsmasq) -> None:
    server.run(hosts=["10.0.0.1 gossip.test"])
    assert len(report(server.resolver, MY_POD_IP="10.0.0.1")[0]) == 2
    assert report(server.resolver, MY_POD_IP="10.0.0.9")[0][2] == Mentions(
        "warning name gossip.test: ", "10.0.0.9 (MY_POD_IP)", "`publishNotReadyAddresses: true`"
    )


def check_ready_list(resolver, is_new=False, **stats):
    environ = {"READY_DNS_NAME": "ready.test", "BOOTSTRAP_POLICY": "strict", "MY_POD_IP": "127.0.0.2"}
    check = ReadyListCheck(settings.load_settings({}, environ), lambda: resolver)
    (finding,) = check.check([], SimpleNamespace(is_new=is_new, stats=stats))
    return f"{finding.level}: {finding.text}"


def test_missing_ready_service_is_a_warning_once_dns_has_had_its_minute(server: Dnsmasq) -> None:
    server.run()
    assert check_ready_list(server.resolver, is_new=True).startswith("ok: lists no pod of this map yet")
    assert check_ready_list(server.resolver) == Mentions("warning: lists no pod", "lack `publishNotReadyAddresses`")


def test_ready_service_that_lists_an_unready_pod_is_a_warning(server: Dnsmasq) -> None:
    server.run(hosts=["127.0.0.2 ready.test"])
    assert check_ready_list(server.resolver) == "ok: lists these pods as ready: 127.0.0.2"
    assert check_ready_list(server.resolver, stalled="yes").startswith("warning: lists this pod, although it is not")


def test_failing_lookup_of_the_ready_list_comes_with_advice(short_lookups: float) -> None:
    with ErrorServer(dns.rcode.SERVFAIL) as bad:
        assert re.fullmatch(f"wrong: cannot be looked up .*{PORT_53}", check_ready_list(resolver_at(bad.port)))
