"""The PodMonitor of docs/operate/monitoring.md scrapes each install once, at the right port, under its map's name."""

import json
import subprocess

import yaml

from tests.integration.metrics.promtool import promtool
from tests.packaging.manifests.documented import paste_block, paste_tls, render_example, with_components
from tests.packaging.manifests.manifest import Manifest, load
from tests.packaging.manifests.pod_monitor import scrape_config, targets
from tests.packaging.manifests.workloads import workload


def test_each_install_is_scraped_at_its_port_under_the_name_of_its_map(tmp_path):
    with_tls = paste_block(workload(), "blog")
    paste_tls(with_tls[0])
    installs = {
        "example": load(),
        "block": Manifest(paste_block(workload())),
        "block with TLS": Manifest(with_tls),
        "components": render_example(tmp_path),
        "components with TLS": render_example(tmp_path, with_components("sidecar", "tls")),
    }
    discovered = []
    for name, install in installs.items():
        metadata = install.template["metadata"] | {"name": name, "namespace": "live"}
        status = {"phase": "Pending", "podIP": "10.0.0.1"}
        discovered += targets({"metadata": metadata, "spec": install.pod, "status": status})
    (tmp_path / "pods.json").write_text(json.dumps(discovered))
    job = scrape_config(str(tmp_path / "pods.json"))
    (tmp_path / "prometheus.yaml").write_text(yaml.safe_dump({"scrape_configs": [job]}))

    command = [promtool(), "check", "service-discovery", "--timeout=2s", tmp_path / "prometheus.yaml", job["job_name"]]
    scraped = [target["labels"] for target in json.loads(subprocess.check_output(command)) if target["labels"]]
    assert sorted((each["pod"], each["instance"], each["namespace"], each["gossipcar"]) for each in scraped) == [
        ("block", "10.0.0.1:46747", "live", "shop-peers"),
        ("block with TLS", "10.0.0.1:46748", "live", "blog-peers"),
        ("components", "10.0.0.1:46747", "live", "shop-peers"),
        ("components with TLS", "10.0.0.1:46748", "live", "gossipcar-peers"),
        ("example", "10.0.0.1:46747", "live", "gossipcar-example"),
    ]
