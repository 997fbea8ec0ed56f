"""Writes an archive with the images that the tests in a cluster need: `python -m tests.system.kubernetes.images FILE`

They are today's Gossipcar, its releases since 0.2.0, and `pause`, which `machines.sh` starts in each pod. This
program starts a Docker engine to build them, so it needs root, but neither a network nor a registry.
"""

import sys
import tempfile
from pathlib import Path

from gossip import __version__
from tests.packaging.image.engine import Engine
from tests.support.releases import RELEASES, write_release

TAGS = {version: f"gossipcar:{version}" for version in RELEASES}
"""The image of each release. `gossipcar:latest` is today's."""

PUBLISHED = f"registry.example.com/gossipcar:{__version__}"
"""Today's image under the name in the docs. It is loaded into the machines, so nothing is pulled."""

PAUSE = 'FROM gossipcar:latest\nENTRYPOINT ["python", "-ISc", "import signal; signal.pause()"]\n'


def main(archive: Path) -> None:
    with Engine(Path(tempfile.mkdtemp())) as engine, tempfile.TemporaryDirectory() as folder:
        engine.import_base("python:3.13-slim")
        engine.run("docker build -t gossipcar:latest .")
        engine.run(f"docker build -t pause:latest - <<'END'\n{PAUSE}END")
        engine.run(f"docker tag gossipcar:latest {PUBLISHED}")
        for version, tag in TAGS.items():
            source = Path(folder, version)
            source.mkdir()
            write_release(version, source)
            engine.run(f"docker build -t {tag} {source}")
        engine.run(
            f"docker save -o {archive.resolve()} gossipcar:latest {PUBLISHED} pause:latest {' '.join(TAGS.values())}"
        )


if __name__ == "__main__":
    main(Path(sys.argv[1]))
