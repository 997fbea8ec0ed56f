"""The alerts and the Grafana dashboard in `deploy/`."""

import json
import re
import subprocess
from itertools import combinations
from pathlib import Path
from typing import Any

import pytest
import redis
import yaml

from tests.integration.metrics.promtool import promtool
from tests.integration.metrics.scraping import Scrape, scrape
from tests.support.nodes import ROOT, RunningNode

ALERTS = ROOT / "deploy" / "alerts.yaml"
DASHBOARD = json.loads((ROOT / "deploy" / "grafana.json").read_text())
PANELS = DASHBOARD["panels"]
TARGETS = [target for panel in PANELS for target in panel["targets"]]
NAME = re.compile(r"\b(?:gossipcar|process)_\w+")


def rules() -> list[dict[str, Any]]:
    return [rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]]


def run(*arguments: str | Path) -> str:
    done = subprocess.run([promtool(), *arguments], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_alerts_fire_as_described_in_alerts_yaml() -> None:
    assert "SUCCESS: 16 rules found" in run("check", "rules", ALERTS)
    assert "SUCCESS" in run("test", "rules", ROOT / "tests" / "integration" / "metrics" / "alerts.yaml")


def test_every_alert_links_to_its_heading_in_the_runbook() -> None:
    headings = re.findall(r"^### (Gossipcar\w+)$", (ROOT / "docs" / "runbook.md").read_text(), re.MULTILINE)
    assert headings == [rule["alert"] for rule in rules()]
    links = [rule["annotations"]["runbook_url"] for rule in rules()]
    page = "docs/runbook.md"
    assert links == [f"{page}#{heading.lower()}" for heading in headings]


@pytest.mark.parametrize("expression", [rule["expr"] for rule in rules()] + [target["expr"] for target in TARGETS])
def test_expressions_use_existing_metrics(scraped: Scrape, expression: str) -> None:
    names = set(NAME.findall(expression))
    assert names
    assert names <= scraped.names


def test_promtool_accepts_the_expressions_of_the_dashboard(tmp_path: Path) -> None:
    expressions = [target["expr"].replace("$__rate_interval", "1m") for target in TARGETS]
    recording = [{"record": f"panel:{at}", "expr": expression} for at, expression in enumerate(expressions)]
    path = tmp_path / "dashboard.yaml"
    path.write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": recording}]}))
    assert f"SUCCESS: {len(TARGETS)} rules found" in run("check", "rules", path)


def test_error_panel_counts_a_failed_command_but_not_the_handshake_of_redis_py(tmp_path: Path) -> None:
    with RunningNode("--redis-port=0") as node, redis.Redis("127.0.0.1", node.redis_port) as client:
        client.set("a", "text")
        with pytest.raises(redis.ResponseError):
            client.incr("a")
        client.ping()  # the node has counted a command before it answers the next one
        counts = re.findall(r"^(gossipcar_redis_commands_total\S+) (\d+)$", scrape(node).text, re.MULTILINE)
    (query,) = [target["expr"] for target in TARGETS if target["legendFormat"] == "Redis {{status}}"]
    errors = {
        "expr": re.sub(r"\$\w+", "", query.replace("$__rate_interval", "4s")),
        "eval_time": "8s",
        "exp_samples": [{"labels": '{status="400"}', "value": 1}],
    }
    each_second = [{"series": name, "values": f"0+{count}x8"} for name, count in counts]
    test = {"interval": "1s", "input_series": each_second, "promql_expr_test": [errors]}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump({"evaluation_interval": "1s", "tests": [test]}))
    assert "SUCCESS" in run("test", "rules", tmp_path / "test.yaml")


def test_dashboard_works_with_any_prometheus_data_source() -> None:
    assert (DASHBOARD["title"], DASHBOARD["schemaVersion"]) == ("Gossipcar", 39)
    assert "id" not in DASHBOARD
    variables = {variable["name"]: variable for variable in DASHBOARD["templating"]["list"]}
    assert [*variables] == ["datasource", "job", "namespace", "map", "instance"]
    assert (variables["datasource"]["type"], variables["datasource"]["query"]) == ("datasource", "prometheus")
    source = {"type": "prometheus", "uid": "${datasource}"}
    users = [*PANELS, *TARGETS, *DASHBOARD["templating"]["list"][1:]]
    assert all(user["datasource"] == source for user in users)
    used = {name for user in users for name in re.findall(r"\$\{?(\w+)", json.dumps(user))}
    assert used == {*variables, "__all", "__rate_interval"}


def test_each_panel_shows_one_map() -> None:
    variables = {variable["name"]: variable for variable in DASHBOARD["templating"]["list"]}
    assert not any(variables[name][key] for name in ("namespace", "map") for key in ("multi", "includeAll"))
    for target in TARGETS:
        selectors = target["expr"].count('{job=~"$job", namespace="$namespace", gossipcar="$map", ')
        assert selectors == len(NAME.findall(target["expr"])), target["expr"]


def test_no_alert_combines_the_nodes_of_several_maps() -> None:
    groupings = {labels for rule in rules() for labels in re.findall(r"\b(?:by|on) \((.*?)\)", rule["expr"])}
    assert groupings
    assert not {labels for labels in groupings if not labels.startswith(("namespace, job, gossipcar", "job, instance"))}


def test_panels_do_not_overlap() -> None:
    assert len({panel["id"] for panel in PANELS}) == len(PANELS)
    for panel in PANELS:
        assert panel["gridPos"]["x"] + panel["gridPos"]["w"] <= 24
        assert len({target["refId"] for target in panel["targets"]}) == len(panel["targets"])
    assert not any(overlap(a["gridPos"], b["gridPos"]) for a, b in combinations(PANELS, 2))


def overlap(a: dict[str, int], b: dict[str, int]) -> bool:
    horizontally = a["x"] < b["x"] + b["w"] and b["x"] < a["x"] + a["w"]
    return horizontally and a["y"] < b["y"] + b["h"] and b["y"] < a["y"] + a["h"]


def test_overrides_match_lines_of_their_panel() -> None:
    for panel in PANELS:
        for override in panel["fieldConfig"]["overrides"]:
            assert override["matcher"]["id"] == "byRegexp"
            pattern = re.compile(override["matcher"]["options"])
            assert any(pattern.fullmatch(target["legendFormat"]) for target in panel["targets"]), panel["title"]
