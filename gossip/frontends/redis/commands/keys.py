"""The Redis commands that work on keys of any type: type, size, deletion, renaming, listing and flushing."""

from collections.abc import Iterable, Sequence
from itertools import islice

from gossip.frontends.redis.commands.arguments import (
    SYNTAX_ERROR,
    check_pattern,
    parse_cursor,
    parse_integer,
    parse_scan_options,
)
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.resp.replies import OK, CommandError, OverLimit, Reply, SimpleString, Unsupported
from gossip.keyspace.attributes import (
    attributes_like,
)
from gossip.keyspace.keyspace import SCAN_CURSORS
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.entries.entry import Entry
from gossip.store.keys.key_filter import ALL_KEYS
from gossip.store.keys.listing import MAX_SCAN_KEYS

MAX_LISTED = 250_000
"""The most keys that KEYS returns. A longer listing is refused, because it would take too much memory."""


def type_(database: Database, name: bytes) -> SimpleString:
    """TYPE: returns the name of a value's type, such as `hash`; `none` for a missing key."""
    entry = database.peek(name)
    return SimpleString(_type_name(entry) if entry else b"none")


def _type_name(entry: Entry) -> bytes:
    return entry.value_type.name.encode()


def memory(database: Database, subcommand: bytes, *args: bytes) -> Reply:
    """MEMORY USAGE: returns the bytes that a key counts against the store's limit; None for a missing key."""
    if subcommand.upper() != b"USAGE":
        raise Unsupported("Gossipcar has only MEMORY USAGE; INFO memory shows the totals")
    if not args:
        raise CommandError("ERR wrong number of arguments for 'memory|usage' command")
    name, *options = args
    if len(options) % 2 or any(option.upper() != b"SAMPLES" for option in options[::2]):
        raise CommandError(SYNTAX_ERROR)
    if any(parse_integer(samples) < 0 for samples in options[1::2]):  # the size is exact, so it needs no samples
        raise CommandError(SYNTAX_ERROR)
    return database.keyspace.size_of(database.key(name))


def delete(database: Database, *names: bytes) -> int:
    """DEL and UNLINK: deletes the keys, and returns how many had a value."""
    return database.keyspace.delete([*map(database.key, names)])


# Renaming and copying


def rename(database: Database, source: bytes, destination: bytes) -> Reply:
    """RENAME: moves a value with its TTL to another key, whose value it replaces."""
    _move(database, source, destination, replaces=True)
    return OK


def renamenx(database: Database, source: bytes, destination: bytes) -> int:
    """RENAMENX: moves a value with its TTL to a key that has none. Returns 1 if the value was moved, or else 0."""
    return int(_move(database, source, destination, replaces=False))


def _move(database: Database, source: bytes, destination: bytes, replaces: bool) -> bool:
    entry = database.peek(source)
    if entry is None:
        raise CommandError("ERR no such key")
    if source == destination or (database.peek(destination) and not replaces):
        return False
    _write_copy(database, source, entry, destination)  # before the delete, because only the write can be refused
    delete(database, source)
    return True


def copy(database: Database, source: bytes, destination: bytes, *options: bytes) -> int:
    """COPY: copies a value with its TTL to a key that has none, or with REPLACE to any key. Returns 1 if it did."""
    replaces, rest = False, iter(options)
    for option in map(bytes.upper, rest):
        if option == b"REPLACE":
            replaces = True
        elif option != b"DB" or (number := next(rest, None)) is None:
            raise CommandError(SYNTAX_ERROR)
        elif database.select(number).number != database.number:
            raise Unsupported("Gossipcar has no COPY to another database; read the value, and write it after SELECT")
    if source == destination:
        raise CommandError("ERR source and destination objects are the same")
    entry = database.peek(source)
    if entry is None or (database.peek(destination) and not replaces):
        return 0
    _write_copy(database, source, entry, destination)
    return 1


def _write_copy(database: Database, source: bytes, entry: Entry, destination: bytes) -> None:
    """Writes the `entry` of `source` under another key, with the same TTL, and the eviction policy of that key.

    The copy of a counter is a string with its total.
    """
    keyspace, key = database.keyspace, database.key(destination)
    attributes = attributes_like(entry, entry.expires_at, flushable=keyspace.is_flushable(database.key(source)))
    keyspace.put(key, entry.value or b"", keyspace.marker.for_copy(key, entry._replace(attributes=attributes)))


# Listing


def keys(database: Database, pattern: bytes) -> Reply:
    """KEYS: returns the keys that match a glob pattern. Raises OverLimit for more than `MAX_LISTED` keys."""
    found = database.keyspace.find_keys(database.matching(check_pattern(pattern)), MAX_LISTED + 1)
    near_limit.note(Limit.KEYS_RESULTS, len(found), MAX_LISTED)
    if len(found) > MAX_LISTED:
        raise OverLimit(f"there are more than {MAX_LISTED} keys; use SCAN")
    return _names(database, found)


def scan(database: Database, cursor: bytes, *args: bytes) -> Reply:
    """SCAN: returns the next cursor and a batch of keys.

    The cursor encodes the position in the map, so the node keeps no state between calls.
    """
    position, options = parse_cursor(cursor), parse_scan_options(args, allows_type=True)
    count = min(options.batch_size, MAX_SCAN_KEYS)  # Redis defines COUNT as only a hint
    found, position = database.keyspace.scan(position, count, database.matching(options.pattern))
    if options.type_name is not None:
        wanted = options.type_name.lower()
        found = [key for key in found if (entry := database.keyspace.peek(key)) and _type_name(entry) == wanted]
    return [b"%d" % position, _names(database, found)]


def dbsize(database: Database) -> int:
    """DBSIZE: returns the number of keys in the database."""
    return database.keyspace.count_keys(database.prefix)


def randomkey(database: Database) -> bytes | None:
    """RANDOMKEY: returns one of the 10 keys that follow a random scan cursor; None if the database is empty."""
    rng = database.keyspace.rng
    for start in (rng.randrange(SCAN_CURSORS), 0):
        if names := _names(database, islice(database.keyspace.keys_from(start, database.matching()), 10)):
            return rng.choice(names)
    return None


def _names(database: Database, found: Iterable[bytes]) -> list[bytes]:
    """Returns keys of the database without its prefix."""
    start = len(database.prefix)
    return [key[start:] for key in found]


# Flushing


def flushdb(database: Database, *options: bytes) -> Reply:
    """FLUSHDB: deletes the values that Redis and memcached clients wrote to the database.

    Values written over HTTP, such as feature flags, are kept, unless they are cache entries.
    """
    _check_flush(options)
    database.keyspace.flush(database.matching())
    return OK


def flushall(database: Database, *options: bytes) -> Reply:
    """FLUSHALL: deletes the values that Redis and memcached clients wrote, in all databases."""
    _check_flush(options)
    database.keyspace.flush_cache()
    database.keyspace.flush(ALL_KEYS)
    return OK


def _check_flush(options: Sequence[bytes]) -> None:
    if [option.upper() for option in options] not in ([], [b"SYNC"], [b"ASYNC"]):
        raise CommandError(SYNTAX_ERROR)
