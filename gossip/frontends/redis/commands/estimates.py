"""Estimates how many bytes a command will build for its client, from the stored values, before it runs.

The command table names each command's estimate (`CommandSpec.memory`), and the client acquires that much memory
(`gossip.frontends.connection.shares`). An estimate counts no cache hit, and is no promise: a value may still change.
It may run on an event loop, so it searches for no field, and at most finds the ends of a range.
"""

from collections.abc import Sequence

from gossip.frontends.redis.commands.arguments import is_integer
from gossip.frontends.redis.commands.collection import MAX_DECODED_FIELDS, MAX_SAMPLES, peek_fields
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.sorted_set_arguments import RangeSyntax
from gossip.frontends.redis.commands.sorted_sets import peek_range
from gossip.keyspace.keyspace import MAX_SHORT_READS
from gossip.store.entries.collection import MAX_SEARCHES, Fields
from gossip.store.entries.entry import Entry
from gossip.store.entries.sorted_set import Range
from gossip.store.entries.value_types import STRING
from gossip.store.entries.work import is_small

_OBJECT_BYTES = 100
"""Bytes that a decoded field, or an element of a reply, takes besides its string."""

_LISTING_BYTES = 16 * 2**20


def whole_values(database: Database, names: Sequence[bytes]) -> int:
    """Estimates a command such as MGET or SUNION, which uses the whole value of each key. Samples a long list."""
    sampled = names[:: len(names) // MAX_SHORT_READS + 1]
    size = sum(_bytes_to_use(entry) for _, entry in database.keyspace.peek_many([*map(database.key, sampled)]))
    return size * len(names) // len(sampled) if size else 0


def bytes_in_range(database: Database, args: Sequence[bytes]) -> int:
    """Estimates GETRANGE."""
    name, first, last = args
    if not (is_integer(first) and is_integer(last)):
        return 0
    return len(range(database.stored_bytes(database.key(name)))[int(first) : int(last)]) + _OBJECT_BYTES


def named_fields(database: Database, args: Sequence[bytes], fields: slice) -> int:
    """Estimates a command such as SADD, which decodes its collection only if it names many fields."""
    if len(args[fields]) > MAX_SEARCHES:
        return whole_values(database, args[:1]) + _OBJECT_BYTES * len(args)
    return 0


def named_values(database: Database, args: Sequence[bytes]) -> int:
    """Estimates HGET or HMGET. Without a search, any field's value may be nearly the whole hash."""
    return max(named_fields(database, args, slice(1, None)), peek_fields(database, args[0]).size)


def random_fields(database: Database, args: Sequence[bytes]) -> int:
    """Estimates a command such as SRANDMEMBER, whose arguments are a key and perhaps a count."""
    fields, count = peek_fields(database, args[0]), random_count(args)
    return _bytes_per_field(fields) * (min(-count, MAX_SAMPLES) * 2 if count < 0 else min(count, len(fields)))


def members_in_range(database: Database, args: Sequence[bytes], syntax: RangeSyntax) -> int:
    """Estimates ZRANGE or a variant."""
    members = peek_fields(database, args[0])
    return _all_of(members if is_small(members) else peek_range(database, args, syntax))


def random_count(args: Sequence[bytes]) -> int:
    """Returns the count among the arguments of a command such as SRANDMEMBER; 1 if it has no valid one."""
    return int(args[1]) if len(args) > 1 and is_integer(args[1]) else 1


def listing(_database: Database, _args: Sequence[bytes]) -> int:
    """Estimates KEYS, whose matches are unknown before it runs, as a long listing."""
    return _LISTING_BYTES


def _bytes_per_field(fields: Fields) -> int:
    return 2 * len(fields.encoded) // len(fields) + _OBJECT_BYTES if fields else 0


def _all_of(fields: Fields | Range) -> int:
    return 2 * fields.size + _OBJECT_BYTES * min(len(fields), MAX_DECODED_FIELDS)


def _bytes_to_use(entry: Entry) -> int:
    return len(entry.value or b"") + _OBJECT_BYTES if entry.value_type is STRING else _all_of(Fields(entry.value))
