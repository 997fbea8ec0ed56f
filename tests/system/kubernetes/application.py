"""Runs `shop.py` in a namespace of its own, with today's manifest or that of a release."""

import json
import os
import random
import subprocess
import tempfile
import uuid
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from tests.support.nodes import ROOT
from tests.support.nodes import wait_until as poll
from tests.support.releases import RELEASES
from tests.system.kubernetes.images import TAGS
from tests.system.kubernetes.shop import OLD_KEYS

PROGRAM = Path(__file__).with_name("shop.py").read_text()
NAME = "gossipcar-example"
SELECTOR = f"app.kubernetes.io/name={NAME}"
Document = dict[str, Any]

STALLS = 500
"""One request in so many may be slow, because the cores are busy. Waiting for a peer affects far more."""

wait_until = partial(poll, pause=1)
"""Each look starts `kubectl`, and often a program in a pod. Without pauses, that would keep a core busy."""

_TOLERATE_CORDONS = "scheduler.alpha.kubernetes.io/defaultTolerations=" + json.dumps(
    [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoSchedule"}]
)
"""The annotation by which a namespace's pods spread over all machines, also while another test has cordoned some."""

NOTEBOOK = """
apiVersion: v1
kind: Service
metadata: {name: notebook}
spec: {selector: {app: notebook}, ports: [{port: 8000}]}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app.kubernetes.io/name: gossipcar-example}, ports: [{port: 8000}]}
---
apiVersion: v1
kind: Pod
metadata: {name: notebook, labels: {app: notebook}}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{name: notebook, image: "gossipcar:latest", imagePullPolicy: IfNotPresent}]
"""

CHECK = """
import sys
from http.client import HTTPConnection
keys = sys.stdin.read().split()
connection = HTTPConnection("localhost", timeout=10)
for start in range(0, len(keys), 50):
    part = keys[start : start + 50]
    connection.request("GET", "/map?" + "&".join(f"k={key}" for key in part))
    found = {line.split("=")[0] for line in connection.getresponse().read().decode().splitlines()}
    print(*(key for key in part if key not in found), sep="\\n")
"""
"""Prints which of the keys that it gets are missing."""

WRITE = """
from http.client import HTTPConnection
connection = HTTPConnection("localhost", timeout=10)
for number in range({count}):
    connection.request("PUT", f"/map?k=old-{{number}}", body="1")
    connection.getresponse().read()
"""


class Note(NamedTuple):
    """What a pod noted of a request."""

    pod: str
    method: str
    key: str
    status: str
    """Of the response, or the name of an error."""
    milliseconds: int

    @property
    def failed(self) -> bool:
        return self.status not in ("200", "201")

    @property
    def is_slow(self) -> bool:
        """Whether it may have waited for a peer that doesn't answer, which takes 0.75 s."""
        return self.milliseconds >= 750


def kubectl(*arguments: str, text: str = "", seconds: float = 120) -> str:
    """Return the output of a command, which must succeed."""
    result = subprocess.run(["kubectl", *arguments], input=text, capture_output=True, text=True, timeout=seconds)
    assert result.returncode == 0, f"kubectl {' '.join(arguments)}: {result.stdout[-2000:]}{result.stderr[-2000:]}"
    return result.stdout


def _create_cached_namespace() -> str:
    """Creates one of the namespaces whose names `machines.sh` caches, and returns its name."""
    for number in random.sample(range(100), 10):
        with suppress(AssertionError):  # another test has this one
            kubectl("create", "namespace", name := f"cached-{number}")
            return name
    raise AssertionError("kubectl can create no namespace cached-N")


def manifest(release: str = "") -> list[Document]:
    """Return the documents of `k8s-deploy.yaml`, with `shop.py` as the application."""
    if release:
        command = ["git", "-C", str(ROOT), "show", f"{RELEASES[release]}:k8s-deploy.yaml"]
        text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    else:
        text = (ROOT / "k8s-deploy.yaml").read_text()
    documents = list(yaml.safe_load_all(text))
    pod = documents[-1]["spec"]["template"]["spec"]
    pod["initContainers"][0]["image"] = TAGS.get(release, "gossipcar:latest")
    pod["containers"][0] |= {
        "image": "gossipcar:latest",
        "imagePullPolicy": "IfNotPresent",
        "command": ["python", "-c", PROGRAM],
        "env": [{"name": "WAIT", "value": "1"}, {"name": "PAUSE", "value": "0.2"}],
        "ports": [{"containerPort": 8000}],
    }
    return documents


class Application:
    """The application. A context manager: leaving it deletes the namespace."""

    def __init__(self, name: str, *, obeys_cordons: bool = False, has_dns_cache: bool = False) -> None:
        """With `has_dns_cache`, the DNS server caches the namespace's names for 30 s, as in most clusters."""
        self.namespace = f"{name}-{uuid.uuid4().hex[:4]}"  # the last one with this name may still be on its way out
        self._obeys_cordons, self._has_dns_cache = obeys_cordons, has_dns_cache
        self._begin = self._checked = 0
        """The number of notes before the current map, and of those that were checked."""

    def __enter__(self) -> Application:
        if self._has_dns_cache:
            self.namespace = _create_cached_namespace()
        else:
            kubectl("create", "namespace", self.namespace)
        if not self._obeys_cordons:
            kubectl("annotate", "namespace", self.namespace, _TOLERATE_CORDONS)
        notebook = list(yaml.safe_load_all(NOTEBOOK))
        notebook[-1]["spec"]["containers"][0]["command"] = ["python", "-c", PROGRAM, "notebook"]
        self._apply(notebook)
        # The pod may get a machine that the previous test has just switched on again.
        self.run("wait", "--for=condition=Ready", "pod/notebook", "--timeout=120s", seconds=130)
        return self

    def __exit__(self, *error: object) -> None:
        kubectl("delete", "namespace", self.namespace, "--wait=false")

    def run(self, *arguments: str, text: str = "", seconds: float = 120) -> str:
        """Return the output of a `kubectl` command in the namespace."""
        return kubectl("-n", self.namespace, *arguments, text=text, seconds=seconds)

    def shell(self, script: str, folder: Path = ROOT) -> str:
        """Return the output of commands from the docs, whose `kubectl` uses the namespace. Each must succeed."""
        with tempfile.NamedTemporaryFile("w") as config:
            config.write(kubectl("config", "view", "--raw", "--minify"))
            config.flush()
            script = f"kubectl config set-context --current --namespace={self.namespace}\n{script}"
            environ = {**os.environ, "KUBECONFIG": config.name}
            command = ["bash", "-e", "-o", "pipefail", "-c", script]
            return subprocess.check_output(command, cwd=folder, env=environ, text=True, timeout=240)

    def _apply(self, documents: list[Document]) -> None:
        self.run("apply", "-f", "-", text=yaml.safe_dump_all(documents))

    def apply(self, release: str = "", change: Callable[[Document], object] = lambda _: None) -> None:
        """Apply the manifest, after a change to its Deployment."""
        documents = manifest(release)
        change(documents[-1])
        self._apply(documents)

    def wait(self) -> None:
        """Wait until the last change has reached all pods."""
        self.run("rollout", "status", f"deployment/{NAME}", "--timeout=240s", seconds=250)

    def drain(self, machine: str, selector: str) -> None:
        """Drains a machine of the selected pods. They get a label first, because a drain ignores the namespace."""
        label = f"drained={self.namespace}"
        self.run("label", "pods", "-l", selector, "--overwrite", label)
        self.run("drain", machine, f"--pod-selector={label}", "--ignore-daemonsets", seconds=240)

    def pods(self) -> list[Document]:
        """Return the running pods."""
        found = json.loads(self.run("get", "pods", "-l", SELECTOR, "-o", "json"))["items"]
        return [pod for pod in found if "deletionTimestamp" not in pod["metadata"]]

    def pod_names(self) -> list[str]:
        return [pod["metadata"]["name"] for pod in self.pods()]

    def has_no_stopping_pods(self) -> bool:
        return "deletionTimestamp" not in self.run("get", "pods", "-l", SELECTOR, "-o", "json")

    def in_pod(self, pod: str, program: str, text: str = "", seconds: float = 120) -> str:
        return self.run("exec", "-i", pod, "-c", "app", "--", "python", "-c", program, text=text, seconds=seconds)

    def doctor(self, pod: str) -> tuple[int, list[str]]:
        """Returns the doctor's exit status in a pod, and its lines that are not `ok`."""
        command = ["kubectl", "-n", self.namespace, "exec", pod, "-c", "gossipcar", "--", "gossipcar", "doctor"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        print(done.stdout)
        return done.returncode, [line for line in done.stdout.splitlines() if not line.startswith("ok")]

    def write_old_keys(self, pods: Sequence[str] = ()) -> None:
        """Write the keys that pods expect to find from now on, and give them time to get the keys.

        If a pod doesn't get them, its application notices. `pods` replace those of `k8s-deploy.yaml`.
        """
        pods = pods or self.pod_names()
        self.in_pod(pods[0], WRITE.format(count=len(OLD_KEYS)))
        with suppress(AssertionError):
            wait_until(lambda: not any(self.missing(pod, OLD_KEYS) for pod in pods), 40)
        self._checked = len(self._notes())

    def expect_empty_map(self) -> None:
        """Expect none of the writes and locks until now, because all pods have stopped, or have evicted them."""
        self._begin = len(self._notes())

    def _notes(self) -> list[Note]:
        """Return the notes of all pods, also of those that have gone."""
        lines = [line.split() for line in self.run("logs", "notebook").splitlines()]
        return [Note(pod, method, key, status, int(ms)) for pod, method, key, status, ms in lines]

    def writes(self, pod: str = "") -> int:
        """Return how many writes all pods or one pod have noted since the last check."""
        return sum(note.method == "PUT" and pod in ("", note.pod) for note in self._notes()[self._checked :])

    def assert_nobody_noticed(self, except_in: Collection[str] = ()) -> None:
        """Check what the application has seen since the last check, and that each pod has all confirmed writes."""
        self.assert_no_request_suffered(except_in)
        self.assert_confirmed_writes_are_in(self.pod_names())

    def assert_no_request_suffered(self, except_in: Collection[str] = ()) -> None:
        """Check what the application has seen since the last check.

        In some pods, requests may have failed or waited. But even there, no key was missing.
        """
        wait_until(lambda: self._notes()[self._checked :], 30, "a request since the last check")
        notes = self._notes()
        new, self._checked = notes[self._checked :], len(notes)
        failed = [note for note in new if note.failed and (note.status == "404" or note.pod not in except_in)]
        assert not failed, f"{len(failed)} of {len(new)} requests failed, such as {failed[:5]}"
        slow = [note for note in new if note.is_slow and note.pod not in except_in]
        assert len(slow) <= max(1, len(new) / STALLS), (
            f"{len(slow)} of {len(new)} requests were slow, such as {slow[:5]}"
        )

    def assert_no_request_failed(self) -> None:
        """Check what the application has seen since the last check, however long its requests took."""
        notes = self._notes()
        new, self._checked = notes[self._checked :], len(notes)
        failed = [note for note in new if note.failed]
        assert not failed, f"{len(failed)} of {len(new)} requests failed, such as {failed[:5]}"

    def assert_each_lock_has_one_winner(self) -> None:
        notes = self._notes()[self._begin :]
        wins = Counter(note.key for note in notes if (note.method, note.status) == ("LOCK", "201"))
        assert wins, "no pod has won a lock"
        shared = [lock for lock, winners in wins.items() if winners > 1]
        assert not shared, f"{len(shared)} of {len(wins)} locks had several winners, such as {shared[:5]}"

    def assert_pods_have_confirmed_all_writes(self) -> None:
        """Check the writes of the running pods since these started. The first ones may have waited for other pods."""
        pods = self.pod_names()
        wait_until(lambda: {*pods} <= {n.pod for n in self._notes() if n.method == "PUT"}, 30, "a write in each pod")
        writes = [note for note in self._notes() if note.method == "PUT" and note.pod in pods]
        failed = [note for note in writes if note.failed]
        assert not failed, f"{len(failed)} of {len(writes)} writes failed, such as {failed[:5]}"

    def assert_confirmed_writes_are_in(self, pods: list[str]) -> None:
        confirmed = [note.key for note in self._notes()[self._begin :] if note.method == "PUT" and note.status == "201"]
        for pod in pods:
            wait_until(lambda: not self.missing(pod, OLD_KEYS + confirmed), what=f"all confirmed writes in {pod}")  # noqa: B023

    def missing(self, pod: str, keys: list[str]) -> list[str]:
        """Return which of the keys a pod does not have."""
        return self.in_pod(pod, CHECK, "\n".join(keys)).split()
