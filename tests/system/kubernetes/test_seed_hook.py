"""The pod of the chart's seed hook may be the last one with the map. Its wait for a successor fails no upgrade."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.packaging.manifests.documented import (
    BLOCK_SETUP,
    HELM_FLAGS,
    HELM_HOOK,
    HELM_SEED,
    HELM_TEMPLATE,
    HELM_VALUES,
    write_chart,
)
from tests.system.kubernetes.application import Application, kubectl, wait_until
from tests.system.kubernetes.images import PUBLISHED
from tests.system.kubernetes.installs import IDLE, Install

pytestmark = pytest.mark.release

JOB = "job/live-shop-peers-seed"
MACHINES = "--selector=kubernetes.io/hostname"
SESSIONS = range(100)

GATE = f"\n        - {{name: gate, image: {PUBLISHED}, command: {IDLE}}}\n      containers:"
GATED_HOOK = f'{{{{ include "gossipcar.seedHook" . | replace "\\n      containers:" {json.dumps(GATE)} }}}}'
"""The hook with an init container after its sidecar, which holds the import back until it gets SIGTERM."""


def install(application, chart, replicas, hook):
    template = HELM_TEMPLATE.replace("image: shop:1", f"image: {PUBLISHED}\n          command: {IDLE}")
    write_chart(chart, template.replace("replicas: 3", f"replicas: {replicas}"), HELM_VALUES + HELM_SEED)
    (chart / "templates" / "flags.yaml").write_text(hook)
    (chart / "flags.json").write_text(HELM_FLAGS)
    application.shell(f"{BLOCK_SETUP[1]}\nhelm install live . --wait", chart)
    return Install(application, "live-shop")


def test_map_stays_if_the_only_pod_is_deleted_during_the_hook(tmp_path):
    def is_at_gate():
        path = "{.items[*].status.initContainerStatuses[?(@.name=='gate')].state.running}"
        return application.run("get", "pods", "-o", f"jsonpath={path}")

    def hook_waits():
        with suppress(AssertionError):  # Helm deletes a hook that has ended
            return "waiting for a successor" in application.run("logs", JOB, "-c", "gossipcar")

    with Application("seed-hook") as application, ThreadPoolExecutor() as pool:
        shop = install(application, tmp_path, 1, GATED_HOOK)
        assert {*shop.redis(*(f"SETEX session:{number} 3600 ann" for number in SESSIONS))} == {"+OK"}
        (tmp_path / "flags.json").write_text(HELM_FLAGS.replace("20", "30"))
        upgrade = pool.submit(application.shell, "helm upgrade live . --wait", tmp_path)
        wait_until(is_at_gate, 120, "the hook's copy of the map")
        kubectl("cordon", MACHINES)  # keeps the replacement pending
        try:
            application.run("delete", "pod", *shop.pod_names())
            with suppress(AssertionError):  # the container's end may kill the command
                application.run("exec", JOB, "-c", "gate", "--", "python", "-c", "import os; os.kill(1, 15)")
            wait_until(lambda: upgrade.done() or hook_waits(), 120, "the end of the import")
        finally:
            kubectl("uncordon", MACHINES)
        upgrade.result()
        shop.wait()
        assert shop.redis(*(f"GET session:{number}" for number in SESSIONS)).count("ann") == 100
        assert shop.redis("GET flags/limit") == ["30"]


@pytest.mark.parametrize("replicas", [1, 0])
def test_hook_does_not_wait_beside_a_pod_or_at_zero_replicas(replicas, tmp_path):
    """A wait would last for the hook's grace period, which is longer than the timeout."""
    with Application("seed-hook") as application:
        install(application, tmp_path, replicas, HELM_HOOK)
        command = "helm upgrade live . --wait --timeout=100s --set=gossipcar.env.STOP_SECONDS=3600"
        assert "STATUS: deployed" in application.shell(command, tmp_path)
