from pathlib import Path

import pytest

from gossip.container import cgroup


@pytest.fixture
def set_cgroups(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """A function that gives the process its cgroups, and their files."""
    monkeypatch.setattr(cgroup, "OWN_CGROUPS_FILE", str(tmp_path / "own"))
    monkeypatch.setattr(cgroup, "CGROUP_ROOT", str(tmp_path))

    def write(files: dict[str, object], own: str = "0::/\n") -> None:
        for name, content in {**files, "own": own.rstrip()}.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / "new").write_text(f"{content}\n")
            (tmp_path / "new").replace(tmp_path / name)

    return write
