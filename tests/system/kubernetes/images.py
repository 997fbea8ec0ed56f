"""Writes an archive with the images that the tests in a cluster need:

    python -m tests.system.kubernetes.images FILE [--full]

They are today's Gossipcar, `pause`, which `machines.sh` starts in each pod, and with `--full` the previous release
and the Go example. Today's image comes from the file `IMAGE_ARCHIVE`, if the tests of the image have written it.
Each image has the Python of its own Dockerfile, which must be on the PATH, as `python3.15` for example.
This program starts a Docker engine, so it needs root, but no registry of images.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from gossip import __version__
from tests.packaging.image import base_image
from tests.packaging.image.engine import Engine
from tests.packaging.manifests.documented import GREETER, HELM_SETUP
from tests.support.releases import RELEASES, write_release

TAGS = {version: f"gossipcar:{version}" for version in RELEASES}
"""The image of each release. `gossipcar:latest` is today's."""

PUBLISHED = f"registry.example.com/gossipcar:{__version__}"
"""Today's image under the name in the docs. It is loaded into the machines, so nothing is pulled."""

PAUSE = 'FROM gossipcar:latest\nENTRYPOINT ["python", "-ISc", "import signal; signal.pause()"]\n'

GOLANG = f"FROM {base_image.tag()}\nCOPY go /go\nENV GOROOT=/go GOCACHE=/tmp/go PATH=/go/bin:/bin\n"


def build_greeter(engine: Engine, folder: Path) -> list[str]:
    """Builds the Go example by the manual's commands, on replacements for its two base images. Returns its tags."""
    go_root = subprocess.check_output(["go", "env", "GOROOT"], text=True).strip()
    shutil.copytree(go_root, folder / "go", ignore=shutil.ignore_patterns("test", "testdata", "*.a"))
    (folder / "Dockerfile").write_text(GOLANG)
    engine.run(f"docker build -t golang:1 {folder} && docker tag {base_image.tag()} busybox:1")
    builds = HELM_SETUP[1].replace(" --push", ""), GREETER[0].partition(" && ")[0]
    engine.run(" && ".join(builds))
    return [build.split()[3] for build in builds]


def main(archive: Path, releases: dict[str, str]) -> None:
    built = os.environ.get("IMAGE_ARCHIVE", "")
    with Engine(Path(tempfile.mkdtemp())) as engine, tempfile.TemporaryDirectory() as folder:
        if releases or not os.path.exists(built):
            engine.import_base()
        engine.run(f"docker load -i {built}" if os.path.exists(built) else "docker build -t gossipcar:latest .")
        engine.run(f"docker build -t pause:latest - <<'END'\n{PAUSE}END")
        engine.run(f"docker tag gossipcar:latest {PUBLISHED}")
        tags = ["gossipcar:latest", PUBLISHED, "pause:latest", *releases.values()]
        if releases:
            tags += build_greeter(engine, Path(folder, "golang"))
        for version, tag in releases.items():
            source = Path(folder, version)
            source.mkdir()
            write_release(version, source)
            engine.import_base(source)
            engine.run(f"docker build -t {tag} {source}")
        engine.run(f"docker save -o {archive.resolve()} {' '.join(tags)}")


if __name__ == "__main__":
    main(Path(sys.argv[1]), TAGS if "--full" in sys.argv else {})
