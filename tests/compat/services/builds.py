"""Builds the programs in `java/` and `go/` with the manual's own lines in them.

A line such as `// Manual: use/frameworks#go redis.NewClient` stands for the code block of that section which contains
that text. The block's address is replaced by the program's variable `address`.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

from tests.packaging.docs.markdown import text_of
from tests.support.go import run_go
from tests.support.programs import program

HERE = Path(__file__).parent
BUILD_SECONDS = 900
"""The first build downloads the libraries."""

_LEAN_JVM = "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"
QUICK_START = *_LEAN_JVM, "-Xmx256m"
"""Options with which a JVM starts in half the CPU time."""

_GO_TAGS = "-tags=nomsgpack"
"""Leaves out gin's MessagePack codec, which is slow to compile."""

_PLACE = re.compile(r"^[ \t]*// Manual: (\S+) (.+)\n", re.MULTILINE)


def documented_block(section: str, text: str) -> str:
    """Returns the only code block of a section of the manual that contains `text`."""
    blocks = re.findall(r"^```\w+\n(.*?)^```", text_of(section), re.DOTALL | re.MULTILINE)
    (block,) = [block for block in blocks if text in block]
    return block


def _copy(language: str, folder: Path) -> Path:
    def lines(place: re.Match[str]) -> str:
        block = documented_block(*place.groups())
        return block.replace('"localhost:6379"', "address").replace('"http://localhost:80"', '"http://" + address')

    copy = shutil.copytree(HERE / language, folder / language)
    for path in copy.glob(f"*/**/*.{language}"):
        path.write_text(_PLACE.sub(lines, path.read_text()))
    return copy


def build_go(folder: Path, name: str) -> list[str]:
    """Builds and vets a program of the Go module, and returns the command that runs it."""
    module = _copy("go", folder)
    run_go("build", _GO_TAGS, "-o", str(folder / name), f"./{name}", folder=module)
    run_go("vet", _GO_TAGS, f"./{name}", folder=module)
    return [str(folder / name)]


def _maven(folder: Path, module: str, *arguments: str) -> Path:
    project = _copy("java", folder)
    command = [program("mvn"), "--batch-mode", "--quiet", f"--projects={module}", *arguments]
    environ = os.environ | {"MAVEN_OPTS": " ".join([*_LEAN_JVM, os.environ.get("MAVEN_OPTS", "")])}
    done = subprocess.run(command, cwd=project, env=environ, capture_output=True, text=True, timeout=BUILD_SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr
    return project / module / "target"


def build_java(folder: Path, module: str, *options: str) -> list[str]:
    """Builds a module of the Maven project, and returns the command that runs it, up to the main class."""
    target = _maven(folder, module, *options, "compile", "dependency:copy-dependencies")
    return [program("java"), *QUICK_START, "-cp", f"{target}/classes:{target}/dependency/*"]


def build_quarkus(folder: Path) -> list[str]:
    """Builds the module `quarkus`, and returns the command that runs it."""
    target = _maven(folder, "quarkus", "compile", "jar:jar", "quarkus:build")
    return [program("java"), *QUICK_START, "-jar", f"{target}/quarkus-app/quarkus-run.jar"]
