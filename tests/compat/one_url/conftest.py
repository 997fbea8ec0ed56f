"""`REDIS_TEST_TARGET` may name another checkout, whose code the nodes then run."""

import os
from pathlib import Path

import pytest

from tests.support.nodes import ROOT


@pytest.fixture(scope="session")
def checkout() -> Path:
    target = os.environ.get("REDIS_TEST_TARGET", str(ROOT))
    if target == "redis":
        pytest.skip("Redis can't stand in for the nodes in this test")
    return Path(target)
