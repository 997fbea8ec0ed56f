"""Recognizes a seed file such as `{"beta": true}`, whose keys lack the prefix that they were meant to have.

Making `flags/` equal to such a file would delete each flag. But a file without flags may also be meant, so it counts as
a mistake only if none of its keys has the prefix, and one of these is true:

- It looks like another tool's file of flags: no key has a `/` or one of the prefixes, and a value is a boolean.
- The map has one of its keys with the prefix before it.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Protocol

from gossip.input.flag_types import is_boolean
from gossip.observability.ignored_input import shown
from gossip.store.keys.flags import FLAG_PREFIX


class _Valued(Protocol):
    @property
    def value(self) -> bytes | None: ...


def explain_lost_prefix(
    seeds: Mapping[bytes, _Valued], prefixes: Collection[bytes], exists: Callable[[bytes], object] = lambda _: False
) -> str:
    """Returns why the file's keys seem to lack one of the prefixes; empty if they don't.

    `exists` says whether the map has a key.
    """
    unused = [prefix for prefix in prefixes if not any(key.startswith(prefix) for key in seeds)]
    suspects = [(prefix, key) for prefix in unused for key in seeds if exists(prefix + key)]
    if unused and len(unused) == len(prefixes) and not any(b"/" in key for key in seeds):
        likeliest = FLAG_PREFIX if FLAG_PREFIX in unused else unused[0]
        suspects += [(likeliest, key) for key, seed in seeds.items() if is_boolean(seed.value or b"")]
    if not suspects:
        return ""
    prefix, key = (text.decode(errors="replace") for text in suspects[0])
    return f"its keys lack {prefix}; write {shown(prefix + key)} in place of {shown(key)}"


def explain_missing_flags(seeds: Mapping[bytes, _Valued]) -> str:
    """Returns a warning for a file that seems meant for flags, but has none; empty for other files.

    Nothing is deleted here, and many files have no flags on purpose. So at least half of the values must be booleans.
    """
    problem = explain_lost_prefix(seeds, [FLAG_PREFIX])
    if problem and 2 * sum(is_boolean(seed.value or b"") for seed in seeds.values()) >= len(seeds):
        return f"the file has no flags, because {problem}"
    return ""
