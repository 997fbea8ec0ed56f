"""A replacement for the official Python image, made from the interpreter that runs the tests. For tests only.

It has the layout of the official image: the interpreter under /usr/local, with pip and ensurepip, a shell and a few
tools. It includes wheels of dnspython and lupa, so that `docker build` works without a network.
"""

import hashlib
import importlib.metadata
import io
import os
import re
import shutil
import site
import stat
import subprocess
import sys
import sysconfig
import tarfile
import zipfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO

from tests.support.nodes import ROOT

(TAG,) = re.findall(r"^ARG PYTHON=(\S+)$", (ROOT / "Dockerfile").read_text(), re.MULTILINE)
"""The name of the image that the Dockerfile builds on."""

TOOLS = ("sh", "grep", "chmod", "rm", "sed", "sleep")
"""Programs that the Dockerfile and the tests use, besides Python and pip."""

LIBRARIES = "/usr/local/lib"
"""The folder of all shared libraries. LD_LIBRARY_PATH must name it."""

_EXCLUDED_FOLDERS = {"__pycache__", "site-packages", "dist-packages", "test", "tests", "idlelib", "tkinter"}
_EXCLUDED_FILES = ("_tkinter", "EXTERNALLY-MANAGED")
_NAME = f"python{sys.version_info[0]}.{sys.version_info[1]}"
_PACKAGES = site.getsitepackages(["/usr/local"])[-1]
"""The folder for packages of this interpreter if it were in /usr/local."""

_PIP_CONFIG = "[global]\nno-index = true\nfind-links = /wheels\n"
# The wheels are rebuilt from installed files, so their hashes, and perhaps their versions, differ from the pinned ones.
_PIP = """#!/bin/sh
sed -i '{replacements}' /tmp/requirements-image.txt
exec python -m pip "$@"
"""


def write(file: IO[bytes]) -> None:
    """Write the image's file system as a tar archive."""
    python = Path(sys.executable).resolve()
    library = Path(sysconfig.get_path("stdlib"))
    files = list(_files(library))
    tools = [Path(found) for tool in TOOLS if (found := shutil.which(tool))]
    with tarfile.open(fileobj=file, mode="w|", dereference=True) as tar:
        for name, mode in (("tmp", 0o1777), ("bin", 0o755)):
            _add_special(tar, name, tarfile.DIRTYPE, mode)
        for tool in tools:
            _add(tar, tool, f"/bin/{tool.name}")
        _add(tar, python, f"/usr/local/bin/{_NAME}")
        for name in ("python", "python3"):
            _add_special(tar, f"usr/local/bin/{name}", tarfile.SYMTYPE, 0o777, _NAME)
        for path in files:
            _add(tar, path, f"/usr/local/lib/{_NAME}/{path.relative_to(library)}")
        for name, path in _installed("pip"):
            _add(tar, path, f"{_PACKAGES}/{name}")
        _add_special(tar, "usr/local/bin/pip", tarfile.SYMTYPE, 0o777, "pip3")
        _add_bytes(tar, "etc/pip.conf", _PIP_CONFIG.encode())
        replacements = []
        for package in ("dnspython", "lupa"):
            version, wheel = _wheel(package)
            _add_bytes(tar, f"wheels/{package}-{version}-py3-none-any.whl", wheel)
            digest = hashlib.sha256(wheel).hexdigest()
            replacements.append(f"s/^{package}==.*/{package}=={version} --hash=sha256:{digest}/")
        pip = _PIP.format(replacements=";".join(replacements))
        _add_bytes(tar, "usr/local/bin/pip3", pip.encode(), 0o755)
        extensions = [path for path in (*files, *dict(_installed("lupa")).values()) if path.suffix == ".so"]
        for path in _libraries([python, *tools, *extensions]):
            # Each program names the loader by its absolute path.
            is_loader = path.name.startswith("ld-")
            _add(tar, path, str(path) if is_loader else f"{LIBRARIES}/{path.name}")


def _files(folder: Path) -> Iterator[Path]:
    for parent, folders, names in os.walk(folder):
        folders[:] = [f for f in folders if f not in _EXCLUDED_FOLDERS and not f.startswith("config-")]
        files = (Path(parent, name) for name in names)
        yield from (path for path in files if path.is_file() and not path.name.startswith(_EXCLUDED_FILES))


def _installed(package: str) -> Iterator[tuple[str, Path]]:
    """Yield the files of an installed package: the relative name and the path of each."""
    for path in importlib.metadata.distribution(package).files or []:
        if path.suffix != ".pyc" and path.parts[0] != "..":
            yield str(path), Path(str(path.locate()))


def _libraries(programs: Iterable[Path]) -> set[Path]:
    """Return the shared libraries that the programs need, and libgcc, which glibc loads when a thread ends."""
    printed = subprocess.run(["ldd", *map(str, programs)], stdout=subprocess.PIPE, text=True, check=True).stdout
    found = {Path(path) for path in re.findall(r"(?:=>|^)\s+(/\S+) \(0x", printed, re.MULTILINE)}
    libgcc = {path.with_name("libgcc_s.so.1") for path in found if path.name == "libc.so.6"}
    # A machine can have a library twice, such as libgcc beside a newer compiler. The one that `ldd` names wins.
    by_name = {path.name: path for path in (*sorted(libgcc), *sorted(found)) if path.exists()}
    return set(by_name.values())


def _wheel(package: str) -> tuple[str, bytes]:
    """Return the version of an installed package, and a wheel of it."""
    wheel = io.BytesIO()
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, path in _installed(package):
            archive.write(path, name)
    return importlib.metadata.version(package), wheel.getvalue()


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
