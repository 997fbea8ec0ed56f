"""Stands in for the Prometheus operator, and for the discovery of pods, which Debian's Prometheus lacks."""

import re

from tests.packaging.manifests.documented import POD_MONITOR
from tests.packaging.manifests.manifest import Document, parse

_POD = "__meta_kubernetes_pod_"


def _label_name(name: str) -> str:
    return re.sub(r"\W", "_", name)


def scrape_config(targets_file: str) -> Document:
    """Returns the job that the operator makes of the manual's PodMonitor, for the `targets` in a file.

    Raises ValueError if the PodMonitor has a field that is not translated here.
    """
    (monitor,) = parse(POD_MONITOR)
    spec = monitor["spec"]
    (expression,), (endpoint,) = spec["selector"].pop("matchExpressions"), spec.pop("podMetricsEndpoints")
    kept = {f"labelpresent_{_label_name(expression.pop('key'))}": "true", "container_port_name": endpoint.pop("port")}
    copied = {"container": "container_name", "pod": "name"}
    copied |= {name: f"label_{name}" for name in map(_label_name, spec.pop("podTargetLabels"))}
    steps = [
        {"action": "drop", "source_labels": [f"{_POD}phase"], "regex": "Failed|Succeeded"},
        *({"action": "keep", "source_labels": [_POD + name], "regex": regex} for name, regex in kept.items()),
        {"source_labels": ["__meta_kubernetes_namespace"], "target_label": "namespace"},
        *({"source_labels": [_POD + source], "target_label": name} for name, source in copied.items()),
        *({key.replace("Label", "_label"): step[key] for key in step} for step in endpoint.pop("relabelings")),
    ]
    rest = [spec, expression, endpoint]
    if rest != [{"namespaceSelector": {"any": True}, "selector": {}}, {"operator": "Exists"}, {}]:
        raise ValueError(f"translate these fields of the PodMonitor: {rest}")
    job = f"monitoring/{monitor['metadata']['name']}"
    return {"job_name": job, "file_sd_configs": [{"files": [targets_file]}], "relabel_configs": steps}


def targets(pod: Document) -> list[Document]:
    """Returns the targets that Prometheus discovers in a pod: one for each declared port, once it has an address."""
    metadata, address = pod["metadata"], pod["status"].get("podIP")
    labels = {"__meta_kubernetes_namespace": metadata["namespace"]}
    labels |= {f"{_POD}name": metadata["name"], f"{_POD}phase": pod["status"]["phase"]}
    for kind in ("label", "annotation"):
        for name, value in metadata.get(f"{kind}s", {}).items():
            labels |= {f"{_POD}{kind}_{_label_name(name)}": value, f"{_POD}{kind}present_{_label_name(name)}": "true"}
    return [
        {
            "targets": [f"{address}:{port['containerPort']}"],
            "labels": labels
            | {f"{_POD}container_name": container["name"], f"{_POD}container_port_name": port.get("name", "")},
        }
        for container in (*pod["spec"].get("initContainers", []), *pod["spec"]["containers"])
        for port in container.get("ports", [])
        if address
    ]
