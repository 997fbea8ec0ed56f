"""The list of keys and the live changes: large values, counters, times, and requests that fail."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from gossip.clock import MICROS
from gossip.keyspace.attributes import make_attributes
from gossip.keyspace.policy import VOLATILE_LRU
from gossip.store.entries.collection import Fields
from gossip.store.entries.value_types import HASH
from tests.integration.page.browser import Browser
from tests.integration.page.fake_node import FakeNode

LARGE = b"x" * 500_000

LISTED_BYTES = """
const listings = performance.getEntriesByType('resource').filter(({ name }) => name.includes('/keys'));
return listings.reduce((sum, { decodedBodySize }) => sum + decodedBodySize, 0);
"""

SET_HIDDEN = """
Object.defineProperty(document, 'hidden', { value: arguments[0], configurable: true });
document.dispatchEvent(new Event('visibilitychange'));
"""


def open_row(browser: Browser, node: FakeNode) -> None:
    """Opens the page, and the row of its only key."""
    browser.open(node.url)
    browser.wait_for_text("#found", "1 key")
    browser.element("#key-rows summary").click()
    browser.wait(lambda: len(browser.texts("#key-rows pre")) == 2, "the key and the value")


def details(browser: Browser) -> dict[str, str]:
    return browser.descriptions("#key-rows")


@pytest.fixture
def in_tokyo(browser: Browser) -> Iterator[None]:
    browser.driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": "Asia/Tokyo"})
    yield
    browser.driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": ""})


@pytest.mark.usefixtures("in_tokyo")
def test_each_change_has_its_own_time_in_utc(browser: Browser, node: FakeNode) -> None:
    def await_changes(number: int) -> None:
        browser.wait(lambda: len(browser.texts("#change-rows li")) == number, "the change")

    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    node.store.put(b"session", b"ann")
    await_changes(1)
    node.wall.now += 10 * MICROS
    assert node.request("POST", "/renew?k=session&ttl=20").status == 204
    await_changes(2)
    browser.element("#key-rows summary").click()
    browser.wait_for_text("#key-rows", "Expires")
    assert (details(browser)["Written"], details(browser)["Expires"]) == (
        "2023-11-14 22:13:20 UTC",
        "2023-11-14 22:13:50 UTC",
    )
    node.wall.now += 21 * MICROS
    node.store.remove_expired()
    await_changes(3)
    assert browser.texts("#change-rows li") == [
        "removed session  2023-11-14 22:13:51",
        "put session ann 2023-11-14 22:13:30",
        "put session ann 2023-11-14 22:13:20",
    ]


def test_large_values_are_listed_at_once_and_stay(browser: Browser, node: FakeNode) -> None:
    for number in range(30):
        node.store.put(b"large/%02d" % number, LARGE)
    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    browser.wait(lambda: browser.text("#found") == "30 keys", "all keys")
    for number in range(3):
        node.store.put(b"small", b"%d" % number)
        browser.wait(lambda number=number: browser.texts("#key-rows .value")[30:] == [str(number)], "the write")
    assert browser.run(LISTED_BYTES) < len(LARGE)


def test_next_key_takes_the_place_of_a_deleted_one(browser: Browser, node: FakeNode) -> None:
    for number in range(51):
        node.store.put(b"%02d" % number, b"v")
    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    browser.wait_for_text("#found", "first 50 keys")
    node.store.delete([b"00"])
    browser.wait(lambda: browser.text("#found") == "50 keys", "the last key")


def test_longer_ttl_shows_beside_large_values(browser: Browser, node: FakeNode) -> None:
    def shown_expiry() -> str:
        return details(browser).get("Expires", "")

    for key in b"a", b"b", b"c", b"d", b"e", b"f", b"g":
        node.store.write(key, b"v" if key == b"a" else LARGE, make_attributes(node.wall.now + 10 * MICROS))
    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    browser.wait_for_text("#found", "7 keys")
    browser.element("#key-rows summary").click()
    for ttl, expiry in (20, "2023-11-14 22:13:40 UTC"), (30, "2023-11-14 22:13:50 UTC"):
        assert node.request("POST", f"/renew?k=a&ttl={ttl}").status == 204
        browser.wait(lambda expiry=expiry: shown_expiry() == expiry, "the new expiry")
    assert browser.run(LISTED_BYTES) < len(LARGE)


def test_counter_has_its_type_and_no_writer(browser: Browser, node: FakeNode) -> None:
    node.store.counters.add(b"hits", 5)
    open_row(browser, node)
    assert details(browser) == {
        "Key": "hits",
        "Value, 1 B": "5",
        "Written": "2023-11-14 22:13:20 UTC",
        "Expires": "never",
        "Type": "counter",
    }
    node.store.put(b"hits", b"0")
    browser.wait(lambda: details(browser)["Type"] == "string", "the string")
    assert details(browser)["Written by"] == "fake-0"


@pytest.mark.parametrize("value", [LARGE + "é".encode(), bytes(range(256)) * 8], ids=["text", "binary"])
def test_long_value_can_be_downloaded(browser: Browser, node: FakeNode, tmp_path: Path, value: bytes) -> None:
    browser.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(tmp_path)})
    node.store.put(b"report", value)
    open_row(browser, node)
    browser.element(".download").click()
    file = tmp_path / "report.bin"
    browser.wait(lambda: file.exists() and file.read_bytes() == value, "the file")
    assert browser.console() == []


def test_large_collection_is_read_when_its_row_opens(browser: Browser, node: FakeNode) -> None:
    node.store.write(b"cart", Fields.of({b"note": b"x" * 2040}).encoded, VOLATILE_LRU.make_attributes(0, HASH))
    open_row(browser, node)
    assert browser.text("#key-rows .value").startswith("hash, 2.0")
    assert details(browser)["Value, as JSON"] == '{"note": "%s"}' % ("x" * 2040)


def test_failed_search_is_retried_and_shows_no_other_keys(browser: Browser, node: FakeNode) -> None:
    for number in range(50):
        node.store.put(b"apple/%d" % number, b"v")
    node.store.put(b"pear", b"v")
    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    browser.wait_for_text("#found", "first 50 keys")
    node.failing_paths = {"/keys"}
    browser.element("#search").send_keys("p")
    browser.wait_for_text("#found", "can't list the keys: the node is busy; retrying")
    browser.wait(lambda: browser.texts("#key-rows .key") == [], "no rows of the old prefix")
    node.failing_paths = set()
    browser.wait(lambda: browser.texts("#key-rows .key") == ["pear"], "the retry")
    assert browser.text("#found") == "1 key"


def test_reload_and_back_keep_the_prefix(browser: Browser, node: FakeNode) -> None:
    def is_searching() -> bool:
        return browser.texts("#key-rows .key") == ["pear"] and browser.element("#search").get_property("value") == "p"

    node.store.put(b"apple", b"v")
    node.store.put(b"pear", b"v")
    browser.open(node.url)
    browser.element("#search").send_keys("p")
    browser.wait(is_searching, "the search")
    browser.driver.refresh()
    browser.wait(is_searching, "the search after a reload")
    browser.element("footer a[href='/stats']").click()
    browser.wait_for_text("body", "upTimeSecs")
    browser.driver.back()
    browser.wait(is_searching, "the search after Back")
    assert browser.driver.current_url == f"{node.url}/"


def test_row_has_a_marker_and_its_hex_dump_keeps_its_lines_on_a_phone(browser: Browser, node: FakeNode) -> None:
    node.store.put(b"k", b"\xff" * 32)
    browser.set_display(360, 740)
    open_row(browser, node)
    marker = "return getComputedStyle(document.querySelector('summary'), '::before').rotate"
    assert browser.run(marker) == "90deg"
    lines = """const range = new Range();
        range.selectNodeContents(document.querySelectorAll('#key-rows pre')[1]);
        return new Set([...range.getClientRects()].map(({ top }) => top)).size"""
    assert browser.run(lines) == len(browser.texts("#key-rows pre")[1].splitlines()) == 4
    assert browser.run("return document.documentElement.scrollWidth") <= 360


def test_prefix_filters_the_live_changes(browser: Browser, node: FakeNode) -> None:
    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    node.store.put(b"earlier", b"v")
    browser.wait_for_text("#change-rows", "earlier")
    browser.element("#search").send_keys("app:")
    browser.wait_for_text("#found", "no keys")
    for key in b"app:x", *(b"other:%d" % number for number in range(150)), b"app:y":
        node.store.put(key, b"v")
    browser.wait_for_text("#change-rows", "app:y")
    assert browser.texts("#change-rows .key") == ["app:y", "app:x"]
    assert browser.text("#changes-state") == "2 changes so far with this prefix"


def test_changes_of_a_quiet_node_are_not_lost_while_the_tab_is_hidden(browser: Browser, node: FakeNode) -> None:
    def set_hidden(is_hidden: bool) -> None:
        browser.run(SET_HIDDEN, is_hidden)

    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    set_hidden(True)
    browser.wait_for_text("#changes-state", "not connected")
    node.store.put(b"kept", b"v")
    node.store.put(b"brief", b"v")
    node.store.delete([b"brief"])
    set_hidden(False)
    browser.wait(lambda: browser.texts("#change-rows .key") == ["brief", "kept"], "the changes")
    assert browser.texts("#change-rows .kind") == ["removed", "put"]


def test_open_value_keeps_its_scroll_position_and_focus_when_it_changes(browser: Browser, node: FakeNode) -> None:
    def write(last: bytes) -> None:
        fields = {b"field %03d" % number: b"some value" for number in range(299)} | {b"last": last}
        node.store.write(b"cart", Fields.of(fields).encoded, VOLATILE_LRU.make_attributes(0, HASH))

    value = "document.querySelectorAll('#key-rows pre')[1]"
    write(b"old")
    open_row(browser, node)
    position = browser.run(f"{value}.focus(); {value}.scrollTop = 1e6; return {value}.scrollTop")
    assert position > 500
    write(b"new")
    browser.wait(lambda: '"last": "new"' in "".join(browser.texts("#key-rows pre")), "the new value")
    assert browser.run(f"return [{value}.scrollTop, document.activeElement === {value}]") == [position, True]


def test_search_without_a_match_points_out_wildcards_and_spaces(browser: Browser, node: FakeNode) -> None:
    node.store.put(b"user:1", b"v")
    node.store.put(b"*star", b"v")
    browser.open(node.url)
    for prefix, found in (
        ("user:*", "no keys; a prefix has no wildcards, so leave out the *"),
        (" user:1 ", "no keys; the prefix begins or ends with a space"),
        ("*", "1 key"),
        ("users", "no keys"),
    ):
        browser.element("#search").clear()
        browser.element("#search").send_keys(prefix)
        browser.wait(lambda found=found: browser.text("#found") == found, found)
