"""Reads a *seed folder*, such as a mounted ConfigMap: each file's name is a key, and its content is the value.

A kubelet writes each version of a ConfigMap into a new hidden folder, points the link `..data` to it, and then removes
the old one. The names beside `..data` are links that follow one by one.

Invariant: a mount is read through `..data`, and any folder is read again if it has changed meanwhile. So all values
are of one version.
"""

import os
import re
from contextlib import suppress
from typing import NamedTuple

from gossip.input.errors import InputTooLarge, InvalidInput
from gossip.input.validation import check_value_size, to_key
from gossip.keyspace.attributes import Item, make_attributes
from gossip.observability.ignored_input import MAX_WARNINGS, shown
from gossip.parsing.text import decode_text

_CURRENT_VERSION = "..data"
_ATTEMPTS = 5

_IGNORED = re.compile(r"^\.|~$")


class Version(NamedTuple):
    """The attributes of a file or folder that change with its content."""

    identity: int
    """A hash of inodes, sizes and times."""
    modified_at_ns: int


def version_of(*statuses: os.stat_result) -> Version:
    """Returns the version of some files and folders together."""
    identity = hash(frozenset((each.st_ino, each.st_size, each.st_mtime_ns) for each in statuses))
    return Version(identity, max(each.st_mtime_ns for each in statuses))


def folder_version(path: str) -> Version | None:
    """Returns the folder's version; None if the folder or one of its files has vanished."""
    with suppress(OSError):  # a kubelet changes no version that it has published, so a mount needs no listing
        return version_of(os.stat(os.path.join(path, _CURRENT_VERSION)))
    with suppress(OSError):
        return version_of(os.stat(path), *(entry.stat() for entry in _list(path)))
    return None


def folder_size(path: str) -> int:
    """Returns the bytes of the folder's names and values. Raises OSError."""
    return sum(len(os.fsencode(entry.name)) + entry.stat().st_size for entry in _list(path) if entry.is_file())


def read_folder(path: str, prefix: str, max_bytes: int, max_value_bytes: int) -> tuple[dict[bytes, Item], list[str]]:
    """Returns the items by key, and a sentence for each problem. Raises InvalidInput or OSError.

    `prefix` goes before each name, and `max_bytes` limits `folder_size`.
    """
    for _ in range(_ATTEMPTS):
        version = folder_version(path)
        try:
            seeds = _read_once(path, prefix, max_bytes, max_value_bytes)
        except InvalidInput, OSError:
            if folder_version(path) == version:
                raise
        else:
            if folder_version(path) == version:
                return seeds
    raise InvalidInput("its files keep changing; name a folder that holds only the keys")


def _list(path: str) -> list[os.DirEntry[str]]:
    """Returns the files and folders by name, except hidden ones and editors' backups."""
    current = os.path.join(path, _CURRENT_VERSION)
    with os.scandir(current if os.path.isdir(current) else path) as entries:
        return sorted((entry for entry in entries if not _IGNORED.search(entry.name)), key=lambda entry: entry.name)


def _read_once(path: str, prefix: str, max_bytes: int, max_value_bytes: int) -> tuple[dict[bytes, Item], list[str]]:
    if (size := folder_size(path)) > max_bytes:
        raise InputTooLarge(f"its files have {size} bytes (limit {max_bytes}, which follows MAX_STORE_BYTES)")
    values, others = {}, []
    for entry in _list(path):
        size = entry.stat().st_size  # a dangling link raises
        if entry.is_file():
            with open(entry.path, "rb") as file:
                values[entry.name] = _without_line_break(file.read(size))
            check_value_size(entry.name, values[entry.name], max_value_bytes)
        else:
            others.append(f"{shown(entry.name)} is no file, and is ignored; move it out of the folder")
    items = {to_key(prefix + name): Item(value, make_attributes()) for name, value in values.items()}
    return items, others[:MAX_WARNINGS]


def _without_line_break(content: bytes) -> bytes:
    """Returns a text of one line in UTF-8, without the line break that editors add. Other content stays as it is."""
    with suppress(UnicodeDecodeError):
        line = decode_text(content).removesuffix("\n").removesuffix("\r")
        if not re.search(r"[\x00-\x08\x0a-\x1f]", line):
            return line.encode()
    return content
