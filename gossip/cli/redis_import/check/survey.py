"""Reads the facts about the source. Of the values, it fetches only collections, whose size no command tells."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence

from gossip.cli.redis_import import SourceError, SourceNotReachable
from gossip.cli.redis_import.check.cache import Names
from gossip.cli.redis_import.check.facts import LARGEST_VALUE_BYTES, MANY_MEMBERS, Facts, Kind
from gossip.cli.redis_import.keys import Key, Obstacle, find_obstacle
from gossip.cli.redis_import.server import Server
from gossip.cli.redis_import.source_types import SOURCE_TYPES
from gossip.cli.redis_import.values import ValueReader
from gossip.config.settings import Settings
from gossip.keyspace.policy import CACHED, PolicyOf, policy_by_key
from gossip.observability.near_limit import WARN_FROM
from gossip.store.entries.value_types import STRING
from gossip.store.keys.sessions import is_session_key
from gossip.store.retention.kinds import broad_kind, narrow_kind

_INFO_SECTIONS = "server", "clients", "memory", "persistence", "stats", "replication"


def survey(server: Server, settings: Settings, report_progress: Callable[[int], None]) -> Facts:
    """Returns the facts about the source. Calls `report_progress` with the number of keys seen. Raises SourceError."""
    facts = Facts([*server.warnings()], database=server.url.database, names=Names(settings.cache_prefixes))
    policy_of = policy_by_key(settings.eviction_policy, tuple(map(str.encode, settings.cache_prefixes)))
    for section in _INFO_SECTIONS:
        facts.info |= server.info(section) or {}
    facts.calls = parse_calls(server.info("commandstats") or {})
    if facts.calls is not None and facts.info.get("tracking_clients", "0") != "0":
        facts.calls.setdefault("client|tracking", 1)  # Redis 6 counts no subcommands
    setting = server.call("CONFIG", "GET", "notify-keyspace-events")
    if isinstance(setting, list) and len(setting) == 2 and isinstance(setting[1], bytes):
        facts.notifications = setting[1].decode(errors="replace")
    if isinstance(channels := server.call("PUBSUB", "CHANNELS", "__key*@*__:*"), list):
        facts.has_notified_channels = bool(channels)
    if facts.database is not None:
        keyspace = server.info("keyspace")
        numbers = (int(name[2:]) for name in keyspace or () if re.fullmatch("db[0-9]{1,9}", name))
        facts.other_databases = None if keyspace is None else sorted({*numbers} - {facts.database})
    try:
        reader = ValueReader(server, LARGEST_VALUE_BYTES)
        for page in server.scan():
            for key, size in _measure(page, reader):
                count_key(facts, key, size, settings.max_value_bytes, policy_of)
            report_progress(facts.keys)
    except SourceNotReachable:
        raise
    except SourceError as error:  # what has been found so far may decide the verdict
        facts.unread = str(error)
    return facts


def parse_calls(commandstats: Mapping[str, str]) -> dict[str, int] | None:
    """Returns `Facts.calls` for the fields of INFO commandstats; None if they name no command.

    Rejected and failed calls don't count: the application got an error from Redis, too.
    """
    calls = {}
    for field, text in commandstats.items():
        numbers = {name: int(number) for name, number in re.findall(r"(\w+)=([0-9]{1,20})", text)}
        if field.startswith("cmdstat_") and "calls" in numbers:
            calls[field.removeprefix("cmdstat_").lower()] = numbers["calls"] - numbers.get("failed_calls", 0)
    return {name: count for name, count in calls.items() if count > 0} if calls else None


def _measure(page: Sequence[Key], reader: ValueReader) -> Iterator[tuple[Key, int | Obstacle]]:
    """Yields each key with the bytes of its value in the map, or with why no settings let the map take it."""
    for key in page:
        if key.type == STRING.name:
            yield key, find_obstacle(key, LARGEST_VALUE_BYTES) or key.length
    for key, value in reader.read(key for key in page if key.type != STRING.name):
        yield key, value if isinstance(value, Obstacle) else len(value.data)


def count_key(facts: Facts, key: Key, size: int | Obstacle, max_value_bytes: int, policy_of: PolicyOf) -> None:
    """Adds a key to the facts. `size` has the bytes of its value, or why the map can't take the key."""
    if size is Obstacle.TYPE:
        facts.refused_types[key.type].add(key)
    elif isinstance(size, Obstacle):
        facts.obstacles[size].add(key)
    else:
        value_type, has_ttl = SOURCE_TYPES[key.type].value_type, key.ttl_millis is not None
        name, size_class = key.in_map, broad_kind(size, 0)
        is_cache_key, narrow = policy_of(name) is CACHED, narrow_kind(name, size_class)
        kind = Kind(value_type, has_ttl, is_cache_key, is_session_key(name), size_class, narrow)
        facts.stored[kind].add(key, len(name) + size)
        facts.names.add(key, len(name) + size)
        if key.type != STRING.name and key.length > MANY_MEMBERS:
            facts.crowded.add(key, key.length)
        if size >= WARN_FROM * max_value_bytes:
            facts.near_limit.add(key, size)
            facts.over_limit += size > max_value_bytes
