"""Updates from each release to today's version, and back, by manifest and by image. No pod loses its map.

Several releases are tried at the same time, each in a namespace of its own, because a rollout mostly waits.
"""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.system.kubernetes.application import NAME, Application
from tests.system.kubernetes.images import TAGS

pytestmark = pytest.mark.release

RELEASES_AT_ONCE = 4
"""All releases at once would overload two cores, so requests would take over a second and fail the test."""

GROUPS = [[*TAGS][start : start + RELEASES_AT_ONCE] for start in range(0, len(TAGS), RELEASES_AT_ONCE)]


@pytest.fixture(scope="module", params=GROUPS, ids=",".join)
def applications(request: pytest.FixtureRequest) -> Iterator[dict[str, Application]]:
    """An application for each release of a group, with its manifest and image."""
    with ExitStack() as stack:
        found = {
            release: stack.enter_context(Application(f"from-{release.replace('.', '-')}")) for release in request.param
        }
        for release, application in found.items():
            application.apply(release)
        for application in found.values():
            application.wait()
            application.write_old_keys()
        yield found


def assert_nobody_notices_rollout(applications: dict[str, Application]) -> None:
    for application in applications.values():
        application.wait()
    for application in applications.values():
        application.assert_nobody_noticed()


def test_apply_todays_manifest_and_undo(applications: dict[str, Application]) -> None:
    for application in applications.values():
        application.apply()
    assert_nobody_notices_rollout(applications)
    for application in applications.values():
        application.run("rollout", "undo", f"deployment/{NAME}")
    assert_nobody_notices_rollout(applications)


def test_set_todays_image_and_apply_the_releases_manifest(applications: dict[str, Application]) -> None:
    for application in applications.values():
        application.run("set", "image", f"deployment/{NAME}", "gossipcar=gossipcar:latest")
    assert_nobody_notices_rollout(applications)
    for release, application in applications.items():
        application.apply(release)
    assert_nobody_notices_rollout(applications)
