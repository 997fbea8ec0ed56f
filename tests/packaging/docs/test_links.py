"""Links and file names in the docs exist, and the index links to every page."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.packaging.docs.markdown import DOCS, PAGES, README, anchors, links
from tests.support.nodes import ROOT
from tests.support.releases import RELEASES


def exists(link: str, page: Path) -> bool:
    """Return whether the file, and the heading, that a link on the page names exist."""
    path, _, anchor = link.partition("#")
    target = page.parent / path if path else page
    return bool(link) and target.exists() and (not anchor or anchor in anchors(target.read_text()))


def broken_links(page: Path) -> list[str]:
    """Return a page's links to files or headings that do not exist. External links are skipped."""
    return [link for link in links(page.read_text()) if not re.match(r"\w+:", link) and not exists(link, page)]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_links_and_named_files_exist(page: Path) -> None:
    assert broken_links(page) == []
    names = re.findall(r"`((?:gossip|tests|docs|bench|deploy)/[\w./-]*)`", page.read_text())
    assert [name for name in names if not (ROOT / name).exists()] == []


def test_pages_that_messages_manifests_and_comments_name_exist() -> None:
    command = ["git", "grep", "-IohE", r"docs/[[:alnum:]_/-]+\.md(#[[:alnum:]_-]+)?"]
    named = {*subprocess.check_output(command, cwd=ROOT, text=True).split()}
    assert {"docs/runbook.md#gossipcarmapemptied", "docs/operate/sizing.md#cpu"} <= named
    assert [link for link in sorted(named) if not exists(link, README)] == []


def test_pages_that_alerts_and_messages_of_earlier_releases_name_exist() -> None:
    command = ["git", "grep", "-ohE", r"docs/[a-z/-]+\.md(#[a-z0-9_-]+)?", *RELEASES.values(), "--", "gossip", "deploy"]
    named = {*subprocess.check_output(command, cwd=ROOT, text=True).split()}
    assert "docs/runbook.md#what-the-doctor-finds" in named
    assert [link for link in sorted(named) if not exists(link, README)] == []


def test_every_page_can_be_reached_from_the_readme() -> None:
    reached, queue = set(), [README]
    while queue:
        page = queue.pop()
        reached.add(page)
        linked = {(page.parent / link.partition("#")[0]).resolve() for link in links(page.read_text())}
        queue += (linked & set(PAGES)) - reached
    assert set(PAGES) - reached == set()


def test_index_lists_every_page_of_the_manual() -> None:
    pages = {page.relative_to(DOCS).as_posix() for page in DOCS.rglob("*.md")}
    assert pages - {*links((DOCS / "README.md").read_text())} == {"README.md"}


def test_broken_links_are_found(tmp_path: Path) -> None:
    (tmp_path / "other.md").write_text("# Well `a/b`, then!\n\n## Twice\n\n## Twice\n\n```\n# no heading\n```\n")
    (tmp_path / "page.md").write_text(
        "[a](other.md) [b](other.md#well-ab-then) [c](other.md#twice-1) [d](https://example.org/) ![e](none.png)\n\n"
        "`[f](none.md)`\n\n| [g](other.md#no-heading) | [h](#here) |\n| --- | --- |\n| [i](other.md#Twice) | |\n"
    )
    assert broken_links(tmp_path / "page.md") == ["none.png", "other.md#no-heading", "#here", "other.md#Twice"]
