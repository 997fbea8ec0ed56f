"""Updates from the previous release to today's version, and back, by manifest and by image. No pod loses its map."""

from collections.abc import Iterator

import pytest

from tests.support.releases import PREVIOUS_RELEASE
from tests.system.kubernetes.application import NAME, Application

pytestmark = pytest.mark.release


@pytest.fixture(scope="module")
def application(cluster_script: str) -> Iterator[Application]:
    """Three pods with the manifest and the image of the previous release."""
    with Application("previous") as application:
        application.apply(PREVIOUS_RELEASE)
        application.wait()
        application.write_old_keys()
        yield application


def assert_nobody_notices_rollout(application: Application) -> None:
    application.wait()
    application.assert_nobody_noticed()


def test_apply_todays_manifest_and_undo(application: Application) -> None:
    application.apply()
    assert_nobody_notices_rollout(application)
    application.run("rollout", "undo", f"deployment/{NAME}")
    assert_nobody_notices_rollout(application)


def test_set_todays_image_and_apply_the_releases_manifest(application: Application) -> None:
    application.run("set", "image", f"deployment/{NAME}", "gossipcar=gossipcar:latest")
    assert_nobody_notices_rollout(application)
    application.apply(PREVIOUS_RELEASE)
    assert_nobody_notices_rollout(application)
