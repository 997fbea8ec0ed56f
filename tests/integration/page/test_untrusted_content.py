"""The page shows keys, values and names as text, whatever markup or invisible characters they have."""

import pytest
import requests

from tests.integration.page.browser import Browser
from tests.integration.page.fake_node import FakeNode, peer
from tests.support.nodes import RunningNode

MARKUP = [
    "<img src=x onerror=\"document.title='harmed'\">",
    '"><script>document.title="harmed"</script>',
    "</script><script>document.title='harmed'</script>",
    "<svg/onload=alert(1)>",
    "javascript:alert(1)",
    "${alert(1)}{{alert(1)}}",
    "__proto__",
    "constructor",
]

WOMAN_AT_A_LAPTOP = "\U0001f469\u200d\U0001f4bb"
PERSIAN = "\u0645\u06cc\u200c\u062e\u0648\u0627\u0647\u0645"
SCOTTISH_FLAG = "\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f"

SHOWN_AS = {
    "\u202egnp.exe": "U+202Egnp.exe",
    "a\u200fb": "aU+200Fb",
    "two\nlines": "two\\nlines",
    " space ": "·space·",
    "no\u00a0break": "noU+00A0break",
    "\ue000": "U+E000",
    "\U0001f600": "\U0001f600",
    "日本語": "日本語",
    "a\u200db": "aU+200Db",
    "\u0645\u06cc\u200c": "\u0645\u06ccU+200C",
    **{text: text for text in (WOMAN_AT_A_LAPTOP, PERSIAN, SCOTTISH_FLAG)},
}


def shown_keys(browser: Browser) -> list[str]:
    return browser.texts("#key-rows .key")


def test_markup_is_shown_as_text_and_never_run(browser: Browser, node: FakeNode) -> None:
    for key in MARKUP:
        node.store.put(key.encode(), key.encode())
    node.stats["name"] = MARKUP[0]
    node.peers = [peer(1, address=MARKUP[1], name=MARKUP[3], version=MARKUP[4])]
    node.silent_addresses = [MARKUP[2]]
    browser.open(node.url)
    browser.wait_for_text("#found", "8 keys")
    for key in MARKUP:
        node.store.put(key.encode(), b"again " + key.encode())
    browser.wait(lambda: len(browser.texts("#change-rows li")) == 8, "the changes")
    assert shown_keys(browser) == sorted(MARKUP)
    assert browser.texts("#key-rows .value") == [f"again {key}" for key in sorted(MARKUP)]
    assert sorted(browser.texts("#change-rows .key")) == sorted(MARKUP)
    assert browser.text("h1") == MARKUP[0]
    assert sorted(browser.texts("#peer-rows .address")) == sorted(MARKUP[1:3])
    for row in browser.driver.find_elements("css selector", "#key-rows details"):
        browser.run("arguments[0].open = true", row)
    browser.wait(lambda: len(browser.texts("#key-rows .whole dl")) == 8, "the details")
    assert browser.run("return document.querySelectorAll('script, img, style').length") == 14, "the page's own"
    assert "harmed" not in browser.driver.title.partition(":")[2]
    assert browser.console() == []
    assert browser.requests_elsewhere(node.url) == []


def test_invisible_characters_are_named(browser: Browser, node: FakeNode) -> None:
    for key in SHOWN_AS:
        node.store.put(key.encode(), b"")
    browser.open(node.url)
    browser.wait_for_text("#found", "13 keys")
    assert sorted(shown_keys(browser)) == sorted(SHOWN_AS.values())
    assert browser.texts("#key-rows .value") == ["empty"] * 13


def test_right_to_left_text_ends_on_the_left(browser: Browser, node: FakeNode) -> None:
    greeting = "\u0633\u0644\u0627\u0645!"
    node.store.put(b"k", greeting.encode())
    browser.open(node.url)
    browser.wait_for_text("#found", "1 key")
    browser.element("#key-rows summary").click()
    browser.wait(lambda: browser.texts("#key-rows pre") == ["k", greeting], "the details")
    first, last = browser.run("""
        const text = document.querySelectorAll('#key-rows pre')[1].firstChild;
        return [0, text.length - 1].map((at) => {
          const range = new Range();
          range.setStart(text, at);
          range.setEnd(text, at + 1);
          return range.getBoundingClientRect().left;
        });
    """)
    assert last < first


def test_new_keys_are_inserted_in_utf_8_order(browser: Browser, node: FakeNode) -> None:
    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    for key in ("\U0001f600", "b", "\uff5e", "ab", "é", "a"):
        node.store.put(key.encode(), b"1")
    browser.wait_for_text("#found", "6 keys")
    assert shown_keys(browser) == ["a", "ab", "b", "é", "\uff5e", "\U0001f600"]


def test_paging_works_with_keys_too_long_for_a_query(browser: Browser, node: FakeNode) -> None:
    for number in range(60):
        node.store.put(b"%02d" % number + b"x" * 60_000, b"%d" % number)
    node.store.put(b"z", b"the last")
    browser.open(node.url)
    browser.wait_for_text("#found", "first 50 keys")
    assert shown_keys(browser)[0] == "00" + "x" * 158 + "… and 59,842 characters more"
    browser.element("#more").click()
    browser.wait_for_text("#found", "61 keys")
    assert shown_keys(browser)[-1] == "z"
    assert browser.console() == []


@pytest.mark.parametrize(
    ("value", "summary", "details"),
    [
        (b"two\nlines\n", "two\\nlines\\n", "two\nlines\n"),
        (b"\x00\xff" * 9, "binary, 18 B", "0000  00 ff 00 ff 00 ff 00 ff\n0008  00 ff 00 ff 00 ff 00 ff\n0010  00 ff"),
        (b"x" * 200, "x" * 160 + "… and 40 characters more", "x" * 200),
        (b"x" * 20_000, "19.5 KiB " + "x" * 160 + "…", "x" * 10_000 + "… and 10,000 characters more"),
    ],
    ids=["lines", "binary", "long", "larger than a preview"],
)
def test_value_has_a_summary_and_details(
    browser: Browser, node: FakeNode, value: bytes, summary: str, details: str
) -> None:
    node.store.put(b"k", value)
    browser.open(node.url)
    browser.wait(lambda: browser.texts("#key-rows .value") == [summary], "the value")
    browser.element("#key-rows summary").click()
    browser.wait(lambda: browser.texts("#key-rows pre") == ["k", details], "the details")
    assert browser.console() == []


def test_html_value_opened_in_the_browser_runs_no_script(browser: Browser) -> None:
    page = b"<!doctype html><title>harmless</title><script>document.title = 'harmed'</script><p id='end'>the end"
    with RunningNode() as node:
        requests.put(f"{node.url}/map/page", data=page, headers={"Content-Type": "text/html"}, timeout=5)
        browser.open(f"{node.url}/map/page")
        browser.wait_for_text("#end", "the end")
        assert browser.driver.title == "harmless"
