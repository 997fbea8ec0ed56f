import time

import pytest


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Runs each test that takes a `seed` with one seed, or with three in the full run."""
    if "seed" in metafunc.fixturenames:
        metafunc.parametrize("seed", range(3 if metafunc.config.getoption("--full") else 1))


@pytest.fixture(autouse=True)
def no_yielding(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps the store from letting other threads run. There are none, and on a busy machine it takes long."""
    monkeypatch.setattr(time, "sleep", lambda _: None)
