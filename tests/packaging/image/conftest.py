"""One Docker engine for all tests, with the image built as `docs/start/tutorial.md` says."""

import os
from collections.abc import Iterator

import pytest

from tests.packaging.docs.markdown import TUTORIAL, examples
from tests.packaging.image.engine import Engine, engine_or_skip


@pytest.fixture(scope="session")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Engine]:
    engine_or_skip()
    with Engine(tmp_path_factory.mktemp("docker")) as engine:
        engine.import_base()
        yield engine


@pytest.fixture(scope="session")
def image(engine: Engine) -> str:
    """The name of the image. It is saved to the file `IMAGE_ARCHIVE`, if that is set, for the tests in Kubernetes."""
    engine.run(next(example.command for example in examples(TUTORIAL) if example.program == "docker"))
    if archive := os.environ.get("IMAGE_ARCHIVE"):
        engine.run(f"docker save -o {archive} gossipcar:latest")
    return "gossipcar"
