"""A Prometheus on this computer, with the manual's PodMonitor and `deploy/alerts.yaml`."""

import json
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import requests
import yaml

from tests.packaging.manifests.pod_monitor import scrape_config, targets
from tests.support.nodes import ROOT
from tests.support.ports import free_ports
from tests.support.programs import program
from tests.system.kubernetes.application import kubectl, wait_until


class Prometheus:
    """The queries of a running Prometheus."""

    def __init__(self, address: str) -> None:
        self._url = f"http://{address}"

    def is_ready(self) -> bool:
        with suppress(requests.ConnectionError):
            return requests.get(f"{self._url}/-/ready", timeout=30).ok
        return False

    def values(self, expression: str, *labels: str) -> dict[tuple[str, ...], float]:
        """Returns the result of a query, by the values of these labels. An absent label is empty."""
        response = requests.get(f"{self._url}/api/v1/query", {"query": expression}, timeout=30)
        assert response.ok, response.text
        series = response.json()["data"]["result"]
        return {tuple(each["metric"].get(name, "") for name in labels): float(each["value"][1]) for each in series}

    def fired_alerts(self) -> set[tuple[str, ...]]:
        """Returns the name, the map and the limit of each alert that has ever fired."""
        expression = 'count_over_time(ALERTS{alertstate="firing"}[1d])'
        return {*self.values(expression, "alertname", "gossipcar", "limit")}


@contextmanager
def running_prometheus(namespace: str, folder: Path) -> Iterator[Prometheus]:
    """Scrapes the pods of a namespace, which this computer must reach at their own addresses."""
    pods, config, stopping = folder / "pods.json", folder / "prometheus.yaml", threading.Event()

    def discover() -> None:
        while not stopping.wait(3):
            found = json.loads(kubectl("-n", namespace, "get", "pods", "-o", "json"))["items"]
            (folder / "next").write_text(json.dumps([target for pod in found for target in targets(pod)]))
            (folder / "next").replace(pods)

    settings = {
        "global": {"scrape_interval": "10s", "evaluation_interval": "10s"},
        "rule_files": [str(ROOT / "deploy" / "alerts.yaml")],
        "scrape_configs": [scrape_config(str(pods))],
    }
    config.write_text(yaml.safe_dump(settings))
    address = f"127.0.0.1:{free_ports(1)[0]}"
    flags = [f"--config.file={config}", f"--storage.tsdb.path={folder}/data", f"--web.listen-address={address}"]
    with subprocess.Popen([program("prometheus"), "--log.level=warn", *flags]) as process, ThreadPoolExecutor() as pool:
        discovery = pool.submit(discover)
        try:
            prometheus = Prometheus(address)
            wait_until(prometheus.is_ready, 60, "the start of Prometheus")
            yield prometheus
        finally:
            stopping.set()
            process.kill()
            discovery.result()
