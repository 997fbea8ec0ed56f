"""The status page of real nodes, in a browser."""

from collections.abc import Iterator

import pytest
import requests

from gossip import __version__
from tests.integration.page.browser import Browser
from tests.support.cluster import cluster
from tests.support.commands import run
from tests.support.nodes import RunningNode, wait_until
from tests.support.watcher import Watcher

WITHOUT_LONG_TIMERS = """
const set = window.setTimeout;
window.setTimeout = (act, milliseconds, ...more) => (milliseconds >= 1000 ? 0 : set(act, milliseconds, ...more));
"""
"""JavaScript after which new timers of a second or more never fire."""


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[RunningNode]]:
    """Four nodes. The last two admit one watcher, so their own page makes them warn of that limit."""
    limits = [], [], ["--max-watchers=1"], ["--max-watchers=1"]
    flags = [[f"--my-pod-name=pod-{number}", "--gossip-interval=0.2", *limit] for number, limit in enumerate(limits)]
    with cluster(flags) as nodes:
        yield nodes
        assert not any("Traceback" in node.log for node in nodes)


def put(node: RunningNode, values: dict[str, str]) -> None:
    items = {key: {"value": value} for key, value in values.items()}
    assert requests.post(f"{node.url}/map", json=items, timeout=10).status_code == 200


def test_page_shows_three_peers_in_sync(browser: Browser, nodes: list[RunningNode]) -> None:
    browser.open(nodes[0].url)
    browser.wait_for_text("#changes-state", "no changes yet")
    browser.wait(lambda: browser.text("#verdict") == "All 3 peers in sync", "peers in sync", 20)
    browser.wait_for_text("#found", "no keys")
    assert browser.text("h1") == "pod-0"
    assert browser.driver.title == "pod-0: All 3 peers in sync · Gossipcar"
    assert browser.text("#picture #share") == "3"
    assert browser.element("#picture").get_attribute("aria-label") == "3 peers around this node: 3 in sync"
    assert sorted(browser.texts("#peer-rows .address")) == sorted(f"127.0.0.1:{n.peer_port}" for n in nodes[1:])
    browser.wait(lambda: sorted(browser.texts("#peer-rows .pod")) == ["pod-1", "pod-2", "pod-3"], "the peers' names")
    assert browser.texts("#peer-rows .release") == [__version__] * 3
    assert len(browser.texts("#marks .same")) == 3
    assert browser.console() == []
    assert browser.requests_elsewhere(nodes[0].url) == []


def test_changes_at_another_node_appear_without_polling(browser: Browser, nodes: list[RunningNode]) -> None:
    def show(value: str) -> None:
        nodes[1].put("colour", value.encode())
        browser.wait(lambda: browser.texts("#change-rows .value")[:1] == [value], "the change")

    browser.open(nodes[0].url)
    browser.wait_for_text("#changes-state", "no changes yet")
    browser.driver.execute_script(WITHOUT_LONG_TIMERS)
    for value in ("red", "green", "blue"):
        show(value)
    assert browser.texts("#change-rows .key") == ["colour"] * 3
    assert browser.texts("#change-rows .kind") == ["put"] * 3
    assert browser.texts("#change-rows .value") == ["blue", "green", "red"]
    assert browser.texts("#key-rows .key") == ["colour"]
    requests.delete(f"{nodes[2].url}/map?k=colour", timeout=5)
    browser.wait(lambda: browser.texts("#change-rows .kind") == ["removed", *["put"] * 3], "the delete")
    assert browser.texts("#key-rows .key") == []
    assert browser.text("#found") == "no keys"
    assert browser.console() == []


def test_ttl_counts_down_by_the_nodes_clock(browser: Browser, nodes: list[RunningNode]) -> None:
    browser.open(nodes[0].url)
    browser.wait_for_text("#changes-state", "no changes yet")
    assert browser.texts(".keys .headings span") == ["Key", "Value", "TTL", "Written, UTC"]
    assert browser.texts(".changes .headings span") == ["Change", "Key", "Value", "Time, UTC"]
    browser.run("const now = Date.now; Date.now = () => now() + 2 * 86400 * 1000")
    put(nodes[1], {"flag": "on"})
    for key, ttl in (("lease", 3000), ("session", 14 * 86400 + 1800)):
        requests.put(f"{nodes[1].url}/map/{key}?ttl={ttl}", b"ann", timeout=5)
    browser.wait(lambda: browser.texts("#key-rows .ttl")[::2] == ["none", "14 d"], "the TTLs")
    first = browser.texts("#key-rows .ttl")[1]
    browser.wait(lambda: browser.texts("#key-rows .ttl")[1] != first, "a shorter TTL")
    requests.delete(f"{nodes[1].url}/map?k=flag&k=lease&k=session&wait=all", timeout=5)


def test_renewed_key_shows_its_new_ttl(browser: Browser, nodes: list[RunningNode]) -> None:
    put(nodes[0], {"flag": "on"})
    requests.put(f"{nodes[0].url}/map/online?ttl=3000", b"ann", timeout=5)
    browser.open(nodes[0].url)
    browser.wait_for_text("#changes-state", "no changes yet")
    browser.wait_for_text("#found", "2 keys")
    browser.element("#key-rows li:last-child summary").click()
    browser.wait_for_text("#key-rows", "Expires")
    details = browser.texts("#key-rows dd")
    requests.post(f"{nodes[0].url}/renew?k=online&ttl={14 * 86400 + 1800}", timeout=5)
    browser.wait(lambda: browser.texts("#key-rows .ttl") == ["none", "14 d"], "the new TTL")
    assert browser.texts("#key-rows dd") != details
    assert browser.text("#changes-state") == "no changes yet"
    requests.delete(f"{nodes[0].url}/map?k=flag&k=online&wait=all", timeout=5)


def test_hidden_page_stops_watching_and_catches_up_later(browser: Browser, nodes: list[RunningNode]) -> None:
    node = nodes[3]
    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    put(node, {"before": "1"})
    browser.wait(lambda: browser.texts("#change-rows .key") == ["before"], "the first change")
    assert requests.get(f"{node.url}/watch?timeout=0.1", timeout=5).status_code == 503, "the only watcher is the page"
    page = browser.driver.current_window_handle
    browser.driver.switch_to.new_window("tab")
    browser.wait(lambda: requests.get(f"{node.url}/watch?timeout=0.1", timeout=5).status_code == 200, "its end")
    put(node, {"hidden": "1"})
    browser.driver.close()
    browser.driver.switch_to.window(page)
    browser.driver.execute_cdp_cmd("Page.bringToFront", {})
    browser.wait(lambda: browser.texts("#change-rows .key") == ["hidden", "before"], "the change that was missed")
    assert browser.texts("#key-rows .key") == ["before", "hidden"]
    assert browser.console() == []


def test_keys_are_listed_when_the_watcher_limit_is_reached(browser: Browser, nodes: list[RunningNode]) -> None:
    node = nodes[2]
    with Watcher(node.url):
        put(node, {"crowded/1": "1"})
        browser.open(node.url)
        browser.element("#search").send_keys("crowded/")
        browser.wait(lambda: browser.texts("#key-rows .key") == ["crowded/1"], "the key")
        assert browser.text("#changes-state") == "not connected; retrying"
        put(node, {"crowded/2": "2"})
        browser.wait(lambda: browser.texts("#key-rows .key") == ["crowded/1", "crowded/2"], "the next key")
    browser.wait_for_text("#changes-state", "no changes yet")


def test_page_reconnects_to_a_restarted_node(browser: Browser) -> None:
    with RunningNode("--my-pod-name=first") as node:
        browser.open(node.url)
        put(node, {"before": "1"})
        browser.wait(lambda: browser.texts("#key-rows .key") == ["before"], "the key")
    browser.wait_for_text("#verdict", "This node does not answer")
    assert browser.texts("#announcement") == ["This node does not answer"]
    with RunningNode("--my-pod-name=second", client_port=node.client_port) as node:
        browser.wait_for_text("#verdict", "Ready · no peers")
        assert browser.texts("#announcement") == ["Connected again"]
        assert browser.text("h1") == "second"
        browser.wait(lambda: browser.texts("#key-rows .key") == [], "the empty map", 15)
        browser.wait_for_text("#changes-state", "change")  # their number, once the page watches again
        put(node, {"after": "2"})
        browser.wait(lambda: browser.texts("#key-rows .key") == ["after"], "the new key")
        browser.wait(lambda: browser.texts("#change-rows .key")[:1] == ["after"], "the change")


def test_many_keys_are_paged_and_searched(browser: Browser, is_full_run: bool) -> None:
    numbers = range(0 if is_full_run else 98_000, 100_000)
    with RunningNode() as node:
        for first in numbers[::1000]:
            put(node, {f"user/{number:05}": f"value {number}" for number in range(first, first + 1000)})
        browser.open(node.url)
        browser.wait_for_text("#found", "first 50 keys")
        browser.wait(lambda: f"{len(numbers):,}" in browser.texts(".facts dd"), "the number of entries")
        browser.element("#more").click()
        browser.wait_for_text("#found", "first 100 keys")
        assert browser.texts("#key-rows .key") == [f"user/{number:05}" for number in numbers[:100]]
        browser.element("#search").send_keys("user/9999")
        browser.wait_for_text("#found", "10 keys")
        assert browser.texts("#key-rows .value") == [f"value {number}" for number in range(99990, 100_000)]
        assert not browser.element("#more").is_displayed()
        put(node, {"user/1": "no match", "user/99995x": "match"})
        browser.wait_for_text("#found", "11 keys")
        assert browser.texts("#change-rows .key") == ["user/99995x"]
        assert browser.console() == []


def test_killed_peer_keeps_its_name_and_when_it_was_last_seen(browser: Browser) -> None:
    with cluster([[f"--my-pod-name={name}", "--gossip-interval=0.1"] for name in ("first", "second")]) as (node, peer):
        wait_until(lambda: '"name": "second"' in requests.get(f"{node.url}/peers", timeout=10).text)
        wait_until(lambda: requests.get(f"{node.url}/peers", timeout=10).json()["peers"][0]["address"])
        put(peer, {"flags/a": "on"})
        wait_until(lambda: node.get("flags/a"))
        peer.process.kill()
        wait_until(lambda: requests.get(f"{node.url}/peers", timeout=10).json()["noAnswer"])
        browser.open(node.url)
        browser.wait_for_text("#peer-rows .pod", "second")
        state, _, last_seen, _ = browser.texts("#peer-rows td")
        assert (state, last_seen[-1]) == ("no answer", "s")
        browser.wait_for_text("#found", "1 key")
        browser.element("#key-rows summary").click()
        browser.wait_for_text("#key-rows", "Written by")
        assert browser.texts("#key-rows dd")[3] == "second"


def test_page_shows_an_equals_sign_that_the_statistics_escape(browser: Browser) -> None:
    with RunningNode("--my-pod-name=a=b") as node:
        browser.open(node.url)
        browser.wait_for_text("h1", "a=b")


def test_full_map_has_the_doctors_warning_and_counts_refused_writes(browser: Browser) -> None:
    with RunningNode("--max-store-bytes=100Ki") as node:
        assert [node.put(f"k{number}", bytes(32_000)) for number in range(4)] == [201, 201, 201, 507]
        browser.open(node.url)
        warning = "values that can't be evicted take 94%"
        browser.wait_for_text("#warnings", f"Warning: {warning}")
        assert browser.texts(".facts .problem dt") == ["Writes refused, map full"]
        assert browser.text(".facts .problem dd").startswith("1 so far (http; last ")
        assert browser.texts("#store-facts dd")[-1] == "about 1 without a prefix"
        assert f"warning  store: {warning}" in run(["doctor", "--url", node.url], {})[1].decode()
        wait_until(lambda: f'msg="the map is nearly full" problem="{warning}' in node.log)
