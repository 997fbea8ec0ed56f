"""The views of `python -m bench page-views` get their expected replies, and no wrong reply is timed."""

from collections.abc import Iterator

import pytest

from bench import page_views, servers
from bench.load import BadReply
from bench.view_cases import VIEWS, User
from tests.support.resp import connected


@pytest.fixture(scope="module")
def cluster() -> Iterator[servers.Cluster]:
    with servers.cluster(2) as running:
        yield running


@pytest.mark.parametrize("name", VIEWS)
def test_returning_users_get_the_expected_replies(
    name: str, cluster: servers.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(page_views, "USERS", 3)
    with page_views.logged_in(cluster, cluster.ports["redis"], VIEWS[name], 200) as visitors:
        assert len(visitors.take_turn(page_views.Site(views_per_turn=9, interval_seconds=0))) == 9


@pytest.mark.parametrize("name", VIEWS)
def test_lost_key_invalidates_the_run(name: str, cluster: servers.Cluster) -> None:
    view = VIEWS[name]
    with connected(cluster.ports["redis"][0]) as pod:
        visitors = page_views.Visitors(cluster, [pod], view, [User(view.make_key(), b"s" * 200, views=1)])
        with pytest.raises(BadReply, match="got the reply"):
            visitors.view_page()


@pytest.mark.parametrize("name", VIEWS)
def test_no_step_accepts_an_error(name: str) -> None:
    assert not any(step.accepts("-ERR") for step in VIEWS[name].steps(User("k", b"s" * 200, views=2)))
