"""The doctor command on hosts whose peers are found through DNS, as in a pod."""

import re

from tests.support.commands import COMMAND, DoctorReport, doctor_process
from tests.support.netns.network import NAME, Network


def doctor(network: Network, host: int) -> DoctorReport:
    environ = {"SERVICE_DNS_NAME": NAME, "MY_POD_IP": network.address(host), "CLIENT_PORT": "80"}
    return doctor_process([*network.command_prefix(host), *COMMAND, "doctor"], {"PATH": "/usr/bin:/bin", **environ})


def test_doctor_tells_a_firewall_from_a_node_that_is_down(network: Network) -> None:
    network.dns.run(hosts=network.records(0, 1, 2))
    network.node(1, {"SERVICE_DNS_NAME": NAME})
    network.drop(1, "-p tcp --dport 46747")
    report = doctor(network, 0)
    assert report.status == 1
    assert re.match("2 .*wrong; 1 warning; no node", report.lines[-1])
    assert report.about("PEER_PORT 46747") == ["ok PEER_PORT 46747: free at ::"]
    for host, cause in (1, "nothing answers .*firewall"), (2, "nothing listens .*PEER_PORT"):
        (line,) = report.about(f"peer {network.address(host)}:46747")
        assert re.fullmatch(f"wrong .*{cause}.*allow port 46747.*lose the map.*runbook.md#a-machine-is-lost", line)
