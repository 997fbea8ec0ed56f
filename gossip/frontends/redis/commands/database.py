"""Redis' numbered databases: the view of the keyspace on which the handlers of the data commands work.

A handler is a function in a module such as `strings.py` or `hashes.py` that is named after its command. It takes a
`Database` and the command's arguments, and returns the reply. There, a `name` is a key as the client sends it, and a
`key` includes the database's prefix.

Invariants:

- One map: HTTP and memcached clients see database 0 under the same keys. The keys of databases 1 to 15 are stored with
  the prefixes `db1:` to `db15:`, so database 0 refuses keys with these prefixes.
- Refusals: a handler that raises WriteRefused, such as CommandError, has changed nothing.
- No locks: a handler knows nothing of other clients or nodes. The command table names its effect, by which the executor
  isolates it.
"""

from collections.abc import Iterable, Sequence

from gossip.frontends.redis.commands.arguments import parse_integer
from gossip.frontends.redis.resp.replies import CommandError, Unsupported
from gossip.keyspace.keyspace import Keyspace
from gossip.observability.metrics import Metrics
from gossip.store.entries.entry import Entry
from gossip.store.entries.excerpt import Excerpt
from gossip.store.keys.databases import DATABASES, database_prefix, prefix_of_database
from gossip.store.keys.key_filter import KeyFilter
from gossip.store.keys.patterns import compile_pattern, literal_prefix


class Database:
    """One of Redis' 16 numbered databases, as one client sees it."""

    def __init__(self, keyspace: Keyspace, metrics: Metrics, number: int = 0, excerpt: Excerpt | None = None) -> None:
        self.keyspace = keyspace
        self.metrics = metrics
        self.number = number
        self.prefix = prefix_of_database(number)
        """The prefix of this database's keys in the map, such as `db1:`; empty for database 0."""
        self.excerpt = excerpt
        """The excerpt that stands in for the collection of the current command's key (`series.py`), if any."""

    def select(self, number: bytes) -> Database:
        """Returns the database that the argument of SELECT names. Raises CommandError unless that is 0 to 15."""
        if not 0 <= parse_integer(number) < DATABASES:
            raise CommandError("ERR DB index is out of range")
        return Database(self.keyspace, self.metrics, int(number))

    def on(self, keyspace: Keyspace) -> Database:
        """Returns the database with the same number on another keyspace, such as the draft of an atomic command."""
        return self if keyspace is self.keyspace else Database(keyspace, self.metrics, self.number)

    def with_excerpt(self, excerpt: Excerpt) -> Database:
        """Returns the same database for one command, which reads and changes `excerpt` in place of its collection."""
        return Database(self.keyspace, self.metrics, self.number, excerpt)

    def key(self, name: bytes) -> bytes:
        """Returns the map's key for a client's key, by adding the database's prefix.

        Raises Unsupported if a key of database 0 begins with the prefix of another database.
        """
        if self.prefix:
            return self.prefix + name
        if name[:2] == b"db" and (other := database_prefix(name)):
            prefix = other.decode()
            raise Unsupported(
                f"keys that begin with '{prefix}' are those of database {prefix[2:-1]} here; use SELECT, or another "
                "prefix"
            )
        return name

    def keys(self, names: Iterable[bytes]) -> set[bytes]:
        """Returns the map's keys for a client's keys. Raises Unsupported as `key` does."""
        return {*map(self.key, names)}

    def matching(self, pattern: bytes = b"*") -> KeyFilter:
        """Returns the filter for the keys of this database whose names match a glob pattern."""
        matches = compile_pattern(self.prefix + pattern).fullmatch
        prefix = self.prefix + literal_prefix(pattern)
        if self.prefix:
            return KeyFilter(prefix, matches)
        return KeyFilter(prefix, lambda key: matches(key) and not database_prefix(key))

    def stored_bytes(self, key: bytes) -> int:
        """Returns the length of the value under a key, which includes the database's prefix; 0 without a value."""
        entry = self.keyspace.peek(key)
        return len(entry.value or b"") if entry else 0

    def peek(self, name: bytes) -> Entry | None:
        """Returns a key's entry, or None, without counting the read for the hit rate or for LRU eviction."""
        return self.keyspace.peek(self.key(name))

    def read_many(self, names: Sequence[bytes]) -> list[Entry | None]:
        """Returns each key's entry, or None, as of one moment. Counts cache hits and misses."""
        keys = [*map(self.key, names)]
        found = self.keyspace.get_many(keys)
        self.metrics.cache_hits.add(len(found))
        self.metrics.cache_misses.add(len(keys) - len(found))
        if len(found) == len(keys):
            return [entry for _, entry in found]
        return [*map(dict(found).get, keys)]
