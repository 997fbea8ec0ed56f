"""Redis' commands: one row for each that is served, with everything that the dispatcher must know of it.

To add one, add a row, and a method to `Database` or `Session`.
"""

from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

from gossip.command_port.connection import Deferred
from gossip.redis.database import Database
from gossip.redis.parser import MAX_ARGUMENTS
from gossip.redis.replies import Reply
from gossip.redis.session import Session
from gossip.service.keyspace import MAX_SHORT_READS, MAX_SHORT_WRITES

Arguments = Sequence[bytes]

_ANY = MAX_ARGUMENTS
_NONE, _FIRST, _ALL, _PAIRS = slice(0), slice(1), slice(None), slice(None, None, 2)


class InTransaction(Enum):
    """How a command is treated between MULTI and EXEC."""

    QUEUED = auto()
    RUNS = auto()
    REFUSED = auto()


def _always(_: Arguments) -> bool:
    return True


def _never(_: Arguments) -> bool:
    return False


def _no_values(_: Arguments) -> Iterable[tuple[bytes, bytes]]:
    return ()


class CommandType(NamedTuple):
    run: Callable[..., Reply | Deferred[Reply]] | None
    """A method of `Session`, or of `Database`, which takes the arguments. None if the dispatcher runs the command."""
    min_arguments: int
    max_arguments: int
    is_on_database: bool = False
    """Whether `run` is a method of `Database`."""
    keys: slice = _NONE
    """Which arguments are keys."""
    uses_all_keys: bool = False
    values: Callable[[Arguments], Iterable[tuple[bytes, bytes]]] = _no_values
    """Returns the keys that it may store a value under, each with the value, so that EXEC can check the room first."""
    appends: bool = False
    """Whether these values are added to the stored ones."""
    needs_map: Callable[[Arguments], bool] = _never
    """Whether its result depends on the map, so that it waits until a new node has copied that."""
    is_slow: bool = False
    """Whether it always runs on a worker thread."""
    max_quick_arguments: int = MAX_SHORT_WRITES
    """With more arguments, it runs on a worker thread."""
    may_wait: bool = False
    """Whether `run` may return a `Deferred`."""
    in_transaction: InTransaction = InTransaction.QUEUED
    label: str = ""
    """Its name in lower case."""


def _read(run: Callable[..., Reply], least: int = 1, most: int = 1, keys: slice = _FIRST) -> CommandType:
    return CommandType(run, least, most, True, keys, needs_map=_always, max_quick_arguments=MAX_SHORT_READS)


def _all_keys(run: Callable[..., Reply], least: int = 0, most: int = 0) -> CommandType:
    """Returns the row of a command that goes through the whole database."""
    return CommandType(run, least, most, True, uses_all_keys=True, needs_map=_always, is_slow=True)


def _change(run: Callable[..., Reply], least: int, most: int, keys: slice = _FIRST) -> CommandType:
    """Returns the row of a command that deletes values or changes their TTL."""
    return CommandType(run, least, most, True, keys, needs_map=_always)


def _store(
    run: Callable[..., Reply],
    least: int,
    most: int,
    value_at: int = 1,
    needs_map: Callable[[Arguments], bool] = _always,
) -> CommandType:
    """Returns the row of a command that stores one value, whose size is about that of the argument `value_at`."""
    return CommandType(
        run, least, most, True, _FIRST, values=lambda given: ((given[0], given[value_at]),), needs_map=needs_map
    )


def _store_pairs(run: Callable[..., Reply], needs_map: Callable[[Arguments], bool]) -> CommandType:
    return CommandType(run, 2, _ANY, True, _PAIRS, values=_pairs, needs_map=needs_map)


def _pairs(arguments: Arguments) -> Iterable[tuple[bytes, bytes]]:
    return zip(arguments[::2], arguments[1::2], strict=False)


def _reads_old_value(arguments: Arguments) -> bool:
    """Whether SET has an option that depends on the current value."""
    return any(option.upper() in (b"NX", b"XX", b"GET", b"KEEPTTL") for option in arguments[2:])


def _subscription(run: Callable[..., Reply], least: int) -> CommandType:
    return CommandType(run, least, _ANY, needs_map=_always, in_transaction=InTransaction.REFUSED)


def _control(run: Callable[..., Reply] | None = None, most: int = 0) -> CommandType:
    """Returns the row of a command that begins or ends a transaction or the connection."""
    return CommandType(run, 0, most, in_transaction=InTransaction.RUNS)


_ROWS: dict[bytes, CommandType] = {
    b"GET": _read(Database.get),
    b"MGET": _read(Database.mget, 1, _ANY, _ALL),
    b"EXISTS": _read(Database.exists, 1, _ANY, _ALL),
    b"TOUCH": _read(Database.touch, 1, _ANY, _ALL),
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
    b"SET": _store(Database.set, 2, _ANY, needs_map=_reads_old_value),
    b"SETEX": _store(Database.setex, 3, 3, value_at=2, needs_map=_never),
    b"PSETEX": _store(partial(Database.setex, unit=b"PX", command="psetex"), 3, 3, value_at=2, needs_map=_never),
    b"SETNX": _store(Database.setnx, 2, 2),
    b"GETSET": _store(Database.getset, 2, 2),
    b"APPEND": _store(Database.append, 2, 2)._replace(appends=True),
    b"MSET": _store_pairs(Database.mset, needs_map=_never),
    b"MSETNX": _store_pairs(Database.msetnx, needs_map=_always),
    b"INCR": _store(partial(Database.add, amount=1), 1, 1, value_at=0),
    b"DECR": _store(partial(Database.add, amount=-1), 1, 1, value_at=0),
    b"INCRBY": _store(Database.incrby, 2, 2, value_at=0),
    b"DECRBY": _store(Database.decrby, 2, 2, value_at=0),
    b"DEL": _change(Database.delete, 1, _ANY, _ALL),
    b"UNLINK": _change(Database.delete, 1, _ANY, _ALL),
    b"GETEX": _change(Database.getex, 1, _ANY),
    b"EXPIRE": _change(Database.expire, 2, _ANY),
    b"PEXPIRE": _change(partial(Database.expire, unit=b"PX"), 2, _ANY),
    b"EXPIREAT": _change(partial(Database.expire, unit=b"EXAT"), 2, _ANY),
    b"PEXPIREAT": _change(partial(Database.expire, unit=b"PXAT"), 2, _ANY),
    b"PERSIST": _change(Database.persist, 1, 1),
    b"TIME": CommandType(Database.time, 0, 0, is_on_database=True),
    b"PUBLISH": CommandType(Session.publish, 2, 2, may_wait=True),
    b"SUBSCRIBE": _subscription(Session.subscribe, 1),
    b"PSUBSCRIBE": _subscription(partial(Session.subscribe, is_pattern=True), 1)._replace(is_slow=True),
    b"UNSUBSCRIBE": _subscription(Session.unsubscribe, 0),
    b"PUNSUBSCRIBE": _subscription(partial(Session.unsubscribe, is_pattern=True), 0),
    b"PUBSUB": CommandType(Session.pubsub, 1, _ANY, needs_map=_always, is_slow=True),
    b"MULTI": _control(),
    b"EXEC": _control(),
    b"DISCARD": _control(),
    b"RESET": _control(),
    b"QUIT": _control(most=_ANY),
    b"WAIT": CommandType(None, 2, 2, in_transaction=InTransaction.REFUSED),
    b"UNWATCH": CommandType(Session.unwatch, 0, 0),
    b"PING": CommandType(Session.ping, 0, 1),
    b"ECHO": CommandType(Session.echo, 1, 1),
    b"SELECT": CommandType(Session.select, 1, 1),
    b"HELLO": CommandType(Session.hello, 0, _ANY),
    b"AUTH": CommandType(Session.auth, 1, 2),
    b"CLIENT": CommandType(Session.client, 1, _ANY),
    b"INFO": CommandType(Session.info, 0, _ANY),
    b"CONFIG": CommandType(Session.config, 1, _ANY),
    b"COMMAND": CommandType(Session.command, 0, _ANY),
}

COMMANDS = {name: row._replace(label=name.decode().lower()) for name, row in _ROWS.items()}
"""The commands by their names in capitals."""

SELECT = COMMANDS[b"SELECT"]
