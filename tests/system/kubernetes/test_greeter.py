"""The Go example in three pods, by the commands of `docs/install/helm.md` and `examples/README.md`."""

import json
import shutil
import subprocess

import pytest

from tests.packaging.manifests.documented import EXAMPLE_CHART, GREETER, HELM, HELM_PROOF, HELM_SETUP, edit
from tests.system.kubernetes.application import Application, kubectl, wait_until
from tests.system.kubernetes.installs import Install

pytestmark = [pytest.mark.release, pytest.mark.independent]

GET = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1], timeout=60).read().decode(), end='')"

LOAD = """
import collections, json, select, sys, urllib.request
outcomes = collections.Counter()
print("started", flush=True)
while not select.select([sys.stdin], [], [], 0.02)[0]:
    try:
        response = urllib.request.urlopen(f"http://{sys.argv[1]}:8000/hello?user={outcomes.total()}", timeout=60)
        outcomes[response.read().decode().partition(",")[0]] += 1
    except OSError as error:
        outcomes[repr(error)] += 1
print(json.dumps(outcomes))
"""
"""Greets new users until its input ends. Prints how often it got each greeting and each error."""


def get(application, host, target):
    return application.run("exec", "notebook", "--", "python", "-c", GET, f"http://{host}:8000{target}")


def check_sharing(application, name):
    addresses = [pod["status"]["podIP"] for pod in Install(application, name).running_pods()]
    assert [get(application, address, f"/hello?user=user+{number}") for number, address in enumerate(addresses)] == [
        f"Ahoy, user {number}!\n" for number in range(3)
    ]
    for host in (*addresses, name):
        wait_until(lambda: get(application, host, "/online") == "user 0\nuser 1\nuser 2\n")  # noqa: B023


def outcomes_in_three_rollouts(application, name):
    command = ["kubectl", "-n", application.namespace, "exec", "-i", "notebook", "--", "python", "-c", LOAD, name]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:
        assert load.stdout.readline() == "started\n"
        for _ in range(3):
            application.run("rollout", "restart", f"deployment/{name}")
            Install(application, name).wait()
        outcomes = json.loads(load.communicate(timeout=120)[0])
    print(f"{name}: {outcomes}")
    return [*outcomes]


def test_chart_ships_a_changed_flag_and_drops_no_request_in_rollouts(tmp_path):
    chart = shutil.copytree(EXAMPLE_CHART, tmp_path / "examples" / "helm")
    shutil.copytree(HELM, tmp_path / "deploy" / "helm")
    with Application("greeter") as application:
        kubectl("label", "namespace", application.namespace, "pod-security.kubernetes.io/enforce=restricted")
        application.shell("\n".join(HELM_SETUP[2:]), tmp_path)
        pods = Install(application, "live-greeter").pod_names()
        edit(chart / "flags.json", "Hello", "Ahoy")
        assert application.shell("\n".join(HELM_PROOF), tmp_path).endswith("nothing is wrong\n")
        assert Install(application, "live-greeter").pod_names() == pods
        greeting = "exec", "deployment/live-greeter", "-c", "gossipcar", "--", "gossipcar", "get", "config/greeting"
        wait_until(lambda: application.run(*greeting).strip() == "Ahoy", 120, "the changed file")
        check_sharing(application, "live-greeter")
        assert outcomes_in_three_rollouts(application, "live-greeter") == ["Ahoy"]


def test_manifest_shares_the_setting_and_drops_no_request_in_rollouts():
    with Application("greeter") as application:
        application.shell("\n".join(GREETER[2:-1]))
        check_sharing(application, "greeter")
        assert outcomes_in_three_rollouts(application, "greeter") == ["Ahoy"]
