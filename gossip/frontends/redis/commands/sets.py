"""The Redis commands for sets. A missing key counts as an empty set."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import reduce

from gossip.frontends.connection.memory import MAX_REPLY_BYTES
from gossip.frontends.redis.commands import collection
from gossip.frontends.redis.commands.arguments import SYNTAX_ERROR, parse_integer
from gossip.frontends.redis.commands.collection import MAX_DECODED_FIELDS, Edit, choices, fields_of, read, store
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.expiry import stored_expiry
from gossip.frontends.redis.resp.bulk_strings import NAMES, SetReply, StoredStrings
from gossip.frontends.redis.resp.replies import CommandError, OverLimit, Reply
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.entries.collection import Fields
from gossip.store.entries.value_types import SET

MAX_UNION_MEMBERS = MAX_DECODED_FIELDS
"""The most members of a union of sets. A larger union is refused, because it would take too much memory."""

# Reading


def smembers(database: Database, name: bytes) -> Reply:
    """SMEMBERS: returns all members."""
    return SetReply(read(database, name, SET))


def sismember(database: Database, name: bytes, member: bytes) -> int:
    """SISMEMBER: returns 1 if the set has the member, or else 0."""
    return int(read(database, name, SET).get(member) is not None)


def smismember(database: Database, name: bytes, *members: bytes) -> Reply:
    """SMISMEMBER: returns for each argument 1 if it is a member, or else 0."""
    return [int(found is not None) for found in read(database, name, SET).get_many(members)]


def scard(database: Database, name: bytes) -> int:
    """SCARD: returns the number of members."""
    return len(read(database, name, SET))


def sscan(database: Database, name: bytes, cursor: bytes, *options: bytes) -> Reply:
    """SSCAN: returns the cursor 0, which ends the scan, and all matching members."""
    return [b"0", StoredStrings(collection.scan(database, name, SET, cursor, options), NAMES)]


def srandmember(database: Database, name: bytes, *count: bytes) -> Reply:
    """SRANDMEMBER: returns a random member or None; with a count, an array of members."""
    if len(count) > 1:
        raise CommandError(SYNTAX_ERROR)
    wanted = parse_integer(count[0]) if count else 1
    members = read(database, name, SET)
    if wanted < 0:
        return [member for member, _ in choices(members, -wanted, database.keyspace.rng)]
    chosen = members.sample(wanted, database.keyspace.rng)
    return StoredStrings(chosen, NAMES) if count else next(chosen.names(), None)


# Writing


def sadd(database: Database, name: bytes, *members: bytes) -> int:
    """SADD: adds the members, and returns how many are new."""
    edit = Edit(database, name, SET)
    return edit.save(edit.old.updated(_as_fields(members)), written=members)


def srem(database: Database, name: bytes, *members: bytes) -> int:
    """SREM: removes the members, and returns how many existed."""
    edit = Edit(database, name, SET)
    return edit.save(edit.old.without(members), removed=members)


def spop(database: Database, name: bytes, *count: bytes) -> Reply:
    """SPOP: removes and returns a random member or None; with a count, a set of up to that many members."""
    if len(count) > 1:
        raise CommandError(SYNTAX_ERROR)
    wanted = parse_integer(count[0], "ERR value is out of range, must be positive", minimum=0) if count else 1
    edit = Edit(database, name, SET)
    chosen = edit.old.sample(wanted, database.keyspace.rng)
    edit.save(edit.old.difference(chosen), removed=chosen.names())
    return SetReply(chosen) if count else next(chosen.names(), None)


def smove(database: Database, source: bytes, destination: bytes, member: bytes) -> int:
    """SMOVE: moves a member to another set. Returns 1, or 0 if the source does not have the member."""
    removal = Edit(database, source, SET)
    if not removal.old:
        return 0
    addition = Edit(database, destination, SET)
    if removal.old.get(member) is None:
        return 0
    if source != destination:
        # The addition comes first, because only growth can be refused.
        addition.save(addition.old.updated(_as_fields([member])), written=[member])
        removal.save(removal.old.without([member]), removed=[member])
    return 1


def _as_fields(members: Iterable[bytes]) -> dict[bytes, bytes]:
    return dict.fromkeys(members, b"")


# Combining several sets

type Operation = Callable[[Sequence[Fields]], Fields]
"""Combines one or more sets into one."""


def union(sets: Sequence[Fields]) -> Fields:
    """Returns the members of any of the sets. Raises OverLimit."""
    return Fields.concatenate(_drain(_distinct_members(sets)))


def _distinct_members(sets: Sequence[Fields]) -> list[list[bytes]]:
    """Returns the members of any of the sets, each once, in batches."""
    seen: set[bytes] = set()
    batches, size = [], 0
    for other in sets:
        for batch in other.batches():
            new = [member for member in batch if member not in seen]
            seen.update(new)
            batches += [new] if new else []
            size += sum(map(len, new))
            if len(seen) > MAX_UNION_MEMBERS or size > MAX_REPLY_BYTES:
                near_limit.note(Limit.UNION_MEMBERS, len(seen), MAX_UNION_MEMBERS)
                limit = f"{MAX_REPLY_BYTES} bytes" if size > MAX_REPLY_BYTES else f"{MAX_UNION_MEMBERS} members"
                raise OverLimit(f"the union would be too large (limit {limit}); combine fewer sets")
    near_limit.note(Limit.UNION_MEMBERS, len(seen), MAX_UNION_MEMBERS)
    return batches


def _drain(batches: list[list[bytes]]) -> Iterator[Fields]:
    """Encodes the batches in order, and frees each, so that no member is in memory twice."""
    for batch in batches:
        yield Fields.of(_as_fields(batch))
        batch.clear()


def intersection(sets: Sequence[Fields]) -> Fields:
    """Returns the members that all of the sets have. Those of a small set are looked up in the others."""
    return reduce(Fields.intersection, sorted(sets, key=len))


def difference(sets: Sequence[Fields]) -> Fields:
    """Returns the members of the first set that none of the others has."""
    return reduce(Fields.difference, sets)


def combine(database: Database, *names: bytes, operation: Operation) -> SetReply:
    """SUNION, SINTER or SDIFF, depending on `operation`: returns the members of the result."""
    return SetReply(_combined(database, names, operation))


def _combined(database: Database, names: Sequence[bytes], operation: Operation) -> Fields:
    entries = database.read_many([names[0], *dict.fromkeys(names[1:])])  # repeating a later key changes no result
    return operation([fields_of(entry, SET) for entry in entries])


def combine_and_store(database: Database, destination: bytes, *names: bytes, operation: Operation) -> int:
    """SUNIONSTORE, SINTERSTORE or SDIFFSTORE, depending on `operation`: replaces a key's value and TTL by the result.

    Returns the number of members of the result.
    """
    result = _combined(database, names, operation)
    old = database.peek(destination)
    is_same = old and old.value_type is SET and old.value == result.encoded and not stored_expiry(old)
    if not is_same or database.keyspace.logs_members(SET):
        store(database, destination, SET, result, expires_at=0, changes={})
    return len(result)


def sintercard(database: Database, number: bytes, *args: bytes) -> int:
    """SINTERCARD: returns the number of members that the first `number` keys share, up to the option LIMIT."""
    key_count = parse_integer(number, "ERR numkeys should be greater than 0", minimum=1)
    if key_count > len(args):
        raise CommandError("ERR Number of keys can't be greater than number of args")
    limit, options = 0, iter(args[key_count:])
    for option in options:
        if option.upper() != b"LIMIT" or (value := next(options, None)) is None:
            raise CommandError(SYNTAX_ERROR)
        limit = parse_integer(value, "ERR LIMIT can't be negative", minimum=0)
    shared = len(_combined(database, args[:key_count], intersection))
    return min(shared, limit or shared)
