"""The manual's two installs of `shop.py` that can have TLS without cert-manager: the block, and the Helm chart."""

import json
from pathlib import Path

import yaml

from tests.packaging.manifests.documented import TLS_VALUES, copy_example_chart, paste_block, paste_tls
from tests.packaging.manifests.manifest import helm
from tests.system.kubernetes.application import PROGRAM, Application
from tests.system.kubernetes.images import PUBLISHED

APP = {
    "name": "app",
    "image": PUBLISHED,
    "command": ["python", "-c", PROGRAM],
    "env": [{"name": "WAIT", "value": "redis"}],
}

_REDIS_CLIENT = """
import socket, sys
connection = socket.create_connection(("localhost", 6379), 60)
replies, commands = connection.makefile("rb"), sys.stdin.buffer.readlines()
for start in range(0, len(commands), 1000):
    connection.sendall(b"".join(commands[start : start + 1000]))
    for _ in commands[start : start + 1000]:
        reply = replies.readline()
        print((replies.readline() if reply[:1] == b"$" and reply[1:2] != b"-" else reply).decode().strip())
"""


def replace_application(chart: Path, container: dict) -> None:
    """Puts a container in place of the greeter, in a copy of the example chart."""
    template = chart / "templates" / "deployment.yaml"
    template.write_text(f"{template.read_text().partition(' containers:')[0]} containers: [{json.dumps(container)}]\n")


class Install:
    """A Deployment of three pods, whose map is `<name>-peers`. Subclasses apply it."""

    def __init__(self, application: Application, name: str) -> None:
        self.name, self.map, self._application = name, f"{name}-peers", application

    def wait(self) -> None:
        """Waits until the last change has reached all pods, and the old ones have gone."""
        self._application.run("rollout", "status", f"deployment/{self.name}", "--timeout=900s", seconds=910)
        if stopping := [pod["name"] for pod in self._pods() if "deletionTimestamp" in pod]:
            self._application.run("wait", "--for=delete", "--timeout=60s", "pod", *stopping)

    def pod_names(self) -> list[str]:
        return [pod["name"] for pod in self._pods()]

    def running_pods(self) -> list[dict]:
        """Returns the pods that are not stopping, the youngest first."""
        pods = json.loads(self._application.run("get", "pods", "-l", f"app={self.name}", "-o", "json"))["items"]
        running = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
        return sorted(running, key=lambda pod: pod["metadata"]["creationTimestamp"], reverse=True)

    def redis(self, *commands: str, pod: str = "") -> list[str]:
        """Returns the replies of one pod to commands whose replies are no arrays."""
        client = [pod or f"deployment/{self.name}", "-c", "gossipcar", "--", "python", "-c", _REDIS_CLIENT]
        lines = "".join(f"{command}\r\n" for command in commands)
        return self._application.run("exec", "-i", *client, text=lines, seconds=400).splitlines()

    def _pods(self) -> list[dict]:
        found = json.loads(self._application.run("get", "pods", "-l", f"app={self.name}", "-o", "json"))
        return [pod["metadata"] for pod in found["items"]]


class Block(Install):
    """The block of docs/install/kubernetes.md, in a Deployment with Kubernetes' default strategy."""

    def apply(self, tls: bool = False, tls_mode: str = "", waits: str = "", cpu_limit: str = "") -> None:
        """`waits` is WAIT_FOR_SUCCESSOR; empty leaves it unset."""
        template = {"metadata": {"labels": {"app": self.name}}, "spec": {"containers": [APP]}}
        spec = {"replicas": 3, "selector": {"matchLabels": {"app": self.name}}, "template": template}
        deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": self.name}, "spec": spec}
        documents = paste_block(deployment, self.name)
        if tls:
            paste_tls(documents[0])
        (node,) = documents[0]["spec"]["template"]["spec"]["initContainers"]
        if waits:
            node["env"].append({"name": "WAIT_FOR_SUCCESSOR", "value": waits})
        if tls_mode:
            node["env"].append({"name": "PEER_TLS_MODE", "value": tls_mode})
        if cpu_limit:
            node["resources"]["limits"]["cpu"] = cpu_limit
        self._application.run("apply", "-f", "-", text=yaml.safe_dump_all(documents))


class Chart(Install):
    """The release `live` of the example chart, with `shop.py` in place of the greeter."""

    def __init__(self, application: Application, name: str, folder: Path, *options: str) -> None:
        """`options` are Helm's, such as `--set`."""
        super().__init__(application, f"live-{name}")
        self._chart, self._tls_values = copy_example_chart(folder / name, name), folder / "tls.yaml"
        replace_application(folder / name, APP)
        self._tls_values.write_text(TLS_VALUES)
        self._options = options

    def apply(self, tls: bool = False, tls_mode: str = "", waits: str = "", cpu_limit: str = "") -> None:
        """Starts a rollout, with the arguments of `Block.apply`."""
        options = [*self._options, "--reset-values"]
        options += [f"--set=gossipcar.env.WAIT_FOR_SUCCESSOR={waits}"] if waits else []
        options += [f"--set=gossipcar.env.PEER_TLS_MODE={tls_mode}"] if tls_mode else []
        options += [f"--values={self._tls_values}"] if tls else []
        options += [f"--set=gossipcar.resources.limits.cpu={cpu_limit}"] if cpu_limit else []
        helm("upgrade", "--install", "live", self._chart, "-n", self._application.namespace, *options)
