"""`/openapi.json` describes exactly what the node does.

Schemathesis generates requests from the document and checks the responses against it. OPENAPI_INPUTS sets how many
it tries for each operation, and OPENAPI_SEED selects others.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import requests
from jsonschema import Draft202012Validator
from openapi_spec_validator import OpenAPIV31SpecValidator

import gossip
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports

INPUTS = int(os.environ.get("OPENAPI_INPUTS", "2"))
SEED = os.environ.get("OPENAPI_SEED", "1")


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    """Provides one node of a cluster of two, so that writes can wait for a peer's ack."""
    first, second = free_ports(2)
    with ExitStack() as stack:
        peer = stack.enter_context(RunningNode(f"--peers=127.0.0.1:{first}", peer_port=second))
        running = stack.enter_context(RunningNode(f"--peers=127.0.0.1:{second}", peer_port=first))
        wait_until(lambda: requests.get(f"{running.url}/peers", timeout=5).json()["agreeing"] == 1)
        yield running
        for one in (running, peer):
            assert "Traceback" not in one.log
            assert one.process.poll() is None


@pytest.fixture(scope="module")
def document(node: RunningNode) -> Any:
    response = requests.get(f"{node.url}/openapi.json", timeout=5)
    assert response.headers["Content-Type"] == "application/json"
    return response.json()


def test_document_is_valid(document: Any) -> None:
    assert document["openapi"].startswith("3.1.")
    assert [*OpenAPIV31SpecValidator(document).iter_errors()] == []
    assert document["info"]["version"] == gossip.__version__


@pytest.mark.parametrize("content_type", ["", "text/html", "text/html; charset=UTF-8", "a" * 255, "~"])
def test_content_type_that_the_schema_allows_is_accepted(document: Any, node: RunningNode, content_type: str) -> None:
    assert [*content_type_errors(document, content_type)] == []
    assert post_with(node, content_type).status_code == 200


@pytest.mark.parametrize("content_type", ["a\fb", "a\x7f", "\0", " a", "a" * 256, "\u00e9"])
def test_content_type_that_the_schema_forbids_is_refused(document: Any, node: RunningNode, content_type: str) -> None:
    assert [*content_type_errors(document, content_type)]
    assert post_with(node, content_type).status_code == 422


def content_type_errors(document: Any, content_type: str) -> Iterator[object]:
    schema = document["components"]["schemas"]["Item"]["properties"]["contentType"]
    errors: Iterator[object] = Draft202012Validator(schema).iter_errors(content_type)
    return errors


def post_with(node: RunningNode, content_type: str) -> requests.Response:
    item = {"value": "", "contentType": content_type}
    return requests.post(f"{node.url}/map", json={"typed": item}, timeout=5)


CHECKS = [
    "not_a_server_error", "status_code_conformance", "content_type_conformance", "response_headers_conformance",
    "response_schema_conformance", "unsupported_method", "allow_header_conformance", "positive_data_acceptance",
]  # fmt: skip

# A valid request can still fail: for an absent key, a false condition, a value that is no number, or a rate limit.
CONFIG = '[checks]\npositive_data_acceptance.expected-statuses = ["2xx", "3xx", 404, 409, 412, 429]\n'


STREAMS = ("watch", "watchFlags", "subscribe")
"""The IDs of the operations that send events. Their schema is that of the stream; Schemathesis applies it to events."""


@pytest.mark.release  # a fuzzer, which takes over a minute of CPU even with two inputs
@pytest.mark.early
def test_responses_match_the_document(node: RunningNode, tmp_path: Path) -> None:
    (tmp_path / "schemathesis.toml").write_text(CONFIG)
    command = [str(Path(sys.executable).with_name("schemathesis")), "run", f"{node.url}/openapi.json", "--no-color"]
    command += [f"--checks={','.join(CHECKS)}", f"--max-examples={INPUTS}", "--continue-on-failure", "--warnings=off"]
    command += [f"--seed={SEED}", *(f"--exclude-operation-id={id}" for id in STREAMS)]
    command += ["--suppress-health-check=too_slow"]  # it times the fuzzer's own generator, and so the machine
    environ = {**os.environ, "SCHEMATHESIS_HOOKS": str(Path(__file__).with_name("schemathesis_hooks.py"))}
    done = subprocess.run(
        command, env=environ, cwd=tmp_path, capture_output=True, text=True, timeout=600 + 60 * INPUTS, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert int(node.stats()["nGoodHttpReqs"]) > 5, "most requests were rejected"
