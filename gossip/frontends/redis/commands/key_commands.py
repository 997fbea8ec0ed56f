"""The Redis command table's rows for the commands that read and write keys."""

from collections.abc import Callable, Iterable
from functools import partial

from gossip.frontends.redis.commands import (
    estimates,
    expiry,
    hashes,
    keys,
    many_keys,
    sets,
    sorted_sets,
    strings,
    value_work,
)
from gossip.frontends.redis.commands.arguments import MAX_FLOAT_BYTES, is_integer
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.sorted_set_arguments import By, RangeSyntax
from gossip.frontends.redis.commands.spec import (
    ALL_ARGS,
    ANY_NUMBER,
    EVERY_OTHER_ARG,
    FIRST_ARG,
    NO_KEYS,
    READ_WORK,
    WRITE_WORK,
    Args,
    CommandSpec,
    Sizes,
    having,
    no_sizes,
    per_argument,
    unbounded,
    with_patterns,
)
from gossip.frontends.redis.resp.replies import Reply
from gossip.keyspace.effect import (
    ATOMIC,
    CHECKED,
    CONDITIONAL,
    IN_PLACE,
    INCREMENT,
    OVERWRITE,
    READ,
    READ_WRITE,
    Effect,
)
from gossip.keyspace.keyspace import has_ttl, is_present
from gossip.store.entries.collection import encoded_bytes
from gossip.store.entries.entry import Condition
from gossip.store.entries.sorted_set import MAX_SCORE_BYTES
from gossip.store.entries.work import Work

type Handler = Callable[..., Reply]

_SECOND_ARG, _FIRST_TWO_ARGS, _LATER_ARGS = slice(1, 2), slice(2), slice(1, None)
_NO_FIELDS, _THIRD_ARG, _FIRST_OF_PAIRS = slice(0), slice(2, 3), slice(1, None, 2)
_SCORED_MEMBERS = slice(-1, 0, -2)
"""Selects the members of ZADD from the end, because options come before them. It may select options, too."""
_MAX_INTEGER_BYTES = 20
_OPTIONS_THAT_READ = frozenset((b"NX", b"XX", b"GET", b"KEEPTTL"))
"""The options of SET that make it depend on the key's current value."""

# Kinds of rows. Each takes the command's handler, and the least and the most arguments of the command.


def _read(run: Handler, min_args: int, max_args: int, names: slice = FIRST_ARG) -> CommandSpec:
    """Returns the row of a command such as GET, which reads the keys that `names` selects from its arguments."""
    return CommandSpec(
        run,
        min_args,
        max_args,
        is_on_database=True,
        keys=names,
        effect=having(READ),
        argument_work=per_argument(READ_WORK),
    )


def _all_keys(run: Handler, min_args: int, max_args: int) -> CommandSpec:
    """Returns the row of a command such as KEYS, which iterates over the whole database."""
    return _read(run, min_args, max_args, NO_KEYS)._replace(uses_all_keys=True, argument_work=unbounded)


def _flush(run: Handler) -> CommandSpec:
    """Returns the row of FLUSHDB or FLUSHALL."""
    return _all_keys(run, 0, ANY_NUMBER)._replace(effect=having(READ_WRITE), writes=True)


def _write(
    run: Handler, min_args: int, max_args: int, sizes: Sizes = no_sizes, names: slice = FIRST_ARG
) -> CommandSpec:
    """Returns the row of a command such as DEL or PERSIST, whose reply tells what it has found."""
    row = _read(run, min_args, max_args, names)._replace(sizes=sizes, effect=having(CHECKED), writes=True)
    if names is FIRST_ARG:
        return row
    return row._replace(argument_work=lambda args: max(WRITE_WORK * len(args[names]), row.argument_work(args)))


def _increment(run: Handler, args: int) -> CommandSpec:
    """Returns the row of a command such as INCR, which takes exactly so many arguments."""
    return _write(run, args, args, _shard)._replace(effect=having(INCREMENT))


def _expire(unit: bytes) -> CommandSpec:
    """Returns the row of EXPIRE or a variant, by the SET option with its unit. It uses no field of a collection."""

    def new_expiry(database: Database, args: Args) -> int:
        allows_extension = {*map(bytes.upper, args[2:])} <= {b"XX", b"GT"}
        return expiry.new_expiry(database, args[1], unit) if allows_extension else 0

    row = _write(partial(expiry.expire, unit=unit), 2, ANY_NUMBER)
    return row._replace(fields=_NO_FIELDS, new_expiry=new_expiry, renewal_reply=1, refused_if=_refusal_of_expire)


def _overwrite(run: Handler, min_args: int, max_args: int, value_index: int) -> CommandSpec:
    """Returns the row of a command such as SETEX, which stores one value whatever its key holds."""
    row = _write(run, min_args, max_args, _argument(value_index))
    return row._replace(effect=having(OVERWRITE), value_index=value_index)


def _conditional(run: Handler, min_args: int, max_args: int, sizes: Sizes, names: slice = FIRST_ARG) -> CommandSpec:
    """Returns the row of a command such as SETNX, whose write depends on the existing value."""
    return _write(run, min_args, max_args, sizes, names)._replace(effect=having(CONDITIONAL))


def _if_absent(row: CommandSpec) -> CommandSpec:
    """Marks a command such as SETNX, which is refused if one of its keys has a value."""
    return row._replace(refused_if=lambda _: is_present)


def _atomic(
    run: Handler, min_args: int, max_args: int, sizes: Sizes = no_sizes, names: slice = FIRST_ARG
) -> CommandSpec:
    """Returns the row of a command such as HSET, which is always atomic."""
    return _write(run, min_args, max_args, sizes, names)._replace(effect=having(ATOMIC))


def _whole_values(row: CommandSpec) -> CommandSpec:
    """Marks a command such as MGET, which needs memory for the whole value of each of its keys."""
    return row._replace(memory=lambda database, args: estimates.whole_values(database, args[row.keys]))


def _all_fields(row: CommandSpec) -> CommandSpec:
    """Marks a command such as HGETALL, which decodes the whole collection of each of its keys."""
    return _whole_values(row)._replace(value_work=partial(value_work.all_fields, keys=row.keys))


def _scan_fields(run: Handler) -> CommandSpec:
    """Returns the row of a command such as HSCAN, which matches a collection's fields with a pattern."""
    return _all_fields(_read(run, 2, ANY_NUMBER))._replace(argument_work=with_patterns)


def _named_fields(row: CommandSpec, fields: slice = _LATER_ARGS) -> CommandSpec:
    """Marks a command such as SADD, which uses only the fields that `fields` selects from its arguments."""
    return row._replace(
        fields=fields,
        value_work=partial(value_work.named_fields, fields=fields, writes=row.writes),
        memory=partial(estimates.named_fields, fields=fields),
    )


def _named_values(row: CommandSpec) -> CommandSpec:
    """Marks HGET or HMGET, whose reply has the values of the fields that it names."""
    return _named_fields(row)._replace(memory=estimates.named_values)


def _random_fields(row: CommandSpec) -> CommandSpec:
    """Marks a command such as SRANDMEMBER, whose reply may be long even for a small collection."""
    return row._replace(value_work=partial(value_work.random_fields, writes=row.writes), memory=estimates.random_fields)


def _searches(row: CommandSpec, count: int) -> CommandSpec:
    """Marks a command such as ZRANK, which searches or counts through each of its collections `count` times."""
    return row._replace(value_work=partial(value_work.searches, keys=row.keys, count=count))


def _range(syntax: RangeSyntax) -> CommandSpec:
    """Returns the row of ZRANGE or a variant, which decodes only the members of its range."""
    return _read(partial(sorted_sets.zrange, syntax=syntax), 3, ANY_NUMBER)._replace(
        value_work=partial(value_work.members_in_range, syntax=syntax),
        memory=partial(estimates.members_in_range, syntax=syntax),
    )


def _combine(operation: sets.Operation, work: Callable[..., Work]) -> CommandSpec:
    """Returns the row of SUNION, SINTER or SDIFF."""
    row = _read(partial(sets.combine, operation=operation), 1, ANY_NUMBER, ALL_ARGS)
    return _whole_values(row)._replace(value_work=partial(work, keys=ALL_ARGS))


def _combine_and_store(operation: sets.Operation, work: Callable[..., Work]) -> CommandSpec:
    """Returns the row of SUNIONSTORE, SINTERSTORE or SDIFFSTORE."""
    row = _atomic(partial(sets.combine_and_store, operation=operation), 2, ANY_NUMBER, _sum_of_sources, ALL_ARGS)
    return _whole_values(row)._replace(value_work=partial(work, keys=_LATER_ARGS))


def _effect_of_set(args: Args) -> Effect:
    """Returns SET's effect. A comparison is always atomic, like the script that libraries use on older servers."""
    options = {*map(bytes.upper, args[2:])}
    if not options.isdisjoint(strings.COMPARISONS):
        return ATOMIC
    return OVERWRITE if options.isdisjoint(_OPTIONS_THAT_READ) else CONDITIONAL


def _refusal_of_set(args: Args) -> Condition | None:
    """A value refuses SET with NX. With GET, the reply says more than that. After a comparison, `NX` is a value."""
    options = {*map(bytes.upper, args[2:])}
    return is_present if options & strings.SET_CONDITIONS == {b"NX"} and b"GET" not in options else None


def _refusal_of_expire(args: Args) -> Condition | None:
    """A TTL refuses EXPIRE and its variants with NX."""
    return has_ttl if b"NX" in map(bytes.upper, args[2:]) else None


def _effect_of_expire(args: Args) -> Effect:
    """EXPIRE and PEXPIRE are conditional with an option such as NX, and delete the key unless the TTL is positive."""
    return IN_PLACE if len(args) == 2 and b"1" <= args[1][:1] <= b"9" else CHECKED


def _effect_of_getex(args: Args) -> Effect:
    """GETEX with PERSIST, or with a Unix time that may have passed, has the effect of PERSIST or of EXPIREAT."""
    if len(args) == 1:
        return READ
    return IN_PLACE if args[1].upper() in (b"EX", b"PX") else CHECKED


def _new_expiry_of_getex(database: Database, args: Args) -> int:
    return expiry.new_expiry(database, args[2], args[1].upper()) if len(args) == 3 else 0


# Upper bounds for the sizes of written values. `stored` returns the bytes of a key's value before the command.


def _argument(index: int) -> Sizes:
    return lambda args, _: [(args[0], len(args[index]))]


def _shard(args: Args, _: Callable[[bytes], int]) -> list[tuple[bytes, int]]:
    return [(args[0], len(args[0]))]  # a node's share of a counter is an entry of its own, which repeats the key


def _at_most(size: int) -> Sizes:
    return lambda args, _: [(args[0], size)]


def _pairs(args: Args, _: Callable[[bytes], int]) -> list[tuple[bytes, int]]:
    return [*zip(args[::2], map(len, args[1::2]), strict=False)]


def _appended(args: Args, stored: Callable[[bytes], int]) -> list[tuple[bytes, int]]:
    return [(args[0], stored(args[0]) + len(args[1]))]


def _overwritten_range(args: Args, stored: Callable[[bytes], int]) -> list[tuple[bytes, int]]:
    return [(args[0], max(stored(args[0]), int(args[1]) + len(args[2])))] if is_integer(args[1]) else []


def _copied(args: Args, stored: Callable[[bytes], int]) -> list[tuple[bytes, int]]:
    return [(args[1], stored(args[0]))]


def _more_fields(number_bytes: int = 0) -> Sizes:
    """Returns the size bound of a command such as HSET, which adds its arguments to a collection.

    `number_bytes` is the length of the longest number that the command may compute as a field's value.
    """
    return lambda args, stored: [(args[0], stored(args[0]) + encoded_bytes(args[1:]) + number_bytes)]


def _more_scores(args: Args, stored: Callable[[bytes], int]) -> Iterable[tuple[bytes, int]]:
    return _more_fields(MAX_SCORE_BYTES * (len(args) // 2))(args, stored)  # `.1` is stored with 17 digits


def _moved_member(args: Args, stored: Callable[[bytes], int]) -> list[tuple[bytes, int]]:
    return [(args[1], stored(args[1]) + encoded_bytes(args[2:]))]


def _sum_of_sources(args: Args, stored: Callable[[bytes], int]) -> list[tuple[bytes, int]]:
    return [(args[0], sum(map(stored, {*args[1:]})))]


KEY_COMMANDS: dict[bytes, CommandSpec] = {
    # Keys of any type
    b"EXISTS": _read(many_keys.exists, 1, ANY_NUMBER, ALL_ARGS),
    b"TOUCH": _read(many_keys.touch, 1, ANY_NUMBER, ALL_ARGS),
    b"TYPE": _read(keys.type_, 1, 1),
    b"MEMORY": _read(keys.memory, 1, ANY_NUMBER, _SECOND_ARG),
    b"DEL": _write(keys.delete, 1, ANY_NUMBER, names=ALL_ARGS),
    b"UNLINK": _write(keys.delete, 1, ANY_NUMBER, names=ALL_ARGS),
    b"RENAME": _atomic(keys.rename, 2, 2, _copied, _FIRST_TWO_ARGS),
    b"RENAMENX": _atomic(keys.renamenx, 2, 2, _copied, _FIRST_TWO_ARGS),
    b"COPY": _atomic(keys.copy, 2, ANY_NUMBER, _copied, _FIRST_TWO_ARGS),
    b"KEYS": _all_keys(keys.keys, 1, 1)._replace(memory=estimates.listing),
    b"SCAN": _all_keys(keys.scan, 1, 7),
    b"DBSIZE": _all_keys(keys.dbsize, 0, 0),
    b"RANDOMKEY": _all_keys(keys.randomkey, 0, 0),
    b"FLUSHDB": _flush(keys.flushdb),
    b"FLUSHALL": _flush(keys.flushall),
    # Expiry
    b"TTL": _read(expiry.ttl, 1, 1),
    b"PTTL": _read(expiry.pttl, 1, 1),
    b"EXPIRETIME": _read(expiry.expiretime, 1, 1),
    b"PEXPIRETIME": _read(expiry.pexpiretime, 1, 1),
    b"EXPIRE": _expire(b"EX")._replace(effect=_effect_of_expire),
    b"PEXPIRE": _expire(b"PX")._replace(effect=_effect_of_expire),
    b"EXPIREAT": _expire(b"EXAT"),
    b"PEXPIREAT": _expire(b"PXAT"),
    b"PERSIST": _write(expiry.persist, 1, 1),
    b"TIME": CommandSpec(expiry.time, 0, 0, is_on_database=True),
    # Strings
    b"GET": _whole_values(_read(strings.get, 1, 1)),
    b"MGET": _whole_values(_read(many_keys.mget, 1, ANY_NUMBER, ALL_ARGS)),
    b"STRLEN": _read(strings.strlen, 1, 1),
    b"GETRANGE": _read(strings.getrange, 3, 3)._replace(memory=estimates.bytes_in_range),
    b"GETEX": _whole_values(_write(strings.getex, 1, ANY_NUMBER))._replace(
        effect=_effect_of_getex, new_expiry=_new_expiry_of_getex
    ),
    b"GETDEL": _whole_values(_atomic(strings.getdel, 1, 1)),
    b"DELEX": _write(strings.delex, 1, ANY_NUMBER)._replace(effect=lambda args: ATOMIC if args[1:] else CHECKED),
    b"SET": _overwrite(strings.set_, 2, ANY_NUMBER, value_index=1)._replace(
        effect=_effect_of_set, refused_if=_refusal_of_set
    ),
    b"SETEX": _overwrite(strings.setex, 3, 3, value_index=2),
    b"PSETEX": _overwrite(partial(strings.setex, unit=b"PX", command="psetex"), 3, 3, value_index=2),
    b"MSET": _write(strings.mset, 2, ANY_NUMBER, _pairs, EVERY_OTHER_ARG)._replace(effect=having(OVERWRITE)),
    b"MSETNX": _if_absent(_conditional(strings.msetnx, 2, ANY_NUMBER, _pairs, EVERY_OTHER_ARG)),
    b"SETNX": _if_absent(_conditional(strings.setnx, 2, 2, _argument(1))),
    b"GETSET": _whole_values(_conditional(strings.getset, 2, 2, _argument(1))),
    b"APPEND": _conditional(strings.append, 2, 2, _appended),
    b"SETRANGE": _atomic(strings.setrange, 3, 3, _overwritten_range),
    b"INCR": _increment(partial(strings.add, amount=1), 1),
    b"DECR": _increment(partial(strings.add, amount=-1), 1),
    b"INCRBY": _increment(strings.incrby, 2),
    b"DECRBY": _increment(strings.decrby, 2),
    b"INCRBYFLOAT": _atomic(strings.incrbyfloat, 2, 2, _at_most(MAX_FLOAT_BYTES)),
    # Hashes
    b"HGET": _named_values(_read(hashes.hget, 2, 2)),
    b"HMGET": _named_values(_read(hashes.hmget, 2, ANY_NUMBER)),
    b"HEXISTS": _named_fields(_read(hashes.hexists, 2, 2)),
    b"HSTRLEN": _named_fields(_read(hashes.hstrlen, 2, 2)),
    b"HLEN": _read(hashes.hlen, 1, 1),
    b"HGETALL": _all_fields(_read(hashes.hgetall, 1, 1)),
    b"HKEYS": _all_fields(_read(hashes.hkeys, 1, 1)),
    b"HVALS": _all_fields(_read(hashes.hvals, 1, 1)),
    b"HSCAN": _scan_fields(hashes.hscan),
    b"HRANDFIELD": _random_fields(_read(hashes.hrandfield, 1, ANY_NUMBER)),
    b"HSET": _named_fields(_atomic(hashes.hset, 3, ANY_NUMBER, _more_fields()), _FIRST_OF_PAIRS),
    b"HMSET": _named_fields(_atomic(hashes.hmset, 3, ANY_NUMBER, _more_fields()), _FIRST_OF_PAIRS),
    b"HSETNX": _named_fields(_atomic(hashes.hsetnx, 3, 3, _more_fields()), _SECOND_ARG),
    b"HDEL": _named_fields(_atomic(hashes.hdel, 2, ANY_NUMBER)),
    b"HINCRBY": _named_fields(_atomic(hashes.hincrby, 3, 3, _more_fields(_MAX_INTEGER_BYTES)), _SECOND_ARG),
    b"HINCRBYFLOAT": _named_fields(_atomic(hashes.hincrbyfloat, 3, 3, _more_fields(MAX_FLOAT_BYTES)), _SECOND_ARG),
    # Sets
    b"SISMEMBER": _named_fields(_read(sets.sismember, 2, 2)),
    b"SMISMEMBER": _named_fields(_read(sets.smismember, 2, ANY_NUMBER)),
    b"SCARD": _read(sets.scard, 1, 1),
    b"SMEMBERS": _all_fields(_read(sets.smembers, 1, 1)),
    b"SSCAN": _scan_fields(sets.sscan),
    b"SRANDMEMBER": _random_fields(_read(sets.srandmember, 1, ANY_NUMBER)),
    b"SADD": _named_fields(_atomic(sets.sadd, 2, ANY_NUMBER, _more_fields())),
    b"SREM": _named_fields(_atomic(sets.srem, 2, ANY_NUMBER)),
    b"SPOP": _random_fields(_atomic(sets.spop, 1, ANY_NUMBER)),
    b"SMOVE": _searches(_atomic(sets.smove, 3, 3, _moved_member, _FIRST_TWO_ARGS), count=2),
    b"SUNION": _combine(sets.union, value_work.all_fields),
    b"SINTER": _combine(sets.intersection, value_work.intersection),
    b"SDIFF": _combine(sets.difference, value_work.difference),
    # The option LIMIT and its number count as keys too, which only locks more than needed.
    b"SINTERCARD": _whole_values(_read(sets.sintercard, 2, ANY_NUMBER, _LATER_ARGS))._replace(
        value_work=value_work.intersection_size
    ),
    b"SUNIONSTORE": _combine_and_store(sets.union, value_work.all_fields),
    b"SINTERSTORE": _combine_and_store(sets.intersection, value_work.intersection),
    b"SDIFFSTORE": _combine_and_store(sets.difference, value_work.difference),
    # Sorted sets
    b"ZCARD": _read(sorted_sets.zcard, 1, 1),
    b"ZCOUNT": _searches(_read(sorted_sets.zcount, 3, 3), count=1),
    b"ZSCORE": _named_fields(_read(sorted_sets.zscore, 2, 2)),
    b"ZMSCORE": _named_fields(_read(sorted_sets.zmscore, 2, ANY_NUMBER)),
    b"ZRANK": _searches(_read(sorted_sets.zrank, 2, 3), count=3),
    b"ZREVRANK": _searches(_read(partial(sorted_sets.zrank, is_descending=True), 2, 3), count=3),
    b"ZRANGE": _range(RangeSyntax()),
    b"ZREVRANGE": _range(RangeSyntax(By.RANK, is_descending=True)),
    b"ZRANGEBYSCORE": _range(RangeSyntax(By.SCORE, is_descending=False)),
    b"ZREVRANGEBYSCORE": _range(RangeSyntax(By.SCORE, is_descending=True)),
    b"ZSCAN": _scan_fields(sorted_sets.zscan),
    b"ZADD": _named_fields(_atomic(sorted_sets.zadd, 3, ANY_NUMBER, _more_scores), _SCORED_MEMBERS),
    b"ZINCRBY": _named_fields(_atomic(sorted_sets.zincrby, 3, 3, _more_scores), _THIRD_ARG),
    b"ZREM": _named_fields(_atomic(sorted_sets.zrem, 2, ANY_NUMBER)),
    b"ZREMRANGEBYSCORE": _searches(_atomic(sorted_sets.zremrangebyscore, 3, 3), count=1),
    b"ZREMRANGEBYRANK": _searches(_atomic(sorted_sets.zremrangebyrank, 3, 3), count=1),
}
