"""With the chart's seed hook, flags follow the file through failed releases, and the map stays."""

import json
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.packaging.docs.markdown import text_of
from tests.packaging.manifests.documented import (
    BLOCK_SETUP,
    FLAGS_PAGE,
    HELM_FLAGS,
    HELM_HOOK,
    HELM_PAGE,
    commands,
    copy_example_chart,
    edit,
)
from tests.system.kubernetes.application import Application, kubectl, wait_until
from tests.system.kubernetes.images import PUBLISHED
from tests.system.kubernetes.installs import Install

pytestmark = pytest.mark.release

JOB = "job/live-shop-peers-seed"
MACHINES = "--selector=kubernetes.io/hostname"
SESSIONS = range(100)
UPGRADE, ROLL_BACK = (command.partition(" #")[0] for command in commands(HELM_PAGE, "helm rollback"))

IDLE = json.dumps(["python", "-c", "import signal as s, sys; s.signal(s.SIGTERM, lambda *_: sys.exit()); s.pause()"])
GATE = f"\n        - {{name: gate, image: {PUBLISHED}, command: {IDLE}}}\n      containers:"
GATED_HOOK = f'{{{{ include "gossipcar.seedHook" . | replace "\\n      containers:" {json.dumps(GATE)} }}}}'
"""The hook with an init container after its sidecar, which holds the import back until it gets SIGTERM."""


def install(application, chart, replicas, hook):
    copy_example_chart(chart)
    edit(chart / "values.yaml", "replicas: 3", f"replicas: {replicas}")
    edit(chart / "values.yaml", "managedPrefixes", "seedPrune")
    (chart / "templates" / "flags.yaml").write_text(hook)
    (chart / "flags.json").write_text(HELM_FLAGS)
    application.shell(f"{BLOCK_SETUP[1]}\nhelm install live . --wait", chart)
    return Install(application, "live-shop")


def in_each_pod(application, *arguments):
    """Returns the outputs of a command, whatever its exit status."""
    names = [pod["metadata"]["name"] for pod in Install(application, "live-shop").running_pods()]
    command = "sh", "-c", 'gossipcar "$@" || true', "sh", *arguments
    return [application.run("exec", name, "-c", "gossipcar", "--", *command) for name in names]


def check(application, flags):
    """Checks the flags, the sessions and the doctor in each pod."""

    def doctors_are_quiet():
        reports = in_each_pod(application, "doctor")
        assert not any("gossipcar.py import" in report or "delete it" in report for report in reports)
        return all(report.endswith("nothing is wrong\n") and " seeds: " not in report for report in reports)

    listing = "".join(f"{key}={value}\n" for key, value in sorted(flags.items()))
    assert {*in_each_pod(application, "keys", "--prefix=flags/", "--values")} == {listing}
    assert {text.count("=ann") for text in in_each_pod(application, "keys", "--prefix=session:", "--values")} == {100}
    doctors_are_quiet()  # while the mounts lag
    refresh_mounts(application)
    wait_until(doctors_are_quiet, 150, "the file in the pods")


def refresh_mounts(application):
    """A kubelet updates the mounts of a changed pod at once, which saves a minute."""
    application.run("annotate", "pods", "--selector=app=live-shop", "--overwrite", f"refreshed={uuid.uuid4()}")


def test_flags_equal_the_file_of_the_running_revision(tmp_path):
    def ship(flags, command=UPGRADE):
        (tmp_path / "flags.json").write_text(json.dumps(flags))
        return application.shell(f"{command} 2>&1 || echo failed", tmp_path)

    good, bad = {"flags/beta": "on", "flags/limit": 30, "flags/added": "on"}, {"flags/limit": 99, "flags/bad": "on"}
    with Application("flags") as application:
        shop = install(application, tmp_path, 3, HELM_HOOK)
        assert {*shop.redis(*(f"SETEX session:{number} 3600 ann" for number in SESSIONS))} == {"+OK"}
        for flags in (good, bad):
            assert "STATUS: deployed" in ship(flags)
            check(application, flags)
        application.shell(ROLL_BACK, tmp_path)
        check(application, good)

        # A file that the chart refuses, and one that only the hook refuses
        assert '"flags/sale" has a ttl' in ship({"flags/sale": {"value": "on", "ttl": 3600}})
        check(application, good)
        message = "the expiry of 'flags/sale' must be"
        assert message in ship({"flags/sale": {"value": "on", "expiry": 3600}})
        assert message in application.shell(*commands(text_of("runbook"), "kubectl logs job/"))
        refresh_mounts(application)
        wait_until(lambda: all(message in report for report in in_each_pod(application, "doctor")), 150, "the error")
        addresses = [pod["status"]["podIP"] for pod in shop.running_pods()]
        for report in in_each_pod(application, "doctor"):
            assert sum(f"ok       peer {address}:" in report for address in addresses) == 2, report
        application.shell(ROLL_BACK, tmp_path)
        check(application, good)

        # A release whose application crashes, and whose sidecar spreads a new flag
        edit(tmp_path / "templates" / "deployment.yaml", "env:", "command: [sh, -c, exit 1]\n          env:")
        with ThreadPoolExecutor() as pool:
            upgrade = pool.submit(ship, {**bad, "flags/crash": "on"}, f"{UPGRADE} --rollback-on-failure --timeout=60s")
            wait_until(lambda: shop.redis("GET flags/crash") == ["on"], 60, "the flag of the failing release")
            application.shell(*commands(FLAGS_PAGE, "put flags/beta false"))
            assert shop.redis("GET flags/beta") == ["false"]
        assert "has been rolled back" in upgrade.result()
        check(application, good)


def test_map_stays_if_the_only_pod_is_drained_during_the_hook(tmp_path):
    def is_at_gate():
        path = "{.items[*].status.initContainerStatuses[?(@.name=='gate')].state.running}"
        return application.run("get", "pods", "-o", f"jsonpath={path}")

    def hook_waits():
        with suppress(AssertionError):  # Helm deletes a hook that has ended
            return "waiting for a successor" in application.run("logs", JOB, "-c", "gossipcar")

    with Application("seed-hook") as application, ThreadPoolExecutor() as pool:
        shop = install(application, tmp_path, 1, GATED_HOOK)
        assert {*shop.redis(*(f"SETEX session:{number} 3600 ann" for number in SESSIONS))} == {"+OK"}
        (tmp_path / "flags.json").write_text('{"flags/limit": 30}')
        upgrade = pool.submit(application.shell, "helm upgrade live . --wait", tmp_path)
        wait_until(is_at_gate, 120, "the hook's copy of the map")
        kubectl("cordon", MACHINES)  # keeps the replacement pending
        try:
            (pod,) = shop.running_pods()
            kubectl("drain", pod["spec"]["nodeName"], "--pod-selector=app=live-shop")
            with suppress(AssertionError):  # the container's end may kill the command
                application.run("exec", JOB, "-c", "gate", "--", "python", "-c", "import os; os.kill(1, 15)")
            wait_until(lambda: upgrade.done() or hook_waits(), 120, "the end of the import")
        finally:
            kubectl("uncordon", MACHINES)
        upgrade.result()
        shop.wait()
        check(application, {"flags/limit": 30})


@pytest.mark.parametrize("replicas", [1, 0])
def test_hook_does_not_wait_beside_a_pod_or_at_zero_replicas(replicas, tmp_path):
    """A wait would last for the hook's grace period, which is longer than the timeout."""
    with Application("seed-hook") as application:
        install(application, tmp_path, replicas, HELM_HOOK)
        command = "helm upgrade live . --wait --timeout=100s --set=gossipcar.env.STOP_SECONDS=3600"
        assert "STATUS: deployed" in application.shell(command, tmp_path)
