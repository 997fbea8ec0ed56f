"""Turns a seed file into records for `import`, with the reader and the limits that the node has for SEED_FILE."""

import base64
import json
import re
from argparse import ArgumentTypeError
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

from gossip.cli.export_file import FORMS, Batch, DamagedFile, in_batches
from gossip.parsing.units import to_bytes

if TYPE_CHECKING:
    from gossip.config.settings import Settings
    from gossip.keyspace.attributes import Item
    from gossip.seeds.guard import Form

type Seeds = Mapping[bytes, Item]


class SeedSource(NamedTuple):
    """The input of `import`, if that is no export."""

    content: str | Iterable[bytes]
    """A folder's path, or a file's raw bytes in chunks."""
    refusal: str
    """The start of the error for an unusable input."""


def seed_prefix(argument: str) -> str:
    """Returns a valid argument of `--seed-prefix`, by the rules of SEED_PREFIX."""
    # Imported here, so that the other commands start quickly.
    from gossip.config.settings import SettingError, load_settings

    try:
        return load_settings({"seed_prefix": argument}, {}).seed_prefix
    except SettingError as error:
        raise ArgumentTypeError(str(error).removeprefix("--seed-prefix ")) from None


def settings_of(stats: Mapping[str, str], prefix: str) -> Settings:
    """Returns settings with this SEED_PREFIX, and with the limits of the node that has these statistics."""
    from dataclasses import replace

    from gossip.config.settings import load_settings

    defaults = load_settings({}, {})
    store_size = re.search("MAX_STORE_BYTES:([^,]+)", stats.get("sharedSettings", ""))
    return replace(
        defaults,
        seed_prefix=prefix,
        max_store_bytes=to_bytes(store_size[1]) if store_size else defaults.max_store_bytes,
        max_value_bytes=int(stats.get("maxValueBytes", defaults.max_value_bytes)),
    )


def read_seed_file(source: SeedSource, settings: Settings, warn: Callable[[str], None]) -> tuple[Seeds, Form]:
    """Returns the items by key, and the file's form for the guard. Raises OSError or DamagedFile.

    `warn` gets each problem that doesn't prevent the import.
    """
    from gossip.input.errors import InvalidInput
    from gossip.seeds.guard import Form
    from gossip.seeds.reader import read_seeds

    try:
        file = read_seeds(source.content, settings)
    except InvalidInput as error:
        raise DamagedFile(f"{source.refusal}: {error}; {FORMS}") from None
    for problem in file.problems:
        warn(problem)
    return file.items, Form(file.items, settings.seed_prefix, file.is_folder)


def to_batches(seeds: Seeds) -> Iterator[Batch]:
    """Yields the records of a seed file's keys."""
    records = (_to_record(key, item.value, item.expires_at, item.content_type) for key, item in seeds.items())
    return in_batches(enumerate(records, 1))


def _to_record(key: bytes, value: bytes, expiry: int, content_type: bytes) -> bytes:
    # Base64, because JSON's escapes could make the largest value too long for a request.
    fields = {"key": key.decode(), "base64": base64.b64encode(value).decode()}
    return json.dumps({**fields, "expiry": expiry, "contentType": content_type.decode()}).encode() + b"\n"
