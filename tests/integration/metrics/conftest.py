import pytest

from tests.integration.metrics.scraping import Scrape, scrape
from tests.support.nodes import RunningNode, wait_until


@pytest.fixture(scope="session")
def scraped() -> Scrape:
    """The metrics of a node that has received one entry from its peer and is in sync with it."""
    with (
        RunningNode() as first,
        RunningNode(f"--peers=127.0.0.1:{first.peer_port}", "--gossip-interval=0.05") as second,
    ):
        assert first.put("key", b"value") == 201
        wait_until(lambda: second.get("key"), what="the write to arrive")
        wait_until(lambda: 'exchanges_begun_total{result="agreed"} 0' not in scrape(second).text, what="a sync")
        return scrape(second)
