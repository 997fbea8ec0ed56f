"""The guard against a seed file whose keys are not the ones that were meant, such as `{"beta": true}` for `flags/`.

Making a prefix equal to such a file would delete all its keys. But a file may lack a prefix on purpose, and the guard
must refuse no right file. So a prefix that no key has counts as *lost* only in these cases:

| the prefix | counts as lost if |
| --- | --- |
| `flags/` | the map has one of the file's names as a flag |
| `flags/` | all names are *plain*, without `/` or `:`, and a value is a boolean, as in another tool's file of flags |
| any | no key has any of the prefixes, and the map has a plain name with this prefix before it |

A *name* is a key as the file has it, without SEED_PREFIX. With that setting, two more mistakes are refused if they
would delete a key: names that have the prefix already, and a folder that holds the seed file.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Protocol

from gossip.input.flag_types import is_boolean
from gossip.input.json_input import parse_json
from gossip.input.text import to_utf8
from gossip.observability.ignored_input import shown
from gossip.store.keys.flags import FLAG_PREFIX

_SEPARATOR = re.compile(rb"[/:]")

Exists = Callable[[bytes], object]
"""Says whether the map has a key."""


class _Valued(Protocol):
    @property
    def value(self) -> bytes | None: ...


def explain_wrong_keys(
    seeds: Mapping[bytes, _Valued], prefixes: Sequence[bytes], seed_prefix: str, exists: Exists
) -> str:
    """Returns why making the prefixes equal to the file would delete keys by mistake; empty if it wouldn't."""
    return (
        _explain_lost_prefix(seeds, tuple(prefixes), seed_prefix, exists)
        or _explain_doubled_prefix(seeds, tuple(prefixes), seed_prefix, exists)
        or _explain_file_in_folder(seeds, tuple(prefixes), seed_prefix, exists)
    )


def explain_missing_flags(seeds: Mapping[bytes, _Valued], seed_prefix: str) -> str:
    """Returns a warning for a file that seems meant for flags, but has none; empty for other files.

    Nothing is deleted here, and many files have no flags on purpose. So at least half of the values must be booleans.
    """
    if _SEPARATOR.search(seed_prefix.encode()):
        return ""
    problem = _explain_lost_prefix(seeds, (FLAG_PREFIX,), seed_prefix, lambda _: False)
    if problem and 2 * sum(is_boolean(seed.value or b"") for seed in seeds.values()) >= len(seeds):
        return f"the file has no flags, because {problem}"
    return ""


def _explain_lost_prefix(
    seeds: Mapping[bytes, _Valued], prefixes: tuple[bytes, ...], seed_prefix: str, exists: Exists
) -> str:
    if not (suspect := next(_find_suspects(seeds, prefixes, seed_prefix.encode(), exists), None)):
        return ""
    prefix, name = (text.decode(errors="replace") for text in suspect)
    if seed_prefix:
        return f"its keys lack {prefix}; give {shown(prefix)} as the seed prefix, in place of {shown(seed_prefix)}"
    return (
        f"its keys lack {prefix}; write {shown(prefix + name)} in place of {shown(name)}, or set SEED_PREFIX={prefix} "
        f"(for import, --seed-prefix {prefix})"
    )


def _find_suspects(
    seeds: Mapping[bytes, _Valued], prefixes: tuple[bytes, ...], seed_prefix: bytes, exists: Exists
) -> Iterator[tuple[bytes, bytes]]:
    """Yields (lost prefix, name), by the table above."""
    unused = [prefix for prefix in prefixes if not any(key.startswith(prefix) for key in seeds)]
    if not unused:
        return
    names = [key.removeprefix(seed_prefix) for key in seeds if not key.startswith(prefixes)]
    plain = [name for name in names if not _SEPARATOR.search(name)]
    if FLAG_PREFIX in unused:
        yield from ((FLAG_PREFIX, name) for name in names if exists(FLAG_PREFIX + name))
        if len(plain) == len(seeds):
            yield from ((FLAG_PREFIX, name) for name in plain if is_boolean(seeds[seed_prefix + name].value or b""))
    if len(names) == len(seeds):
        yield from ((prefix, name) for prefix in unused for name in plain if exists(prefix + name))


def _explain_doubled_prefix(
    seeds: Mapping[bytes, _Valued], prefixes: tuple[bytes, ...], seed_prefix: str, exists: Exists
) -> str:
    if not seed_prefix:
        return ""
    names = (key.removeprefix(seed_prefix.encode()) for key in seeds)
    doubled = (name for name in names if name.startswith(seed_prefix.encode()))
    if not any(_would_delete(name, seeds, prefixes, exists) for name in doubled):
        return ""
    return f"its keys have {seed_prefix} already; remove that from the file, or leave the seed prefix out"


def _explain_file_in_folder(
    seeds: Mapping[bytes, _Valued], prefixes: tuple[bytes, ...], seed_prefix: str, exists: Exists
) -> str:
    for key, seed in seeds.items():
        if seed_prefix and key.endswith(b".json"):
            meant = (start + name for name in _member_names(seed.value or b"") for start in ("", seed_prefix))
            if any(_would_delete(each.encode(errors="replace"), seeds, prefixes, exists) for each in meant):
                file = key.decode().removeprefix(seed_prefix)
                return f"{shown(file)} looks like the seed file itself; name that file in place of its folder"
    return ""


def _would_delete(key: bytes, seeds: Mapping[bytes, _Valued], prefixes: tuple[bytes, ...], exists: Exists) -> bool:
    return key.startswith(prefixes) and key not in seeds and bool(exists(key))


def _member_names(value: bytes) -> list[str]:
    """Returns the names in a JSON object; none for another value."""
    with suppress(ValueError):
        if isinstance(content := parse_json(to_utf8(value)), dict):
            return [*content]
    return []
