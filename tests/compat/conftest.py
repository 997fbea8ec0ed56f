from pathlib import Path

import pytest

from tests.compat.target import TARGET


@pytest.fixture(scope="session")
def checkout() -> Path:
    """The checkout whose code the nodes run: this repository, or the path in `REDIS_TEST_TARGET`."""
    if TARGET == "redis":
        pytest.skip("Redis can't stand in for the nodes in this test")
    return Path(TARGET)
