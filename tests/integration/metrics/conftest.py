from collections.abc import Iterator
from typing import NamedTuple

import pytest
import requests
from prometheus_client.parser import text_string_to_metric_families

from tests.support.nodes import RunningNode, wait_until


class Scrape(NamedTuple):
    """One response of `/metrics`."""

    text: str
    content_type: str
    kinds: dict[str, str]
    """The type of each metric by its name, which ends with `_total` for counters."""
    names: set[str]
    """The names of all samples."""


def scrape(node: RunningNode) -> Scrape:
    response = requests.get(f"{node.peer_url}/metrics", timeout=10)
    assert response.status_code == 200
    kinds: dict[str, str] = {}
    names: set[str] = set()
    for family in text_string_to_metric_families(response.text):
        name = f"{family.name}_total" if family.type == "counter" else family.name
        kinds[name] = family.type
        names |= {name, *(sample.name for sample in family.samples)}
    return Scrape(response.text, response.headers["Content-Type"], kinds, names)


@pytest.fixture(scope="session")
def scraped() -> Iterator[Scrape]:
    """The metrics of a node that has received one entry from its peer and is in sync with it."""
    with (
        RunningNode() as first,
        RunningNode(f"--peers=127.0.0.1:{first.peer_port}", "--gossip-interval=0.05") as second,
    ):
        assert first.put("key", b"value") == 201
        wait_until(lambda: second.get("key"), what="the write to arrive")
        wait_until(lambda: 'exchanges_begun_total{result="agreed"} 0' not in scrape(second).text, what="a sync")
        yield scrape(second)
