"""Reads a seed file within a node's limits. The node, `import` and `doctor` all do so with `read_seeds`."""

import os
from collections.abc import Iterable, Mapping
from functools import partial
from typing import NamedTuple

from gossip.clock import wall_micros
from gossip.config.settings import SettingError, Settings
from gossip.input.errors import InputTooLarge, InvalidInput
from gossip.input.flag_types import without_env_syntax
from gossip.keyspace.attributes import Item
from gossip.parsing.text import decode_text, explain_decode_error
from gossip.seeds.folder import read_folder
from gossip.seeds.guard import Form, explain_form
from gossip.seeds.parser import example_for, parse_seeds
from gossip.store.entries.entry import Entry
from gossip.store.errors import StoreFull
from gossip.store.layer import store_limits
from gossip.store.store import Store

_SEED_FILE_RATIO, _SEED_FILE_BYTES = 3, 2**20
"""The size limit of a seed file is this ratio times MAX_STORE_BYTES, plus this number of bytes.

The ratio allows for JSON escapes. A larger file could exhaust the memory before its values turn out not to fit.
"""

_CHUNK_BYTES = 2**20

_NONE_MANAGED = (
    "none of its keys is under MANAGED_PREFIXES, so they are only initial values; if they lack the prefix, set "
    "SEED_PREFIX"
)


class SeedFile(NamedTuple):
    """A seed file or folder that has been read."""

    items: dict[bytes, Item]
    problems: list[str]
    """A sentence for each mistake that doesn't prevent its use."""
    is_folder: bool
    as_typed: Mapping[bytes, bytes] = {}
    """The text in the folder, for each flag whose value lacks that text's quotes or comment."""


def read_seeds(source: str | Iterable[bytes], settings: Settings) -> SeedFile:
    """Reads the path of a seed file or folder, or a file's content in pieces. Raises InvalidInput or OSError."""
    limit = _SEED_FILE_RATIO * settings.max_store_bytes + _SEED_FILE_BYTES
    if isinstance(source, str) and os.path.isdir(source):
        file = _read_folder(source, settings, limit)
    else:
        file = _read_file(source, settings, limit)
    if mistake := explain_form(Form(file.items, settings.seed_prefix, file.is_folder)):
        file.problems.append(mistake)
    return file


def _read_folder(path: str, settings: Settings, limit: int) -> SeedFile:
    if not settings.seed_prefix:
        for_folder = "if each file is a key, set SEED_PREFIX (for import, --seed-prefix)"
        raise InvalidInput(f"it is a folder; name one file in it, with {example_for('')}; {for_folder}")
    items, problems = read_folder(path, settings.seed_prefix, limit, settings.max_value_bytes)
    as_typed = {}
    for key, item in items.items():
        if (value := without_env_syntax(key, item.value)) != item.value:
            as_typed[key], items[key] = item.value, item._replace(value=value)
    return SeedFile(items, problems, is_folder=True, as_typed=as_typed)


def _read_file(source: str | Iterable[bytes], settings: Settings, limit: int) -> SeedFile:
    if not isinstance(source, str):
        items, problems = parse_seeds(_join(source, limit), settings.seed_prefix, limit, settings.max_value_bytes)
        return SeedFile(items, problems, is_folder=False)
    with open(source, "rb") as file:
        if (size := os.fstat(file.fileno()).st_size) > limit:
            raise InputTooLarge(f"it has {size} bytes (limit {limit}, which follows MAX_STORE_BYTES)")
        return _read_file(iter(partial(file.read, _CHUNK_BYTES), b""), settings, limit)


def load_seed_file(settings: Settings) -> SeedFile:
    """Reads SEED_FILE. Without that setting, the result has no items. Raises SettingError."""
    try:
        file = read_seeds(settings.seed_file, settings) if settings.seed_file else SeedFile({}, [], is_folder=False)
    except (InvalidInput, OSError) as error:
        reason = getattr(error, "strerror", None) or error
        raise SettingError(f"SEED_FILE={settings.seed_file} cannot be used: {reason}") from None
    managed = tuple(prefix.encode() for prefix in settings.managed_prefixes)
    if managed and file.items and not any(key.startswith(managed) for key in file.items):
        file.problems.append(_NONE_MANAGED)
    return file


def to_entries(items: Mapping[bytes, Item], settings: Settings) -> dict[bytes, Entry]:
    """Returns the entries that a node would start with now. Raises SettingError if they don't fit."""
    try:
        return dict(seeded_store(items, settings).items())
    except StoreFull:
        raise SettingError(f"SEED_FILE={settings.seed_file} does not fit into MAX_STORE_BYTES") from None


def seeded_store(items: Mapping[bytes, Item], settings: Settings) -> Store:
    """Returns a store of its own with the items that have not expired. Raises StoreFull."""
    store, now = Store(0, limits=store_limits(settings)), wall_micros()
    store.seed({key: item for key, item in items.items() if not 0 < item.expires_at <= now})
    return store


def _join(pieces: Iterable[bytes], limit: int) -> bytes:
    """Returns the whole text in UTF-8."""
    text = bytearray()
    for piece in pieces:
        text += piece
        if len(text) > limit:
            raise InputTooLarge(f"it has over {limit} bytes (the limit follows MAX_STORE_BYTES)")
    try:
        return decode_text(text).encode()
    except UnicodeDecodeError as error:
        raise InvalidInput(explain_decode_error(error)) from None
