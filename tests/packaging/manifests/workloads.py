"""Workloads of each kind that know nothing of Gossipcar."""

from tests.packaging.manifests.manifest import Document

SELECTOR = {"selector": {"matchLabels": {"app": "shop"}}}
WORKLOADS: list[tuple[str, str, Document]] = [
    ("Deployment", "apps/v1", SELECTOR),
    ("StatefulSet", "apps/v1", {**SELECTOR, "serviceName": "shop"}),
    ("DaemonSet", "apps/v1", SELECTOR),
    ("Job", "batch/v1", {}),
    ("CronJob", "batch/v1", {"schedule": "0 3 * * *"}),
]


def pod_template(labels: dict[str, str]) -> Document:
    container = {"name": "shop", "image": "shop:1"}
    volume = {"name": "own", "emptyDir": {}}
    spec = {
        "restartPolicy": "Always" if "app" in labels else "Never",
        "initContainers": [{"name": "migrate", "image": "shop:1"}],
        "containers": [container],
        "volumes": [volume],
    }
    return {"metadata": {"labels": labels}, "spec": spec}


def workload(
    kind: str = "Deployment", labels: dict[str, str] | None = None, pod_labels: dict[str, str] | None = None
) -> Document:
    """Return a workload with these labels, and with these in its pod template."""
    ((version, more),) = [(version, more) for name, version, more in WORKLOADS if name == kind]
    template = pod_template({**({"app": "shop"} if "selector" in more else {}), **(pod_labels or {})})
    place = {"jobTemplate": {"spec": {"template": template}}} if kind == "CronJob" else {"template": template}
    metadata = {"name": f"shop-{kind.lower()}", **({"labels": labels} if labels else {})}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": {**more, **place}}


def template_of(document: Document) -> Document:
    template: Document = document["spec"].get("jobTemplate", document)["spec"]["template"]
    return template


def containers(document: Document) -> list[str]:
    spec = template_of(document)["spec"]
    return [container["name"] for container in spec.get("initContainers", []) + spec["containers"]]
