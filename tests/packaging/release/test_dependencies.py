"""The image's dependencies are pinned, tested, listed in the SBOM, and licensed."""

import json
import re
import subprocess
import sys

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.packaging.release.checkout import VERSION
from tests.support.nodes import ROOT
from tests.support.programs import run

VALIDATE_SBOM = """
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator

sys.exit(JsonStrictValidator(SchemaVersion.V1_6).validate_str(sys.stdin.read()))
"""
"""A program, because the tests' own process doesn't check IRIs (`tests/__init__.py`)."""


def read_requirements(name: str) -> list[str]:
    return [line for line in (ROOT / name).read_text().splitlines() if line and line[0] not in "#-"]


def test_image_has_only_dnspython_and_lupa_in_tested_versions_with_their_hashes() -> None:
    dnspython, lupa = read_requirements("requirements-image.txt")
    assert re.fullmatch(r"dnspython==[\d.]+ --hash=sha256:[0-9a-f]{64}", dnspython)
    assert re.fullmatch(r"lupa==[\d.]+( --hash=sha256:[0-9a-f]{64}){2}", lupa), "a wheel for each architecture"
    requirements = [*read_requirements("requirements.txt"), *read_requirements("requirements-dev.txt")]
    tested = {r.name: r.specifier for r in (Requirement(line.partition(" #")[0]) for line in requirements)}
    for line in (dnspython, lupa):
        name, version = line.split()[0].split("==")
        assert tested[name].contains(version)
    assert "--require-hashes" in (ROOT / "Dockerfile").read_text()


def test_each_package_for_development_and_builds_is_pinned_to_a_version_that_it_allows() -> None:
    pins = [*map(Requirement, read_requirements(".ci/constraints.txt"))]
    versions = {pin.name: str(pin.specifier)[2:] for pin in pins if not pin.marker or pin.marker.evaluate()}
    builds = (ROOT / ".ci/package").read_text() + (ROOT / "pyproject.toml").read_text()
    build, flit = re.findall(r'(?:build|flit_core)>=[^"]+', builds)
    for line in (*read_requirements("requirements.txt"), *read_requirements("requirements-dev.txt"), build, flit):
        wanted = Requirement(line.partition(" #")[0])
        if not wanted.marker or wanted.marker.evaluate():
            assert versions.get(canonicalize_name(wanted.name), "0") in wanted.specifier, f"run .ci/pin for {wanted}"


def test_ci_tests_with_the_oldest_python_and_that_of_the_image() -> None:
    oldest = (ROOT / ".python-version").read_text().strip()
    assert f'requires-python = ">={oldest}"' in (ROOT / "pyproject.toml").read_text()
    versions = "".join(re.findall(r"^(?:IMAGE_)?PYTHON=.*\n", (ROOT / ".ci" / "run").read_text(), re.MULTILINE))
    printed = subprocess.check_output(["bash", "-c", versions + "echo $PYTHON $IMAGE_PYTHON"], cwd=ROOT, text=True)
    assert printed == "3.14 3.15\n"


def test_sbom_is_valid_and_lists_what_runs() -> None:
    script = (ROOT / ".ci" / "sbom.py").read_text()
    result = subprocess.run([sys.executable, "-"], cwd=ROOT, input=script, capture_output=True, text=True, check=True)
    run(sys.executable, "-c", VALIDATE_SBOM, given=result.stdout.encode())
    urls = {component["name"]: component["purl"] for component in json.loads(result.stdout)["components"]}
    assert urls["gossipcar"] == f"pkg:generic/gossipcar@{VERSION}"
    assert urls["python"].startswith(f"pkg:generic/python@{'.'.join(map(str, sys.version_info[:3]))}")
    assert urls["dnspython"].startswith("pkg:pypi/dnspython@2.")
    assert urls["lupa"].startswith("pkg:pypi/lupa@2.")


def test_licence_of_each_dependency_is_included() -> None:
    text = (ROOT / "THIRD-PARTY.md").read_text()
    assert re.findall(r"^## (\S+)", text, re.MULTILINE) == ["dnspython", "lupa"]
    assert "Lua.org, PUC-Rio" in text
    assert "Permission to use, copy, modify" in text
