"""A node in a pod finds its own address."""

import pytest

from gossip.config.pod import workload_of
from gossip.config.settings import load_settings

POD = """\
# Kubernetes-managed hosts file.
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
10.244.1.5\tshop-0.shop.live.svc.cluster.local\tshop-0
fd00::5\tshop-0.shop.live.svc.cluster.local\tshop-0

# Entries added by HostAliases.
10.0.0.9\tdatabase
"""
HOST_NETWORK = "# Kubernetes-managed hosts file (host network).\n127.0.1.1\tshop-0\n"


@pytest.mark.parametrize(
    ("hosts", "environ", "address"),
    [
        (POD, {}, "10.244.1.5"),
        (POD, {"MY_POD_IP": "fd00::5"}, "fd00::5"),
        (HOST_NETWORK, {}, ""),
        ("127.0.1.1 shop-0\n", {}, ""),
        (None, {}, ""),
    ],
    ids=["pod", "setting", "host network", "laptop", "no file"],
)
def test_own_address_defaults_to_that_of_the_pod(hosts, environ, address, tmp_path, monkeypatch):
    if hosts:
        (tmp_path / "hosts").write_text(hosts)
    monkeypatch.setattr("gossip.config.pod.HOSTS_FILE", str(tmp_path / "hosts"))
    monkeypatch.setattr("socket.gethostname", lambda: "shop-0")
    assert load_settings({}, environ).my_pod_ip == address


@pytest.mark.parametrize(
    ("pod", "workload"),
    [
        ("shop-7d9f8b6c54-x2k4q", "Deployment shop"),
        ("shop-worker-6c54bd9-24567", "Deployment shop-worker"),
        ("a" * 47 + "-7d9f8b6c54x2k4q", "Deployment " + "a" * 47),
        ("a" * 47 + "-7d9f8b6c5-x2k4q", "Deployment " + "a" * 47),
        ("a" * 54 + "-7d9x2k4q", "Deployment " + "a" * 54),
        ("a" * 58 + "x2k4q", "Deployment " + "a" * 58),
        ("shop-2-10", "StatefulSet shop-2"),
        ("shop-migrate-x2k4q", None),
        ("shop-24567", None),
        ("ip-10-0-1-23", None),
        ("laptop", None),
    ],
)
def test_name_of_a_pod_shows_its_workload(pod, workload):
    assert workload_of(pod) == workload
