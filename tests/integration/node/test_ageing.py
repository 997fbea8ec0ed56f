"""An old node costs what a new one costs, and no alert fires while it ages."""

import re
import subprocess
from collections import defaultdict
from itertools import pairwise
from pathlib import Path

import pytest
import yaml

from tests.integration.metrics.promtool import promtool
from tests.integration.metrics.scraping import scrape
from tests.support.ageing.pod import Pod
from tests.support.ageing.run import POLICIES, AgeingCluster
from tests.support.ageing.workloads import Cache, Counters, FillAndEmpty, Sessions, ShortLived, Transactions
from tests.support.nodes import ROOT

RULES = ROOT / "deploy" / "alerts.yaml"
WORKLOADS = {
    "application": lambda: [Sessions(4000), Counters(40), Transactions(2), ShortLived(20)],
    "cache": lambda: [Cache(1500)],
    "fill and empty": lambda: [FillAndEmpty(3000)],
}
CYCLE_HOURS = {"application": 4, "cache": 4, "fill and empty": 12}
"""Hours after which a run repeats itself. Counters are folded every four hours, and `FillAndEmpty` repeats every six.
Only equal phases are comparable, because hash tables and buffers stay as large as their latest use has made them."""
COMPARED_HOURS = 4
LEAK_BYTES_PER_HOUR = 25_000
"""The growth that counts as a leak. That is about 6 bytes for each write of a session."""


class History:
    """The metrics of the pods, which are scraped once in each virtual hour."""

    def __init__(self) -> None:
        self._values: dict[str, dict[int, float]] = defaultdict(dict)
        self._used = {*re.findall(r"\b(?:gossipcar|process)_\w+", RULES.read_text())}

    def scrape(self, hour: int, pods: list[Pod]) -> None:
        for pod in pods:
            self._values[f'up{{job="shop",instance="{pod.name}"}}'][hour] = 1.0
            for name, labels, value in re.findall(r"^(\w+)(?:{(.*)})? (\S+)$", scrape(pod.node).text, re.MULTILINE):
                if name in self._used:
                    self._values[f'{name}{{job="shop",instance="{pod.name}",{labels}}}'][hour] = float(value)

    def assert_no_alert_fires(self, hours: int, folder: Path) -> None:
        series = [{"series": name, "values": minutes(name, values)} for name, values in self._values.items()]
        expression = f'sum by (alertname) (count_over_time(ALERTS{{alertstate="firing"}}[{hours}h]))'
        check = {"expr": expression, "eval_time": f"{hours}h", "exp_samples": []}
        test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
        (folder / "test.yaml").write_text(yaml.safe_dump({"rule_files": [str(RULES)], "tests": [test]}))
        done = subprocess.run([promtool(), "test", "rules", folder / "test.yaml"], capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr


def minutes(name: str, by_hour: dict[int, float]) -> str:
    """Returns a series' value for each minute. Between two scrapes, counters grow evenly, and gauges stay."""
    values, is_counter = [*by_hour.values()], name.partition("{")[0].endswith("_total")
    found = ["_"] * 60 * min(by_hour)
    for value, following in pairwise([*values, values[-1]]):
        found += [f"{value + (following - value) * minute / 60 if is_counter else value:f}" for minute in range(60)]
    return " ".join([*found, "stale"])


@pytest.mark.cpu
@pytest.mark.early
@pytest.mark.release
@pytest.mark.parametrize("workload", WORKLOADS)
@pytest.mark.parametrize("policy", POLICIES)
def test_old_node_costs_what_a_new_one_costs(policy: str, workload: str, tmp_path: Path) -> None:
    history, hours, cycle = History(), [], CYCLE_HOURS[workload]
    with AgeingCluster(tmp_path, WORKLOADS[workload](), policy) as cluster:
        for number, hour in enumerate(cluster.age(2 * cycle + COMPARED_HOURS, memory=Pod.heap_bytes)):
            history.scrape(number, cluster.pods)
            hours.append(hour)
    print(*hours, sep="\n")

    # In the first cycle, the old node's caches are still filling up.
    early, late = hours[cycle : cycle + COMPARED_HOURS], hours[2 * cycle :]
    excess = [min(hour.old_memory - hour.new_memory for hour in some) for some in (early, late)]
    assert excess[1] < excess[0] + LEAK_BYTES_PER_HOUR * cycle
    # Idle threads and connections vary by up to three. A leak of one per hour would show as five.
    assert min(hour.old_handles for hour in late) <= max(hour.old_handles for hour in hours[:4]) + 3
    assert min(hour.entries_per_increment for hour in late) <= 1.25 * min(hour.entries_per_increment for hour in early)
    most = [max(some, key=lambda hour: hour.keys) for some in (early, late)]
    assert most[1].map_bytes / most[1].keys <= 1.25 * most[0].map_bytes / most[0].keys
    history.assert_no_alert_fires(len(hours), tmp_path)
