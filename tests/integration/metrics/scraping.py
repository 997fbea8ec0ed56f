"""Reads a node's metrics with Prometheus' own parser."""

from typing import NamedTuple

import requests
from prometheus_client.parser import text_string_to_metric_families

from tests.support.nodes import RunningNode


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
