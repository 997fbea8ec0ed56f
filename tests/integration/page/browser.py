"""Headless Chromium, controlled by WebDriver. It downloads nothing and resolves no names."""

import base64
import json
import shutil
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Any

import pytest
from selenium.common.exceptions import NoSuchElementException, StaleElementReferenceException
from selenium.webdriver import Chrome, ChromeOptions, ChromeService
from selenium.webdriver.common.by import By
from selenium.webdriver.remote.webelement import WebElement

from tests.support.nodes import wait_until

FLAGS = [
    "--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--disable-gpu", "--no-first-run",
    "--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]  # fmt: skip


class Browser:
    """A browser with one page at a time. A context manager: leaving it ends the browser."""

    def __init__(self) -> None:
        """Start the browser. Skip the test if Chromium or its driver is not installed."""
        chromium, driver = shutil.which("chromium"), shutil.which("chromedriver")
        if not (chromium and driver):
            pytest.skip("needs chromium and chromedriver (Debian's chromium and chromium-driver)")
        options = ChromeOptions()
        options.binary_location = chromium
        for flag in FLAGS:
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
        self.driver = Chrome(options=options, service=ChromeService(driver))
        self.driver.set_page_load_timeout(20)
        self.driver.set_script_timeout(30)

    def __enter__(self) -> Browser:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.driver.quit()

    def set_display(
        self, width: int = 1280, height: int = 900, dark: bool = False, reduced_motion: bool = False
    ) -> None:
        """Set the size of the viewport, and the preferences that CSS can query."""
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
        features = [
            {"name": "prefers-color-scheme", "value": "dark" if dark else "light"},
            {"name": "prefers-reduced-motion", "value": "reduce" if reduced_motion else "no-preference"},
        ]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    def open(self, url: str) -> None:
        """Open a page, and clear the console and the network log."""
        self.driver.get("about:blank")
        self.console()
        self.requested_urls()
        self.driver.get(url)

    def element(self, css: str) -> WebElement:
        return self.driver.find_element(By.CSS_SELECTOR, css)

    def text(self, css: str) -> str:
        """Return the visible text of the first match."""
        return self.element(css).text

    def texts(self, css: str) -> list[str]:
        """Return the text of all matches at one moment, visible or not."""
        found: list[str] = self.run("return [...document.querySelectorAll(arguments[0])].map(e => e.textContent)", css)
        return found

    def descriptions(self, css: str) -> dict[str, str]:
        """Return the terms and their descriptions inside the matches, all read at one moment."""
        texts = self.texts(f"{css} :is(dt, dd)")
        return dict(zip(texts[::2], texts[1::2], strict=True))

    def run(self, script: str, *arguments: object) -> Any:
        return self.driver.execute_script(script, *arguments)

    def wait(self, is_true: Callable[[], object], what: str, seconds: float = 10.0) -> None:
        """Wait until the condition is true. The page may replace elements while it is checked."""

        def condition() -> object:
            try:
                return is_true()
            except NoSuchElementException, StaleElementReferenceException:
                return False

        wait_until(condition, seconds, what)

    def wait_for_text(self, css: str, text: str, seconds: float = 10.0) -> None:
        self.wait(lambda: text in self.text(css), f"{text!r} in {css}", seconds)

    def console(self) -> list[str]:
        """Return new messages of the console, such as errors and violations of the content security policy."""
        return [entry["message"] for entry in self._log("browser")]

    def requested_urls(self) -> list[str]:
        """Return the URLs that were requested since the last call."""
        events = [json.loads(entry["message"])["message"] for entry in self._log("performance")]
        requests = [event["params"] for event in events if event["method"] == "Network.requestWillBeSent"]
        return [params["request"]["url"] for params in requests]

    def requests_elsewhere(self, url: str) -> list[str]:
        """Return the URLs requested since the last call that are neither below this one nor inline images."""
        return [other for other in self.requested_urls() if not other.startswith((f"{url}/", "data:image/svg+xml,"))]

    def _log(self, kind: str) -> list[dict[str, Any]]:
        entries: list[dict[str, Any]] = self.driver.get_log(kind)
        return entries

    def screenshot(self, path: Path) -> None:
        """Save a picture of the whole page."""
        width, height = self.run("return [innerWidth, document.documentElement.scrollHeight]")
        clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
        shot = self.driver.execute_cdp_cmd("Page.captureScreenshot", {"clip": clip, "captureBeyondViewport": True})
        path.write_bytes(base64.b64decode(shot["data"]))
