"""k8s-deploy.yaml is valid and follows our rules, and the schemas and rules detect mistakes."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable

import pytest
import requests
import yaml

from gossip.config.settings import SETTINGS
from tests.packaging.manifests.documented import EXAMPLE
from tests.packaging.manifests.manifest import FIRST_MINOR, VERSIONS, Manifest, load, parse
from tests.packaging.manifests.rules import RULES, violations
from tests.support.nodes import ROOT, RunningNode, wait_until

Change = Callable[[Manifest], object]


def test_manifest_is_valid_for_all_supported_versions() -> None:
    assert VERSIONS[0] == f"1.{FIRST_MINOR}"
    assert len(VERSIONS) >= 3
    assert load().schema_errors() == []
    assert violations(load()) == {}


def test_manifest_sets_nothing_to_its_default() -> None:
    assert not {(setting.name, setting.default) for setting in SETTINGS} & load().environ.items()
    assert not {"BOOTSTRAP_POLICY", "WAIT_FOR_SUCCESSOR"} & load().environ.keys()  # a pod has other defaults


def test_schemas_detect_mistakes() -> None:
    manifest = load()
    manifest.pod["restartPolice"] = "Always"
    assert manifest.schema_errors([VERSIONS[0]])
    assert manifest.schema_errors([VERSIONS[-1]])


def test_duplicate_key_is_an_error() -> None:
    with pytest.raises(yaml.YAMLError):
        parse("kind: Service\nkind: Deployment\n")


NAME = "app.kubernetes.io/name"
READY = "ready_service_lists_the_ready_pods_with_the_sidecar"
BUDGET = "budget_lets_unhealthy_pods_go_only_if_the_last_one_waits"
SECRET = {"name": "key", "secret": {"secretName": "key", "defaultMode": 0o440}}
VIOLATIONS: list[tuple[str, Change]] = [
    ("selectors_match_labels", lambda m: m.service["spec"]["selector"].update({NAME: "other"})),
    (BUDGET, lambda m: m.budget["spec"].pop("unhealthyPodEvictionPolicy")),
    (BUDGET, lambda m: m.node["env"].append({"name": "WAIT_FOR_SUCCESSOR", "value": "off"})),
    ("rollout_stalls_if_the_service_lists_no_pod", lambda m: m.node["env"].pop(2)),  # READY_DNS_NAME
    ("ports_match_settings", lambda m: m.service["spec"]["ports"][0].update(port=80)),
    ("ports_match_settings", lambda m: m.node["env"].append({"name": "PEER_PORT", "value": "4000"})),
    ("resources_are_set", lambda m: m.app["resources"]["limits"].update(memory="64MB")),
    ("resources_are_set", lambda m: m.node["resources"]["requests"].update(memory="1Gi")),
    ("memory_limit_fits_a_full_map", lambda m: m.node["resources"]["limits"].update(memory="128Mi")),
    ("environment_is_valid", lambda m: m.node["env"].append({"name": "SERVICE_NAME", "value": "x"})),
    ("environment_is_valid", lambda m: m.node["env"].reverse()),
    ("environment_is_valid", lambda m: m.node["env"][1].update(value="gossipcar-example.shop.svc.cluster.local.")),
    ("service_links_are_off", lambda m: m.pod.pop("enableServiceLinks")),
    ("service_is_headless", lambda m: m.service["spec"].pop("clusterIP")),
    ("service_is_headless", lambda m: m.service["spec"].pop("publishNotReadyAddresses")),
    ("service_is_headless", lambda m: m.service["spec"]["ports"][0].update(targetPort="peers")),
    (READY, lambda m: m.ready_service["spec"]["selector"].pop("gossipcar")),
    (READY, lambda m: m.ready_service["spec"]["selector"].pop(NAME)),
    (READY, lambda m: m.ready_service["spec"].update(publishNotReadyAddresses=True)),
    (READY, lambda m: m.ready_service["metadata"].update(name="other-ready")),
    ("pods_are_restricted", lambda m: m.node["securityContext"].pop("runAsNonRoot")),
    ("pods_are_restricted", lambda m: m.pod.update(volumes=[{"name": "all", "hostPath": {"path": "/"}}])),
    ("users_can_be_chosen_by_the_cluster", lambda m: m.node["securityContext"].update(runAsUser=65532)),
    ("users_can_be_chosen_by_the_cluster", lambda m: m.pod["securityContext"].update(fsGroup=65532)),
    ("users_can_be_chosen_by_the_cluster", lambda m: m.app.update(image="curlimages/curl:8.11.1")),
    ("users_can_be_chosen_by_the_cluster", lambda m: m.pod.update(volumes=[SECRET])),
    ("proxy_of_a_service_mesh_starts_first", lambda m: m.template["metadata"].pop("annotations")),
    ("client_port_can_be_bound", lambda m: m.pod["securityContext"].pop("sysctls")),
    ("client_port_can_be_bound", lambda m: m.pod["securityContext"]["sysctls"][0].update(name="net.core.somaxconn")),
    ("updates_keep_the_map", lambda m: m.deployment["spec"]["strategy"]["rollingUpdate"].update(maxUnavailable="25%")),
    ("updates_keep_the_map", lambda m: m.pod.update(terminationGracePeriodSeconds=5)),
    ("node_is_a_sidecar", lambda m: m.node.pop("restartPolicy")),
    ("node_is_a_sidecar", lambda m: m.pod["initContainers"].insert(0, {**m.app, "name": "first"})),
    ("node_is_a_sidecar", lambda m: m.probes["startupProbe"].update(path="/healthz")),
    ("new_nodes_have_time_to_copy_the_map", lambda m: m.node["startupProbe"].update(failureThreshold=60)),
    ("new_nodes_have_time_to_copy_the_map", lambda m: m.deployment["spec"].update(progressDeadlineSeconds=300)),
    ("pod_status_has_the_cause_of_an_exit", lambda m: m.node.update(terminationMessagePolicy="File")),
    ("images_have_tags", lambda m: m.node.pop("imagePullPolicy")),
]


@pytest.mark.parametrize(("rule", "change"), VIOLATIONS)
def test_rules_detect_what_schemas_cannot(rule: str, change: Change) -> None:
    manifest = load()
    change(manifest)
    assert rule in violations(manifest)


def test_every_rule_is_tested() -> None:
    assert {rule.__name__ for rule in RULES} == {name for name, _ in VIOLATIONS}


def test_manual_applies_this_manifest() -> None:
    assert "kubectl apply -f k8s-deploy.yaml && kubectl rollout status deployment/gossipcar-example" in EXAMPLE


def test_node_answers_its_probes() -> None:
    with RunningNode() as node:
        for probe in load().probes.values():
            assert requests.get(node.peer_url + probe["path"], timeout=5).status_code == 200


def test_example_application_uses_the_map_and_stops_on_sigterm() -> None:
    _, option, program = load().app["command"]
    with RunningNode() as node:
        command = [sys.executable, option, program.replace("Client()", f"Client({node.url!r})")]
        example = subprocess.Popen(command, cwd=ROOT, env={**os.environ, "HOSTNAME": "pod-1"})
        try:
            wait_until(lambda: node.get("last-writer") == b"last-writer=pod-1\n")
            example.send_signal(signal.SIGTERM)
            assert example.wait(5) == 0
        finally:
            example.kill()
