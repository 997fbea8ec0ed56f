"""Estimates the work (`gossip.store.entries.work`) that a command will do on stored collections, before it runs.

The command table names each command's estimate (`CommandSpec.value_work`). An estimate counts no cache hit.
"""

from gossip.frontends.redis.commands.arguments import is_integer
from gossip.frontends.redis.commands.collection import peek_fields
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.estimates import random_count
from gossip.frontends.redis.commands.sorted_set_arguments import RangeSyntax
from gossip.frontends.redis.commands.sorted_sets import peek_range
from gossip.frontends.redis.commands.spec import READ_WORK, Args
from gossip.store.entries.collection import MAX_SEARCHES, Fields
from gossip.store.entries.work import Work, is_slow_work, is_small, work_to_decode, work_to_find, work_to_sample


def searches(database: Database, args: Args, keys: slice, count: int) -> Work:
    """Estimates a command such as ZRANK, which goes `count` times through the bytes of each of its keys."""
    return sum(work_to_find(peek_fields(database, name), count) for name in args[keys])


def named_fields(database: Database, args: Args, fields: slice, writes: bool) -> Work:
    """Estimates a command such as HMGET. A write finds each field twice: to read it, and to replace it."""
    return work_to_find(peek_fields(database, args[0]), len(args[fields])) * (2 if writes else 1)


def all_fields(database: Database, args: Args, keys: slice) -> Work:
    """Estimates a command such as HGETALL, which decodes the whole collection of each of its keys."""
    collections = (peek_fields(database, name) for name in args[keys])
    return sum(work_to_decode(fields, len(fields)) for fields in collections)


def intersection(database: Database, args: Args, keys: slice) -> Work:
    """Estimates SINTER or SINTERSTORE, which looks up the members of the smallest set in the other sets."""
    return _lookups(*sorted((peek_fields(database, name) for name in args[keys]), key=len))


def intersection_size(database: Database, args: Args) -> Work:
    """Estimates SINTERCARD, whose first argument is the number of its keys."""
    count = int(args[0]) if is_integer(args[0]) else 0
    return intersection(database, args, slice(1, 1 + count)) if count > 0 else 0


def difference(database: Database, args: Args, keys: slice) -> Work:
    """Estimates SDIFF or SDIFFSTORE, which looks up the members of the first set in the other sets."""
    return _lookups(*(peek_fields(database, name) for name in args[keys]))


def _lookups(first: Fields, *others: Fields) -> Work:
    # A difference decodes a set of a few members, to look them up in the first set instead.
    decoded = [first, *(other for other in others if len(other) <= MAX_SEARCHES)]
    work = sum(work_to_decode(fields, len(fields)) for fields in decoded)
    return work + sum(work_to_find(other, len(first)) for other in others)


def random_fields(database: Database, args: Args, writes: bool) -> Work:
    """Estimates a command such as SRANDMEMBER. A write then finds the chosen fields, to remove them."""
    fields, count = peek_fields(database, args[0]), random_count(args)
    if count < 0:  # the reply has an object for each element, like that of MGET
        return work_to_sample(fields, -count) + READ_WORK * -count
    count = min(count, len(fields))
    return work_to_sample(fields, count) + (work_to_find(fields, count) if writes else 0)


def members_in_range(database: Database, args: Args, syntax: RangeSyntax) -> Work:
    """Estimates ZRANGE or a variant, which counts its way to a range, and decodes only that.

    The arguments tell neither how many members lie between two scores, nor how long they are. So this finds the range,
    unless that is slow itself.
    """
    members = peek_fields(database, args[0])
    work = work_to_find(members, 1)
    decoded = members if is_small(members) or is_slow_work(work) else peek_range(database, args, syntax)
    return work + work_to_decode(decoded, len(decoded))
