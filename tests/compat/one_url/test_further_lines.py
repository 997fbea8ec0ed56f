"""Each line that the manual offers beside the URL does what the manual says, and so does the URL alone."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import requests

from tests.compat.applications import Pods, log_in, user
from tests.compat.one_url.shops import BETTER_AUTH, FASTAPI, RAILS, Shop, blocks, get, guess
from tests.support.deployment import Deployment
from tests.support.nodes import wait_until
from tests.support.programs import is_listening
from tests.support.resp import connected

ADDRESS = "203.0.113.1"


@pytest.fixture(scope="module")
def pods() -> Iterator[Pods]:
    pods = Pods("--redis-port")
    yield pods
    pods.kill()


def rails_options() -> str:
    """Returns the manual's lines for Rails with all options, in the form for version 4 of the gem `redis`."""
    url_only, options, for_version_4 = blocks(RAILS)
    (for_version_5,) = [line for line in options.splitlines(keepends=True) if "reconnect_attempts" in line]
    return url_only + options.replace(for_version_5, for_version_4)


@pytest.mark.parametrize("framework", [pytest.param(RAILS, marks=pytest.mark.alone), BETTER_AUTH, FASTAPI])
def test_requests_wait_for_a_killed_sidecar(pods: Pods, tmp_path: Path, framework: str) -> None:
    settings = rails_options() if framework == RAILS else "".join(blocks(framework))
    with connected(pods.nodes[0].redis_port) as client:
        assert client.ask("FLUSHALL") == "+OK"
    with Shop(framework, settings, tmp_path).beside(pods.nodes[0]) as url:
        cookies = log_in(url, "ann")
        assert [guess(url, ADDRESS) for _ in range(4)] == [401, 401, 401, 429]
        assert get(f"{url}/page/1/100") == "miss"
        calls = partial(user, url, cookies, 60), partial(guess, url, ADDRESS), partial(get, f"{url}/page/1/100")
        assert pods.during_crash(*calls) == ["ann", 429, "hit"]


@pytest.mark.release
def test_keyv_without_its_listener_ends_the_application_in_a_crash(pods: Pods, tmp_path: Path) -> None:
    (settings,) = blocks(BETTER_AUTH)
    with Shop(BETTER_AUTH, settings.replace("cache.on(", "// "), tmp_path).beside(pods.nodes[0]) as url:
        assert get(f"{url}/page/2/100") == "miss"
        port = int(url.rpartition(":")[2])
        pods.during_crash(partial(wait_until, lambda: not is_listening(port), what="the end of the application"))


@pytest.mark.release
def test_fastapi_without_retries_fails_only_while_the_sidecar_is_down(pods: Pods, tmp_path: Path) -> None:
    with Shop(FASTAPI, blocks(FASTAPI)[0], tmp_path).beside(pods.nodes[0]) as url:
        cookies = log_in(url, "ann")
        (response,) = pods.during_crash(partial(requests.get, f"{url}/user", cookies=cookies, timeout=60))
        assert (response.status_code, response.cookies.get_dict()) == (500, {})
        assert user(url, cookies) == "ann"


@pytest.mark.alone
def test_rails_gives_sessions_and_cached_values_a_ttl_with_expires_in(pods: Pods, tmp_path: Path) -> None:
    node = pods.nodes[0]
    with Shop(RAILS, rails_options(), tmp_path).beside(node) as url, connected(node.redis_port) as client:
        assert client.ask("FLUSHALL") == "+OK"
        log_in(url, "ann")
        get(f"{url}/page/1/100")
        assert [round(client.ask("TTL", key) / 3600) for key in client.ask("KEYS", "*")] == [24, 24]


@pytest.mark.alone
@pytest.mark.parametrize("has_retries", [False, True], ids=["only the URL", "retries"])
@pytest.mark.ordinary_cases("retries")
def test_rails_counts_once_and_gets_its_lock_beside_a_hung_pod(
    checkout: Path, tmp_path: Path, has_retries: bool
) -> None:
    shop = Shop(RAILS, rails_options() if has_retries else blocks(RAILS)[0], tmp_path)
    with Deployment(root=checkout) as deployment, shop.beside(deployment.nodes[0]) as url:
        assert get(f"{url}/count") == "1"
        with deployment.hung(2):
            assert [get(f"{url}/count"), get(f"{url}/count")] == ["2", "3"]
        with deployment.hung(1):
            assert [get(f"{url}/lock/report"), get(f"{url}/lock/report")] == ["true", "false"]
        assert get(f"{url}/count") == "4"
