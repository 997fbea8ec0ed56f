"""The library chart in `deploy/helm`, used as docs/install/helm.md shows, renders the same sidecar as Kustomize."""

import pytest
import yaml

from gossip import __version__
from tests.packaging.manifests.documented import (
    HELM,
    HELM_TEMPLATE,
    HELM_VALUES,
    KUSTOMIZATION,
    TLS_VALUES,
    render_example,
    write_chart,
)
from tests.packaging.manifests.manifest import Manifest, helm, load, parse


@pytest.fixture(scope="module")
def chart(tmp_path_factory):
    return write_chart(tmp_path_factory.mktemp("chart"))


def render_release(chart, release, *options):
    return Manifest(parse(helm("template", release, chart, *options)))


def test_library_and_documented_chart_pass_lint(chart):
    helm("lint", "--strict", str(HELM), chart)
    assert yaml.safe_load((HELM / "Chart.yaml").read_text())["version"] == __version__


@pytest.mark.parametrize(("values", "component"), [("", ""), (TLS_VALUES, "  - gossipcar/tls\n")], ids=["plain", "TLS"])
def test_sidecar_and_service_equal_those_of_kustomize(chart, tmp_path, values, component):
    (tmp_path / "values.yaml").write_text(values)
    release = render_release(chart, "shop", "--set=gossipcar.serviceName=", f"--values={tmp_path}/values.yaml")
    kustomized = render_example(tmp_path, KUSTOMIZATION.replace("  - gossipcar/own", f"{component}  - gossipcar/own"))
    kustomized.template["metadata"]["annotations"].pop("prometheus.io/port", None)
    kustomized.inline_service_name().template["metadata"]["labels"]["app"] = "shop-shop"
    assert release.schema_errors() == []
    assert sorted(document["kind"] for document in release.documents) == [
        "Deployment",
        "PodDisruptionBudget",
        "Service",
        "Service",
    ]
    assert (release.service, release.ready_service) == (kustomized.service, kustomized.ready_service)
    labels = release.template["metadata"]["labels"]
    release.template["metadata"]["labels"] = {name: labels[name] for name in ("app", "gossipcar")}
    assert release.template["metadata"] == kustomized.template["metadata"]
    assert release.environ == kustomized.environ
    for manifest in (release, kustomized):
        for items in (*(manifest.node[key] for key in ("env", "ports", "volumeMounts")), manifest.pod["volumes"]):
            items.sort(key=lambda item: item["name"])
    (spreading,) = load().pod["topologySpreadConstraints"]
    selector = {"labelSelector": {"matchLabels": {"gossipcar": "shop-peers"}}}
    assert release.pod.pop("topologySpreadConstraints") == [spreading | selector]
    if values:
        reserved = {"name": "net.ipv4.ip_local_reserved_ports", "value": "46747,46748"}
        kustomized.pod["securityContext"]["sysctls"].append(reserved)  # as the manual says
    for name in ("securityContext", "initContainers", "volumes"):
        assert release.pod.pop(name) == kustomized.pod[name]
    assert release.pod.keys() == {"terminationGracePeriodSeconds", "containers"}


@pytest.mark.parametrize(
    ("release", "options", "name"),
    [
        ("blog", [], "blog-shop-peers"),
        ("blog.v2", [], "blog-v2-shop-peers"),
        ("blog", ["--set=gossipcar.serviceName=a"], "a"),
    ],
)
def test_map_and_service_are_named_after_the_release(chart, release, options, name):
    manifest = render_release(chart, release, *options)
    assert manifest.service["metadata"]["name"] == name
    assert manifest.service["spec"]["selector"] == {"gossipcar": name}
    assert manifest.environ["CLUSTER_NAME"] == f"shop/{name}"


def test_values_replace_and_remove_settings(chart, tmp_path):
    values = tmp_path / "values.yaml"
    values.write_text("""
gossipcar:
  secretName: ""
  mapSize: ""
  resources: {limits: {memory: 1Gi}}
  env: {MAX_STORE_BYTES: 134217728, GOSSIP_INTERVAL: 0.5, REDIS_WAIT: 0, CLUSTER_NAME: "a: b", CLIENT_PORT: null}
""")
    manifest = render_release(chart, "shop", f"--values={values}")
    assert manifest.schema_errors() == []
    expected = {"MAX_STORE_BYTES": "134217728", "GOSSIP_INTERVAL": "0.5", "REDIS_WAIT": "0", "CLUSTER_NAME": "a: b"}
    assert expected.items() <= manifest.environ.items()
    assert len(manifest.node["env"]) == len(manifest.environ), "a variable is set twice"
    assert not {"CLIENT_PORT", "PEER_SECRET_FILE"} & manifest.environ.keys()
    assert (manifest.pod["volumes"], manifest.node.get("volumeMounts")) == (None, None)
    assert manifest.node["resources"] == {"requests": {"cpu": "50m", "memory": "192Mi"}, "limits": {"memory": "1Gi"}}


@pytest.mark.parametrize(
    ("values", "ports"),
    [
        ("env.PEER_PORT=4000", {"peers": 4000}),
        ("env.HEALTH_PORT=4001/tcp", {"peers": 46747, "health": 4001}),
        ("env.PEER_TLS_CERT=/etc/gossipcar/tls.crt", {"peers": 46747, "health": 46748}),
        ("tlsSecretName=own env.PEER_PORT=46748 env.HEALTH_PORT=46747", {"peers": 46748, "health": 46747}),
    ],
)
def test_probes_service_and_scrapes_follow_the_settings(chart, values, ports):
    manifest = render_release(chart, "shop", *(f"--set=gossipcar.{value}" for value in values.split()))
    assert manifest.ports == ports
    assert [port["port"] for port in manifest.service["spec"]["ports"]] == [ports["peers"]]
    assert [probe["port"] for probe in manifest.probes.values()] == ["health" if "health" in ports else "peers"] * 3
    annotations = manifest.template["metadata"]["annotations"]
    assert annotations.get("gossipcar-health-port") == (str(ports["health"]) if "health" in ports else None)


def test_tls_needs_no_peer_secret(chart):
    manifest = render_release(chart, "shop", "--set=gossipcar.secretName=,gossipcar.tlsSecretName=own")
    assert manifest.pod["volumes"] == [{"name": "gossipcar-tls", "secret": {"secretName": "own"}}]
    assert [mount["name"] for mount in manifest.node["volumeMounts"]] == ["gossipcar-tls"]


def render_subcharts(folder, names, template=HELM_TEMPLATE, values=HELM_VALUES):
    """Returns the objects of the release `live` of a chart with these subcharts, which each have the sidecar."""
    for name in names:
        write_chart(folder / "charts" / name, template, values, name)
    (folder / "Chart.yaml").write_text("apiVersion: v2\nname: site\nversion: 1.0.0\n")
    return parse(helm("template", "live", str(folder)))


def test_two_subcharts_have_a_map_each(tmp_path):
    documents = render_subcharts(tmp_path, ["shop", "blog"])
    assert len({(document["kind"], document["metadata"]["name"]) for document in documents}) == 8
    for name in ("shop", "blog"):
        own = Manifest([document for document in documents if name in document["metadata"]["name"]])
        assert own.environ["CLUSTER_NAME"] == f"shop/live-{name}-peers"
        assert own.service["spec"]["selector"] == {"gossipcar": f"live-{name}-peers"}
        assert own.template["metadata"]["labels"]["gossipcar"] == f"live-{name}-peers"


def test_chart_with_only_the_service_and_default_values_names_its_map_after_the_release(tmp_path):
    template = HELM_TEMPLATE.partition('---\n{{ include "gossipcar.podDisruptionBudget"')[0]
    values = "gossipcar: {image: 'gossipcar:1', env: {REDIS_PORT: 6379}}"
    as_root = render_release(write_chart(tmp_path / "root", template, values), "live")
    for manifest in (as_root, Manifest(render_subcharts(tmp_path / "parent", ["shop"], template, values))):
        assert sorted(document["kind"] for document in manifest.documents) == ["Deployment", "Service"]
        assert manifest.service["metadata"]["name"] == "live-peers"
        assert manifest.environ["CLUSTER_NAME"] == "shop/live-peers"
        assert "WAIT_FOR_SUCCESSOR" not in manifest.environ


@pytest.mark.parametrize(
    ("sidecar", "options", "waits", "policy"),
    [
        ("hookSidecar", [], False, "best-effort"),
        ("hookSidecar", ["--is-upgrade"], False, "best-effort"),
        ("sidecar", [], True, "strict"),
    ],
)
def test_only_hooks_wait_for_no_successor_and_for_no_service(tmp_path, sidecar, options, waits, policy):
    chart = write_chart(tmp_path, HELM_TEMPLATE.replace("gossipcar.sidecar", f"gossipcar.{sidecar}"))
    settings = render_release(chart, "shop", *options).settings
    assert (settings.wait_for_successor, settings.bootstrap_policy) == (waits, policy)
    assert bool(settings.ready_dns_name) is (policy == "strict")


def render_values(chart, folder, values):
    """`values` are under `gossipcar`, in YAML."""
    (folder / "own.yaml").write_text(f"gossipcar: {{{values}}}")
    return render_release(chart, "shop", f"--values={folder}/own.yaml")


@pytest.mark.parametrize(
    ("values", "policy"),
    [
        ("readyService: true", None),
        ("readyService: false", "strict"),
        ("readyService: false, env: null", "strict"),
        ("readyService: false, env: {BOOTSTRAP_POLICY: best-effort}", "best-effort"),
        ("readyService: false, env: {READY_DNS_NAME: own-ready}", None),
        ("readyService: true, env: {BOOTSTRAP_POLICY: best-effort}", "best-effort"),
        ("readyService: true, env: {READY_DNS_NAME: ''}", "strict"),
        ("readyService: true, env: {SERVICE_DNS_NAME: '', PEERS: own}", "strict"),
    ],
)
def test_policy_is_set_only_without_both_services_or_by_the_values(chart, tmp_path, values, policy):
    rendered = {each["name"]: each.get("value") for each in render_values(chart, tmp_path, values).node["env"]}
    assert rendered.get("BOOTSTRAP_POLICY") == policy


@pytest.mark.parametrize(
    ("env", "waits"),
    [
        ("", True),
        *((f"WAIT_FOR_SUCCESSOR: {word}", True) for word in ("on", "'on'", "1", "null", "''", "'# off'")),
        *((f"WAIT_FOR_SUCCESSOR: {word}", False) for word in ("off", "false", "0", "'No'", "Disabled")),
        ("""WAIT_FOR_SUCCESSOR: ' "OFF" # for Recreate'""", False),
        ("SERVICE_DNS_NAME: ''", False),
        ("SERVICE_DNS_NAME: null", False),
        ("SERVICE_DNS_NAME: '', WAIT_FOR_SUCCESSOR: on", True),
    ],
)
def test_budget_keeps_its_selector_and_lets_unhealthy_pods_go_only_if_the_last_one_waits(chart, tmp_path, env, waits):
    manifest = render_values(chart, tmp_path, f"env: {{{env}}}")
    assert manifest.settings.wait_for_successor is waits
    budget = manifest.budget["spec"]
    assert budget.pop("unhealthyPodEvictionPolicy", None) == ("AlwaysAllow" if waits else None)
    no_jobs = {"key": "batch.kubernetes.io/job-name", "operator": "DoesNotExist"}
    selector = {"matchLabels": {"gossipcar": "shop-shop-peers"}, "matchExpressions": [no_jobs]}
    assert budget == {"maxUnavailable": 1, "selector": selector}


@pytest.mark.parametrize(
    ("name", "ready_name"),
    [
        ("a" * 57, "a" * 57 + "-ready"),
        ("a" * 58, "a" * 48 + "-d5c039b7-ready"),
        ("a" * 63, "a" * 48 + "-7d3e74a0-ready"),
    ],
    ids=len,
)
def test_name_that_fits_stays_and_its_second_service_fits_too(chart, name, ready_name):
    manifest = render_release(chart, "shop", f"--set=gossipcar.serviceName={name}")
    assert (manifest.service["metadata"]["name"], manifest.environ["CLUSTER_NAME"]) == (name, f"shop/{name}")
    assert manifest.ready_service["metadata"]["name"] == ready_name
    assert manifest.environ["READY_DNS_NAME"] == f"{ready_name}.shop.svc"


def test_release_name_that_is_too_long_fails_the_render(chart):
    with pytest.raises(AssertionError, match=r"has 64 characters, .* 63: .*gossipcar\.serviceName"):
        render_release(chart, "a" * 53)


@pytest.mark.parametrize(("value", "is_on"), [("true", True), ("On", True), ("false", False), ("off", False)])
def test_ready_service_takes_the_usual_words(chart, value, is_on):
    manifest = render_release(chart, "shop", f"--set-string=gossipcar.readyService={value}")
    assert (bool(manifest.ready_service), "READY_DNS_NAME" in manifest.environ) == (is_on, is_on)


def test_ready_service_takes_no_name(chart):
    with pytest.raises(AssertionError, match=r"readyService=shop-ready .*true or false"):
        render_release(chart, "shop", "--set=gossipcar.readyService=shop-ready")
