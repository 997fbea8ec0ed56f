"""As much of the Kubernetes API as the `kubectl` commands in the docs need: it keeps objects, and returns logs."""

import json
import threading
from collections.abc import Callable, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import TracebackType
from typing import Any
from urllib.parse import parse_qs, urlsplit

from tests.packaging.manifests.manifest import Document

KINDS = {
    "nodes": ("v1", "Node"),
    "pods": ("v1", "Pod"),
    "secrets": ("v1", "Secret"),
    "deployments": ("apps/v1", "Deployment"),
    "replicasets": ("apps/v1", "ReplicaSet"),
}
"""The version and kind of each resource."""

_NOT_FOUND = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}
_PATCH_OF_SECRETS = {
    "x-kubernetes-group-version-kind": {"group": "", "version": "v1", "kind": "Secret"},
    "parameters": [{"name": "fieldValidation", "in": "query"}],
}
_APPS = {"groupVersion": "apps/v1", "version": "v1"}


def _resources(version: str) -> Document:
    return {
        "kind": "APIResourceList",
        "groupVersion": version,
        "resources": [
            {"name": name, "singularName": kind.lower(), "kind": kind, "namespaced": kind != "Node", "verbs": ["get"]}
            for name, (group, kind) in KINDS.items()
            if group == version
        ],
    }


_DESCRIPTIONS: dict[str, Document] = {
    "/api": {"kind": "APIVersions", "versions": ["v1"]},
    "/apis": {"kind": "APIGroupList", "groups": [{"name": "apps", "versions": [_APPS], "preferredVersion": _APPS}]},
    "/api/v1": _resources("v1"),
    "/apis/apps/v1": _resources("apps/v1"),
    # `kubectl apply` asks whether the server validates objects.
    "/openapi/v3": {"paths": {"api/v1": {"serverRelativeURL": "/openapi/v3/api/v1"}}},
    "/openapi/v3/api/v1": {"openapi": "3.0.0", "paths": {"/api/v1/secrets": {"patch": _PATCH_OF_SECRETS}}},
}
"""What the API says about itself, by path."""


def merge(old: Any, patch: Any) -> Any:
    """Apply a strategic merge patch: lists of objects with names are merged by name."""
    if isinstance(old, dict) and isinstance(patch, dict):
        changed = {key: merge(old.get(key), value) for key, value in patch.items() if not key.startswith("$")}
        return {key: value for key, value in {**old, **changed}.items() if value is not None}
    if isinstance(old, list) and patch and isinstance(patch[0], dict) and "name" in patch[0]:
        items = {item["name"]: item for item in old}
        return [*(items | {item["name"]: merge(items.get(item["name"], {}), item) for item in patch}).values()]
    return patch


def _merge_patch(patch: Any) -> Document:
    """Turn a JSON patch, which `kubectl rollout undo` sends, into a merge patch. Return others unchanged."""
    if isinstance(patch, dict):
        return patch
    merged: Document = {}
    for change in patch:
        value = change["value"]
        for name in reversed(change["path"].strip("/").split("/")):
            value = {name: value}
        merged = merge(merged, value)
    return merged


class KubernetesApi:
    """A context manager that serves the API on a free port of localhost."""

    def __init__(self, objects: list[Document], read_log: Callable[[str], str]) -> None:
        """`read_log` returns the log of a pod, by its name."""
        self.objects = {(each["kind"], each["metadata"]["name"]): each for each in objects}
        self._read_log = read_log
        answer = self._answer

        class Handler(BaseHTTPRequestHandler):
            def log_message(self, format: str, *args: object) -> None:
                pass

            def do_GET(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                content = answer(self.command, self.path, body)
                found = content.encode() if isinstance(content, str) else json.dumps(content).encode()
                self.send_response(404 if content is _NOT_FOUND else 200)
                self.send_header("Content-Type", "text/plain" if isinstance(content, str) else "application/json")
                self.send_header("Content-Length", str(len(found)))
                self.end_headers()
                self.wfile.write(found)

            do_DELETE = do_PATCH = do_POST = do_GET  # noqa: N815

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)

    def __enter__(self) -> KubernetesApi:
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._server.shutdown()
        self._server.server_close()

    def write_config(self, path: Path) -> None:
        """Write a file for `KUBECONFIG`."""
        cluster = {"name": "test", "cluster": {"server": f"http://127.0.0.1:{self._server.server_port}"}}
        context = {"name": "test", "context": {"cluster": "test", "user": ""}}
        config = {"kind": "Config", "clusters": [cluster], "contexts": [context], "current-context": "test"}
        path.write_text(json.dumps(config))

    def _answer(self, method: str, target: str, body: bytes) -> Document | str:
        url = urlsplit(target)
        if url.path in _DESCRIPTIONS:
            return _DESCRIPTIONS[url.path]
        _, _, path = url.path.replace("/apis/apps/v1/", "/api/v1/").partition("/api/v1/")
        resource, _, path = path.removeprefix("namespaces/default/").partition("/")
        if resource not in KINDS:
            return _NOT_FOUND
        version, kind = KINDS[resource]
        name, _, part = path.partition("/")
        if method == "POST":
            created = json.loads(body)
            return self.objects.setdefault((kind, created["metadata"]["name"]), created)
        if not name:
            return {"kind": f"{kind}List", "apiVersion": version, "items": self._select(kind, parse_qs(url.query))}
        if (kind, name) not in self.objects:
            return _NOT_FOUND
        if part == "log":
            return self._read_log(name)
        if part == "scale":
            self.objects[kind, name] = merge(self.objects[kind, name], json.loads(body))
            return {"kind": "Scale", "apiVersion": "autoscaling/v1", **json.loads(body)}
        if method == "DELETE":
            return self.objects.pop((kind, name))
        if method == "PATCH":
            self.objects[kind, name] = merge(self.objects[kind, name], _merge_patch(json.loads(body)))
        return self.objects[kind, name]

    def _select(self, kind: str, query: Mapping[str, list[str]]) -> list[Document]:
        """Return the objects of a kind with the labels and the name in the query."""
        found = [each for (its_kind, _), each in self.objects.items() if its_kind == kind]
        for selector in query.get("labelSelector", []):
            for name, _, value in (label.partition("=") for label in selector.split(",")):
                found = [each for each in found if name in each["metadata"]["labels"]]
                found = [each for each in found if value in ("", each["metadata"]["labels"][name])]
        for selector in query.get("fieldSelector", []):
            found = [each for each in found if f"metadata.name={each['metadata']['name']}" == selector]
        return found
