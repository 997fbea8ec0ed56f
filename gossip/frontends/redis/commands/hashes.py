"""The Redis commands for hashes. Fields keep their order of insertion, and a missing key counts as an empty hash."""

from collections.abc import Mapping

from gossip.frontends.redis.commands import collection
from gossip.frontends.redis.commands.arguments import (
    SYNTAX_ERROR,
    is_int64,
    parse_integer,
    parse_pairs,
)
from gossip.frontends.redis.commands.collection import Edit, choices, read
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.resp.bulk_strings import (
    NAMES,
    NAMES_AND_VALUES,
    VALUES,
    HashReply,
    StoredPairs,
    StoredStrings,
)
from gossip.frontends.redis.resp.replies import OK, OVERFLOW, CommandError, PairsReply, Reply
from gossip.store.entries.value_types import HASH

# Reading


def hget(database: Database, name: bytes, field: bytes) -> bytes | None:
    """HGET: returns a field's value, or None."""
    return read(database, name, HASH).get(field)


def hmget(database: Database, name: bytes, *fields: bytes) -> Reply:
    """HMGET: returns the value of each field, with None for each missing field."""
    return read(database, name, HASH).get_many(fields)


def hexists(database: Database, name: bytes, field: bytes) -> int:
    """HEXISTS: returns 1 if the hash has the field, or else 0."""
    return int(hget(database, name, field) is not None)


def hstrlen(database: Database, name: bytes, field: bytes) -> int:
    """HSTRLEN: returns the length of a field's value in bytes; 0 for a missing field."""
    return len(hget(database, name, field) or b"")


def hlen(database: Database, name: bytes) -> int:
    """HLEN: returns the number of fields."""
    return len(read(database, name, HASH))


def hgetall(database: Database, name: bytes) -> Reply:
    """HGETALL: returns all fields with their values."""
    return HashReply(read(database, name, HASH))


def hkeys(database: Database, name: bytes) -> Reply:
    """HKEYS: returns the names of all fields."""
    return StoredStrings(read(database, name, HASH), NAMES)


def hvals(database: Database, name: bytes) -> Reply:
    """HVALS: returns the values of all fields."""
    return StoredStrings(read(database, name, HASH), VALUES)


def hscan(database: Database, name: bytes, cursor: bytes, *options: bytes) -> Reply:
    """HSCAN: returns the cursor 0, which ends the scan, and all matching fields with their values."""
    return [b"0", StoredStrings(collection.scan(database, name, HASH, cursor, options), NAMES_AND_VALUES)]


def hrandfield(database: Database, name: bytes, count: bytes | None = None, *options: bytes) -> Reply:
    """HRANDFIELD: returns a random field or None; with a count, several fields, and with WITHVALUES their values."""
    wanted = 1 if count is None else parse_integer(count)
    if [*map(bytes.upper, options)] not in ([], [b"WITHVALUES"]):
        raise CommandError(SYNTAX_ERROR)
    fields = read(database, name, HASH)
    if wanted < 0:
        pairs = choices(fields, -wanted, database.keyspace.rng)
        return PairsReply(part for pair in pairs for part in pair) if options else [field for field, _ in pairs]
    chosen = fields.sample(wanted, database.keyspace.rng)
    if count is None:
        return next(chosen.names(), None)
    return StoredPairs(chosen) if options else StoredStrings(chosen, NAMES)


# Writing


def hset(database: Database, name: bytes, *pairs: bytes) -> int:
    """HSET: stores alternating fields and values. Returns the number of new fields."""
    return _update(database, name, parse_pairs(pairs, "hset"))


def hmset(database: Database, name: bytes, *pairs: bytes) -> Reply:
    """HMSET: stores alternating fields and values."""
    _update(database, name, parse_pairs(pairs, "hmset"))
    return OK


def _update(database: Database, name: bytes, fields: Mapping[bytes, bytes]) -> int:
    edit = Edit(database, name, HASH)
    return edit.save(edit.old.updated(fields), written=fields)


def hsetnx(database: Database, name: bytes, field: bytes, value: bytes) -> int:
    """HSETNX: stores a field unless the hash has it. Returns 1 if the field was stored, or else 0."""
    edit = Edit(database, name, HASH)
    return edit.save(edit.old.updated({field: value}), written=[field]) if edit.old.get(field) is None else 0


def hdel(database: Database, name: bytes, *fields: bytes) -> int:
    """HDEL: deletes the fields, and returns how many existed."""
    edit = Edit(database, name, HASH)
    return edit.save(edit.old.without(fields), removed=fields)


def hincrby(database: Database, name: bytes, field: bytes, amount: bytes) -> int:
    """HINCRBY: adds an integer to a field's value, and returns the sum. A missing field counts as 0."""
    added = parse_integer(amount)
    edit = Edit(database, name, HASH)
    value = edit.old.get(field)
    total = added + (0 if value is None else parse_integer(value, "ERR hash value is not an integer"))
    if not is_int64(total):
        raise CommandError(OVERFLOW)
    edit.save(edit.old.updated({field: b"%d" % total}), written=[field])
    return total


def hincrbyfloat(database: Database, name: bytes, field: bytes, amount: bytes) -> bytes:
    """HINCRBYFLOAT: adds a decimal number to a field's value, and returns the sum. A missing field counts as 0."""
    from gossip.frontends.redis.commands.floats import add_floats, parse_float

    added = parse_float(amount)
    if not added.is_finite():
        raise CommandError("ERR value is NaN or Infinity")
    edit = Edit(database, name, HASH)
    value = edit.old.get(field)
    total = add_floats(parse_float(b"0" if value is None else value, "ERR hash value is not a float"), added)
    edit.save(edit.old.updated({field: total}), written=[field])
    return total
