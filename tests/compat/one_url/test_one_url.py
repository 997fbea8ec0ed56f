"""A service drops its Redis by changing one URL: three pods, and libraries with default settings and key names."""

from collections.abc import Iterator
from itertools import count, cycle
from pathlib import Path

import pytest

from tests.compat.applications import log_in, user
from tests.compat.one_url.shops import BETTER_AUTH, FASTAPI, RAILS, Shop, Site, blocks, get, guess
from tests.support.deployment import Deployment

SMALL_MAP = "--max-store-bytes=1Mi"

PAGES = [20_000] * 100
"""The sizes of pages that would fill the map twice."""

FRAGMENTS = [size for size in (4_000, 1_000, 250, 50) for _ in range(6)]
"""The sizes of cached values that would fill the gap after the last page, so that not even a session fits."""


class Visitors:
    """A user who logs in, and an attacker who is locked out. Both roam between the pods of a site."""

    def __init__(self, site: Site, name: str, address: str) -> None:
        self._site, self._name, self._address = site, name, address
        self._cookies = log_in(site.urls[0], name)
        assert [guess(url, address) for url in site.urls * 2] == [401, 401, 401, 429, 429, 429]

    def assert_remembered(self) -> None:
        assert [user(url, self._cookies) for url in self._site.urls] == [self._name] * 3
        assert [guess(url, self._address) for url in self._site.urls] == [429] * 3


def fill_cache(site: Site, ttl: int | None, numbers: Iterator[int]) -> list[str]:
    """Requests new `PAGES` and `FRAGMENTS`, and returns whether an early page and the last one are then cached."""
    query = f"?ttl={ttl}" if ttl else ""
    pages = [f"/page/{next(numbers)}/{size}{query}" for size in PAGES + FRAGMENTS]
    assert {get(url + page) for url, page in zip(cycle(site.urls), pages)} == {"miss"}
    return [get(site.urls[0] + page) for page in (pages[len(PAGES) // 7], pages[len(PAGES) - 1])]


EVICTED, REFUSED = ["miss", "hit"], ["hit", "miss"]


@pytest.mark.independent
@pytest.mark.parametrize("ttls", [[3600], [None], [3600, None]], ids=["TTLs", "no TTLs", "both"])
@pytest.mark.parametrize(
    "framework",
    [pytest.param(RAILS, marks=pytest.mark.alone), BETTER_AUTH, FASTAPI],  # Rails waits only 1 s for a reply
)
@pytest.mark.ordinary_cases(f"{RAILS}-both", f"{BETTER_AUTH}-both", f"{FASTAPI}-both")
def test_log_ins_and_lockouts_outlast_a_full_cache_and_a_rollout(
    checkout: Path, tmp_path: Path, framework: str, ttls: list[int | None]
) -> None:
    shop, numbers = Shop(framework, blocks(framework)[0], tmp_path), count()
    with Deployment(SMALL_MAP, root=checkout) as deployment, Site(shop, deployment) as site:
        idle = Visitors(site, "ann", "203.0.113.1")
        for ttl in ttls:
            cached = fill_cache(site, ttl, numbers)
            idle.assert_remembered()
            assert cached == (EVICTED if ttl else REFUSED)

        active = Visitors(site, "bob", "203.0.113.2")
        with site.visited(active.assert_remembered):
            site.roll_out()

        for ttl in ttls:
            fill_cache(site, ttl, numbers)
        for visitors in (idle, active, Visitors(site, "cy", "203.0.113.3")):
            visitors.assert_remembered()
        assert not any("Traceback" in node.log for node in deployment.nodes)
