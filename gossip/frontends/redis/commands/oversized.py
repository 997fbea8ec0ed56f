"""Deletes the values that a write was meant to replace, if the write is refused because a value is too long.

Caches often ignore a failed write, and would then serve the old value for good. Only cache keys and `allkeys-lru`
allow the delete: there, clients must expect each value to vanish at any time. For the same reason, the delete happens
at once in a transaction, too, which the refusal aborts.
"""

from collections.abc import Sequence
from contextlib import suppress

from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.strings import SET_CONDITIONS
from gossip.frontends.redis.resp.parser import OversizedCommand
from gossip.keyspace.effect import READ_WRITE
from gossip.keyspace.executor import Executor
from gossip.keyspace.keyspace import MAX_SHORT_WRITES, Keyspace
from gossip.store.errors import WriteRefused


def discard_outdated(database: Database, executor: Executor, command: OversizedCommand) -> None:
    """Deletes the `outdated_keys` of a command that the parser has refused. Raises NeedsThread."""

    def delete(keyspace: Keyspace) -> None:
        keyspace.delete(outdated_keys(database, command.name, command.args))

    if _disposable_names(database, command.name, command.args):
        with suppress(WriteRefused):  # the client must learn of the size, which is the error that it can correct
            executor.run(delete, (), READ_WRITE, is_slow=len(command.args) > MAX_SHORT_WRITES)


def outdated_keys(database: Database, command: bytes, args: Sequence[bytes | None]) -> list[bytes]:
    """Returns the map's keys to delete after a refused command, whose too long `args` are None. Raises Unsupported.

    The values of HTTP clients stay, unless they are cache entries.
    """
    return [*filter(database.keyspace.is_flushable, database.keys(_disposable_names(database, command, args)))]


def _disposable_names(database: Database, command: bytes, args: Sequence[bytes | None]) -> list[bytes]:
    names = _overwritten(command.upper(), args)
    return [name for name in names if database.keyspace.policy_of(database.prefix + name).evicts_all]


def _overwritten(command: bytes, args: Sequence[bytes | None]) -> list[bytes]:
    """Returns the keys that a command writes whatever they hold; none for any other command."""
    if command == b"SET":
        overwrites = not any(option and option.upper() in SET_CONDITIONS for option in args[2:])
    else:
        overwrites = command in (b"SETEX", b"PSETEX", b"GETSET", b"MSET")
    names = args[::2] if command == b"MSET" else args[:1]
    return [name for name in names if name is not None] if overwrites else []
