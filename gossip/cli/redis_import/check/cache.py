"""Advice on CACHE_PREFIXES, from the names of the source's keys.

A name only hints at what a key holds, so each finding here is at most a warning. No advised prefix covers a key that is
named like a session. A cache with TTLs needs no setting.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from gossip.cli.doctor import Finding, ok, warning
from gossip.cli.progress import count
from gossip.cli.redis_import.keys import Key
from gossip.store.keys.databases import database_prefix, prefix_of_database
from gossip.store.keys.sessions import is_session_key

_FEW_KEYS, _FEW_BYTES = 100, 2**20
_MAX_PREFIXES = 100
"""Maximum number of candidate prefixes, to bound memory."""

_CACHE_PREFIX = re.compile(rb"(?:(?:[A-Za-z]{0,16}|[0-9])[-_:/.]){0,6}?(?:cache|views|wp)[-_:/.]")
"""Matches a name up to the word that tells a cache. The words before it are short, so the match holds no whole ID."""


def are_many(keys: int, total_bytes: int) -> bool:
    """Returns whether some keys look like a cache by their amount, rather than like flags, counters and versions."""
    return keys > _FEW_KEYS or total_bytes > _FEW_BYTES


@dataclass
class _Tally:
    """The totals of some keys."""

    keys: int = 0
    total_bytes: int = 0
    with_ttl: int = 0
    sessions: int = 0
    session_bytes: int = 0
    lasting: int = 0
    """The keys without a TTL, other than sessions."""
    lasting_bytes: int = 0

    def add(self, size: int, has_ttl: bool, is_session: bool) -> None:
        self.keys += 1
        self.total_bytes += size
        self.with_ttl += has_ttl
        if is_session:
            self.sessions += 1
            self.session_bytes += size
        elif not has_ttl:
            self.lasting += 1
            self.lasting_bytes += size

    @property
    def may_have_cache(self) -> bool:
        """Whether the keys other than sessions are many."""
        return are_many(self.keys - self.sessions, self.total_bytes - self.session_bytes)

    @property
    def may_have_lasting_cache(self) -> bool:
        """Whether the keys that only a setting makes evictable are many."""
        return are_many(self.lasting, self.lasting_bytes)


class Names:
    """Counts the keys under each of CACHE_PREFIXES, and under each prefix that might belong there."""

    def __init__(self, cache_prefixes: tuple[str, ...] = ()) -> None:
        self._configured = {prefix.encode(): _Tally() for prefix in cache_prefixes}
        self._others = _Tally()
        """The keys outside CACHE_PREFIXES. The next two tables divide them by prefix in the map."""
        self._databases = defaultdict[bytes, _Tally](_Tally)
        self._named_caches = defaultdict[bytes, _Tally](_Tally)

    def add(self, key: Key, size: int) -> None:
        """Counts a key of `size` bytes."""
        tallies = [tally for prefix, tally in self._configured.items() if key.in_map.startswith(prefix)]
        if not tallies:
            tallies.append(self._others)
            if database := prefix_of_database(key.database):
                tallies.append(self._databases[database])
            if match := _CACHE_PREFIX.match(key.name):
                prefix = database + match[0]
                if prefix in self._named_caches or len(self._named_caches) < _MAX_PREFIXES:
                    tallies.append(self._named_caches[prefix])
        is_session = is_session_key(key.in_map)
        for tally in tallies:
            tally.add(size, key.ttl_millis is not None, is_session)

    @property
    def may_have_cache(self) -> bool:
        """Whether there are many keys outside CACHE_PREFIXES that are not named like sessions."""
        return self._others.may_have_cache

    def check(self, spares_sessions: bool) -> Iterator[Finding]:
        """Yields the findings about CACHE_PREFIXES, or about its absence."""
        return self._check_setting() if self._configured else self._suggest_setting(spares_sessions)

    def _check_setting(self) -> Iterator[Finding]:
        for prefix, tally in self._configured.items():
            shown = repr(prefix.decode())
            if not tally.keys:
                remedy = "correct CACHE_PREFIXES, unless that cache is empty or elsewhere"
                yield warning("cache", f"no key that was read begins with {shown}: {remedy}")
            elif tally.sessions:
                found = f"{shown} covers {count(tally.sessions, 'key')} with the name of a session"
                yield warning("cache", f"{found}, which a full map evicts: keep sessions outside CACHE_PREFIXES")
        if caches := self._likely_caches():
            yield warning("cache", f"a full map evicts no key outside CACHE_PREFIXES: {self._advice(caches)}")

    def _suggest_setting(self, spares_sessions: bool) -> Iterator[Finding]:
        caches, others = self._likely_caches(), self._others
        has_neighbours = others.sessions or others.with_ttl > sum(tally.with_ttl for tally in caches.values())
        if has_neighbours and any(tally.may_have_lasting_cache for tally in caches.values()):
            risk = "a cache without TTLs is never evicted" if spares_sessions else "a growing cache evicts sessions"
            remedy = f"give it TTLs or, {self._advice(caches)} with the default EVICTION_POLICY"
            yield warning("cache", f"{risk}: {remedy}")
        elif others.sessions and others.may_have_cache:
            if spares_sessions:
                rule = "while they have room, a full map evicts the other keys with a TTL, unless their kind is small"
                yield ok("cache", f"found {count(others.sessions, 'key')} with the name of a session: {rule}")
            else:
                remedy = "use the default EVICTION_POLICY, and give the cache TTLs or name it in CACHE_PREFIXES"
                yield warning("cache", f"with allkeys-lru, a growing cache evicts sessions: {remedy}")

    def _likely_caches(self) -> dict[bytes, _Tally]:
        """Returns the prefixes that seem to hold a cache and no sessions. They don't overlap."""

        def suitable(tallies: dict[bytes, _Tally]) -> dict[bytes, _Tally]:
            return {prefix: tally for prefix, tally in tallies.items() if tally.may_have_cache and not tally.sessions}

        named = suitable(self._named_caches)
        # A whole database also covers the cache's keys whose names tell nothing. But those may be the sessions,
        # unless the sessions were found elsewhere. With the setting, the user has already chosen the databases.
        whole = suitable(self._databases) if self._others.sessions and not self._configured else {}
        if named:
            whole = {prefix: tally for prefix, tally in whole.items() if prefix in map(database_prefix, named)}
        return whole | {prefix: tally for prefix, tally in named.items() if database_prefix(prefix) not in whole}

    def _advice(self, caches: dict[bytes, _Tally]) -> str:
        shown = " and ".join(repr(prefix.decode()) for prefix in sorted(caches))
        setting = b",".join(sorted([*self._configured, *caches])).decode()
        return f"if the keys under {shown} can be computed again, set CACHE_PREFIXES={setting}"
