"""The Redis commands for sets. A missing key counts as an empty set."""

from collections.abc import Callable, Iterable, Sequence
from itertools import filterfalse

from gossip.frontends.redis import collection
from gossip.frontends.redis.arguments import SYNTAX_ERROR, parse_integer
from gossip.frontends.redis.collection import Edit, fields_of, read, sample, store
from gossip.frontends.redis.database import Database
from gossip.frontends.redis.expiry import stored_expiry
from gossip.frontends.redis.replies import CommandError, OverLimit, Reply, SetReply
from gossip.store.collection import Fields
from gossip.store.value_types import SET

MAX_UNION_MEMBERS = 250_000
"""The most members of a union of sets. A larger union is refused, because it would take too much memory."""

# Reading


def smembers(database: Database, name: bytes) -> Reply:
    """SMEMBERS: returns all members."""
    return SetReply(read(database, name, SET).decode())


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
    return [b"0", [*collection.scan(database, name, SET, cursor, options)]]


def srandmember(database: Database, name: bytes, *count: bytes) -> Reply:
    """SRANDMEMBER: returns a random member or None; with a count, an array of members."""
    if len(count) > 1:
        raise CommandError(SYNTAX_ERROR)
    wanted = parse_integer(count[0]) if count else 1
    chosen = sample(read(database, name, SET).decode(), wanted)
    return chosen if count else next(iter(chosen), None)


# Writing


def sadd(database: Database, name: bytes, *members: bytes) -> int:
    """SADD: adds the members, and returns how many are new."""
    edit = Edit(database, name, SET)
    return edit.save(edit.old.updated(_as_fields(members)))


def srem(database: Database, name: bytes, *members: bytes) -> int:
    """SREM: removes the members, and returns how many existed."""
    edit = Edit(database, name, SET)
    return edit.save(edit.old.without(members))


def spop(database: Database, name: bytes, *count: bytes) -> Reply:
    """SPOP: removes and returns a random member or None; with a count, a set of up to that many members."""
    if len(count) > 1:
        raise CommandError(SYNTAX_ERROR)
    wanted = parse_integer(count[0], "ERR value is out of range, must be positive", minimum=0) if count else 1
    edit = Edit(database, name, SET)
    chosen = sample(edit.old.decode(), wanted)
    edit.save(edit.old.without(chosen))
    return SetReply(chosen) if count else next(iter(chosen), None)


def smove(database: Database, source: bytes, destination: bytes, member: bytes) -> int:
    """SMOVE: moves a member to another set. Returns 1, or 0 if the source does not have the member."""
    removal = Edit(database, source, SET)
    if not removal.old:
        return 0
    addition = Edit(database, destination, SET)
    if removal.old.get(member) is None:
        return 0
    if source != destination:
        addition.save(addition.old.updated(_as_fields([member])))  # first, because only growth can be refused
        removal.save(removal.old.without([member]))
    return 1


def _as_fields(members: Iterable[bytes]) -> dict[bytes, bytes]:
    return dict.fromkeys(members, b"")


# Combining several sets

Operation = Callable[[Sequence[Fields]], Iterable[bytes]]
"""Combines one or more sets into the members of the result, each once. It decodes one set at a time, to save memory."""


def union(sets: Sequence[Fields]) -> Iterable[bytes]:
    """Returns the members of any of the sets. Raises OverLimit."""
    members: dict[bytes, bytes] = {}
    for other in sets:
        members |= other.decode()
        if len(members) > MAX_UNION_MEMBERS:
            raise OverLimit(f"the union would be too large (limit {MAX_UNION_MEMBERS} members); combine fewer sets")
    return members


def intersection(sets: Sequence[Fields]) -> Iterable[bytes]:
    """Returns the members that all of the sets have."""
    members = [*sets[0].decode()]
    for other in sets[1:]:
        members = [*filter(other.decode().__contains__, members)]
    return members


def difference(sets: Sequence[Fields]) -> Iterable[bytes]:
    """Returns the members of the first set that none of the others has."""
    members = [*sets[0].decode()]
    for other in sets[1:]:
        members = [*filterfalse(other.decode().__contains__, members)]
    return members


def combine(database: Database, *names: bytes, operation: Operation) -> SetReply:
    """SUNION, SINTER or SDIFF, depending on `operation`: returns the members of the result."""
    entries = database.read_many([names[0], *dict.fromkeys(names[1:])])  # repeating a later key changes no result
    return SetReply(operation([fields_of(entry, SET) for entry in entries]))


def combine_and_store(database: Database, destination: bytes, *names: bytes, operation: Operation) -> int:
    """SUNIONSTORE, SINTERSTORE or SDIFFSTORE, depending on `operation`: replaces a key's value and TTL by the result.

    Returns the number of members of the result.
    """
    result = Fields.of(_as_fields(combine(database, *names, operation=operation)))
    old = database.peek(destination)
    if not (old and old.value_type is SET and old.value == result.encoded and not stored_expiry(old)):
        store(database, destination, SET, result, expires_at=0)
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
    shared = len(combine(database, *args[:key_count], operation=intersection))
    return min(shared, limit or shared)
