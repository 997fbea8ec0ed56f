"""Clients that programs generate from `/openapi.json` can put, read, list, count, delete, and get typed errors."""

import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest
import requests

from tests.support.nodes import RunningNode
from tests.support.programs import program


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode() as node:
        yield node


@pytest.fixture
def document(node: RunningNode, tmp_path: Path) -> Path:
    path = tmp_path / "openapi.json"
    path.write_bytes(requests.get(f"{node.url}/openapi.json", timeout=10).content)
    return path


def test_openapi_python_client(
    node: RunningNode, document: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    generator = Path(sys.executable).with_name("openapi-python-client")
    output = tmp_path / "generated"
    execute(str(generator), "generate", f"--path={document}", "--meta=none", f"--output-path={output}")
    monkeypatch.syspath_prepend(tmp_path)
    generated, models = import_module("generated"), import_module("generated.models")
    File = import_module("generated.types").File  # noqa: N806

    def call(operation: str, *arguments: object, **parameters: object) -> object:
        module = import_module(f"generated.api.default.{operation}")
        return module.sync(*arguments, client=client, **parameters)

    with generated.Client(node.url) as client:
        call("write_value", "shop/1", body=File(b"tea"), ttl=60)
        items = models.WriteManyBody.from_dict({"shop/2": {"value": "milk"}})
        assert call("write_many", body=items).created == 1
        assert call("read_value", "shop/1").payload.read() == b"tea"
        entries = call("read_values", k=["shop/1", "shop/2"])
        assert (entries["shop/1"].value, entries["shop/2"].expiry) == ("tea", None)
        assert entries["shop/1"].expiry > entries["shop/1"].stamp
        page = call("list_keys", prefix="shop/", values="true")
        assert (page.keys, page.entries["shop/2"].value) == (["shop/1", "shop/2"], "milk")
        assert call("add_to_counter", k="hits", n=5) == 5
        assert call("take_value", k="shop/1").payload.read() == b"tea"
        assert call("delete_prefix", prefix="shop/").deleted == 1
        call("delete_keys", k=["hits"])
        sentence = "none of the keys asked for is in the map"
        assert call("read_value", "shop/1") == models.Problem(sentence, 404)
        assert call("read_values", k=["hits"]) == models.Problem(sentence, 404)


@pytest.fixture(scope="module")
def compiled(node: RunningNode, packages: Path) -> Path:
    """A folder with the compiled programs. The compiler has checked the types of what they send and get."""
    generators = packages / "node_modules" / ".bin"
    url = f"{node.url}/openapi.json"
    execute(str(generators / "openapi-typescript"), url, "--output=schema.d.ts", folder=packages)
    execute(str(generators / "openapi-ts"), "--input", url, "--file", "hey-api.config.js", folder=packages)
    execute(str(generators / "tsc"), folder=packages)
    return packages / "out"


@pytest.mark.parametrize("name", ["openapi-fetch", "hey-api"])
def test_typescript_client(name: str, node: RunningNode, compiled: Path) -> None:
    execute(program("node"), str(compiled / f"{name}.js"), node.url)


def execute(*command: str, folder: Path | None = None) -> None:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
