"""A replacement for the official Python image, made from an interpreter on the PATH. For tests only.

It has the layout of the official image: the interpreter under /usr/local, with pip and ensurepip, a shell and a few
tools. It includes the wheels of `requirements-image.txt`, so that `docker build` works without a network.
"""

import io
import os
import re
import shutil
import stat
import subprocess
import tarfile
import tempfile
import zipfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO

import pytest

from tests.support.nodes import ROOT

TOOLS = ("sh", "grep", "chmod", "rm", "sleep")
"""Programs that the Dockerfile and the tests use, besides Python and pip."""

LIBRARIES = "/usr/local/lib"
"""The folder of all shared libraries. LD_LIBRARY_PATH must name it."""

_EXCLUDED_FOLDERS = {"__pycache__", "site-packages", "dist-packages", "test", "tests", "idlelib", "tkinter"}
_EXCLUDED_FILES = ("_tkinter", "EXTERNALLY-MANAGED")

_PIP_CONFIG = b"[global]\nno-index = true\nfind-links = /wheels\n"
_PIP = b'#!/bin/sh\nexec python -m pip "$@"\n'

_PRINT_PATHS = """
import pip, site, sys, sysconfig
print(sys.executable, sysconfig.get_path("stdlib"), *pip.__path__, site.getsitepackages(["/usr/local"])[-1], sep="\\n")
"""
"""Prints the paths of the interpreter, its standard library and its pip, and its packages' folder in /usr/local."""


def python_version(checkout: Path = ROOT) -> str:
    """Returns the version of Python that a checkout's Dockerfile builds on, such as `3.15`."""
    (version,) = re.findall(r"(?m)^ARG PYTHON=python:(\S+)-slim$", (checkout / "Dockerfile").read_text())
    return version


def tag(checkout: Path = ROOT) -> str:
    """Returns the name of the image that a checkout's Dockerfile builds on."""
    return f"python:{python_version(checkout)}-slim"


def interpreter(checkout: Path = ROOT) -> str:
    """Returns the path of the Python that a checkout's Dockerfile names. Skips the test if the PATH lacks it."""
    name = f"python{python_version(checkout)}"
    return shutil.which(name) or pytest.skip(f"the image needs {name} on the PATH")


def write(file: IO[bytes], checkout: Path) -> None:
    """Writes the file system of a checkout's base image as a tar archive."""
    name = f"python{python_version(checkout)}"
    printed = subprocess.check_output([interpreter(checkout), "-Ic", _PRINT_PATHS], text=True)
    python, library, pip, packages = map(Path, printed.splitlines())
    files = list(_files(library))
    tools = [Path(found) for tool in TOOLS if (found := shutil.which(tool))]
    with tarfile.open(fileobj=file, mode="w|", dereference=True) as tar, tempfile.TemporaryDirectory() as folder:
        for top, mode in (("tmp", 0o1777), ("bin", 0o755)):
            _add_special(tar, top, tarfile.DIRTYPE, mode)
        for tool in tools:
            _add(tar, tool, f"/bin/{tool.name}")
        _add(tar, python.resolve(), f"/usr/local/bin/{name}")
        for link in ("python", "python3"):
            _add_special(tar, f"usr/local/bin/{link}", tarfile.SYMTYPE, 0o777, name)
        for path in files:
            _add(tar, path, f"/usr/local/lib/{name}/{path.relative_to(library)}")
        for part in (pip, *pip.parent.glob("pip-*.dist-info")):
            for path in _files(part):
                _add(tar, path, f"{packages}/{path.relative_to(pip.parent)}")
        _add_bytes(tar, "usr/local/bin/pip3", _PIP, 0o755)
        _add_special(tar, "usr/local/bin/pip", tarfile.SYMTYPE, 0o777, "pip3")
        _add_bytes(tar, "etc/pip.conf", _PIP_CONFIG)
        for wheel in _download_wheels(python, checkout, Path(folder)):
            _add(tar, wheel, f"/wheels/{wheel.name}")
            with zipfile.ZipFile(wheel) as archive:
                archive.extractall(folder)  # for `ldd`
        extensions = [path for path in (*files, *_files(Path(folder))) if path.suffix == ".so"]
        for path in _libraries([python.resolve(), *tools, *extensions]):
            # Each program names the loader by its absolute path.
            is_loader = path.name.startswith("ld-")
            _add(tar, path, str(path) if is_loader else f"{LIBRARIES}/{path.name}")


def _download_wheels(python: Path, checkout: Path, folder: Path) -> list[Path]:
    """Returns the wheels of a checkout's image. pip checks their hashes, so a hash for another Python fails here."""
    download = "download", "--quiet", "--disable-pip-version-check", "--only-binary=:all:", f"--dest={folder}"
    environ = {**os.environ, "PIP_CONSTRAINT": ""}  # the pins of the tests may differ from those of the image
    subprocess.run([python, "-m", "pip", *download, "-r", checkout / "requirements-image.txt"], env=environ, check=True)
    return sorted(folder.glob("*.whl"))


def _files(folder: Path) -> Iterator[Path]:
    for parent, folders, names in os.walk(folder):
        folders[:] = [f for f in folders if f not in _EXCLUDED_FOLDERS and not f.startswith("config-")]
        files = (Path(parent, name) for name in names)
        yield from (path for path in files if path.is_file() and not path.name.startswith(_EXCLUDED_FILES))


def _libraries(programs: Iterable[Path]) -> set[Path]:
    """Return the shared libraries that the programs need, and libgcc, which glibc loads when a thread ends."""
    printed = subprocess.run(["ldd", *map(str, programs)], capture_output=True, text=True, check=True).stdout
    found = {Path(path) for path in re.findall(r"(?:=>|^)\s+(/\S+) \(0x", printed, re.MULTILINE)}
    libgcc = {path.with_name("libgcc_s.so.1") for path in found if path.name == "libc.so.6"}
    # A machine can have a library twice, such as libgcc beside a newer compiler. The one that `ldd` names wins.
    by_name = {path.name: path for path in (*sorted(libgcc), *sorted(found)) if path.exists()}
    return set(by_name.values())


def _owned_by_root(info: tarfile.TarInfo) -> tarfile.TarInfo:
    info.uid = info.gid = 0
    info.uname = info.gname = "root"
    return info


def _add(tar: tarfile.TarFile, path: Path, name: str) -> None:
    info = _owned_by_root(tar.gettarinfo(path, name.lstrip("/")))
    info.type = tarfile.REGTYPE  # also for hard links
    info.size = path.stat().st_size
    info.mode = 0o755 if path.stat().st_mode & stat.S_IXUSR else 0o644
    with path.open("rb") as content:
        tar.addfile(info, content)


def _add_bytes(tar: tarfile.TarFile, name: str, content: bytes, mode: int = 0o644) -> None:
    info = tarfile.TarInfo(name)
    info.size, info.mode = len(content), mode
    tar.addfile(info, io.BytesIO(content))


def _add_special(tar: tarfile.TarFile, name: str, kind: bytes, mode: int, target: str = "") -> None:
    info = tarfile.TarInfo(name)
    info.type, info.mode, info.linkname = kind, mode, target
    tar.addfile(info)
