"""The Redis command table: a `CommandSpec` for each supported command, which tells the dispatcher how to run it.

To add a command, add an entry to `_SPECS`, and a method to `Database` or `Session`.
"""

from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

from gossip.command_port.connection import Deferred
from gossip.redis.database import Database
from gossip.redis.parser import MAX_ARGS
from gossip.redis.replies import Reply
from gossip.redis.session import Session
from gossip.service.keyspace import MAX_SHORT_READS, MAX_SHORT_WRITES

Args = Sequence[bytes]
"""A command's arguments, without its name."""

_ANY = MAX_ARGS
"""The maximum number of arguments for a command that takes any number of them: the parser's own limit."""
_NO_KEYS, _FIRST_ARG, _ALL_ARGS, _EVERY_OTHER_ARG = slice(0), slice(1), slice(None), slice(None, None, 2)
"""Slices that select the keys from a command's arguments."""


class InTransaction(Enum):
    """How a command is treated between MULTI and EXEC."""

    QUEUED = auto()
    RUNS = auto()
    REFUSED = auto()


def _always(_: Args) -> bool:
    return True


def _never(_: Args) -> bool:
    return False


def _no_values(_: Args) -> Iterable[tuple[bytes, bytes]]:
    return ()


class CommandSpec(NamedTuple):
    """The handler of a Redis command, and the properties that the dispatcher and transactions need to know."""

    run: Callable[..., Reply | Deferred[Reply]] | None
    """The handler: a method of `Session` or `Database`. None if `RedisConnection` itself handles the command."""
    min_args: int
    max_args: int
    is_on_database: bool = False
    """Whether the handler is a method of `Database` rather than of `Session`."""
    keys: slice = _NO_KEYS
    """Selects the keys from the command's arguments."""
    uses_all_keys: bool = False
    """Whether the command may access any key, as KEYS does, so that its transaction must lock the whole keyspace."""
    values: Callable[[Args], Iterable[tuple[bytes, bytes]]] = _no_values
    """Returns the (key, value) pairs that the command may write, so that EXEC can check the store's capacity first."""
    appends: bool = False
    """Whether the command appends to the stored value instead of replacing it."""
    needs_bootstrap: Callable[[Args], bool] = _never
    """Whether the reply depends on existing data, so that the command waits until a new node has copied the map."""
    is_blocking: bool = False
    """Whether the command may be slow, so that it always runs on a worker thread instead of the event loop."""
    max_nonblocking_args: int = MAX_SHORT_WRITES
    """With more arguments than this, the command runs on a worker thread instead of the event loop."""
    may_defer: bool = False
    """Whether the handler may return a `Deferred`, which a worker thread has to finish."""
    in_transaction: InTransaction = InTransaction.QUEUED
    label: str = ""
    """The command's name in lower case, for metrics, logs and error messages."""


def _read(run: Callable[..., Reply], min_args: int = 1, max_args: int = 1, keys: slice = _FIRST_ARG) -> CommandSpec:
    """Returns the command table's entry for a command such as GET, which reads the keys that it names.

    `run` is its handler, and `keys` selects the keys from its arguments.
    """
    return _modify(run, min_args, max_args, keys)._replace(max_nonblocking_args=MAX_SHORT_READS)


def _all_keys(run: Callable[..., Reply], min_args: int = 0, max_args: int = 0) -> CommandSpec:
    """Returns the command table's entry for a command with the handler `run` that iterates over the whole database."""
    return _modify(run, min_args, max_args, _NO_KEYS)._replace(uses_all_keys=True, is_blocking=True)


def _modify(run: Callable[..., Reply], min_args: int, max_args: int, keys: slice = _FIRST_ARG) -> CommandSpec:
    """Returns the command table's entry for a command such as DEL, which depends on existing values but stores none.

    `run` is its handler, and `keys` selects the keys from its arguments.
    """
    return CommandSpec(run, min_args, max_args, is_on_database=True, keys=keys, needs_bootstrap=_always)


def _store(
    run: Callable[..., Reply],
    min_args: int,
    max_args: int,
    value_at: int = 1,
    needs_bootstrap: Callable[[Args], bool] = _always,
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
        keys=_FIRST_ARG,
        values=lambda args: [(args[0], args[value_at])],
        needs_bootstrap=needs_bootstrap,
    )


def _store_pairs(run: Callable[..., Reply], needs_bootstrap: Callable[[Args], bool]) -> CommandSpec:
    """Returns the command table's entry for a command such as MSET, whose arguments are alternating keys and values.

    `run` is its handler. `needs_bootstrap` tells from the arguments whether the command must wait until a new node has
    copied the map.
    """
    return _store(run, 2, _ANY, needs_bootstrap=needs_bootstrap)._replace(keys=_EVERY_OTHER_ARG, values=_pairs)


def _pairs(args: Args) -> Iterable[tuple[bytes, bytes]]:
    return zip(args[::2], args[1::2], strict=False)


def _reads_old_value(args: Args) -> bool:
    """Whether the arguments of SET include an option that depends on the key's current value."""
    return any(option.upper() in (b"NX", b"XX", b"GET", b"KEEPTTL") for option in args[2:])


def _subscription(run: Callable[..., Reply], min_args: int) -> CommandSpec:
    """Returns the command table's entry for a command with the handler `run` that subscribes or unsubscribes."""
    return CommandSpec(run, min_args, _ANY, needs_bootstrap=_always, in_transaction=InTransaction.REFUSED)


def _control(max_args: int = 0) -> CommandSpec:
    """Returns the command table's entry for a command such as EXEC or QUIT, which runs at once even after MULTI."""
    return CommandSpec(run=None, min_args=0, max_args=max_args, in_transaction=InTransaction.RUNS)


# The two numbers after a handler are the least and the most arguments that the command takes.
_SPECS: dict[bytes, CommandSpec] = {
    b"GET": _read(Database.get),
    b"MGET": _read(Database.mget, 1, _ANY, keys=_ALL_ARGS),
    b"EXISTS": _read(Database.exists, 1, _ANY, keys=_ALL_ARGS),
    b"TOUCH": _read(Database.touch, 1, _ANY, keys=_ALL_ARGS),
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
    b"FLUSHDB": _all_keys(Database.flushdb, 0, _ANY),
    b"FLUSHALL": _all_keys(Database.flushall, 0, _ANY),
    b"SET": _store(Database.set, 2, _ANY, needs_bootstrap=_reads_old_value),
    b"SETEX": _store(Database.setex, 3, 3, value_at=2, needs_bootstrap=_never),
    b"PSETEX": _store(partial(Database.setex, unit=b"PX", command="psetex"), 3, 3, value_at=2, needs_bootstrap=_never),
    b"SETNX": _store(Database.setnx, 2, 2),
    b"GETSET": _store(Database.getset, 2, 2),
    b"APPEND": _store(Database.append, 2, 2)._replace(appends=True),
    b"MSET": _store_pairs(Database.mset, needs_bootstrap=_never),
    b"MSETNX": _store_pairs(Database.msetnx, needs_bootstrap=_always),
    b"INCR": _store(partial(Database.add, amount=1), 1, 1, value_at=0),
    b"DECR": _store(partial(Database.add, amount=-1), 1, 1, value_at=0),
    b"INCRBY": _store(Database.incrby, 2, 2, value_at=0),
    b"DECRBY": _store(Database.decrby, 2, 2, value_at=0),
    b"DEL": _modify(Database.delete, 1, _ANY, keys=_ALL_ARGS),
    b"UNLINK": _modify(Database.delete, 1, _ANY, keys=_ALL_ARGS),
    b"GETEX": _modify(Database.getex, 1, _ANY),
    b"EXPIRE": _modify(Database.expire, 2, _ANY),
    b"PEXPIRE": _modify(partial(Database.expire, unit=b"PX"), 2, _ANY),
    b"EXPIREAT": _modify(partial(Database.expire, unit=b"EXAT"), 2, _ANY),
    b"PEXPIREAT": _modify(partial(Database.expire, unit=b"PXAT"), 2, _ANY),
    b"PERSIST": _modify(Database.persist, 1, 1),
    b"TIME": CommandSpec(Database.time, 0, 0, is_on_database=True),
    b"PUBLISH": CommandSpec(Session.publish, 2, 2, may_defer=True),
    b"SUBSCRIBE": _subscription(Session.subscribe, 1),
    b"PSUBSCRIBE": _subscription(partial(Session.subscribe, is_pattern=True), 1)._replace(is_blocking=True),
    b"UNSUBSCRIBE": _subscription(Session.unsubscribe, 0),
    b"PUNSUBSCRIBE": _subscription(partial(Session.unsubscribe, is_pattern=True), 0),
    b"PUBSUB": CommandSpec(Session.pubsub, 1, _ANY, needs_bootstrap=_always, is_blocking=True),
    b"MULTI": _control(),
    b"EXEC": _control(),
    b"DISCARD": _control(),
    b"RESET": _control(),
    b"QUIT": _control(max_args=_ANY),
    b"WAIT": CommandSpec(None, 2, 2, in_transaction=InTransaction.REFUSED),
    b"UNWATCH": CommandSpec(Session.unwatch, 0, 0),
    b"PING": CommandSpec(Session.ping, 0, 1),
    b"ECHO": CommandSpec(Session.echo, 1, 1),
    b"SELECT": CommandSpec(Session.select, 1, 1),
    b"HELLO": CommandSpec(Session.hello, 0, _ANY),
    b"AUTH": CommandSpec(Session.auth, 1, 2),
    b"CLIENT": CommandSpec(Session.client, 1, _ANY),
    b"INFO": CommandSpec(Session.info, 0, _ANY),
    b"CONFIG": CommandSpec(Session.config, 1, _ANY),
    b"COMMAND": CommandSpec(Session.command, 0, _ANY),
}

COMMANDS = {name: spec._replace(label=name.decode().lower()) for name, spec in _SPECS.items()}
"""The spec of each supported command, by the command's name in upper case."""

SELECT = COMMANDS[b"SELECT"]
