"""The status page of a real node whose map is full: what takes the room, what is evicted or refused, and the remedy."""

from collections.abc import Iterator
from itertools import batched, pairwise

import pytest

from tests.integration.page.browser import Browser
from tests.support.commands import DoctorReport, run
from tests.support.messages import Like
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import connected


@pytest.fixture
def small_node() -> Iterator[RunningNode]:
    """A node with room for about 2,000 values of 1,000 bytes."""
    with RunningNode("--max-store-bytes=2Mi", "--redis-port=0", "--redis-scripts=off") as node:
        yield node


def write(node: RunningNode, prefix: str, numbers: range, size: int = 1000, has_ttl: bool = True) -> int:
    """Writes values of `size` bytes, and returns the number of refused writes."""
    commands = [("SET", f"{prefix}{number}", bytes(size), *("EX", 3600) * has_ttl) for number in numbers]
    with connected(node.redis_port) as client:
        return sum(reply != "+OK" for batch in batched(commands, 100, strict=False) for reply in client.pipeline(batch))


def doctor_of(node: RunningNode) -> DoctorReport:
    status, output, errors = run(["doctor", "--url", node.url], {})
    return DoctorReport(status, output.decode().splitlines(), errors)


def test_full_cache_is_green_and_names_what_it_evicts(browser: Browser, small_node: RunningNode) -> None:
    write(small_node, "session:", range(10), size=10_000)
    write(small_node, "cache:", range(300), size=10_000)
    browser.open(small_node.url)
    browser.wait_for_text("#verdict.good", "Ready · no peers")
    assert browser.descriptions("#store-facts")["Sessions evicted"] == "0"
    assert browser.text("#notes") == Like(
        "Note: within an hour, the full map has evicted about ... keys under 'cache:'; none of them counts as a "
        "session. Evicting a cache is normal; to keep other keys, raise MAX_STORE_BYTES on all nodes, or see "
        "docs/use/sessions-and-cache.md"
    )
    report = doctor_of(small_node)
    assert (report.status, report.lines[-1]) == (0, "nothing is wrong")
    assert "level=warning" not in small_node.log


def test_usage_is_outdated_when_sessions_have_displaced_the_cache(browser: Browser, small_node: RunningNode) -> None:
    write(small_node, "session:", range(10), size=10_000)
    write(small_node, "cache:", range(300), size=10_000)
    browser.open(small_node.url)
    browser.wait(lambda: browser.texts("#prefix-rows th") == ["cache:", "session:"], "the prefixes")
    assert not browser.element("#usage-outdated").is_displayed()
    write(small_node, "session:", range(10, 260), size=10_000)
    browser.wait_for_text(".usage", "Outdated: the map has changed since.")
    browser.run("document.getElementById('measure').click()")  # new warnings may move the button
    browser.wait(lambda: browser.texts("#prefix-rows th")[:1] == ["session:"], "the new prefixes")


def test_evicted_sessions_are_counted_exactly(browser: Browser, small_node: RunningNode) -> None:
    write(small_node, "cache:", range(5000))
    write(small_node, "session:", range(100))
    browser.open(small_node.url)
    browser.wait_for_text("#verdict", "Ready · no peers")
    assert browser.text("#warnings") == ""
    write(small_node, "session:", range(100, 2050))

    def shows_the_lost_sessions() -> bool:
        with connected(small_node.redis_port) as client:
            left = client.ask("EXISTS", *(f"session:{number}" for number in range(2050)))
        assert isinstance(left, int)
        lost = 2050 - left  # 20 to 100, depending on when the cache's first values stop being kept
        facts = browser.descriptions("#store-facts")
        return (
            f"the full map has evicted {lost} sessions since this node started" in browser.text("#warnings")
            and facts["Sessions evicted"] == str(lost)
            and facts["Evicted within an hour"].endswith(f" under “cache:”, {lost} under “session:”")
        )

    browser.wait(shows_the_lost_sessions, "the number of lost sessions in the warning and in the card")


def test_page_doctor_and_log_agree_on_refused_writes(browser: Browser, small_node: RunningNode) -> None:
    write(small_node, "session:", range(2100))
    refused = write(small_node, "report:", range(900), has_ttl=False)
    browser.open(small_node.url)
    browser.wait_for_text("#verdict.warn", "4 warnings · no peers")
    refusal = (
        f"the full map refuses writes (within an hour, about {refused} keys under 'report:'): if the values that fill "
        "it are a cache, write them with TTLs through the Redis port, or list them in CACHE_PREFIXES; otherwise delete "
        "keys, or raise MAX_STORE_BYTES on all nodes"
    )
    assert browser.texts("#warnings p") == [
        f"Warning: {refusal}",
        Like("Warning: the full map has evicted ... sessions ... users are logged out ... raise MAX_STORE_BYTES..."),
        Like("Warning: values that can't be evicted ... mainly keys under 'report:'; ..."),
        Like("Warning: the map is nearly full, and sessions take 100% of their room: ..."),
    ]
    boxes = browser.run("return [...document.querySelectorAll('#warnings p')].map((p) => p.getBoundingClientRect())")
    assert all(below["top"] - above["bottom"] >= 8 for above, below in pairwise(boxes))
    assert browser.texts(".facts .problem dt") == ["Writes refused, map full"]
    assert browser.descriptions("#command-facts")["Refused"] == "0"
    browser.wait(lambda: browser.texts("#prefix-rows th") == ["session:", "report:"], "the prefixes")
    browser.element("header a").click()
    assert browser.run("return document.getElementById('prefix-rows').getBoundingClientRect().bottom < innerHeight")

    report = doctor_of(small_node)
    assert (report.status, report.lines[-1]) == (1, "1 thing is wrong; 3 warnings")
    assert report.about("refused") == [f"wrong refused: {refusal}"]
    wait_until(lambda: small_node.log.count("level=warning") == 4, what="a line for each warning")
    assert 'msg="the map is full, so it refuses writes" problem="the full map refuses writes' in small_node.log
    assert "command refused" not in small_node.log
