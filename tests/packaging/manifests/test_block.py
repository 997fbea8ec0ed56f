"""The block of docs/install/kubernetes.md is valid in each kind of workload, and names the map as the components do."""

import re

import pytest

from gossip import __version__
from gossip.config.settings import SETTINGS
from tests.packaging.manifests import rules
from tests.packaging.manifests.documented import (
    AUTOSCALER,
    BLOCK,
    BLOCK_OBJECTS,
    BLOCK_SETUP,
    paste_block,
    paste_tls,
    render_example,
    with_components,
)
from tests.packaging.manifests.manifest import VERSIONS, Manifest, parse, schema_errors
from tests.packaging.manifests.workloads import WORKLOADS, containers, template_of, workload


@pytest.fixture
def pasted():
    return Manifest(paste_block(workload()))


@pytest.mark.parametrize("kind", [kind for kind, _, _ in WORKLOADS])
def test_block_is_valid_in_each_kind_of_workload(kind):
    documents = paste_block(workload(kind))
    assert schema_errors(documents) == []
    assert containers(documents[0]) == ["gossipcar", "migrate", "shop"]
    assert [volume["name"] for volume in template_of(documents[0])["spec"]["volumes"]] == ["gossipcar-peers", "own"]


def test_autoscaler_of_the_manual_is_valid():
    assert schema_errors(parse(AUTOSCALER)) == []


def test_block_follows_the_rules_for_the_sidecar(pasted):
    pasted.pod["initContainers"], pasted.pod["containers"], pasted.pod["volumes"] = [pasted.node], [], []
    applicable = [
        rules.selectors_match_labels,
        rules.budget_lets_unhealthy_pods_go_only_if_the_last_one_waits,
        rules.rollout_stalls_if_the_service_lists_no_pod,
        rules.ports_match_settings,
        rules.resources_are_set,
        rules.memory_limit_fits_a_full_map,
        rules.service_is_headless,
        rules.ready_service_lists_the_ready_pods_with_the_sidecar,
        rules.pods_are_restricted,
        rules.client_port_can_be_bound,
        rules.new_nodes_have_time_to_copy_the_map,
        rules.pod_status_has_the_cause_of_an_exit,
    ]
    assert rules.violations(pasted, applicable) == {}


def test_block_has_only_the_settings_that_the_node_cannot_find_out(pasted):
    names = {setting.name for setting in SETTINGS}
    assert {name: value for name, value in pasted.environ.items() if name in names} == {
        "CLIENT_PORT": "80",
        "REDIS_PORT": "6379",
        "PEER_SECRET_FILE": "/etc/gossipcar/secret",
        "MY_POD_NAME": "pod-1",  # with `hostname:` or in the host network, the host name is another
        "SERVICE_DNS_NAME": "shop-peers.shop.svc",
        "READY_DNS_NAME": "shop-peers-ready.shop.svc",
        "CLUSTER_NAME": "shop/shop-peers",
    }
    # READY_DNS_NAME doesn't use $(SERVICE), which a tool that sorts `env` would leave unexpanded.
    assert (BLOCK.count("shop"), BLOCK_OBJECTS.count("shop")) == (2, 6)
    assert re.search(r'{name: CLIENT_PORT, value: "80"} # .*8080', BLOCK)


def test_block_runs_the_image_that_the_manual_pushes(pasted):
    image = f"registry.example.com/gossipcar:{__version__}"
    assert (pasted.node["image"], BLOCK_SETUP[0]) == (image, f"docker build -t {image} . && docker push {image}")


def assert_same_map(block, components):
    for name in ("CLUSTER_NAME", "SERVICE_DNS_NAME", "PEER_SECRET_FILE"):
        assert block.environ[name] == components.environ[name]
    assert components.service["spec"]["selector"].items() <= block.template["metadata"]["labels"].items()
    assert block.pod["volumes"][0] == components.pod["volumes"][0]


def test_block_continues_the_map_of_components_with_their_own_map(pasted, tmp_path):
    components = render_example(tmp_path)
    assert_same_map(pasted, components)
    for service in (components.service, components.ready_service):
        service["spec"]["ports"][0].pop("protocol")  # the default
    assert (pasted.service, pasted.ready_service) == (components.service, components.ready_service)
    assert pasted.environ["READY_DNS_NAME"] == components.environ["READY_DNS_NAME"]


def test_block_with_tls_has_the_certificate_of_the_component_and_probes_the_health_port(tmp_path):
    documents = paste_block(workload())
    paste_tls(documents[0])
    block, components = Manifest(documents), render_example(tmp_path, with_components("sidecar", "tls"))
    assert block.schema_errors([VERSIONS[0]]) == []
    assert [probe["port"] for probe in block.probes.values()] == [46748, 46748]
    assert block.template["metadata"]["annotations"] == {"gossipcar-health-port": "46748"}
    for name in ("PEER_TLS_CERT", "PEER_TLS_KEY", "PEER_TLS_CA"):
        assert block.environ[name] == components.environ[name]
    assert block.node["volumeMounts"][-1] == components.node["volumeMounts"][0]
    assert block.pod["volumes"][-1] == components.pod["volumes"][0]


def test_block_with_the_manuals_changes_continues_the_map_of_components_without_own_map(pasted, tmp_path):
    pasted.template["metadata"]["labels"]["gossipcar"] = "sidecar"
    (service,) = [variable for variable in pasted.node["env"] if variable["name"] == "SERVICE"]
    service["value"] = "gossipcar-peers"
    assert_same_map(pasted, render_example(tmp_path, with_components("sidecar", "secret")))
