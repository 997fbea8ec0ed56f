"""Statistics about a Redis server's keys and commands, for `import --check`. Their size is bounded."""

from collections import defaultdict
from dataclasses import dataclass, field
from string import ascii_letters, digits
from typing import NamedTuple, override

from gossip.cli.redis_import.check.cache import Names
from gossip.cli.redis_import.keys import Key, Obstacle
from gossip.store.entries.value_types import ValueType
from gossip.store.keys.prefixes import key_prefix
from gossip.store.table import StoreLimits

LARGEST_VALUE_BYTES = StoreLimits().peer_value_bytes
"""The most that MAX_VALUE_BYTES can be set to."""

MANY_MEMBERS = 100_000
"""The practical limit of a collection's fields or members. Each change copies all of them in each pod."""

_WORD_BYTES = (ascii_letters + digits).encode()


@dataclass
class KeyGroup:
    """Keys that have something in common, with the largest or else the first of them as an example."""

    keys: int = 0
    total_bytes: int = 0
    example: Key | None = None
    example_bytes: int = 0

    def add(self, key: Key, size: int = 0) -> None:
        """Counts a key of `size` bytes."""
        if not self.keys or size > self.example_bytes:
            self.example, self.example_bytes = key, size
        self.keys += 1
        self.total_bytes += size


@dataclass
class StoredGroup(KeyGroup):
    """The keys of one `Kind`."""

    prefix: bytes | None = None
    """The words with which all the keys begin, at most a prefix; None before the first key."""
    longest_ttl_millis: int = 0

    @override
    def add(self, key: Key, size: int = 0) -> None:
        super().add(key, size)
        self.longest_ttl_millis = max(self.longest_ttl_millis, key.ttl_millis or 0)
        if self.prefix is None:
            self.prefix = key_prefix(key.in_map)
        while not key.in_map.startswith(self.prefix):
            self.prefix = self.prefix[:-1].rstrip(_WORD_BYTES)


class Kind(NamedTuple):
    """The properties of a key that decide its attributes in the map, and the order of eviction."""

    value_type: ValueType
    has_ttl: bool
    is_cache_key: bool = False
    is_session: bool = False
    size_class: int = 0
    """The broad kind (`gossip.store.retention.kinds`) that the value would have without a TTL."""
    narrow: int = 0
    """The key's narrow kind within `size_class`."""


@dataclass
class Facts:
    """The result of a survey. None stands for what the server did not tell."""

    warnings: list[str] = field(default_factory=list)
    """Why the keys may not be those that the user expects (`Server.warnings`)."""
    info: dict[str, str] = field(default_factory=dict)
    """The fields of INFO that the server has told."""
    calls: dict[str, int] | None = None
    """The successful calls of each command that has any, by a name such as `get` or `client|tracking`."""
    notifications: str | None = None
    """The server's setting notify-keyspace-events."""
    has_notified_channels: bool | None = None
    """Whether a client is subscribed to a channel of keyspace notifications. Redis doesn't list patterns."""
    database: int | None = None
    """The only database that was to be read; None for all."""
    other_databases: list[int] | None = field(default_factory=list)
    """The databases that have keys, but were not to be read."""
    unread: str = ""
    """The error that ended the scan early; empty if the scan is complete."""

    stored: defaultdict[Kind, StoredGroup] = field(default_factory=lambda: defaultdict(StoredGroup))
    """The keys that a node takes. Sizes are those of key and value in the map."""
    names: Names = field(default_factory=Names)
    """The stored keys by prefix."""
    near_limit: KeyGroup = field(default_factory=KeyGroup)
    """Importable keys whose value is near or over MAX_VALUE_BYTES. The sizes count only the values, not the keys."""
    crowded: KeyGroup = field(default_factory=KeyGroup)
    """The collections with more than `MANY_MEMBERS`. The sizes count members."""
    over_limit: int = 0
    """The number of stored keys whose value is over MAX_VALUE_BYTES."""
    refused_types: defaultdict[str, KeyGroup] = field(default_factory=lambda: defaultdict(KeyGroup))
    """The keys of the types that a node lacks, by the name that TYPE returns."""
    obstacles: defaultdict[Obstacle, KeyGroup] = field(default_factory=lambda: defaultdict(KeyGroup))
    """The other keys that no settings let a node take, or that the survey could not read."""

    @property
    def keys(self) -> int:
        """The number of all keys that the survey has seen."""
        groups = *self.stored.values(), *self.refused_types.values(), *self.obstacles.values()
        return sum(group.keys for group in groups)
