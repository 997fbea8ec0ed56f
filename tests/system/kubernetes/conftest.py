"""The cluster of the tests, and an application in it. CONTRIBUTING.md says how to start one.

`sharing.py` says which tests run at once.
"""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.kubernetes.application import Application, kubectl


@pytest.fixture(scope="session", autouse=True)
def cluster_script() -> str:
    """The script that started the cluster. It can cut the power of a machine, and stop DNS.

    Without it, the tests are skipped, because they drain machines, and kubectl may reach a cluster that others use.
    """
    script = os.environ.get("TEST_CLUSTER")
    if not script:
        pytest.skip("TEST_CLUSTER names no script that has started a cluster for tests (CONTRIBUTING.md)")
    kubectl("get", "--raw", "/readyz", seconds=30)
    return script


@pytest.fixture(scope="module")
def application(cluster_script: str, request: pytest.FixtureRequest) -> Iterator[Application]:
    """Three pods with a map; each test leaves three."""
    with Application(Path(request.path).stem.replace("_", "-")) as application:
        application.apply()
        application.wait()
        application.write_old_keys()
        yield application


@pytest.fixture
def machines() -> Iterator[list[str]]:
    """The machines that run pods. A test may cordon them, if it has the marker `CORDONS`."""
    found = json.loads(kubectl("get", "nodes", "-l", "!node-role.kubernetes.io/control-plane", "-o", "json"))
    names = [machine["metadata"]["name"] for machine in found["items"]]
    yield names
    kubectl("uncordon", *names)
