"""The views of `python -m bench page-views` get their expected replies, and no wrong reply is timed."""

from collections.abc import Iterator

import pytest

from bench import servers
from bench.load import BadReply, operations
from bench.workloads import views
from bench.workloads.views import VIEWS, User


@pytest.fixture(scope="module")
def cluster() -> Iterator[servers.Cluster]:
    with servers.cluster(2) as running:
        yield running


@pytest.mark.parametrize("name", VIEWS)
def test_returning_users_get_the_expected_replies(
    name: str, cluster: servers.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(views, "USERS", 3)
    cluster.prepare(workload := views.workload(name))
    with operations(cluster.ports["redis"], workload) as view_page:
        for _ in range(9):
            view_page()


@pytest.mark.parametrize("name", [name for name in VIEWS if name != "SETEX"])
def test_lost_key_invalidates_the_run(name: str, cluster: servers.Cluster) -> None:
    with operations(cluster.ports["redis"], views.workload(name)) as view_page, pytest.raises(BadReply, match="reply"):
        view_page()


@pytest.mark.parametrize("name", VIEWS)
def test_no_step_accepts_an_error(name: str) -> None:
    assert not any(step.accepts("-ERR") for step in VIEWS[name].steps(User("k", b"s" * 200, views=2)))
