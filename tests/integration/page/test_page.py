"""The status page in many states, with a fake node: what it says, accessibility, and speed."""

import json
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.resources import files
from itertools import pairwise
from typing import Any

import pytest

from gossip.keyspace.attributes import make_attributes
from gossip.keyspace.policy import VOLATILE_LRU
from gossip.store.entries.collection import Fields
from gossip.store.entries.value_types import SORTED_SET
from tests.integration.page.browser import Browser
from tests.integration.page.fake_node import FakeNode, peer
from tests.support.messages import Like

AXE = files("axe_core_python").joinpath("axe.min.js").read_text(encoding="utf-8")
AXE_RULES = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "best-practice"]

VERDICTS = {
    0: "Ready · no peers",
    3: "2 of 3 peers in sync, 1 different",
    50: "1 warning · 48 of 51 peers in sync, 1 different, 2 without an answer, 1 stopping",
}


def fill(node: FakeNode, peers: int) -> None:
    """Add 60 keys and this many peers, some of which are out of sync, leaving, incomplete or silent."""
    for key in range(60):
        node.store.put(b"key/%02d" % key, b"some value")
    node.peers = [peer(number + 1) for number in range(peers)]
    if peers == 3:
        node.peers[1] |= {"syncState": "different", "syncSinceSecs": 13.0}
    if peers == 50:
        node.peers[7] |= {"syncState": "different", "syncSinceSecs": 18.0}
        node.peers[9] |= {"older": True, "version": "0.15.0", "name": ""}
        node.peers[10] |= {"name": "a-deployment-with-a-long-name-7d9f6c5b8d-x2x9k"}
        node.peers[30] |= {"leaving": True, "syncState": "leaving"}
        node.peers[44] |= {"roundTripMs": None, "address": None, "clockOffsetMs": None}
        node.silent_addresses = ["10.0.0.77:46747", "[fd00:1234:5678:9abc::1]:46747"]


def facts(browser: Browser) -> dict[str, str]:
    return browser.descriptions(".facts")


def test_node_without_peers_explains_how_to_add_them(browser: Browser, node: FakeNode) -> None:
    browser.open(node.url)
    browser.wait_for_text("#verdict", "Ready · no peers")
    assert "--peers=host:46747" in browser.text("#alone")
    assert browser.element("#picture").get_attribute("aria-label") == "This node, with no peers"
    assert browser.text("#identity") == "cars, version 1.2.3, running for 1 d 2 h"
    assert browser.text("header #contents") == "12 keys, 12.5 % full"
    assert browser.element("#search").get_attribute("placeholder") == "start of a key"
    assert facts(browser) == {
        "Lag, p50": "≤ 4 ms",
        "Lag, p99": "≤ 32 ms",
        "Last sync": "400 ms ago",
        "Writes with too few acks": "0",
        "Problems with peers": "0",
        "Keys": "12",
        "Size": "4.6 KiB",
        "Fill level": "12.5 %",
        "Exists since": "2027-01-14 08:00:00 UTC",
        "Eviction policy": "volatile-lru",
        "LRU evictions": "0",
        "Sessions evicted": "0",
        "Writes refused, map full": "0",
        "Hit rate": "\N{EN DASH}",
        "Atomic": "0",
        "Atomic, failed": "0",
        "Atomic, fell back": "0",
        "Refused": "0",
        "Subscriptions": "3",
        "Messages published": "1,500",
    }
    assert browser.texts(".problem") == []


def test_current_problems_are_marked_and_past_ones_dated(browser: Browser, node: FakeNode) -> None:
    problems = [
        ("acks", "redis", 4, 0, True),
        *(("refusedCommands", f"redis {name}", 2, 900, True) for name in ("lpush", "zpopmin", "xadd", "sort")),
        ("failedAtomicCommands", "busy", 2, 75, False),
        ("failedAtomicCommands", "no_majority", 1, 4000, False),
    ]
    fields = "subject", "kind", "count", "secsAgo", "current"
    node.stats |= {
        "problems": json.dumps([dict(zip(fields, problem, strict=True)) for problem in problems]),
        "nPeerFaults": 6,
        "nStrangerReqs": 6,
        "nCacheHits": 3,
        "nCacheMisses": 1,
        "travelSecsP99": "inf",
    }
    browser.open(node.url)
    browser.wait_for_text("#verdict.warn", "2 warnings · no peers")
    assert browser.texts("#warnings p") == [
        "Warning: writes with too few acks: 4 so far (redis; last just now). The doctor has the remedy",
        Like("Warning: refused commands: 8 so far (redis lpush, ..."),
    ]
    assert browser.texts(".problem dd") == [
        "4 so far (redis; last just now)",
        "8 so far (redis lpush, redis zpopmin, redis xadd, …; last 15 min ago)",
    ]
    assert facts(browser)["Atomic, failed"] == "3 so far (busy, no_majority; last 1 min 15 s ago)"
    assert (facts(browser)["Hit rate"], facts(browser)["Lag, p99"]) == ("75 %", "> 5 min")
    assert (facts(browser)["Problems with peers"], facts(browser)["Strangers refused"]) == ("0", "6")


def test_peer_of_an_older_release_is_marked(browser: Browser, node: FakeNode) -> None:
    node.peers = [peer(1), peer(2, version="0.15.0", older=True)]
    browser.open(node.url)
    browser.wait_for_text("#older-peers", "Mixed releases: 1 peer runs an older release.")
    assert browser.texts("#peer-rows .release") == ["1.2.3", "older release 0.15.0"]


def test_collection_is_shown_as_json_with_the_pod_that_wrote_it(browser: Browser, node: FakeNode) -> None:
    node.store.write(b"scores", Fields.of({b"ann": b"3"}).encoded, VOLATILE_LRU.make_attributes(0, SORTED_SET))
    browser.open(node.url)
    browser.wait(lambda: browser.texts("#key-rows .value") == ['[["ann", 3]]'], "the sorted set")
    browser.element("#key-rows summary").click()
    browser.wait(lambda: browser.texts(".whole dd")[3:] == ["fake-0", "never", "zset"], "the details")


def test_usage_shows_prefixes_and_marks_a_value_near_its_limit(browser: Browser, node: FakeNode) -> None:
    node.stats["nearLimits"] = "value_bytes:0.875,connections:0.9"
    node.store.put(b"queue:index", bytes(896 * 1024))
    node.store.write(
        b"session:8f3a9c", bytes(128 * 1024), VOLATILE_LRU.make_attributes(node.store.clock.wall() + 10**10)
    )
    browser.open(node.url)
    browser.wait(lambda: browser.texts("#prefix-rows th") == ["queue:", "session:"], "the prefixes")
    assert browser.text("#usage-state").endswith(": 1 MiB in 2 keys, of which 87.5 % can't be evicted")
    assert browser.texts("#prefix-rows td") == ["1", "896 KiB", "100 %", "1", "128 KiB", "0 %"]
    assert browser.texts("#largest-rows .problem > *") == ["queue:index", "896 KiB", "87.5 %", "no"]
    assert browser.text("#near-limits") == Like(
        "Near a limit ... 87.5 % ... MAX_VALUE_BYTES ... 90 % ... MAX_CONNECTIONS ..."
    )
    assert re.fullmatch(
        "A value is near its limit: the largest had 87.5 % of it at [-: 0-9]+ UTC; "
        'see "What fills the map", and split the value, or raise MAX_VALUE_BYTES.',
        browser.text("#large-value"),
    )
    node.store.put(b"<b>", b"")
    browser.wait(lambda: "<b>" in browser.texts("#key-rows .key"), "the new key, whose row moves the button")
    browser.element("#measure").click()
    browser.wait(lambda: browser.texts("#prefix-rows th") == ["queue:", "session:", "no prefix"], "the new prefix")
    assert browser.texts("#largest-rows th") == ["queue:index", "session:8f3a9c", "<b>"]
    assert browser.console() == []


def test_usage_follows_an_empty_map_and_then_says_that_it_is_outdated(browser: Browser, node: FakeNode) -> None:
    node.stats |= {"entries": 0, "bytes": 0}
    browser.open(node.url)
    browser.wait_for_text("#usage-state", "this node has no keys")
    node.store.put(b"a", b"1")
    node.stats |= {"entries": 1, "bytes": 2}
    browser.wait_for_text("#usage-state", "2 B in 1 key")
    assert "Outdated" not in browser.text(".usage")
    node.store.put(b"b", b"2")
    node.stats |= {"entries": 2, "bytes": 4}
    browser.wait_for_text(".usage", "Outdated: the map has changed since.")
    assert "2 B in 1 key" in browser.text("#usage-state"), "the node walks a map with keys only on request"
    browser.element("#measure").click()
    browser.wait_for_text("#usage-state", "4 B in 2 keys")
    assert "Outdated" not in browser.text(".usage")
    node.stats |= {"upTimeSecs": 93784 + 61, "fingerprint": "0123456789abcdef"}  # other keys of the same size
    browser.wait_for_text(".usage", "Outdated: the map has changed since.")


def test_usage_is_measured_again_when_the_node_is_back(browser: Browser, node: FakeNode) -> None:
    browser.open(node.url)
    browser.wait_for_text("#usage-state", "this node has no keys")
    node.failing_paths = {"/stats", "/peers", "/usage"}
    browser.element("#measure").click()
    browser.wait_for_text("#usage-state", "can't measure the map: the node is busy")
    node.store.put(b"a", b"1")
    node.failing_paths = set()
    browser.wait_for_text("#usage-state", "2 B in 1 key")


def test_failed_walk_is_repeated_only_for_a_restarted_node(browser: Browser, node: FakeNode) -> None:
    node.failing_paths = {"/usage"}
    browser.open(node.url)
    browser.wait_for_text("#usage-state", "can't measure the map: the node is busy")
    node.failing_paths = set()
    node.stats["name"] = "refreshed"
    browser.wait_for_text("h1", "refreshed")
    assert browser.text("#usage-state").startswith("can't measure the map")
    node.stats["origin"] = "000000000000beef"
    browser.wait_for_text("#usage-state", "this node has no keys")


def test_usage_columns_keep_apart_on_a_phone(browser: Browser, node: FakeNode) -> None:
    for number in range(19):
        node.store.put(b"generated:monthly:reports:%d" % number, bytes(307_000))
    browser.set_display(360, 740)
    browser.open(node.url)
    browser.wait(lambda: browser.texts("#prefix-rows td") == ["19", "5.56 MiB", "100 %"], "the prefix")
    boxes = browser.run("""return [...document.querySelectorAll('#prefix-rows td')].map((cell) => {
        const range = new Range();
        range.selectNodeContents(cell);
        return range.getBoundingClientRect();
    })""")
    assert min(right["left"] - left["right"] for left, right in pairwise(boxes)) >= 10
    assert browser.run("return document.documentElement.scrollWidth") <= 360


@pytest.mark.parametrize(
    ("stats", "states", "verdict", "severity"),
    [
        ({"notReadyBecause": "it copies", "stalled": "no"}, [], "Not ready · no peers", "plain"),
        ({"notReadyBecause": "DNS fails", "stalled": "yes"}, ["in sync"], "Not ready · The peer is in sync", "warn"),
        ({"incompleteBecause": "no copy"}, ["in sync"] * 2, "Map may be incomplete · All 2 peers in sync", "warn"),
        ({}, ["in sync", "leaving"], "1 peer in sync, 1 stopping", "good"),
        ({}, ["unknown"], "0 of 1 peer in sync, 1 not known yet", "plain"),
        ({"nearLimits": "connections:0.9"}, ["in sync"], "1 warning · The peer is in sync", "warn"),
    ],
    ids=["starting", "stalled", "incomplete", "stopping peer", "new peer", "near a limit"],
)
def test_header_tells_more_than_the_peers_in_sync(
    browser: Browser, node: FakeNode, stats: dict[str, str], states: list[str], verdict: str, severity: str
) -> None:
    node.stats |= stats
    node.peers = [peer(number, syncState=state) for number, state in enumerate(states, 1)]
    browser.open(node.url)
    browser.wait(lambda: browser.text("#verdict") == verdict, "the verdict")
    assert browser.element("#verdict").get_attribute("class") == f"verdict {severity}"


def test_error_of_the_node_is_not_called_silence(browser: Browser, node: FakeNode) -> None:
    node.failing_paths = {"/stats"}
    browser.open(node.url)
    browser.wait_for_text("#verdict", "This node answers with an error")
    assert browser.text("#refusal") == "Error: the node is busy."


def test_open_peer_port_and_missing_readiness_are_shown(browser: Browser, node: FakeNode) -> None:
    node.stats |= {"notReadyBecause": "DNS fails"}
    node.stats["incompleteBecause"] = "the peer at 10.0.0.1:46747 did not give this node its whole map"
    warnings = ["the port is open (PEER_ADMISSION=any)", "the parameter '<b>' is ignored"]
    node.stats["warnings"] = json.dumps([{"subject": "input", "text": text} for text in warnings])
    browser.open(node.url)
    browser.wait(lambda: browser.texts("#warnings p") == [f"Warning: {text}" for text in warnings], "the warnings")
    browser.wait_for_text("#not-ready", "Not ready: DNS fails.")
    browser.wait_for_text("#incomplete", f"The map may be incomplete: {node.stats['incompleteBecause']}.")
    assert browser.text("#incomplete").endswith(" See docs/runbook.md#gossipcarstartedwithoutmap.")


def test_peer_out_of_sync_is_marked_until_it_agrees(browser: Browser, node: FakeNode) -> None:
    fill(node, peers=3)
    browser.open(node.url)
    browser.wait_for_text("#verdict", "2 of 3 peers in sync")
    rows = [row.text for row in browser.driver.find_elements("css selector", "#peer-rows tr")]
    assert " ".join(rows[1].split()) == "2 pod-2 10.0.0.2:46747 1.2.3 no, for 13 s 5.8 ms 2 s \N{MINUS SIGN}18 ms"
    assert browser.texts("#marks .other text") == ["2"]
    assert browser.texts("#legend span") == ["in sync", "different"]
    assert browser.text("#different") == Like("Peers differ ... 1 peer ... docs/runbook.md#gossipcarnotagreeing ...")
    assert not browser.element("#alone").is_displayed()
    node.peers[1] |= {"syncState": "in sync", "syncSinceSecs": 0.1}
    browser.wait_for_text("#verdict", "All 3 peers in sync")
    assert not browser.element("#different").is_displayed()


def test_peer_that_does_not_answer_is_not_in_sync(browser: Browser, node: FakeNode) -> None:
    node.peers, node.silent_addresses = [peer(1)], ["10.0.0.77:46747"]
    browser.open(node.url)
    browser.wait_for_text("#verdict", "1 of 2 peers in sync, 1 without an answer")
    assert (browser.text("#picture #share"), browser.text("#picture #share-of")) == ("1", "of 2 in sync")
    assert browser.texts("#peer-rows .pod") == ["pod-1", "name unknown"]


def test_peers_that_are_starting_or_not_compared_yet_are_no_problem(browser: Browser, node: FakeNode) -> None:
    node.peers = [peer(1), peer(2, syncState="starting"), peer(3, syncState="unknown", syncSinceSecs=None)]
    node.unpicked_addresses = ["10.0.0.77:46747"]
    browser.open(node.url)
    browser.wait_for_text("#verdict", "1 of 4 peers in sync, 1 starting, 2 not known yet")
    assert browser.element("#verdict").get_attribute("class") == "verdict good"
    assert browser.texts("#peer-rows td:nth-child(2)")[1:] == ["starting", "not known yet", "not known yet"]
    assert browser.console() == []


def test_fifty_peers_fit_into_the_picture(browser: Browser, node: FakeNode) -> None:
    fill(node, peers=50)
    browser.open(node.url)
    browser.wait_for_text("#verdict", VERDICTS[50])
    assert browser.element("#picture").get_attribute("aria-label") == (
        "52 peers around this node: 48 in sync, 1 different, 1 stopping, 2 no answer"
    )
    assert len(browser.texts("#marks .mark")) == len(browser.texts("#peer-rows tr")) == 52
    picture, *marks = browser.run(
        "return [...document.querySelectorAll('#picture, #marks path')].map((e) => e.getBoundingClientRect().toJSON())"
    )
    assert all(picture["left"] <= mark["left"] and mark["right"] <= picture["right"] for mark in marks)


@pytest.mark.ordinary_cases("360-False-3", "1280-True-0")
@pytest.mark.parametrize("peers", [0, 3, 50])
@pytest.mark.parametrize(("width", "dark"), [(360, False), (1280, True)])
def test_page_is_accessible(browser: Browser, node: FakeNode, peers: int, width: int, dark: bool) -> None:
    """By the rules of axe for contrast, names and roles, and without horizontal scrolling."""
    fill(node, peers)
    browser.set_display(width, 740, dark=dark, reduced_motion=True)
    browser.open(node.url)
    browser.wait_for_text("#verdict", VERDICTS[peers])
    browser.wait_for_text("#found", "first 50 keys")
    browser.element("#key-rows summary").click()
    node.store.put(b"key/00", b"another value")
    node.store.delete([b"key/01"])
    browser.wait(lambda: len(browser.texts("#change-rows li")) == 2, "the changes")
    assert browser.run("return document.documentElement.scrollWidth") <= width
    assert browser.run("return [...document.querySelectorAll('.scroll')].every(e => e.scrollWidth <= e.clientWidth)")
    assert axe_violations(browser) == []
    assert browser.console() == []


def axe_violations(browser: Browser) -> list[tuple[str, Any]]:
    browser.run(AXE)
    result = browser.driver.execute_async_script(
        """const [rules, done] = arguments;
        axe.run(document, { runOnly: rules }).then(done, (error) => done({ failed: error.message }))""",
        AXE_RULES,
    )
    assert "failed" not in result, result
    return [(rule["id"], rule["nodes"][0]["html"]) for rule in result["violations"]]


def press(browser: Browser, *keys: str) -> None:
    for key in keys:
        code, character = {"Tab": ("Tab", "\t"), "Enter": ("Enter", "\r"), " ": ("Space", " ")}[key]
        event = {"key": key, "code": code, "windowsVirtualKeyCode": ord(character)}
        text = "" if key == "Tab" else character
        browser.driver.execute_cdp_cmd("Input.dispatchKeyEvent", {"type": "keyDown", "text": text, **event})
        browser.driver.execute_cdp_cmd("Input.dispatchKeyEvent", {"type": "keyUp", **event})


def test_page_works_with_the_keyboard_alone(browser: Browser, node: FakeNode) -> None:
    fill(node, peers=0)
    browser.open(node.url)
    browser.wait_for_text("#found", "first 50 keys")
    focus = browser.driver.switch_to
    press(browser, "Tab", "Enter")  # the skip link
    assert focus.active_element.get_attribute("id") == "search"
    press(browser, "Tab", "Enter")
    assert focus.active_element.tag_name == "summary"
    assert focus.active_element.value_of_css_property("outline-offset") == "-2px", "the list clips what is outside"
    browser.wait(lambda: browser.texts("#key-rows pre") == ["key/00", "some value"], "the details")
    browser.run("document.getElementById('pause').focus()")
    press(browser, " ")
    assert browser.element("#pause").get_attribute("aria-pressed") == "true"
    node.store.put(b"key/00", b"new value")
    browser.wait(lambda: browser.texts("#key-rows pre") == ["key/00", "new value"], "the new value")
    assert browser.texts("#change-rows li") == [], "changes are paused"
    browser.run("document.getElementById('more').focus()")
    press(browser, "Enter")
    browser.wait_for_text("#found", "60 keys")
    assert focus.active_element.text.startswith("key/50"), "the first new row takes the focus from the hidden button"


def test_traffic_excludes_the_pages_own_requests(browser: Browser, node: FakeNode) -> None:
    def rates() -> list[str]:
        return browser.texts(".spark b")

    browser.open(node.url)
    browser.wait_for_text("#verdict", "Ready · no peers")
    browser.wait(lambda: rates() == ["0"] * 5, "the rates")
    node.stats |= {"nGoodHttpReqs": 1000, "nRedisReqs": 2000, "nEntriesIn": 400}
    browser.wait(lambda: rates()[0] != "0", "the requests")
    redis, requests, memcached, entries_in, entries_out = map(float, rates())
    assert 100 < requests < 520, "1,000 requests in an interval of at least 2 s"
    assert 0.39 < entries_in / requests < 0.42
    assert 1.95 < redis / requests < 2.1
    assert memcached == entries_out == 0
    assert "at most" in browser.run("return document.querySelector('.http svg').getAttribute('aria-label')")


@contextmanager
def background_writes(node: FakeNode, per_second: int) -> Iterator[None]:
    stop = threading.Event()

    def write() -> None:
        start, count = time.monotonic(), 0
        while not stop.wait(0.01):
            while count < (time.monotonic() - start) * per_second:
                node.store.put(b"busy/%d" % (count % 500), b"value %d" % count)
                count += 1

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()


@pytest.mark.alone
def test_page_stays_responsive_with_a_thousand_changes_per_second(browser: Browser, node: FakeNode) -> None:
    def change_count() -> int:
        (state,) = browser.texts("#changes-state")
        return int(state.split()[0].replace(",", "")) if state[0].isdigit() else 0

    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    browser.run("""
        let last = performance.now();
        window.frames = window.longest = 0;
        requestAnimationFrame(function frame(now) {
          window.frames += 1;
          window.longest = Math.max(window.longest, now - last);
          last = now;
          requestAnimationFrame(frame);
        });
    """)
    browser.wait(lambda: browser.run("return window.frames") > 100, "a hundred frames without changes")
    longest_idle = browser.run("const longest = window.longest; window.longest = 0; return longest")
    longest = []  # three times, because the machine may stall, too
    with background_writes(node, 1000):
        for count in (900, 1800, 2700):
            browser.wait(lambda count=count: change_count() > count, "the changes", 15)
            longest.append(browser.run("const longest = window.longest; window.longest = 0; return longest"))
    assert len(browser.texts("#change-rows li")) == 100
    assert len(browser.texts("#key-rows li")) == 50
    assert min(longest) < max(1000, 5 * longest_idle), "milliseconds between two frames"


def test_initial_values_have_no_date_of_writing(browser: Browser, node: FakeNode) -> None:
    browser.open(node.url)
    browser.wait_for_text("#changes-state", "no changes yet")
    browser.wait_for_text("#found", "no keys")
    node.store.seed({b"flag": (b"on", b""), b"offer": (b"on", make_attributes(2 * 10**15))})
    node.store.changes.notify()
    browser.wait(lambda: browser.texts("#key-rows time") == ["initial value"] * 2, "the keys")
    browser.wait(lambda: browser.texts("#change-rows time") == ["2023-11-14 22:13:20"] * 2, "when they arrived")
    browser.element("#key-rows summary").click()
    details = ["flag", "on", "initial value", "SEED_FILE", "never", "string"]
    browser.wait(lambda: browser.texts("#key-rows dd") == details, "the details")
