import time

import pytest


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Runs each test that takes a `seed` with one seed, or with two in the full run."""
    if "seed" in metafunc.fixturenames:
        metafunc.parametrize("seed", range(2 if metafunc.config.getoption("--full") else 1))


@pytest.fixture(autouse=True)
def no_yielding(monkeypatch: pytest.MonkeyPatch) -> None:
    """Disables the store's `time.sleep(0)` between batches.

    Simulations have one thread, and yielding is slow under load.
    """
    monkeypatch.setattr(time, "sleep", lambda _: None)
