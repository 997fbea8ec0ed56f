"""Writes an archive with the images that the tests in a cluster need:

    python -m tests.system.kubernetes.images FILE [--full]

They are today's Gossipcar, `pause`, which `machines.sh` starts in each pod, and with `--full` the releases since 0.2.0
and the Go example. Today's image comes from the file `IMAGE_ARCHIVE`, if the tests of the image have written it.
This program starts a Docker engine, so it needs root, but neither a network nor a registry.
"""

import os
import shutil
import sys
import tempfile
from pathlib import Path

from gossip import __version__
from tests.packaging.image.engine import Engine
from tests.packaging.manifests.documented import GREETER
from tests.support.nodes import ROOT
from tests.support.releases import RELEASES, write_release

TAGS = {version: f"gossipcar:{version}" for version in RELEASES}
"""The image of each release. `gossipcar:latest` is today's."""

PUBLISHED = f"registry.example.com/gossipcar:{__version__}"
"""Today's image under the name in the docs. It is loaded into the machines, so nothing is pulled."""

BUILD_GREETER = f"{GREETER[0]} && {GREETER[1].partition(' && ')[0]}"

PAUSE = 'FROM gossipcar:latest\nENTRYPOINT ["python", "-ISc", "import signal; signal.pause()"]\n'


def main(archive: Path, releases: dict[str, str]) -> None:
    built = os.environ.get("IMAGE_ARCHIVE", "")
    with Engine(Path(tempfile.mkdtemp())) as engine, tempfile.TemporaryDirectory() as folder:
        if releases or not os.path.exists(built):
            engine.import_base("python:3.13-slim")
        engine.run(f"docker load -i {built}" if os.path.exists(built) else "docker build -t gossipcar:latest .")
        engine.run(f"docker build -t pause:latest - <<'END'\n{PAUSE}END")
        engine.run(f"docker tag gossipcar:latest {PUBLISHED}")
        for version, tag in releases.items():
            source = Path(folder, version)
            source.mkdir()
            write_release(version, source)
            engine.run(f"docker build -t {tag} {source}")
        tags = ["gossipcar:latest", PUBLISHED, "pause:latest", *releases.values()]
        if releases:
            engine.run(f"cd {shutil.copytree(ROOT / 'examples', Path(folder, 'examples')).parent} && {BUILD_GREETER}")
            tags.append("greeter:latest")
        engine.run(f"docker save -o {archive.resolve()} {' '.join(tags)}")


if __name__ == "__main__":
    main(Path(sys.argv[1]), TAGS if "--full" in sys.argv else {})
