"""Turns a seed file into records for `import`, with the reader and the limits that the node has for SEED_FILE."""

import base64
import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from gossip.cli.export_file import Batch, DamagedFile, MayBeSeedFile, in_batches
from gossip.parsing.units import to_bytes

if TYPE_CHECKING:
    from gossip.config.settings import Settings
    from gossip.keyspace.attributes import Item

Seeds = Mapping[bytes, "Item"]


def settings_of(stats: Mapping[str, str]) -> "Settings":
    """Returns settings with the limits of the node that has these statistics."""
    # Imported here, so that the other commands start quickly.
    from dataclasses import replace

    from gossip.config.settings import load_settings

    defaults = load_settings({}, {})  # for an older node that doesn't report its limits
    store_size = re.search("MAX_STORE_BYTES:([^,]+)", stats.get("sharedSettings", ""))
    return replace(
        defaults,
        max_store_bytes=to_bytes(store_size[1]) if store_size else defaults.max_store_bytes,
        max_value_bytes=int(stats.get("maxValueBytes", defaults.max_value_bytes)),
    )


def read_seed_file(file: MayBeSeedFile, settings: "Settings", warn: Callable[[str], None]) -> Seeds:
    """Returns a seed file's items by key. Raises OSError or DamagedFile.

    `warn` gets each problem that doesn't prevent the import.
    """
    from gossip.input.errors import InvalidInput
    from gossip.seeds.reader import read_seeds

    try:
        items, problems = read_seeds(file.lines, settings)
    except InvalidInput as error:
        raise DamagedFile(f"{file}, and cannot be used as a seed file: {error}") from None
    for problem in problems:
        warn(problem)
    return items


def check_prefixes(seeds: Seeds, prefixes: Sequence[str], exists: Callable[[bytes], object] = lambda _: False) -> None:
    """Raises DamagedFile if the keys seem to lack one of the prefixes. `exists` says whether the map has a key."""
    from gossip.seeds.lost_prefix import explain_lost_prefix

    if problem := explain_lost_prefix(seeds, [prefix.encode() for prefix in prefixes], exists):
        raise DamagedFile(f"it would delete all keys under a prefix, because {problem}")


def to_batches(seeds: Seeds) -> Iterator[Batch]:
    """Yields the records of a seed file's keys."""
    records = (_to_record(key, item.value, item.expires_at, item.content_type) for key, item in seeds.items())
    return in_batches(enumerate(records, 1))


def _to_record(key: bytes, value: bytes, expiry: int, content_type: bytes) -> bytes:
    # Base64, because JSON's escapes could make the largest value too long for a request.
    fields = {"key": key.decode(), "base64": base64.b64encode(value).decode()}
    return json.dumps({**fields, "expiry": expiry, "contentType": content_type.decode()}).encode() + b"\n"
