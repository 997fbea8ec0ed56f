"""Sidecars and machines that fail. The other pods notice nothing, and no confirmed write is lost."""

import json

import pytest

from tests.system.kubernetes.application import Application, wait_until
from tests.system.kubernetes.faults import switch

pytestmark = pytest.mark.release

KILL = """
import os, signal
from pathlib import Path
for process in Path("/proc").glob("[0-9]*"):
    try:
        environ = (process / "environ").read_bytes().split(b"\\0")
        if b"HOSTNAME={pod}" in environ and b"REDIS_PORT=6379" in environ:
            os.kill(int(process.name), signal.SIGKILL)
    except OSError:
        pass
"""
"""Kills the Gossipcar process of a pod, found by a variable that only the sidecar has. It sees all of the machine."""


def kill_sidecar(application: Application, pod: str, machine: str) -> None:
    container = {
        "name": "kill",
        "image": "gossipcar:latest",
        "imagePullPolicy": "IfNotPresent",
        "command": ["python", "-c", KILL.format(pod=pod)],
        "securityContext": {"runAsUser": 0, "privileged": True},
    }
    spec = {"hostPID": True, "nodeName": machine, "restartPolicy": "Never", "containers": [container]}
    manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"kill-{pod}"}, "spec": spec}
    application.run("apply", "-f", "-", text=json.dumps(manifest))


def start_time(application: Application, name: str) -> str:
    """Return when the Gossipcar container of a pod last started; nothing if it isn't ready."""
    (pod,) = [pod for pod in application.pods() if pod["metadata"]["name"] == name]
    (status,) = pod["status"]["initContainerStatuses"]
    return status["state"]["running"]["startedAt"] if status["ready"] else ""


def test_killed_sidecar_copies_the_map_again(application: Application) -> None:
    pod = application.pods()[0]
    name = pod["metadata"]["name"]
    started = start_time(application, name)
    kill_sidecar(application, name, pod["spec"]["nodeName"])
    wait_until(lambda: start_time(application, name) > started, 60, "the restart of the sidecar")
    application.assert_nobody_noticed(except_in=[name])


@pytest.mark.alone
def test_machine_without_power(application: Application, cluster_script: str) -> None:
    notebook = json.loads(application.run("get", "pod", "notebook", "-o", "json"))["spec"]["nodeName"]
    pods = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in application.pods()}
    lost = next(name for name, machine in pods.items() if machine != notebook)
    started = start_time(application, lost)
    switch(cluster_script, "off", pods[lost])
    try:
        # Kubernetes notices after 40 s or more. Until then, DNS lists the lost pod.
        wait_until(lambda: application.writes() >= 200, 120, "writes in the other pods")
        application.assert_no_request_suffered(except_in=[lost])
        application.assert_confirmed_writes_are_in([name for name in pods if name != lost])
    finally:
        switch(cluster_script, "on", pods[lost])
    wait_until(lambda: start_time(application, lost) > started, 120, "the restart of the pod")
    application.assert_nobody_noticed(except_in=[lost])
