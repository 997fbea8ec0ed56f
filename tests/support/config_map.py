"""Writes a folder as a kubelet writes a mounted ConfigMap."""

import shutil
import tempfile
from pathlib import Path


def mount_config_map(folder: Path, files: dict[str, bytes]) -> None:
    """Publishes a new version, in the order of the kubelet's steps."""
    folder.mkdir(exist_ok=True)
    old, version = (folder / "..data").resolve(), Path(tempfile.mkdtemp(prefix="..2027_", dir=folder))
    for name, content in files.items():
        (version / name).write_bytes(content)
    (folder / "..data_tmp").symlink_to(version.name)
    (folder / "..data_tmp").replace(folder / "..data")
    linked = {link.name for link in folder.iterdir() if not link.name.startswith("..")}
    for name in files.keys() - linked:
        (folder / name).symlink_to(f"..data/{name}")
    for name in linked - files.keys():
        (folder / name).unlink()
    shutil.rmtree(old, ignore_errors=True)
