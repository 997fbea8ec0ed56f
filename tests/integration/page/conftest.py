import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.page.browser import Browser
from tests.integration.page.fake_node import FakeNode


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Function) -> None:
    """Save a picture of the page at the end of each test to the folder SCREENSHOTS, if that is set."""
    folder, browser = os.environ.get("SCREENSHOTS"), item.funcargs.get("browser")
    if folder and isinstance(browser, Browser):
        browser.screenshot(Path(folder) / f"{item.name}.png")


@pytest.fixture(scope="session")
def chromium() -> Iterator[Browser]:
    with Browser() as browser:
        yield browser


@pytest.fixture
def browser(chromium: Browser) -> Iterator[Browser]:
    """The browser, on a desktop in light colours."""
    chromium.set_display()
    yield chromium
    chromium.open("about:blank")


@pytest.fixture
def node() -> Iterator[FakeNode]:
    with FakeNode().running() as node:
        yield node
