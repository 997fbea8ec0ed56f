"""Reads SEED_FILE, the JSON file with the values that a node starts with. It has the format of a bulk write."""

import os

from gossip.clock import wall_micros
from gossip.config.settings import SettingError, Settings
from gossip.frontends.http.formats.json_input import FOR_SECONDS_USE_TTL, parse_items
from gossip.frontends.http.formats.text import to_utf8
from gossip.frontends.http.ignored_input import IgnoredInput
from gossip.keyspace.attributes import Item
from gossip.net.http.response import HttpError

_SEED_FILE_RATIO, _SEED_FILE_BYTES = 3, 2**20
"""The size limit of a seed file is this ratio times MAX_STORE_BYTES, plus this number of bytes.

The ratio allows for JSON escapes. A larger file could exhaust the memory before its values turn out not to fit.
"""


def read_seeds(settings: Settings, ignored_input: IgnoredInput) -> dict[bytes, Item]:
    """Reads the node's initial values from SEED_FILE. Returns the items by key.

    Skips expired values, and notes ignored fields. Raises SettingError if the file is unusable.
    """
    if not settings.seed_file:
        return {}
    limit = _SEED_FILE_RATIO * settings.max_store_bytes + _SEED_FILE_BYTES
    try:
        with open(settings.seed_file, "rb") as file:
            size = os.fstat(file.fileno()).st_size
            if size > limit:
                raise HttpError(413, f"it has {size} bytes (limit {limit}, which follows MAX_STORE_BYTES)")
            text = to_utf8(file.read(limit))
        items, problems = parse_items(text, settings.max_value_bytes, _refuse_ttl, max_items=limit)
        ignored_input.note("SEED_FILE", problems)
        return _without_expired(items)
    except (HttpError, OSError, UnicodeDecodeError) as error:
        reason = getattr(error, "strerror", None) or str(error).removesuffix(FOR_SECONDS_USE_TTL)
        raise SettingError(f"SEED_FILE={settings.seed_file} cannot be used: {reason}") from None


def _without_expired(seeds: dict[bytes, Item]) -> dict[bytes, Item]:
    now = wall_micros()
    return {key: item for key, item in seeds.items() if not 0 < item.expires_at <= now}


def _refuse_ttl(ttl: float | None) -> int:
    """Raises HttpError for a `ttl` in the file of initial values, because each node would compute another expiry."""
    raise HttpError(422, "values to start with cannot have a ttl")
