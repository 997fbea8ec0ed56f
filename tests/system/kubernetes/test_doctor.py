"""The doctor in a real cluster, whose DNS server caches its answers."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.packaging.manifests.documented import BLOCK_SETUP
from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.faults import switch
from tests.system.kubernetes.installs import Chart

pytestmark = [pytest.mark.release, pytest.mark.independent]


@pytest.fixture
def application() -> Iterator[Application]:
    with Application("doctor", has_dns_cache=True) as application:
        application.shell(BLOCK_SETUP[1])
        yield application


@pytest.fixture
def install(application: Application, tmp_path: Path) -> Chart:
    install = Chart(application, "shop", tmp_path)
    install.apply()
    install.wait()
    return install


def test_doctor_finds_nothing_after_rollouts(application, install):
    for _ in range(3):
        application.run("rollout", "restart", "deployment/live-shop")
        application.run("rollout", "status", "deployment/live-shop", "--timeout=240s", seconds=250)
        for pod in install.running_pods():  # the youngest first
            assert application.doctor(pod["metadata"]["name"]) == (0, ["nothing is wrong"])


@pytest.mark.alone
def test_doctor_names_a_pod_that_is_cut_off(cluster_script, application, install):
    youngest, *others = install.running_pods()
    lost = next(pod for pod in others if pod["spec"]["nodeName"] != youngest["spec"]["nodeName"])
    name, address = youngest["metadata"]["name"], f"{lost['status']['podIP']}:46747"
    peers = "exec", name, "-c", "gossipcar", "--", "gossipcar", "peers"
    wait_until(lambda: lost["metadata"]["name"] in application.run(*peers), 30, "a sync, which has the pod's name")
    wait_until(lambda: application.doctor(name) == (0, ["nothing is wrong"]), 60, "the end of the cached answers")
    switch(cluster_script, "off", lost["spec"]["nodeName"])
    try:
        status, problems = application.doctor(name)
        assert (status, any(line.startswith(f"wrong    peer {address}: ") for line in problems)) == (1, True)
        named = f"{lost['metadata']['name']} at {address}"
        wait_until(lambda: named in "".join(application.doctor(name)[1]), 30, "the pod's name")
    finally:
        switch(cluster_script, "on", lost["spec"]["nodeName"])
