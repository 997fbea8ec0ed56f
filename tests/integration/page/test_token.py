"""The status page of a node that requires a token."""

from collections.abc import Iterator

import pytest

from tests.integration.page.browser import Browser
from tests.integration.page.fake_node import FakeNode


@pytest.fixture(autouse=True)
def signed_out(browser: Browser, node: FakeNode) -> Iterator[None]:
    """Opens the page of a node with one key and the token `sesame`."""
    node.token = "sesame"
    node.store.put(b"key", b"some value")
    browser.open(node.url)
    browser.wait_for_text("#verdict", "This node requires a token")
    yield
    browser.run("sessionStorage.clear()")


def sign_in(browser: Browser) -> None:
    browser.element("#token").send_keys("sesame\n")
    browser.wait_for_text("#found", "1 key")


def test_page_asks_for_the_token_and_uses_it(browser: Browser, node: FakeNode) -> None:
    assert "Wrong" not in browser.text("#token-form")
    sign_in(browser)
    assert browser.text("#verdict") == "Ready · no peers"
    assert not browser.element("#token-form").is_displayed()
    browser.wait_for_text("#changes-state", "no changes yet")
    node.store.put(b"key", b"another value")
    browser.wait(lambda: browser.texts("#change-rows .value") == ["another value"], "the change")
    assert browser.texts("#key-rows .value") == ["another value"]


@pytest.mark.parametrize(
    ("token", "advice"),
    [
        ("barley", "Enter one of the lines in the node's CLIENT_TOKEN_FILE."),
        ("\u201csesame\u201d", "Look for curly quotes or invisible characters."),
        ("s\u0435same", "Look for curly quotes or invisible characters."),
        ("sesame\u200b", "Look for curly quotes or invisible characters."),
    ],
    ids=["other", "quotes", "Cyrillic", "zero-width space"],
)
def test_wrong_token_is_called_wrong_and_can_be_replaced(browser: Browser, token: str, advice: str) -> None:
    browser.element("#token").send_keys(f"{token}\n")
    browser.wait_for_text("#verdict", "Wrong token")
    assert browser.text("#token-problem").endswith(advice)
    browser.driver.refresh()
    browser.wait_for_text("#token-form", "Wrong token.")
    sign_in(browser)


def test_links_of_the_footer_carry_the_token(browser: Browser) -> None:
    sign_in(browser)
    browser.element("footer a[href='/keys']").click()
    browser.wait(lambda: '{"keys": ["key"], "next": null}' in "".join(browser.texts("body")), "the report")
    browser.driver.back()
    browser.wait_for_text("#found", "1 key")


def test_signing_out_removes_the_token_and_the_keys(browser: Browser) -> None:
    sign_in(browser)
    browser.element("#sign-out").click()
    browser.wait(lambda: browser.texts("#verdict") == ["This node requires a token"], "the form")
    assert browser.texts("#key-rows li") == []
    assert not browser.element("#sign-out").is_displayed()


def test_token_too_long_for_a_header_is_called_wrong(browser: Browser) -> None:
    browser.run("document.getElementById('token').value = 'x'.repeat(20000)")
    browser.element("#token").send_keys("\n")
    browser.wait_for_text("#verdict", "Wrong token")
    browser.driver.refresh()
    browser.wait_for_text("#token-form", "Wrong token.")
    sign_in(browser)


def test_revoked_token_removes_the_values_and_can_be_signed_out(browser: Browser, node: FakeNode) -> None:
    sign_in(browser)
    node.token = "barley"
    browser.wait(lambda: browser.texts("#verdict") == ["Wrong token"], "the refusal")
    assert "some value" not in browser.texts("main")[0]
    assert browser.element("#token-form").is_displayed()
    browser.element("#sign-out").click()
    browser.wait(lambda: browser.texts("#verdict") == ["This node requires a token"], "the form")
