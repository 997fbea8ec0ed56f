"""DNS caches may give a new node the addresses of pods that have gone. It must not take itself for the only node."""

import time

import pytest
import requests

from tests.support.netns.network import NAME, HostNode, Network, wait_for_entries
from tests.support.nodes import wait_until


def write_default(network: Network, node: HostNode) -> int:
    """Does what an application does at its start: it writes a value unless there is one. Returns the final status."""
    deadline = time.monotonic() + 60
    with network.at(node.host):
        while True:
            url, headers = f"{node.url}/map?k=key", {"If-None-Match": "*"}
            response = requests.put(url, data=b"default", headers=headers, timeout=10)
            if response.status_code != 503 or time.monotonic() > deadline:
                return response.status_code


@pytest.mark.parametrize("silent", [False, True], ids=["refusing", "silent"])
@pytest.mark.parametrize("setting", ["SERVICE_DNS_NAME", "PEERS"])
def test_default_does_not_replace_the_value_of_the_cluster(network: Network, silent: bool, setting: str) -> None:
    cluster = {"CLUSTER_NAME": "one", "SERVICE_DNS_NAME": "", setting: f"{NAME}."}
    network.dns.run(hosts=network.records(0), ttl=30)
    old = network.node(0, cluster)
    old.put("key", b"value")
    network.dns.hosts(*network.records(*((2, 8) if silent else (2,))))  # pods that have gone
    if silent:
        network.drop(2, "-i eth0")
    new = network.node(1, {**cluster, "LOG_LEVEL": "debug"})  # failures at the start are no warnings
    wait_until(lambda: "is not reachable" in new.log, what="a try at an old address")
    network.dns.hosts(*network.records(0, 1))
    assert write_default(network, new) == 412
    wait_for_entries([old, new], {"key": b"value"})
