"""The doctor command on hosts whose peers are found through DNS, as in a pod."""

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
    assert (report.status, report.lines[-1]) == (1, "2 things are wrong; 1 warning; no node runs here")
    assert report.about("PEER_PORT 46747") == ["ok PEER_PORT 46747: free at ::"]
    at_stake = (
        "If the pod runs, allow port 46747 between the pods: until then, they miss each other's writes, and a rollout "
        "can lose the map. If its machine is off, see docs/runbook.md#a-machine-is-lost"
    )
    assert report.about(f"peer {network.address(1)}:46747") == [
        f"wrong peer {network.address(1)}:46747: nothing answers there: a firewall or network policy blocks the port, "
        f"or the machine or pod is gone. {at_stake}"
    ]
    assert report.about(f"peer {network.address(2)}:46747") == [
        f"wrong peer {network.address(2)}:46747: nothing listens there: check that the node runs, and that this is "
        f"its PEER_PORT. {at_stake}"
    ]
