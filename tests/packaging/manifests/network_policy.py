"""Evaluates the ingress rules of a NetworkPolicy, as a network plugin would."""

from tests.packaging.manifests.manifest import Document

Labels = dict[str, str]


def _matches(selector: Document, labels: Labels) -> bool:
    return bool(selector["matchLabels"].items() <= labels.items())


def _matches_peer(peer: Document, labels: Labels, namespace: str | None) -> bool:
    if "namespaceSelector" in peer:
        if namespace is None or not _matches(peer["namespaceSelector"], {"kubernetes.io/metadata.name": namespace}):
            return False
    elif namespace is not None:
        return False
    return "podSelector" not in peer or _matches(peer["podSelector"], labels)


def _matches_port(ports: list[Document], port: int, protocol: str) -> bool:
    return not ports or any((each["port"], each["protocol"]) == (port, protocol) for each in ports)


def allows_ingress(
    policy: Document, pod: Labels, port: int, client: Labels, namespace: str | None = None, protocol: str = "TCP"
) -> bool:
    """Return whether this policy lets a client reach a port of a pod. `namespace` is the client's if it is another."""
    spec = policy["spec"]
    if not _matches(spec["podSelector"], pod) or "Ingress" not in spec["policyTypes"]:
        return True
    return any(
        _matches_port(rule.get("ports", []), port, protocol)
        and ("from" not in rule or any(_matches_peer(peer, client, namespace) for peer in rule["from"]))
        for rule in spec["ingress"]
    )
