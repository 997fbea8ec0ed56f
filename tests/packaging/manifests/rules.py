"""Rules for manifests that schemas cannot check. Each rule yields a sentence for every violation."""

import re
from collections.abc import Callable, Iterator, Sequence

from gossip.config.settings import SETTINGS, SettingError, Settings, load_settings
from gossip.store.table import PEER_ALLOWANCE
from gossip.sync.bootstrap.verdicts import STALL_TIMEOUT_SECONDS
from tests.packaging.manifests.manifest import Document, Manifest

Rule = Callable[[Manifest], Iterator[str]]

_EMPTY_NODE_BYTES = 30 * 2**20
_MOST_ENTRIES = 2_418_000
"""The number of entries of 111 bytes that fill a map of 256 MiB."""
_SLOW_ENTRIES_PER_SECOND = 10_000
"""A tenth of the usual speed."""
_QUANTITY = re.compile(r"(\d+(?:\.\d+)?)(m|Ki|Mi|Gi|)")
_UNITS = {"m": 0.001, "": 1, "Ki": 2**10, "Mi": 2**20, "Gi": 2**30}


def quantity(text: str) -> float:
    """Parse a Kubernetes quantity in one of the units that our manifests use. Raises ValueError."""
    match = _QUANTITY.fullmatch(str(text))
    if not match:
        raise ValueError(f"{text!r} is not a quantity")
    return float(match[1]) * _UNITS[match[2]]


def _settings(manifest: Manifest) -> Settings:
    """Return the node's settings; the defaults if the manifest's are invalid, which is a violation of its own."""
    try:
        return manifest.settings
    except SettingError:
        return load_settings({}, {})


def selectors_match_labels(manifest: Manifest) -> Iterator[str]:
    labels = manifest.template["metadata"]["labels"].items()
    selectors = {
        "Service": manifest.service["spec"]["selector"],
        "PodDisruptionBudget": manifest.budget["spec"]["selector"]["matchLabels"],
        "Deployment": manifest.deployment["spec"]["selector"]["matchLabels"],
    }
    for spread in manifest.pod.get("topologySpreadConstraints", []):
        selectors[f"spread over {spread['topologyKey']}"] = spread["labelSelector"]["matchLabels"]
    for name, selector in selectors.items():
        if not selector or not selector.items() <= labels:
            yield f"the selector of the {name} does not select the pods: {selector}"


def budget_lets_unhealthy_pods_go_only_if_the_last_one_waits(manifest: Manifest) -> Iterator[str]:
    lets_go = manifest.budget["spec"].get("unhealthyPodEvictionPolicy") == "AlwaysAllow"
    if lets_go != _settings(manifest).wait_for_successor:
        yield "the budget needs `unhealthyPodEvictionPolicy: AlwaysAllow` with WAIT_FOR_SUCCESSOR, and only then"


def rollout_stalls_if_the_service_lists_no_pod(manifest: Manifest) -> Iterator[str]:
    settings = _settings(manifest)
    if not settings.is_strict or settings.may_be_first_unlisted:
        yield "the node needs READY_DNS_NAME or BOOTSTRAP_POLICY=strict, or it starts with an empty map"


def ports_match_settings(manifest: Manifest) -> Iterator[str]:
    settings, ports = _settings(manifest), manifest.ports
    health_port = settings.health_port if settings.peer_tls_cert else settings.peer_port
    for name, probe in manifest.probes.items():
        if ports.get(probe["port"], probe["port"]) != health_port:
            yield f"{name} uses port {probe['port']}, but health is at {health_port}"
    for port in manifest.service["spec"]["ports"]:
        if port["port"] != settings.peer_port:
            yield f"the Service has port {port['port']}, but peers use {settings.peer_port}"


def resources_are_set(manifest: Manifest) -> Iterator[str]:
    for container in manifest.containers:
        amounts: dict[str, dict[str, float]] = {"requests": {}, "limits": {}}
        for kind, resources in container["resources"].items():
            for resource, text in resources.items():
                try:
                    amounts[kind][resource] = quantity(text)
                except ValueError as error:
                    yield f"{kind} of {resource} of {container['name']}: {error}"
        requests, limits = amounts["requests"], amounts["limits"]
        if not {"cpu", "memory"} <= requests.keys() or "memory" not in limits:
            yield f"{container['name']} must request cpu and memory, and limit memory"
        if any(requests[resource] > limits[resource] for resource in requests.keys() & limits.keys()):
            yield f"{container['name']} requests more than its limit"


def memory_limit_fits_a_full_map(manifest: Manifest) -> Iterator[str]:
    limit = quantity(manifest.node["resources"]["limits"]["memory"])
    need = _EMPTY_NODE_BYTES + _settings(manifest).max_store_bytes * PEER_ALLOWANCE
    if limit < need:
        yield f"the memory limit is {limit:,.0f} bytes, but a full map needs {need:,.0f}"


def environment_is_valid(manifest: Manifest) -> Iterator[str]:
    known = {setting.name for setting in SETTINGS} | {"MY_POD_NAMESPACE", "MY_SERVICE_NAME"}
    known |= {"GOSSIPCAR_SERVICE", "GOSSIPCAR_READY_SERVICE"}
    for variable in manifest.node["env"]:
        if variable["name"] not in known:
            yield f"{variable['name']} is not a setting"
    try:
        load_settings({}, manifest.environ)
    except SettingError as error:
        yield str(error)
    service = manifest.service["metadata"]["name"]
    expected = {
        "MY_POD_IP": "10.0.0.1",
        # The node adds the cluster's domain, which is not always `cluster.local`.
        "SERVICE_DNS_NAME": f"{service}.shop.svc",
        # With the namespace, because the same manifest in two namespaces must make two clusters.
        "CLUSTER_NAME": f"shop/{service}",
    }
    if "MY_POD_NAME" in manifest.environ:  # its default is the host name, which is the pod's name
        expected["MY_POD_NAME"] = "pod-1"
    for name, value in expected.items():
        if manifest.environ.get(name) != value:
            yield f"{name} is {manifest.environ.get(name)}, but should be {value}"


def service_links_are_off(manifest: Manifest) -> Iterator[str]:
    if manifest.pod.get("enableServiceLinks") is not False:
        yield "a Service named `client` would set CLIENT_PORT"


def service_is_headless(manifest: Manifest) -> Iterator[str]:
    spec = manifest.service["spec"]
    if spec.get("clusterIP") != "None":
        yield "the Service is not headless"
    if spec.get("publishNotReadyAddresses") is not True:
        yield "the Service hides nodes that are not ready, so no node would ever find another"
    if any(port.get("targetPort", port["port"]) != port["port"] for port in spec["ports"]):
        yield "before Kubernetes 1.32, Endpoints leave out pods whose named port is that of a sidecar"


def ready_service_lists_the_ready_pods_with_the_sidecar(manifest: Manifest) -> Iterator[str]:
    service = manifest.ready_service
    name = service and f"{service['metadata']['name']}.shop.svc"
    if manifest.environ.get("READY_DNS_NAME") != name:
        yield f"READY_DNS_NAME should be {name}"
    if not service:
        return
    spec, labels = service["spec"], manifest.template["metadata"]["labels"]
    if spec.get("clusterIP") != "None" or spec.get("publishNotReadyAddresses"):
        yield "the Service must be headless, and leave out the pods that are not ready"
    if not manifest.service["spec"]["selector"].items() <= spec["selector"].items() <= labels.items():
        yield f"the Service must select the pods, and none that the peers' Service leaves out: {spec['selector']}"
    if "gossipcar" not in spec["selector"]:
        yield "at a first install, new nodes would wait for the old pods, which have no sidecar"


def pods_are_restricted(manifest: Manifest) -> Iterator[str]:
    """The rules of the Pod Security Standard `restricted`, and a read-only file system."""
    pod = manifest.pod.get("securityContext", {})
    if any(manifest.pod.get(key) for key in ("hostNetwork", "hostPID", "hostIPC")):
        yield "the pod uses namespaces of the host"
    if any("secret" not in volume for volume in manifest.pod.get("volumes", [])):
        yield "the pod has volumes that are not Secrets"
    for container in manifest.containers:
        for violation in _unrestricted({**pod, **container.get("securityContext", {})}):
            yield f"{container['name']} {violation}"


def _unrestricted(context: Document) -> Iterator[str]:
    if context.get("runAsNonRoot") is not True:
        yield "must not run as root"
    if context.get("seccompProfile", {}).get("type") != "RuntimeDefault":
        yield "must have the seccomp profile RuntimeDefault"
    if context.get("allowPrivilegeEscalation") is not False or context.get("privileged"):
        yield "must not be able to gain privileges"
    if context.get("capabilities") != {"drop": ["ALL"]}:
        yield "must drop all capabilities"
    if context.get("readOnlyRootFilesystem") is not True:
        yield "must have a read-only root file system"


def users_can_be_chosen_by_the_cluster(manifest: Manifest) -> Iterator[str]:
    """OpenShift has a range of users for each namespace, and refuses pods that ask for others."""
    fixed = {"runAsUser", "runAsGroup", "fsGroup", "supplementalGroups"}
    for name, owner in (("the pod", manifest.pod), *((each["name"], each) for each in manifest.containers)):
        for key in sorted(fixed & owner.get("securityContext", {}).keys()):
            yield f"{name} sets {key}"
    for volume in manifest.pod.get("volumes", []):
        if not volume.get("secret", {}).get("defaultMode", 0o644) & 0o004:
            yield f"only some users can read the volume {volume['name']}"
    for container in manifest.containers:
        # Without `runAsUser`, Kubernetes must see that the image's user isn't root. That takes a number.
        must_not_be_root = container.get("securityContext", {}).get("runAsNonRoot")
        if must_not_be_root and not re.search(r"(^|/)gossipcar:", container["image"]):
            yield f"the user of {container['image']} may have a name instead of a number"


def proxy_of_a_service_mesh_starts_first(manifest: Manifest) -> Iterator[str]:
    """Istio sends the node's probes through its proxy, which would otherwise start after the node."""
    if manifest.template["metadata"].get("annotations", {}).get("sidecar.istio.io/nativeSidecar") != "true":
        yield "with Istio, the pod may never start"


def client_port_can_be_bound(manifest: Manifest) -> Iterator[str]:
    sysctls = {sysctl["name"]: sysctl["value"] for sysctl in manifest.pod["securityContext"].get("sysctls", [])}
    first_port = sysctls.pop("net.ipv4.ip_unprivileged_port_start", 1024)
    if int(first_port) > _settings(manifest).client_port:
        yield "the client port cannot be bound without root"
    if sysctls:
        yield f"these sysctls may need configuration of the machines: {sorted(sysctls)}"


def updates_keep_the_map(manifest: Manifest) -> Iterator[str]:
    spec = manifest.deployment["spec"]
    update = spec.get("strategy", {}).get("rollingUpdate", {})
    if (update.get("maxUnavailable"), update.get("maxSurge")) != (0, 1):
        yield "an update must add a pod before it removes one, one at a time"
    if spec["replicas"] < 2 or manifest.budget["spec"].get("maxUnavailable") != 1:
        yield "the map needs two pods or more, of which only one may be evicted at a time"
    if manifest.pod.get("terminationGracePeriodSeconds", 30) < _settings(manifest).stop_seconds + 5:
        yield "a node has no time for its handoff after the application has ended"


def node_is_a_sidecar(manifest: Manifest) -> Iterator[str]:
    if manifest.node.get("restartPolicy") != "Always":
        yield "the node is an init container that never ends, not a sidecar"
    if manifest.containers[0] is not manifest.node:
        yield "init containers before the node cannot use it"
    if manifest.probes.get("startupProbe", {}).get("path") != "/readyz":
        yield "the application would start before the node has the map"
    if manifest.probes.keys() != {"startupProbe", "readinessProbe", "livenessProbe"}:
        yield f"the probes are {sorted(manifest.probes)}"


def new_nodes_have_time_to_copy_the_map(manifest: Manifest) -> Iterator[str]:
    startup = manifest.node.get("startupProbe", {})
    seconds = startup.get("failureThreshold", 0) * startup.get("periodSeconds", 0)
    if seconds < STALL_TIMEOUT_SECONDS + PEER_ALLOWANCE * _MOST_ENTRIES / _SLOW_ENTRIES_PER_SECOND:
        yield f"a node that still copies a large map would be restarted after {seconds} s"
    spec = manifest.deployment["spec"]
    if seconds + spec.get("minReadySeconds", 0) >= spec.get("progressDeadlineSeconds", 600):
        yield f"the update would be reported as stuck while a node may still start, for {seconds} s"


def pod_status_has_the_cause_of_an_exit(manifest: Manifest) -> Iterator[str]:
    if manifest.node.get("terminationMessagePolicy") != "FallbackToLogsOnError":
        yield "`kubectl describe` would show only the node's exit code"


def images_have_tags(manifest: Manifest) -> Iterator[str]:
    for container in manifest.containers:
        name, _, tag = container["image"].rpartition(":")
        if not name or not tag:
            yield f"the image of {container['name']} has no tag"
        elif tag == "latest" and container.get("imagePullPolicy") != "IfNotPresent":
            yield f"the image of {container['name']} is always pulled, even if it was built on the machine"


RULES: tuple[Rule, ...] = (
    selectors_match_labels,
    budget_lets_unhealthy_pods_go_only_if_the_last_one_waits,
    rollout_stalls_if_the_service_lists_no_pod,
    ports_match_settings,
    resources_are_set,
    memory_limit_fits_a_full_map,
    environment_is_valid,
    service_links_are_off,
    service_is_headless,
    ready_service_lists_the_ready_pods_with_the_sidecar,
    pods_are_restricted,
    users_can_be_chosen_by_the_cluster,
    proxy_of_a_service_mesh_starts_first,
    client_port_can_be_bound,
    updates_keep_the_map,
    node_is_a_sidecar,
    new_nodes_have_time_to_copy_the_map,
    pod_status_has_the_cause_of_an_exit,
    images_have_tags,
)


def violations(manifest: Manifest, rules: Sequence[Rule] = RULES) -> dict[str, list[str]]:
    """Return the sentences of each rule that is violated, by the rule's name."""
    found = {rule.__name__: list(rule(manifest)) for rule in rules}
    return {name: sentences for name, sentences in found.items() if sentences}
