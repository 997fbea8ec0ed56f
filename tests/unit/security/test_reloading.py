"""`ReloadingValue` reloads changed files, and keeps the previous value if the new content is unusable."""

import logging
import os
from pathlib import Path

import pytest

from gossip.security.credentials import ReloadingValue, UnusableFile
from tests.support.fakes import FakeMonotonicClock
from tests.support.messages import Like
from tests.support.nodes import wait_until


class Sum:
    """A test fixture around a `ReloadingValue` whose value is the sum of the numbers in some files."""

    def __init__(self, *paths: Path) -> None:
        self.loads = 0
        self._now = FakeMonotonicClock()
        self._paths = paths
        self._value = ReloadingValue([str(path) for path in paths], self._load, "NUMBERS", self._now)

    def _load(self) -> int:
        self.loads += 1
        try:
            return sum(int(path.read_text()) for path in self._paths)
        except ValueError:
            raise UnusableFile("there is no number in it") from None

    def after(self, seconds: float) -> int:
        self._now.now += seconds
        return self._value.get()


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "number").write_text("1")
    return tmp_path / "number"


def replace(path: Path, text: str) -> None:
    """Atomically replaces the file at `path` with a new file that contains `text`."""
    other = path.with_suffix(".new")
    other.write_text(text)
    other.replace(path)


def test_changed_file_is_loaded_after_a_second(path: Path) -> None:
    number = Sum(path)
    path.write_text("22")
    assert [number.after(0.9), number.after(0.2), number.after(5)] == [1, 22, 22]


def test_unchanged_file_is_loaded_once(path: Path) -> None:
    number = Sum(path)
    assert {number.after(2) for _ in range(10)} == {1}
    assert number.loads == 1


def test_any_of_several_files_may_change(path: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    other.write_text("1")
    number = Sum(path, other)
    assert number.after(2) == 2
    replace(other, "5")
    assert number.after(2) == 6


def test_change_that_keeps_size_and_time_is_found(path: Path) -> None:
    number, state = Sum(path), path.stat()
    replace(path, "2")
    os.utime(path, ns=(state.st_atime_ns, state.st_mtime_ns))
    assert number.after(2) == 2
    state = path.stat()

    def write_in_place() -> bool:
        """Rewrites the file, and returns whether its ctime changed. Older Linux kernels update ctime in 4 ms steps."""
        path.write_text("3")
        os.utime(path, ns=(state.st_atime_ns, state.st_mtime_ns))
        return path.stat().st_ctime_ns != state.st_ctime_ns

    wait_until(write_in_place)
    assert number.after(2) == 3


def test_swapped_links_of_a_kubernetes_secret_are_a_change(tmp_path: Path) -> None:
    for version in ("1", "2"):
        (tmp_path / f"..{version}").mkdir()
        (tmp_path / f"..{version}" / "number").write_text(version)
    (tmp_path / "..data").symlink_to("..1")
    (tmp_path / "number").symlink_to("..data/number")
    number = Sum(tmp_path / "number")
    (tmp_path / "..new").symlink_to("..2")
    (tmp_path / "..new").replace(tmp_path / "..data")
    assert number.after(2) == 2


def test_last_value_stays_while_a_changed_file_is_unusable(path: Path, caplog: pytest.LogCaptureFixture) -> None:
    number = Sum(path)
    with caplog.at_level(logging.INFO):
        path.write_text("none")
        assert number.after(2) == 1
        path.unlink()
        assert number.after(2) == 1
        path.write_text("3")
        assert number.after(2) == 3
    unusable = Like("changed files cannot be used; ...")
    assert [(record.getMessage(), getattr(record, "error", None)) for record in caplog.records] == [
        (unusable, "there is no number in it"),
        (unusable, f"{path}: No such file or directory"),
        ("changed files reloaded", None),
    ]


def test_first_load_must_succeed(path: Path) -> None:
    path.write_text("none")
    with pytest.raises(UnusableFile):
        Sum(path)
    path.unlink()
    with pytest.raises(FileNotFoundError):
        Sum(path)
