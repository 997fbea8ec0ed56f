"""The source's keys, and the rule for which of them the map can take. `import` and `import --check` share the rule."""

from enum import Enum
from typing import NamedTuple, override

from gossip.cli.redis_import.source_types import SOURCE_TYPES
from gossip.keyspace.keys import InvalidKey, KeyProblem, check_key
from gossip.store.entries.collection import encoded_bytes
from gossip.store.entries.entry import MAX_KEY_BYTES
from gossip.store.entries.value_types import ALL_TYPES, STRING
from gossip.store.keys.databases import DATABASES, database_prefix, prefix_of_database

MEMORY_SAMPLES = 500
"""Number of fields that MEMORY USAGE examines. Its result is exact for a collection that has no more."""

EMPTY_COLLECTION_BYTES = encoded_bytes([])
_SHOWN_NAME_BYTES = 40
"""Messages cut a name off, because it may end with a session ID."""


class Key(NamedTuple):
    """A key of the Redis server, with its type, TTL and size, but not its value."""

    database: int
    name: bytes
    type: str
    """The reply to TYPE, such as `string` or `list`; empty if the user may not read the key."""
    ttl_millis: int | None = None
    """None without a TTL."""
    length: int = 0
    """The bytes of a string, or the number of fields of a collection; 0 for other types."""
    memory_bytes: int | None = None
    """Redis' memory for a collection, by MEMORY USAGE; None for other types, or if the source won't tell."""

    @property
    def in_map(self) -> bytes:
        """The key under which the map stores the value."""
        return prefix_of_database(self.database) + self.name

    @property
    def min_value_bytes(self) -> int:
        """The size of a string. For a collection, a lower bound for its size in the map; `values.py` has the size."""
        return self.length if self.type == STRING.name else EMPTY_COLLECTION_BYTES + 2 * self.length

    @override
    def __str__(self) -> str:
        """Returns the start of the name in quotes, safe for a terminal, and the database unless it is 0."""
        start = self.name[:_SHOWN_NAME_BYTES]
        try:
            shown = repr(start.decode())
        except UnicodeDecodeError:
            shown = repr(start)[1:]
        return shown + ("..." if start != self.name else "") + (f" (db {self.database})" if self.database else "")


class Obstacle(Enum):
    """Why the map can't take a key. The value completes "skipped 3 keys: "."""

    FORBIDDEN = "the user may not read them"
    DATABASE = f"only databases 0 to {DATABASES - 1} are supported"
    TYPE = f"only {ALL_TYPES} are supported"
    EMPTY_NAME = "the name is empty"
    LONG_NAME = f"the name is longer than {MAX_KEY_BYTES:,} bytes"
    BINARY_NAME = "the name is not UTF-8, or begins with a zero byte"
    RESERVED_NAME = f"in database 0, names that begin with db1: to db{DATABASES - 1}: are reserved"
    TOO_LARGE = "the value is larger than MAX_VALUE_BYTES"
    FIELD_TTLS = "fields of a hash can't have their own TTLs"
    CHANGED = "the type changed while the key was read"


_NAME_OBSTACLES = {
    KeyProblem.EMPTY: Obstacle.EMPTY_NAME,
    KeyProblem.TOO_LONG: Obstacle.LONG_NAME,
    KeyProblem.INTERNAL: Obstacle.BINARY_NAME,
    KeyProblem.NOT_UTF8: Obstacle.BINARY_NAME,
}


def find_obstacle(key: Key, max_value_bytes: int) -> Obstacle | None:
    """Returns why the map can't take a key, as far as that shows without its value; `ValueReader` finds the rest."""
    if not key.type:
        return Obstacle.FORBIDDEN
    if key.database >= DATABASES:
        return Obstacle.DATABASE
    if key.type not in SOURCE_TYPES:
        return Obstacle.TYPE
    try:
        check_key(key.in_map)
    except InvalidKey as error:
        return _NAME_OBSTACLES[error.problem]
    if not key.database and database_prefix(key.name):
        return Obstacle.RESERVED_NAME
    return Obstacle.TOO_LARGE if key.min_value_bytes > max_value_bytes else None
