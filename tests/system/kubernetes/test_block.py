"""The block of docs/install/kubernetes.md keeps sessions, and one winner per lock, through what clusters do to pods.

Each disruption happens `DISRUPTION_ROUNDS` times, three by default, so once for each machine.
"""

import json
import os
import re
import subprocess
import time
from contextlib import contextmanager

import pytest
import requests
import yaml

from tests.packaging.manifests.documented import BLOCK_PROOF, BLOCK_SETUP, EXAMPLE, paste_block
from tests.packaging.manifests.manifest import KUSTOMIZE
from tests.packaging.manifests.rules import quantity
from tests.support.releases import PREVIOUS_RELEASE, write_release
from tests.system.kubernetes.application import NAME, PROGRAM, SELECTOR, Application, kubectl, wait_until
from tests.system.kubernetes.images import PUBLISHED, TAGS
from tests.system.kubernetes.sharing import CORDONS

pytestmark = pytest.mark.independent

ROUNDS = range(int(os.environ.get("DISRUPTION_ROUNDS", "3")))

FILL = """
import socket, urllib.request
def evictions():
    return int(urllib.request.urlopen("http://localhost/stats").read().split(b"nEvictions=")[1].split()[0])
connection, number = socket.create_connection(("localhost", 6379), 60), 0
replies = connection.makefile("rb")
while not evictions():
    keys = [b"session:%032x" % each for each in range(number, number + 2000)]
    connection.sendall(b"".join(b"SETEX %b 86400 %b\\r\\n" % (key, (key * 8)[:300]) for key in keys))
    assert {replies.readline() for _ in keys} == {b"+OK\\r\\n"}
    number += len(keys)
print(number)
"""
"""Writes sessions of 300 bytes until the node evicts some, and prints their number."""

FILL_WITH_CACHE = """
import socket, urllib.request
connection, number = socket.create_connection(("localhost", 6379), 60), 0
replies = connection.makefile("rb")
while b"nEvictions=0" in urllib.request.urlopen("http://localhost/stats").read().splitlines():
    prefix, size = (b"session:", 300) if number < 20_000 else (b"cache/", 80)
    keys = [b"%b%020x" % (prefix, each) for each in range(number, number + 2000)]
    connection.sendall(b"".join(b"SETEX %b 86400 %b\\r\\n" % (key, (key * 11)[:size]) for key in keys))
    assert {replies.readline() for _ in keys} == {b"+OK\\r\\n"}
    number += len(keys)
print(number)
"""
"""Writes 20,000 sessions, and then cached values of 80 bytes until the node evicts some. Prints their total number."""

COUNT_SESSIONS = "from gossip.client import Client; print(len([*Client(timeout=60).keys('session:')]))"

CRASH_IF_TOLD = "from gossip.client import Client\nassert not Client().get('crash')\n"

METRICS = "import urllib.request; print(urllib.request.urlopen('http://localhost:46747/metrics').read().decode())"


def deployment(replicas, shutdown_seconds=0):
    """Returns a Deployment of `shop.py` that knows nothing of Gossipcar, with Kubernetes' default strategy."""
    labels = {"app.kubernetes.io/name": NAME}
    environ = [{"name": "WAIT", "value": "redis"}, {"name": "SHUTDOWN_SECONDS", "value": str(shutdown_seconds)}]
    app = {"name": "app", "image": PUBLISHED, "command": ["python", "-c", PROGRAM], "env": environ}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [app]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {**labels}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": NAME}, "spec": spec}


def sidecar_env(documents):
    return documents[0]["spec"]["template"]["spec"]["initContainers"][0]["env"]


def apply_block(application, workload):
    application.run("apply", "-f", "-", text=yaml.safe_dump_all(paste_block(workload, NAME)))
    application.wait()


@contextmanager
def installed(name, workload, obeys_cordons=False):
    with Application(name, obeys_cordons=obeys_cordons) as application:
        application.shell(BLOCK_SETUP[1])
        apply_block(application, workload)
        application.write_old_keys()
        yield application


def assert_map_was_kept(application):
    """Lets each pod race for locks, and then checks all that the application has seen."""
    application.wait()
    wait_until(application.has_no_stopping_pods, 60, "the end of the old pods")
    for pod in application.pod_names():
        wait_until(lambda: application.writes(pod) >= 5, 60, f"sessions in {pod}")  # noqa: B023
    application.assert_each_lock_has_one_winner()
    application.assert_no_request_failed()
    application.assert_confirmed_writes_are_in(application.pod_names())


def drain(application, machines):
    """Drains the machine that has all pods, and lets all replacements start on the next one."""
    (machine,) = {pod["spec"]["nodeName"] for pod in application.pods()}
    before = application.pod_names()
    kubectl("uncordon", machines[machines.index(machine) - 1])
    application.drain(machine, f"gossipcar={NAME}-peers")
    assert not {*before} & {*application.pod_names()}


@pytest.mark.release
def test_example_of_the_readme_reads_in_one_pod_what_another_wrote():
    with Application("example") as application:
        printed = application.shell("\n".join(line for line in EXAMPLE if "kubectl" in line))
    assert printed.splitlines()[-1] == "hello"


@pytest.mark.release
def test_proof_in_the_manual_works_in_a_pod_that_runs_as_root(tmp_path):
    workload = deployment(replicas=1)
    workload["spec"]["template"]["spec"]["securityContext"] = {"runAsUser": 0}
    (tmp_path / f"{NAME}.yaml").write_text(yaml.safe_dump_all(paste_block(workload, NAME)))
    *steps, port_forward = [line.replace("shop", NAME) for line in BLOCK_PROOF]
    with Application("proof") as application:
        printed = application.shell("\n".join([BLOCK_SETUP[1], *steps]), tmp_path)
        assert printed.splitlines()[-1] == "hello"
        command = ["bash", "-c", port_forward.replace("8080:", ":").replace("kubectl", "exec kubectl -n $0")]
        with subprocess.Popen([*command, application.namespace], stdout=subprocess.PIPE, text=True) as forward:
            try:
                port = re.search(r":(\d+) ->", forward.stdout.readline())[1]
                assert "<title>Gossipcar" in requests.get(f"http://localhost:{port}", timeout=10).text
            finally:
                forward.kill()


@pytest.mark.release
@pytest.mark.early
@CORDONS
def test_drain_of_the_machine_with_all_pods(machines):
    kubectl("cordon", *machines[1:])
    with installed("drain", deployment(replicas=3), obeys_cordons=True) as application:
        job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "report"}}
        job["spec"] = {"template": {"metadata": {"labels": {}}, "spec": {"restartPolicy": "Never"}}}
        job["spec"]["template"]["spec"]["containers"] = [{"name": "app", "image": PUBLISHED, "args": ["--version"]}]
        application.run("apply", "-f", "-", text=json.dumps(paste_block(job, NAME)[0]))
        application.run("wait", "--for=condition=Complete", "job/report", "--timeout=60s")  # its pod blocks no drain
        for _ in ROUNDS:
            drain(application, machines)
            assert_map_was_kept(application)


@pytest.mark.release
@pytest.mark.early
@CORDONS
def test_drain_ends_and_keeps_the_map_while_a_worker_or_the_whole_application_crashes(machines):
    def crash_loops(selector):
        pods = json.loads(application.run("get", "pods", "-l", selector, "-o", "json"))["items"]
        states = [pod["status"].get("containerStatuses", [{}])[0] for pod in pods]
        return pods and all(state.get("restartCount", 0) >= 2 and not state["ready"] for state in states)

    def in_sidecar(pod, *command):
        return application.run("exec", pod, "-c", "gossipcar", "--", "python", "gossipcar.py", *command)

    web, worker = deployment(replicas=2), deployment(replicas=1)
    web["spec"]["template"]["spec"]["containers"][0]["command"][-1] = CRASH_IF_TOLD + PROGRAM
    worker["metadata"]["name"] = "worker"
    worker["spec"]["selector"]["matchLabels"] = {"app": "worker"}
    worker["spec"]["template"]["metadata"]["labels"] = {"app": "worker"}
    worker["spec"]["template"]["spec"]["containers"][0]["command"][-1] = "raise SystemExit(1)"
    kubectl("cordon", *machines[1:])
    with installed("crash", web, obeys_cordons=True) as application:
        application.run("apply", "-f", "-", text=json.dumps(paste_block(worker, NAME)[0]))
        wait_until(lambda: crash_loops("app=worker"), 120, "the worker's crashes")
        drain(application, machines)
        assert_map_was_kept(application)

        application.run("delete", "deployment/worker", "--cascade=foreground")
        in_sidecar(application.pod_names()[0], "put", "crash", "1", "--wait=all")
        for pod in application.pod_names():
            application.in_pod(pod, "import os; os.kill(1, 15)")
        wait_until(lambda: crash_loops(SELECTOR), 120, "the application's crashes")
        drain(application, machines)
        wait_until(lambda: crash_loops(SELECTOR), 120, "the crashes of the new pods")
        for pod in application.pod_names():
            assert len(in_sidecar(pod, "keys", "--prefix=old-").split()) == 100


def test_all_pods_are_deleted_at_once():
    with installed("delete", deployment(replicas=3)) as application:
        for _ in ROUNDS:
            application.run("delete", "pods", "-l", SELECTOR)
            assert_map_was_kept(application)


@pytest.mark.parametrize("shutdown_seconds", [0, 26], ids=["quick application", "slow application"])
@pytest.mark.release
@pytest.mark.early
@CORDONS
def test_eviction_of_a_single_replica(machines, shutdown_seconds):
    kubectl("cordon", *machines[1:])
    with installed(
        "single", deployment(replicas=1, shutdown_seconds=shutdown_seconds), obeys_cordons=True
    ) as application:
        for _ in ROUNDS:
            drain(application, machines)
            assert_map_was_kept(application)


@pytest.mark.release
@pytest.mark.alone
def test_drain_of_the_only_pod_keeps_its_sessions_beside_a_full_cache_of_small_values(machines):
    """A slow machine can't copy this map in the default 30 s, so the grace period is 120 s, as the manual advises.

    The fill measures the machine's speed. The drain usually takes half as long, and a slower copy fails the test.
    """
    kubectl("cordon", *machines[1:])
    documents = paste_block(deployment(replicas=1), NAME)
    sidecar_env(documents).append({"name": "CACHE_PREFIXES", "value": "cache/"})
    sidecar_env(documents).append({"name": "STOP_SECONDS", "value": "115"})
    documents[0]["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 120
    with Application("small-values", obeys_cordons=True) as application:
        application.shell(BLOCK_SETUP[1])
        application.run("apply", "-f", "-", text=yaml.safe_dump_all(documents))
        application.wait()
        started = time.monotonic()
        assert int(application.in_pod(application.pod_names()[0], FILL_WITH_CACHE, seconds=400)) > 400_000
        filled = time.monotonic()
        drain(application, machines)
        fill_seconds, drain_seconds = filled - started, time.monotonic() - filled
        application.wait()
        assert int(application.in_pod(application.pod_names()[0], COUNT_SESSIONS)) == 20_000
        assert drain_seconds < max(30, 0.8 * fill_seconds)


@pytest.mark.release
def test_sorted_env_stalls_the_rollout_until_it_is_undone():
    def log():
        return application.run("logs", "-l", SELECTOR, "-c", "gossipcar", "--ignore-errors")

    documents = paste_block(deployment(replicas=1), NAME)
    sidecar_env(documents).sort(key=lambda variable: variable["name"])
    with installed("sorted", deployment(replicas=1)) as application:
        before = application.pod_names()
        application.run("replace", "-f", "-", text=json.dumps(documents[0]))
        wait_until(lambda: f"{NAME} under another name" in log(), 120, "the stall")
        application.run("rollout", "undo", f"deployment/{NAME}")
        assert_map_was_kept(application)
        assert application.pod_names() == before


@pytest.mark.release
@pytest.mark.alone  # the last pod has 30 s to hand a full map over
def test_full_map_survives_a_default_rollout_and_the_loss_of_its_last_pod_within_its_memory_request():
    def metrics(pod):
        text = application.in_pod(pod, METRICS)
        return {name: float(value) for name, value in re.findall(r"^(\w+) (\S+)$", text, re.MULTILINE)}

    def assert_maps_are_full_and_within_the_request():
        for pod in application.pods():
            request = quantity(pod["spec"]["initContainers"][0]["resources"]["requests"]["memory"])
            measured = metrics(pod["metadata"]["name"])
            assert measured["gossipcar_store_entries"] > 160_000
            assert measured["process_resident_memory_bytes"] < request

    with installed("full", deployment(replicas=3)) as application:
        assert int(application.in_pod(application.pod_names()[0], FILL, seconds=400)) > 160_000
        application.expect_empty_map()  # the first sessions were evicted
        assert_maps_are_full_and_within_the_request()
        application.run("rollout", "restart", f"deployment/{NAME}")
        assert_map_was_kept(application)
        assert_maps_are_full_and_within_the_request()
        application.run("scale", f"deployment/{NAME}", "--replicas=1")
        assert_map_was_kept(application)
        application.run("delete", "pods", "-l", SELECTOR)
        assert_map_was_kept(application)
        assert_maps_are_full_and_within_the_request()


@pytest.mark.release
def test_previous_release_keeps_its_map_through_an_update_its_undo_and_the_move_to_the_block(tmp_path):
    def apply_components(kustomize, image):
        """Applies the components of the folder `kustomize`, with the Service's name that the block has."""
        names = ("all-workloads", "sidecar", "secret", "redis", "own-map")
        rename = f"- {{op: replace, path: /metadata/name, value: {NAME}-peers}}"
        kustomization = {
            "resources": ["deployment.yaml"],
            "components": [os.path.relpath(kustomize / "components" / name, tmp_path) for name in names],
            "images": [{"name": "gossipcar", "newTag": image.partition(":")[2]}],
            "patches": [{"target": {"kind": "Service", "name": "gossipcar-peers"}, "patch": rename}],
        }
        (tmp_path / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))
        application.run("apply", "-k", str(tmp_path))

    write_release(PREVIOUS_RELEASE, tmp_path, "deploy/kustomize")
    (tmp_path / "deployment.yaml").write_text(yaml.safe_dump(deployment(replicas=3)))
    with Application("move") as application:
        application.shell(BLOCK_SETUP[1])
        apply_components(tmp_path / "deploy" / "kustomize", TAGS[PREVIOUS_RELEASE])
        application.wait()
        application.write_old_keys()
        for step in (
            lambda: apply_components(KUSTOMIZE, "gossipcar:latest"),
            lambda: application.run("rollout", "undo", f"deployment/{NAME}"),
            lambda: apply_block(application, deployment(replicas=3)),
            lambda: application.run("set", "image", f"deployment/{NAME}", f"gossipcar={TAGS[PREVIOUS_RELEASE]}"),
        ):
            before = application.pod_names()
            step()
            assert_map_was_kept(application)
            assert not {*before} & {*application.pod_names()}
