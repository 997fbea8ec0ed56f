"""The image's dependencies are pinned, tested, listed in the SBOM, and licensed."""

import json
import re
import subprocess
import sys

from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
from packaging.requirements import Requirement

from tests.packaging.release.checkout import VERSION
from tests.support.nodes import ROOT


def read_requirements(name: str) -> list[str]:
    return [line for line in (ROOT / name).read_text().splitlines() if line and line[0] not in "#-"]


def test_image_has_dnspython_only_in_a_tested_version_with_its_hash() -> None:
    (line,) = read_requirements("requirements-image.txt")
    assert re.fullmatch(r"dnspython==[\d.]+ --hash=sha256:[0-9a-f]{64}", line)
    (specifier,) = Requirement(line.partition(" --hash")[0]).specifier
    (tested,) = [r for r in map(Requirement, read_requirements("requirements.txt")) if r.name == "dnspython"]
    assert tested.specifier.contains(specifier.version)
    assert "--require-hashes" in (ROOT / "Dockerfile").read_text()


def test_sbom_is_valid_and_lists_what_runs() -> None:
    script = (ROOT / ".ci" / "sbom.py").read_text()
    result = subprocess.run([sys.executable, "-"], cwd=ROOT, input=script, capture_output=True, text=True, check=True)
    assert JsonStrictValidator(SchemaVersion.V1_6).validate_str(result.stdout) is None
    urls = {component["name"]: component["purl"] for component in json.loads(result.stdout)["components"]}
    assert urls["gossipcar"] == f"pkg:generic/gossipcar@{VERSION}"
    assert urls["python"].startswith(f"pkg:generic/python@{'.'.join(map(str, sys.version_info[:3]))}")
    assert urls["dnspython"].startswith("pkg:pypi/dnspython@2.")


def test_licence_of_each_dependency_is_included() -> None:
    text = (ROOT / "THIRD-PARTY.md").read_text()
    assert re.findall(r"^## (\S+)", text, re.MULTILINE) == ["dnspython"]
    assert "Permission to use, copy, modify, and/or distribute this software" in text
