"""The chart's memory for a map of 4 MiB holds when that map is full. With `-s`, the test prints Sizing's figures."""

from pathlib import Path

import pytest

from tests.packaging.manifests.documented import BLOCK_SETUP
from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.faults import partition
from tests.system.kubernetes.installs import Chart
from tests.system.kubernetes.sharing import FILLS_A_MAP

pytestmark = [pytest.mark.release, pytest.mark.independent, pytest.mark.early, FILLS_A_MAP]

FILL = """
import itertools
from gossip.client import Client, RequestRefused
client = Client(timeout=60)
try:
    for start in itertools.count(0, 100):
        client.put_many({{f"{side}/{{n:09}}": "v" * {value_bytes} for n in range(start, start + 100)}}, ttl=3600)
except RequestRefused as refused:
    assert refused.status == 507, refused
print(start)
"""
"""Fills the map with keys of 11 bytes, and prints their number."""

COUNT = """
from gossip.client import Client
print(sum(key[:2] in ("a/", "b/") for key in Client(timeout=60).keys()))
"""

DOCTOR_BESIDE_CONNECTIONS = """
import subprocess
from http.client import HTTPConnection
connections = [HTTPConnection("localhost", timeout=60) for _ in range(490)]
for connection in connections:
    connection.request("GET", "/map/a/000000000")
    connection.getresponse().read()
report = subprocess.run(["gossipcar", "doctor"], stdout=subprocess.PIPE, text=True).stdout
assert " usage: " in report, report
assert {line.split()[1] for line in report.splitlines() if line.startswith("wrong")} <= {"refused:"}, report
"""
"""The doctor has only one error: for a minute, it reports the write that has ended `FILL`."""


def memory_of(pod):
    """Returns the working set of a pod's sidecar, by which Kubernetes evicts, and its peak, in MiB."""
    (status,) = pod["status"]["initContainerStatuses"]
    assert status["restartCount"] == 0, status
    (cgroup,) = Path("/sys/fs/cgroup/memory").rglob(status["containerID"].partition("//")[2])
    usage, peak = (int((cgroup / f"memory.{name}_in_bytes").read_text()) for name in ("usage", "max_usage"))
    counters = dict(line.split() for line in (cgroup / "memory.stat").read_text().splitlines())
    return (usage - int(counters["total_inactive_file"])) / 2**20, peak / 2**20


@pytest.mark.parametrize(("entry_bytes", "request_mib"), [(100, 56), (20, 60)])
def test_memory_holds_through_a_partition_and_a_rollout(cluster_script, tmp_path, entry_bytes, request_mib):
    def measure(when):
        working_set, peak = map(max, zip(*map(memory_of, install.running_pods()), strict=True))
        print(f"entries of {entry_bytes} bytes, {when}: working set {working_set:.0f} MiB, peak {peak:.0f} MiB")
        return working_set

    def fill(pod, side):
        return int(application.in_pod(pod["metadata"]["name"], FILL.format(side=side, value_bytes=entry_bytes - 11)))

    def have_keys(count):
        return {int(application.in_pod(pod, COUNT)) for pod in install.pod_names()} == {count}

    with Application("small-map") as application:
        application.shell(BLOCK_SETUP[1])
        install = Chart(application, "shop", tmp_path, "--set=gossipcar.mapSize=4Mi")
        install.apply()
        install.wait()
        first, second, _ = install.running_pods()
        resources = first["spec"]["initContainers"][0]["resources"]
        assert (resources["requests"]["memory"], resources["limits"]["memory"]) == ("56Mi", "152Mi")
        measure("empty")

        with partition(cluster_script, first):
            count = fill(first, "a") + fill(second, "b")
            assert measure("full") <= request_mib
        wait_until(lambda: have_keys(count), 240, "the keys of both sides")
        measure("after a partition")
        in_sidecar = "exec", first["metadata"]["name"], "-c", "gossipcar", "--", "python", "-c"
        application.run(*in_sidecar, DOCTOR_BESIDE_CONNECTIONS)
        measure("with the doctor and 490 connections")

        old_pods = install.pod_names()
        application.run("rollout", "restart", "deployment/live-shop")
        install.wait()
        assert not {*old_pods} & {*install.pod_names()}
        assert have_keys(count)
        measure("after a rollout")
