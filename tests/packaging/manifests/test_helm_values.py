"""The Helm chart's values for size, cache, seed file and monitoring."""

import re
import shutil
import subprocess

import pytest
import yaml

from gossip.config.setting_warnings import CHART_VALUES, find_setting_warnings
from gossip.config.settings import load_settings
from tests.integration.metrics.promtool import promtool
from tests.packaging.manifests.documented import (
    HELM,
    HELM_FLAGS,
    HELM_LABELS,
    HELM_MONITORING,
    HELM_PAGE,
    HELM_SEED,
    HELM_TEMPLATE,
    HELM_VALUES,
    write_chart,
)
from tests.packaging.manifests.manifest import VERSIONS, Manifest, helm, only, parse
from tests.support.commands import run
from tests.support.nodes import ROOT


def write_site(folder, all_values, template=HELM_TEMPLATE):
    """Writes a chart with a subchart for each of these values, so that Helm starts once. Returns its arguments."""
    for number in range(len(all_values)):
        write_chart(folder / "charts" / f"c{number:02}", template, "", f"c{number:02}")
    # In a subchart's own values.yaml, Helm would ignore `null`.
    lines = [f"c{number:02}: {{gossipcar: {{{values}}}}}\n" for number, values in enumerate(all_values)]
    (folder / "own.yaml").write_text("".join(lines))
    (folder / "Chart.yaml").write_text("apiVersion: v2\nname: site\nversion: 1.0.0\n")
    return str(folder), f"--values={folder}/own.yaml"


def render_each(folder, all_values):
    documents = parse(helm("template", "live", *write_site(folder, all_values)))
    services, deployments = ([d for d in documents if d["kind"] == kind] for kind in ("Service", "Deployment"))
    return {values: Manifest(objects) for values, *objects in zip(all_values, services, deployments, strict=True)}


def memory(manifest):
    return tuple(manifest.node["resources"][kind].get("memory") for kind in ("requests", "limits"))


def test_map_size_sets_the_limit_of_the_map_and_the_memory(tmp_path):
    expected = {
        "mapSize: 64Mi": ("67108864", "192Mi", "448Mi"),
        "mapSize: 256Mi": ("268435456", "768Mi", "1600Mi"),
        "mapSize: ' 256 MiB'": ("268435456", "768Mi", "1600Mi"),
        "mapSize: 268435456": ("268435456", "768Mi", "1600Mi"),
        "mapSize: 1.5Gi": ("1610612736", "4608Mi", "9280Mi"),
        "mapSize: 100MB": ("100000000", "287Mi", "637Mi"),
        "mapSize: 1G, env: null": ("1000000000", "2862Mi", "5787Mi"),
        "mapSize: 16Mi": ("16777216", "92Mi", "224Mi"),
        "mapSize: 4Mi": ("4194304", "56Mi", "152Mi"),
        "mapSize: null": ("67108864", "192Mi", "448Mi"),
    }
    rendered = render_each(tmp_path, expected)
    assert {values: (each.environ["MAX_STORE_BYTES"], *memory(each)) for values, each in rendered.items()} == expected


def test_explicit_resources_win_over_map_size(tmp_path):
    rows = re.findall(r"^\| `(\w+)` \| `(.*)` \| (\w+) \| (\w+) \|$", HELM_PAGE, re.MULTILINE)
    assert len(rows) == 3
    rows += [
        ("128Mi", "{requests: {memory: 192Mi}, limits: {memory: 448Mi}}", "192Mi", "448Mi"),
        ("128Mi", "{requests: {cpu: 1}, limits: {cpu: 1}}", "384Mi", "832Mi"),
        ("128Mi", "{limits: {memory: 300M}}", "300M", "300M"),
        ("128Mi", "{limits: {memory: null}}", "384Mi", None),
    ]
    expected = {f"mapSize: {size}, resources: {own}": (request, limit) for size, own, request, limit in rows}
    assert {values: memory(each) for values, each in render_each(tmp_path, expected).items()} == expected


def test_cache_prefixes_are_a_list_or_a_string(tmp_path):
    rendered = render_each(tmp_path, ["cachePrefixes: ['db1:', c/]", "cachePrefixes: 'db1:,c/'", "cachePrefixes: []"])
    assert [each.environ.get("CACHE_PREFIXES") for each in rendered.values()] == ["db1:,c/", "db1:,c/", None]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("mapSize: 2048", "mapSize=2048 ... 1M to 1024Gi"),
        ("mapSize: 128mb", "mapSize=128mb is not allowed"),
        ("image: {repository: a, tag: 0.10}", "tag is the number 0.1, ... quotes"),
        ("mapSize: 0", "mapSize=0 is not allowed"),
        ("mapSize: 1Gi, env: {MAX_STORE_BYTES: 64Mi}", "mapSize and gossipcar.env.MAX_STORE_BYTES are both set"),
        ("cachePrefixes: [db1: ]", 'has {"db1":null} ... in quotes'),
        ("cachePrefixes: [a], env: {CACHE_PREFIXES: b}", "gossipcar.env.CACHE_PREFIXES are both set"),
        ("managedPrefixes: [db1: ]", 'managedPrefixes has {"db1":null}: give prefixes in quotes'),
        ("managedPrefixes: [flags/*]", 'managedPrefixes has "flags/*"'),
        ('managedPrefixes: ["a,b/"]', 'managedPrefixes has "a,b/"'),
        ("managedPrefixes: [a], env: {MANAGED_PREFIXES: b}", "gossipcar.env.MANAGED_PREFIXES are both set"),
        ("seedFile: cp1252.json", "seedFile=cp1252.json ... encoding ... UTF-8"),
        ("seedFile: flag.json", "seedFile=flag.json is missing or empty"),
        ("seedFile: flags.json", "seedFile=flags.json cannot be used: invalid character '}'"),
        ("seedFile: nested.json", '"flags" is an object ... "value"'),
        ("seedPrefix: [a/]", 'gossipcar.seedPrefix is ["a/"] ... one prefix'),
        ("seedPrefix: a/, env: {SEED_PREFIX: b/}", "gossipcar.env.SEED_PREFIX are both set"),
        ("seedFile: flags.json, env: {SEED_FILE: /a}", "gossipcar.env.SEED_FILE are both set"),
    ],
)
def test_mistake_in_the_values_is_named(tmp_path, values, message):
    (tmp_path / "flags.json").write_text('{"a": 1,}')
    (tmp_path / "cp1252.json").write_text('{"config/price": "5 €"}', encoding="cp1252")
    (tmp_path / "nested.json").write_text('{"a": {"Value": "1"}, "b": {"base64": ""}, "flags": {"pay": false}}')
    with pytest.raises(AssertionError, match=".*".join(map(re.escape, message.split(" ... ")))):
        helm("template", write_chart(tmp_path, values=f"gossipcar: {{{values}}}"))


@pytest.mark.parametrize("text", [HELM_FLAGS, '\ufeff {\r\n\t"Error": 1.10, "é😀\ufffd<": "{{ a }}\\n\\ufffd"}'])
def test_seed_file_is_mounted_as_written(tmp_path, text):
    (tmp_path / "flags.json").write_bytes(text.encode())
    chart = write_chart(tmp_path, values=HELM_VALUES + HELM_SEED)
    manifest = Manifest(parse(helm("template", "live", chart, "--set=gossipcar.secretName=")))
    assert manifest.schema_errors(VERSIONS[:1]) == []
    config_map = only("ConfigMap", manifest.documents)
    (mount,) = manifest.node["volumeMounts"]
    assert manifest.pod["volumes"] == [{"name": mount["name"], "configMap": config_map["metadata"]}]
    files = {f"{mount['mountPath']}/{name}": content for name, content in config_map["data"].items()}
    assert files == {manifest.environ["SEED_FILE"]: text.removeprefix("\ufeff")}


def test_chart_refuses_only_a_ttl_that_the_node_refuses(tmp_path):
    def render(*all_fields, status, shared="true"):
        entries = (f'"flags/{number}": {{"value": "on", {fields}}}' for number, fields in enumerate(all_fields))
        (tmp_path / "flags.json").write_text(f"{{{', '.join(entries)}}}")
        assert run(["import", "--check", f"{tmp_path}/flags.json"], {})[0] == status
        helm("template", chart, f"--set=gossipcar.sharedObjects={shared}")

    chart = write_chart(tmp_path, values=HELM_VALUES + HELM_SEED)
    render('"ttl": null', '"TTL": 0', '"Ttl": null', '"ttl": null, "TTL": 5', '"expiry": 2500000000000000', status=0)
    render('"ttl": 5', status=4, shared="false")
    for fields in ('"ttl": 3600', '"ttl": 0', '"TTL": "1h"'):
        with pytest.raises(AssertionError, match='"flags/0" has a ttl'):
            render(fields, status=4)


@pytest.mark.parametrize(
    ("value", "setting"),
    [
        ('managedPrefixes: ["a/", "db1:"]', "a/,db1:"),
        ("managedPrefixes: a/", "a/"),
        ("env: {MANAGED_PREFIXES: a/}", "a/"),
    ],
)
def test_managed_prefixes_reach_the_node(tmp_path, value, setting):
    (tmp_path / "flags.json").write_text(HELM_FLAGS)
    chart = write_chart(tmp_path, values=f"gossipcar: {{seedFile: flags.json, {value}}}")
    assert Manifest(parse(helm("template", chart))).environ["MANAGED_PREFIXES"] == setting


@pytest.mark.parametrize("value", ["seedPrefix: flags/", "env: {SEED_PREFIX: flags/}"])
def test_seed_prefix_reaches_the_node(tmp_path, value):
    (tmp_path / "flags.json").write_text('{"beta": true}')
    chart = write_chart(tmp_path, values=f"gossipcar: {{seedFile: flags.json, {value}}}")
    environ = Manifest(parse(helm("template", chart))).environ
    assert (environ["SEED_PREFIX"], "UNKNOWN_CHART_VALUES" in environ) == ("flags/", False)


def test_value_that_only_an_older_chart_lacks_is_no_typo():
    environ = {"UNKNOWN_CHART_VALUES": "seedPrefix", "PEER_HOST": "127.0.0.1"}
    ((_, warning),) = find_setting_warnings(load_settings({}, environ), environ)
    assert re.search("gossipcar.seedPrefix, .*docs/install/helm.md#update-the-library-chart$", warning)


def test_hook_gets_further_mounts_but_not_the_seed_file(tmp_path):
    (tmp_path / "flags.json").write_text(HELM_FLAGS)
    values = "gossipcar: {seedFile: ./flags.json, secretName: '', volumeMounts: [{name: token, mountPath: /token}]}"
    values = values.replace("secretName", "seedPrefix: a/, managedPrefixes: a/, secretName")
    chart = write_chart(tmp_path, HELM_TEMPLATE.replace("gossipcar.sidecar", "gossipcar.hookSidecar"), values)
    manifest = Manifest(parse(helm("template", chart)))
    assert manifest.node["volumeMounts"] == [{"name": "token", "mountPath": "/token"}]
    assert not {"SEED_FILE", "SEED_PREFIX", "MANAGED_PREFIXES"} & manifest.environ.keys()


def test_unknown_values_have_no_effect_and_the_node_names_them(tmp_path):
    expected = {
        "cachePrefix: [c/]": [("cachePrefix", "cachePrefixes")],
        "mapsize: 1Mi, seed_file: a": [("mapsize", "mapSize"), ("seed_file", "seedFile")],
        "redisPort: 6379": [("redisPort", "env.REDIS_PORT")],
        "image: {repository: a, version: '1'}": [("image.version", None)],
        "global: {a: 1}, enabled: true, env: {REDIS_PORT: 6379}": [],
    }
    for values, manifest in render_each(tmp_path, expected).items():
        environ = {"UNKNOWN_CHART_VALUES": manifest.environ.get("UNKNOWN_CHART_VALUES", ""), "PEER_HOST": "127.0.0.1"}
        warnings = [text for _, text in find_setting_warnings(load_settings({}, environ), environ)]
        named = [re.search(r"gossipcar\.(\S+); (?:did you mean (\S+)\?)?", text).groups() for text in warnings]
        assert named == expected[values]
        assert (manifest.environ["MAX_STORE_BYTES"], manifest.environ.get("CACHE_PREFIXES")) == ("67108864", None)
    assert [*CHART_VALUES] == [*yaml.safe_load((HELM / "values.yaml").read_text())]


def test_condition_of_the_dependency_is_no_unknown_value(tmp_path):
    chart = write_chart(tmp_path, values="gossipcar: {install: true}")
    text = (tmp_path / "Chart.yaml").read_text().replace('"*"', '"*", condition: "a.b, gossipcar.install"')
    (tmp_path / "Chart.yaml").write_text(text)
    assert "UNKNOWN_CHART_VALUES" not in helm("template", chart)


def test_templates_work_in_a_context_without_the_chart(tmp_path):
    context = '(dict "Values" .Values "Release" .Release "Template" .Template)'
    chart = write_chart(tmp_path, f'a: {{{{ include "gossipcar.sidecar" {context} | quote }}}}', "gossipcar: {}")
    assert "name: gossipcar" in helm("template", chart)


def test_image_is_a_string_or_has_a_repository_and_a_tag(tmp_path):
    expected = {
        "image: a/b:1": ("a/b:1", "IfNotPresent"),
        "image: {repository: a/b, tag: 0.12.0}": ("a/b:0.12.0", "IfNotPresent"),
        "image: {registry: r:5000, repository: b, tag: 20270101, pullPolicy: Always}": ("r:5000/b:20270101", "Always"),
        "image: {repository: b, tag: '', digest: 'sha256:0a'}": ("b@sha256:0a", "IfNotPresent"),
    }
    nodes = {values: manifest.node for values, manifest in render_each(tmp_path, expected).items()}
    assert {values: (node["image"], node["imagePullPolicy"]) for values, node in nodes.items()} == expected


def test_release_without_shared_objects_has_only_the_same_deployment(tmp_path):
    (tmp_path / "flags.json").write_text(HELM_FLAGS)
    chart = write_chart(tmp_path, "---\n".join((HELM_TEMPLATE, HELM_MONITORING)), HELM_VALUES + HELM_SEED)
    whole = parse(helm("template", chart))
    assert len(whole) == 7
    alone = parse(helm("template", chart, "--set=gossipcar.sharedObjects=false"))
    assert [*filter(None, alone)] == [only("Deployment", whole)]


@pytest.fixture(scope="module")
def monitored(tmp_path_factory):
    """The page's chart with monitoring, whose library is packaged, as by `helm dependency update`."""
    folder = tmp_path_factory.mktemp("monitored")
    chart = write_chart(folder, values=HELM_VALUES + HELM_LABELS)
    (folder / "templates" / "monitoring.yaml").write_text(HELM_MONITORING)
    helm("package", f"{chart}/charts/gossipcar", f"--destination={chart}/charts")
    shutil.rmtree(folder / "charts" / "gossipcar")
    return chart


@pytest.mark.parametrize(("secret", "port"), [("", 46747), ("tls", 46748)])
def test_pod_monitor_scrapes_this_map_at_its_port(monitored, secret, port):
    documents = parse(helm("template", "live", monitored, "-n", "prod", f"--set=gossipcar.tlsSecretName={secret}"))
    monitor = only("PodMonitor", documents)
    metadata = {"name": "live-shop-peers", "namespace": "prod", "labels": {"release": "kube-prometheus-stack"}}
    assert monitor["metadata"] == only("PrometheusRule", documents)["metadata"] == metadata
    assert monitor["spec"]["selector"] == {"matchLabels": {"gossipcar": "live-shop-peers"}}
    assert monitor["spec"]["podTargetLabels"] == ["gossipcar"]
    assert [Manifest(documents).ports[each["port"]] for each in monitor["spec"]["podMetricsEndpoints"]] == [port]


def test_alerts_link_to_the_runbook_and_can_be_left_out(monitored):
    options = "--set=gossipcar.runbookUrl=https://git.example/runbook.md,gossipcar.disabledAlerts={GossipcarNoPeers}"
    (group,) = only("PrometheusRule", parse(helm("template", monitored, options)))["spec"]["groups"]
    (all_alerts,) = yaml.safe_load((ROOT / "deploy" / "alerts.yaml").read_text())["groups"]
    names = [rule["alert"] for rule in all_alerts["rules"] if rule["alert"] != "GossipcarNoPeers"]
    assert [(rule["alert"], rule["annotations"]["runbook_url"]) for rule in group["rules"]] == [
        (name, f"https://git.example/runbook.md#{name.lower()}") for name in names
    ]
    with pytest.raises(AssertionError, match='disabledAlerts has "NoPeers", but'):
        helm("template", monitored, "--set=gossipcar.disabledAlerts=GossipcarClockOff\\, NoPeers")


def test_rules_are_those_of_alerts_yaml_and_fire_only_for_this_map(monitored, tmp_path):
    spec = only("PrometheusRule", parse(helm("template", "live", monitored, "-n", "prod")))["spec"]
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump(spec))
    own = 'namespace="prod", gossipcar="live-shop-peers"'
    for rule in spec["groups"][0]["rules"]:
        rule["expr"] = rule["expr"].replace(f"{{{own}}}", "").replace(f"{own}, ", "")
    assert spec == yaml.safe_load((ROOT / "deploy" / "alerts.yaml").read_text())

    series = [
        {"series": f'{name}{{instance="a:46747", {labels}}}', "values": values}
        for labels in (own, own.replace("prod", "test"), own.replace("shop", "blog"))
        for name, values in (("up", "0x5"), ("gossipcar_last_exchange_age_seconds", "90x5"))
    ]
    firing = {
        "expr": 'count by (namespace, gossipcar) (ALERTS{alertstate="firing"})',
        "eval_time": "5m",
        "exp_samples": [{"labels": f"{{{own}}}", "value": 2}],
    }
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump({"rule_files": ["rules.yaml"], "tests": [test]}))
    subprocess.run([promtool(), "test", "rules", tmp_path / "test.yaml"], check=True)
