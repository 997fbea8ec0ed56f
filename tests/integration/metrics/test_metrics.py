"""The metrics of a node, compared with `docs/operate/monitoring.md#metrics`."""

import subprocess

import requests

from tests.integration.metrics.promtool import promtool
from tests.integration.metrics.scraping import Scrape, scrape
from tests.support.nodes import RunningNode


def test_metrics_of_a_node_in_sync(scraped: Scrape) -> None:
    assert scraped.content_type == "text/plain; version=0.0.4; charset=utf-8"
    assert 'gossipcar_exchanges_begun_total{result="failed"} 0\n' in scraped.text
    assert "\ngossipcar_peers_agreeing 1\n" in scraped.text
    assert "\ngossipcar_store_entries 1\n" in scraped.text
    assert "\ngossipcar_entries_received_total 1\n" in scraped.text


def test_promtool_accepts_the_names(scraped: Scrape) -> None:
    checked = subprocess.run([promtool(), "check", "metrics"], input=scraped.text, capture_output=True, text=True)
    assert (checked.returncode, checked.stdout + checked.stderr) == (0, "")
    assert all(name.startswith(("gossipcar_", "process_")) for name in scraped.kinds)


def test_metrics_are_served_on_the_peer_port_only() -> None:
    with RunningNode() as node:
        assert requests.get(f"{node.url}/metrics", timeout=10).status_code == 404
        assert requests.head(f"{node.peer_url}/metrics", timeout=10).status_code == 200
        text = scrape(node).text
        assert 'gossipcar_http_requests_total{method="GET",status="404"} 1\n' in text
        assert "gossipcar_last_exchange_age_seconds +Inf\n" in text
