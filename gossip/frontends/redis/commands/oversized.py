"""Deletes the values that a write was meant to replace, if the write is refused because a value is too long.

Caches often ignore a failed write, and would then serve the old value for good. Only `allkeys-lru` allows the delete:
there, clients must expect each value to vanish at any time. For the same reason, the delete happens at once in a
transaction, too, which the refusal aborts.
"""

from collections.abc import Sequence
from contextlib import suppress

from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.resp.parser import OversizedCommand
from gossip.keyspace.effect import READ_WRITE
from gossip.keyspace.executor import Executor
from gossip.keyspace.keyspace import MAX_SHORT_WRITES, Keyspace
from gossip.store.errors import WriteRefused


def discard_outdated(database: Database, executor: Executor, command: OversizedCommand) -> None:
    """Deletes the `outdated_keys` of a command that the parser has refused. Raises NeedsThread."""

    def delete(keyspace: Keyspace) -> None:
        keyspace.delete(outdated_keys(database, command.name, command.args))

    if database.keyspace.policy.evicts_all and _overwritten(command.name.upper(), command.args):
        with suppress(WriteRefused):  # the client must learn of the size, which is the error that it can mend
            executor.run(delete, (), READ_WRITE, is_slow=len(command.args) > MAX_SHORT_WRITES)


def outdated_keys(database: Database, command: bytes, args: Sequence[bytes | None]) -> list[bytes]:
    """Returns the map's keys to delete after a refused command, whose too long `args` are None. Raises Unsupported.

    There are none under `volatile-lru`. The values of HTTP clients stay, because they are never evicted.
    """
    names = _overwritten(command.upper(), args) if database.keyspace.policy.evicts_all else []
    return [*filter(database.keyspace.is_flushable, database.keys(names))]


def _overwritten(command: bytes, args: Sequence[bytes | None]) -> list[bytes]:
    """Returns the keys that a command writes whatever they hold; none for any other command."""
    if command == b"SET":
        overwrites = not any(option and option.upper() in (b"NX", b"XX") for option in args[2:])
    else:
        overwrites = command in (b"SETEX", b"PSETEX", b"GETSET", b"MSET")
    names = args[::2] if command == b"MSET" else args[:1]
    return [name for name in names if name is not None] if overwrites else []
