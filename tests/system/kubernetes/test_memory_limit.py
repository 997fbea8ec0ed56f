"""Pods whose memory limit was trimmed say so, and survive a full map with the setting that they advise."""

import json
import re

import pytest

from tests.system.kubernetes.application import Application, Document
from tests.system.kubernetes.sharing import FILLS_A_MAP

WRITE_SESSIONS = """
import socket
connection = socket.create_connection(("localhost", 6379), timeout=60)
replies = connection.makefile("rb")
for start in range(0, 100_000, 500):
    numbers = range(start, start + 500)
    connection.sendall(b"".join(b"SETEX session:%08d 86400 %b\\r\\n" % (number, b"v" * 300) for number in numbers))
    assert {replies.readline() for _ in numbers} == {b"+OK\\r\\n"}
"""
"""Writes over 30 MiB, three times the map's size."""


@pytest.mark.release
@pytest.mark.independent
@FILLS_A_MAP
def test_pods_with_192_mebibytes_warn_and_survive_with_the_advised_setting(cluster_script: str) -> None:
    def trim(deployment: Document, store_bytes: str = "64Mi") -> None:
        node = deployment["spec"]["template"]["spec"]["initContainers"][0]
        node["resources"] = {"limits": {"memory": "192Mi"}}
        node["env"].append({"name": "MAX_STORE_BYTES", "value": store_bytes})

    def command(pod: str, name: str) -> str:
        return application.run("exec", pod, "-c", "gossipcar", "--", "python", "gossipcar.py", name)

    advice = re.compile("limit to 448Mi.*MAX_STORE_BYTES=10Mi")
    with Application("memory") as application:
        application.apply(change=trim)
        application.wait()
        for pod in application.pod_names():
            assert advice.search(application.run("logs", pod, "-c", "gossipcar"))
            assert advice.search(command(pod, "doctor"))

        application.apply(change=lambda deployment: trim(deployment, "10Mi"))
        application.wait()
        pods = application.pod_names()
        application.in_pod(pods[0], WRITE_SESSIONS, seconds=900)
        for pod in pods:
            stats = dict(line.split("=", 1) for line in command(pod, "stats").splitlines())
            assert ("memory limit" in stats["warnings"], stats["nearLimits"]) == (False, "")
            assert int(stats["nEvictions"]) > 60_000
            (sidecar,) = json.loads(application.run("get", "pod", pod, "-o", "json"))["status"]["initContainerStatuses"]
            assert sidecar["restartCount"] == 0
