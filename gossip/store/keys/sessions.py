"""Tells from a key's name whether it is a *session key*.

The answer changes only the order of eviction, whether a rewrite of the same bytes is a renewal, and how the key's
deletes fare in a fault: they get room of their own, and win over later changes (`gossip.store.entries.lineage`).

The table is part of the peer protocol: nodes must agree on it, or they evict different entries. A wrong guess costs
little. A cache that looks like sessions fills their half of the map, and all values are then evicted in LRU order.
"""

import re
from typing import NamedTuple


class SessionKeys(NamedTuple):
    """The default session keys of some frameworks. The manual shows the first two fields."""

    frameworks: str
    rule: str
    patterns: tuple[bytes, ...]
    """Each begins with `^` or a literal byte, with any lookbehind after that byte. A search then skips other bytes."""


SESSION_KEYS = (
    SessionKeys(
        "Express and Fastify with connect-redis, Flask, PHP, Spring, scs, Litestar with a store for each namespace",
        "has the word `sess:`, `session:` or `sessions:`, also as `Session:` or `SESSION:`",
        (rb"s(?<![A-Za-z]s)ess(?:ions?)?:", rb"Sess(?:ions?)?:", rb"S(?<![A-Za-z]S)ESS(?:IONS?)?:"),
    ),
    # With `cached_db`, the database has the sessions, too.
    SessionKeys("Django", "has `.sessions.cache`", (rb"\.sessions\.cache(?!d_db)",)),
    SessionKeys("Rails", "has `_session_id:`", (rb"_session_id:",)),
    SessionKeys(
        "Laravel",
        "ends with `cache`, a separator, and 40 letters and digits that are not all lowercase hex",
        (rb"cache[-_:]{1,2}(?![0-9a-f]{40})[0-9A-Za-z]{40}\Z",),
    ),
    SessionKeys(
        "gin and gorilla with redistore, Symfony, oauth2-proxy, PHP on the memcached port",
        "begins with `session_`, `sf_s`, `sf2s`, `_oauth2_proxy-` or `memc.sess.`, in any database",
        (rb"^(?:db[0-9]+:)?(?:session_|sf[_2]s|_oauth2_proxy-|memc\.sess\.)",),
    ),
    SessionKeys(
        "Express on the memcached port",
        "is 32 letters, digits, `-` and `_`, with both letter cases",
        (rb"^(?=[\w-]{32}\Z)(?=.*[a-z]).*[A-Z]",),
    ),
)

MAX_SESSION_KEY_BYTES = 256
"""A longer key is no session key, so that the time of a search is bounded."""

_PATTERNS = [pattern for row in SESSION_KEYS for pattern in row.patterns]
_match = re.compile(b"|".join(pattern for pattern in _PATTERNS if pattern.startswith(b"^"))).match
_search = re.compile(b"|".join(pattern for pattern in _PATTERNS if not pattern.startswith(b"^"))).search


def is_session_key(key: bytes) -> bool:
    """Returns whether a key of the map is named like a framework's session."""
    return len(key) <= MAX_SESSION_KEY_BYTES and (_search(key) or _match(key)) is not None
