"""The Redis commands that work on keys of any type: existence, deletion, renaming, listing and flushing."""

import random
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from gossip.frontends.redis.arguments import SYNTAX_ERROR, check_pattern, parse_cursor, parse_scan_options
from gossip.frontends.redis.database import Database
from gossip.frontends.redis.replies import OK, CommandError, OverLimit, Reply, SimpleString, Unsupported
from gossip.keyspace.attributes import (
    attributes_like,
)
from gossip.keyspace.keyspace import SCAN_CURSORS
from gossip.store.entry import Entry
from gossip.store.patterns import compile_pattern

MAX_LISTED = 250_000
"""The most keys that KEYS returns. A longer listing is refused, because it would take too much memory."""
_MAX_SCANNED = 1_000
"""The most keys that one SCAN examines, even with a higher COUNT, which Redis defines as only a hint."""


def exists(database: Database, *names: bytes) -> int:
    """EXISTS: returns how many of the keys have a value; a repeated key counts each time."""
    return len(database.keyspace.peek_many([*map(database.key, names)]))


def touch(database: Database, *names: bytes) -> int:
    """TOUCH: delays the LRU eviction of the keys, and returns how many have a value."""
    return len(names) - database.read_many(names).count(None)


def type_(database: Database, name: bytes) -> SimpleString:
    """TYPE: returns `string`, `hash` or `set`; `none` for a missing key."""
    entry = database.peek(name)
    return SimpleString(_type_name(entry) if entry else b"none")


def _type_name(entry: Entry) -> bytes:
    return entry.value_type.name.encode()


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
    """Writes the `entry` of `source` under another key, where it expires, is evicted and is flushed in the same way.

    The copy of a counter is a string with its total.
    """
    attributes = attributes_like(
        entry, entry.expires_at, flushable=database.keyspace.is_flushable(database.key(source))
    )
    database.keyspace.put(database.key(destination), entry.value or b"", attributes)


# Listing


def keys(database: Database, pattern: bytes) -> Reply:
    """KEYS: returns the keys that match a glob pattern. Raises OverLimit for more than `MAX_LISTED` keys."""
    matches = compile_pattern(check_pattern(pattern)).fullmatch
    start = len(database.prefix)
    found = database.keyspace.find_keys(lambda key: database.includes(key) and matches(key, start), MAX_LISTED + 1)
    if len(found) > MAX_LISTED:
        raise OverLimit(f"there are more than {MAX_LISTED} keys; use SCAN")
    return [key[start:] for key in found]


def scan(database: Database, cursor: bytes, *args: bytes) -> Reply:
    """SCAN: returns the next cursor and a batch of keys.

    The cursor encodes the position in the map, so the node keeps no state between calls.
    """
    position, options = parse_cursor(cursor), parse_scan_options(args, allows_type=True)
    found, position = database.keyspace.scan(position, min(options.batch_size, _MAX_SCANNED))
    if options.type_name is not None:
        wanted = options.type_name.lower()
        found = [key for key in found if (entry := database.keyspace.peek(key)) and _type_name(entry) == wanted]
    return [b"%d" % position, [*filter(options.matches, _names(database, found))]]


def dbsize(database: Database) -> int:
    """DBSIZE: returns the number of keys in the database, by iterating over the whole map."""
    return sum(map(database.includes, database.keyspace.all_keys()))


def randomkey(database: Database) -> bytes | None:
    """RANDOMKEY: returns one of the 10 keys that follow a random scan cursor; None if the database is empty."""
    for start in (random.randrange(SCAN_CURSORS), 0):
        if names := [*islice(_names(database, database.keyspace.keys_from(start)), 10)]:
            return random.choice(names)
    return None


def _names(database: Database, found: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the keys that belong to the database, without its prefix."""
    return (key[len(database.prefix) :] for key in found if database.includes(key))


# Flushing


def flushdb(database: Database, *options: bytes) -> Reply:
    """FLUSHDB: deletes the values that Redis and memcached clients wrote to the database.

    Values written over HTTP, such as feature flags, are kept.
    """
    _check_flush(options)
    database.keyspace.flush(database.includes)
    return OK


def flushall(database: Database, *options: bytes) -> Reply:
    """FLUSHALL: deletes the values that Redis and memcached clients wrote, in all databases."""
    _check_flush(options)
    database.keyspace.flush_cache()
    database.keyspace.flush(lambda _: True)
    return OK


def _check_flush(options: Sequence[bytes]) -> None:
    if [option.upper() for option in options] not in ([], [b"SYNC"], [b"ASYNC"]):
        raise CommandError(SYNTAX_ERROR)
