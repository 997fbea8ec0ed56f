"""When all pods are replaced at once, the new ones get the map from the last node, and form one cluster."""

from tests.support.netns.network import Network
from tests.support.nodes import wait_until


def test_successors_that_dns_lists_late_are_one_cluster_from_their_first_request(network: Network) -> None:
    def start(host, **settings):
        return network.node(
            host, network.secret | {"MY_POD_IP": network.address(host), "GOSSIP_INTERVAL": "1", **settings}
        )

    network.dns.run(hosts=network.records(0), ttl=30)
    last = start(0, WAIT_FOR_SUCCESSOR="on", STOP_SECONDS="10")
    wait_until(last.is_ready)
    network.dns.hosts(*network.records(0, 8))  # also a pod that has gone; with two addresses, a node trusts the TTL
    assert last.put("session", b"ann") == 201
    last.process.terminate()
    wait_until(lambda: "waiting for a successor" in last.log)
    first = start(1)
    assert last.process.wait(20) == 0
    assert 'msg="handed over"' in last.log
    wait_until(lambda: "looking for other new nodes" in first.readiness().text)

    network.drop(1, "-p udp --sport 53")  # or the first node might find the second before DNS lists both
    network.dns.hosts(*network.records(2))
    second = start(2)
    wait_until(second.is_ready)
    assert not first.is_ready()
    network.dns.hosts(*network.records(1, 2))
    network.drop(1)
    wait_until(first.is_ready, 20)
    assert first.put_everywhere("lock", b"1") == 1
    wait_until(lambda: second.get("session", "lock") == b"session=ann\nlock=1\n")
