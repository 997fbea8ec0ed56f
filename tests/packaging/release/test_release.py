"""The release script publishes a tagged version with its notes, files and checksums."""

import hashlib
import re
import shutil
import subprocess
from pathlib import Path

import pytest

import gossip
from tests.packaging.release.checkout import VERSION, Checkout
from tests.support.nodes import ROOT
from tests.support.releases import RELEASES


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    if not shutil.which("git"):
        pytest.skip("git is not installed (Debian: apt-get install git)")
    return Checkout(tmp_path)


def release_headings() -> list[str]:
    """Returns the changelog's headings, newest first."""
    return re.findall(r"^## (.*)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)


def test_latest_release_in_the_changelog_is_the_current_version() -> None:
    assert release_headings()[0].split()[0] == VERSION == gossip.__version__


def test_each_release_in_the_changelog_has_the_date_of_its_commit() -> None:
    headings = [heading for heading in release_headings() if heading != f"{VERSION} (unreleased)"]
    assert [heading for heading in headings if not re.fullmatch(r"[\d.]+ \(\d{4}-\d\d-\d\d\)", heading)] == []
    command = ["git", "show", "--no-patch", "--format=%cs", *RELEASES.values()]
    dates = subprocess.check_output(command, cwd=ROOT, text=True).split()
    assert {f"{version} ({date})" for version, date in zip(RELEASES, dates, strict=True)} <= {*headings}


def test_each_release_in_the_changelog_opens_with_what_it_brings() -> None:
    changelog = (ROOT / "CHANGELOG.md").read_text()
    openings = dict(re.findall(r"^## (\S+).*\n\n(.*)", changelog, re.MULTILINE))
    assert len(openings) == len(release_headings())
    assert [version for version, line in openings.items() if line.startswith(("You can upgrade", "*", "-"))] == []


def test_notes_are_the_versions_section_of_the_changelog(checkout: Checkout) -> None:
    changelog = "# Changelog\n\n## 1.10.0\n\n- Later.\n\n## 1.1.0 (2026-11-29)\n\n- One.\n- Two.\n"
    (checkout.folder / "CHANGELOG.md").write_text(changelog)
    assert checkout.run(".ci/notes", "1.10.0").stdout == "- Later.\n"
    assert checkout.run(".ci/notes", "1.1.0").stdout == "- One.\n- Two.\n"
    for version in ("1", "9.9.9", ""):
        result = checkout.run(".ci/notes", version)
        assert (result.returncode, result.stdout) == (1, "")
        assert result.stderr == f"CHANGELOG.md has no section for {version}\n"


def test_release_has_notes_files_and_checksums(checkout: Checkout, tmp_path: Path) -> None:
    checkout.fake("gh", f'printf "%s\\n" "$@" >{tmp_path}/arguments')
    checkout.commit(f"v{VERSION}")
    files = tmp_path / "files"
    files.mkdir()
    (files / "b.tar").write_bytes(b"the image")
    (files / "a.json").write_bytes(b"the list")
    result = checkout.run(".ci/release", str(files))
    assert result.returncode == 0, result.stderr
    arguments = (tmp_path / "arguments").read_text()
    assert arguments.startswith(f"release\ncreate\nv{VERSION}\n--verify-tag\n--title\nGossipcar {VERSION}\n--notes\n")
    assert checkout.run(".ci/notes", VERSION).stdout in arguments
    assert arguments.splitlines()[-3:] == [str(files / name) for name in ("SHA256SUMS", "a.json", "b.tar")]
    of_a, of_b = hashlib.sha256(b"the list").hexdigest(), hashlib.sha256(b"the image").hexdigest()
    assert (files / "SHA256SUMS").read_text() == f"{of_a}  a.json\n{of_b}  b.tar\n"


def test_release_publishes_one_image_for_all_architectures(checkout: Checkout, tmp_path: Path) -> None:
    checkout.fake("docker", f'echo "$@" >>{tmp_path}/commands; [ "$1" != login ] || cat >{tmp_path}/password')
    checkout.fake("gh", "")
    checkout.commit(f"v{VERSION}")
    files = tmp_path / "files"
    files.mkdir()
    archives = [files / f"gossipcar-{VERSION}-{architecture}.tar" for architecture in ("amd64", "arm64")]
    for archive in archives:
        archive.touch()
    environ = {
        "REGISTRY": "registry.test",
        "GITHUB_REPOSITORY": "Owner/Fork",
        "GITHUB_ACTOR": "me",
        "GH_TOKEN": "sesame",
    }
    result = checkout.run(".ci/release", str(files), **environ)
    assert result.returncode == 0, result.stderr
    image = f"registry.test/owner/fork:{VERSION}"
    assert (tmp_path / "password").read_text() == "sesame\n"
    assert (tmp_path / "commands").read_text().splitlines() == [
        "login registry.test --username me --password-stdin",
        f"load -i {archives[0]}",
        f"tag gossipcar:{VERSION} {image}-amd64",
        f"push {image}-amd64",
        f"load -i {archives[1]}",
        f"tag gossipcar:{VERSION} {image}-arm64",
        f"push {image}-arm64",
        f"buildx imagetools create --tag {image} --tag registry.test/owner/fork:latest {image}-amd64 {image}-arm64",
    ]
    assert f"image: {image}\n" in (files / "k8s-deploy.yaml").read_text()


@pytest.mark.parametrize("tag", ["v0.0.1", VERSION, f"v{VERSION}-rc1"])
def test_release_needs_the_tag_of_its_version(checkout: Checkout, tag: str) -> None:
    checkout.fake("gh", "echo published")
    checkout.commit(tag)
    result = checkout.run(".ci/release", ".")
    assert (result.returncode, result.stdout) == (1, "")
    assert f"not have the tag v{VERSION};" in result.stderr


CLEAN = "No known vulnerabilities found"
VULNERABLE = "Found 1 known vulnerability in 1 package"
UNREACHABLE = "ERROR: the service does not answer"


@pytest.mark.parametrize(
    ("audit", "environ", "status", "printed"),
    [
        (f"echo '{CLEAN}'", {}, 0, CLEAN),
        (f"echo '{VULNERABLE}'; exit 1", {}, 1, VULNERABLE),
        (f"echo '{UNREACHABLE}'; exit 1", {"GITHUB_ACTIONS": "true"}, 1, UNREACHABLE),
        (f"echo '{UNREACHABLE}'; exit 1", {}, 0, f"NOT AUDITED, .*: {UNREACHABLE}"),
    ],
    ids=["clean", "vulnerable", "unreachable in CI", "unreachable elsewhere"],
)
def test_audit_fails_for_known_vulnerabilities(
    checkout: Checkout, audit: str, environ: dict[str, str], status: int, printed: str
) -> None:
    checkout.fake("pip-audit", audit)
    result = checkout.run(".ci/audit", **environ)
    assert result.returncode == status
    assert re.fullmatch(f"{printed}\n", result.stdout + result.stderr)
