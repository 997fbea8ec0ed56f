"""The Redis command table's rows for the commands that read and write keys."""

from collections.abc import Callable, Iterable
from functools import partial

from gossip.redis.database import Database
from gossip.redis.replies import Reply
from gossip.redis.spec import (
    ALL_ARGS,
    ANY_NUMBER,
    EVERY_OTHER_ARG,
    FIRST_ARG,
    NO_KEYS,
    Args,
    CommandSpec,
    always,
    never,
)
from gossip.service.keyspace import MAX_SHORT_READS


def _read(run: Callable[..., Reply], min_args: int = 1, max_args: int = 1, keys: slice = FIRST_ARG) -> CommandSpec:
    """Returns the command table's entry for a command such as GET, which reads the keys that it names.

    `run` is its handler, and `keys` selects the keys from its arguments.
    """
    return _modify(run, min_args, max_args, keys)._replace(max_nonblocking_args=MAX_SHORT_READS)


def _all_keys(run: Callable[..., Reply], min_args: int = 0, max_args: int = 0) -> CommandSpec:
    """Returns the command table's entry for a command with the handler `run` that iterates over the whole database."""
    return _modify(run, min_args, max_args, NO_KEYS)._replace(uses_all_keys=True, is_blocking=True)


def _modify(run: Callable[..., Reply], min_args: int, max_args: int, keys: slice = FIRST_ARG) -> CommandSpec:
    """Returns the command table's entry for a command such as DEL, which depends on existing values but stores none.

    `run` is its handler, and `keys` selects the keys from its arguments.
    """
    return CommandSpec(run, min_args, max_args, is_on_database=True, keys=keys, needs_bootstrap=always)


def _store(
    run: Callable[..., Reply],
    min_args: int,
    max_args: int,
    value_at: int = 1,
    needs_bootstrap: Callable[[Args], bool] = always,
) -> CommandSpec:
    """Returns the command table's entry for a command with the handler `run` that stores one value, such as SET.

    The value is about as long as the argument at index `value_at`. `needs_bootstrap` tells from the arguments whether
    the command must wait until a new node has copied the map.
    """
    return CommandSpec(
        run,
        min_args,
        max_args,
        is_on_database=True,
        keys=FIRST_ARG,
        values=lambda args: [(args[0], args[value_at])],
        needs_bootstrap=needs_bootstrap,
    )


def _store_pairs(run: Callable[..., Reply], needs_bootstrap: Callable[[Args], bool]) -> CommandSpec:
    """Returns the command table's entry for a command such as MSET, whose arguments are alternating keys and values.

    `run` is its handler. `needs_bootstrap` tells from the arguments whether the command must wait until a new node has
    copied the map.
    """
    return _store(run, 2, ANY_NUMBER, needs_bootstrap=needs_bootstrap)._replace(keys=EVERY_OTHER_ARG, values=_pairs)


def _pairs(args: Args) -> Iterable[tuple[bytes, bytes]]:
    return zip(args[::2], args[1::2], strict=False)


def _reads_old_value(args: Args) -> bool:
    """Whether the arguments of SET include an option that depends on the key's current value."""
    return any(option.upper() in (b"NX", b"XX", b"GET", b"KEEPTTL") for option in args[2:])


# The two numbers after a handler are the least and the most arguments that the command takes.
KEY_COMMANDS: dict[bytes, CommandSpec] = {
    b"GET": _read(Database.get),
    b"MGET": _read(Database.mget, 1, ANY_NUMBER, keys=ALL_ARGS),
    b"EXISTS": _read(Database.exists, 1, ANY_NUMBER, keys=ALL_ARGS),
    b"TOUCH": _read(Database.touch, 1, ANY_NUMBER, keys=ALL_ARGS),
    b"STRLEN": _read(Database.strlen),
    b"GETRANGE": _read(Database.getrange, 3, 3),
    b"TYPE": _read(Database.type),
    b"TTL": _read(Database.ttl),
    b"PTTL": _read(Database.pttl),
    b"EXPIRETIME": _read(Database.expiretime),
    b"PEXPIRETIME": _read(Database.pexpiretime),
    b"KEYS": _all_keys(Database.keys, 1, 1),
    b"SCAN": _all_keys(Database.scan, 1, 7),
    b"DBSIZE": _all_keys(Database.dbsize),
    b"RANDOMKEY": _all_keys(Database.randomkey),
    b"FLUSHDB": _all_keys(Database.flushdb, 0, ANY_NUMBER),
    b"FLUSHALL": _all_keys(Database.flushall, 0, ANY_NUMBER),
    b"SET": _store(Database.set, 2, ANY_NUMBER, needs_bootstrap=_reads_old_value),
    b"SETEX": _store(Database.setex, 3, 3, value_at=2, needs_bootstrap=never),
    b"PSETEX": _store(partial(Database.setex, unit=b"PX", command="psetex"), 3, 3, value_at=2, needs_bootstrap=never),
    b"SETNX": _store(Database.setnx, 2, 2),
    b"GETSET": _store(Database.getset, 2, 2),
    b"APPEND": _store(Database.append, 2, 2)._replace(appends=True),
    b"MSET": _store_pairs(Database.mset, needs_bootstrap=never),
    b"MSETNX": _store_pairs(Database.msetnx, needs_bootstrap=always),
    b"INCR": _store(partial(Database.add, amount=1), 1, 1, value_at=0),
    b"DECR": _store(partial(Database.add, amount=-1), 1, 1, value_at=0),
    b"INCRBY": _store(Database.incrby, 2, 2, value_at=0),
    b"DECRBY": _store(Database.decrby, 2, 2, value_at=0),
    b"DEL": _modify(Database.delete, 1, ANY_NUMBER, keys=ALL_ARGS),
    b"UNLINK": _modify(Database.delete, 1, ANY_NUMBER, keys=ALL_ARGS),
    b"GETEX": _modify(Database.getex, 1, ANY_NUMBER),
    b"EXPIRE": _modify(Database.expire, 2, ANY_NUMBER),
    b"PEXPIRE": _modify(partial(Database.expire, unit=b"PX"), 2, ANY_NUMBER),
    b"EXPIREAT": _modify(partial(Database.expire, unit=b"EXAT"), 2, ANY_NUMBER),
    b"PEXPIREAT": _modify(partial(Database.expire, unit=b"PXAT"), 2, ANY_NUMBER),
    b"PERSIST": _modify(Database.persist, 1, 1),
    b"TIME": CommandSpec(Database.time, 0, 0, is_on_database=True),
}
