"""Redis transactions: queues the commands between MULTI and EXEC, and works out the keys and isolation they need."""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from gossip.redis.commands import SELECT, keys_of
from gossip.redis.database import Database
from gossip.redis.parser import ARG_OVERHEAD_BYTES
from gossip.redis.replies import CommandError, OverLimit
from gossip.redis.spec import Atomicity, CommandSpec
from gossip.service.keys import check_key
from gossip.service.keyspace import MAX_SHORT_WRITES

MAX_COMMANDS, MAX_BYTES = 100_000, 48 * 2**20
"""The most commands, and bytes, in one transaction. The bytes include the memory overhead of each argument."""

_MAX_SHORT_BYTES = 2**20
"""A transaction with more bytes of commands runs on a worker thread instead of the event loop."""
_ATTRIBUTES_BYTES = 96
"""The most bytes that the store adds to a Redis value: metadata such as the expiry, or a node's share of a counter."""

_STRONGEST_FIRST = (Atomicity.ALWAYS, Atomicity.IF_WAITING)


class Plan(NamedTuple):
    """The keys, the capacity and the atomicity that a transaction needs."""

    keys: set[bytes]
    """The keys that the transaction names or watches."""
    uses_all_keys: bool
    """Whether a command such as KEYS may access any other key, too."""
    sizes: dict[bytes, int]
    """The most bytes that the transaction may write under each key."""
    atomicity: Atomicity
    is_slow: bool
    """Whether the stored values make a command too slow for the event loop, as a large hash does for HGETALL."""


class Transaction:
    """The commands that a client has queued since MULTI."""

    def __init__(self) -> None:
        self.commands: list[tuple[CommandSpec, Sequence[bytes]]] = []
        self.size = 0
        """Memory that the transaction's queued commands take, in bytes."""
        self.is_aborted = False
        """Whether a command was refused while queueing, so that EXEC fails and runs no command."""
        self.needs_bootstrap = False
        """Whether a queued command depends on existing data, so that EXEC waits until a new node has bootstrapped."""
        self._has_blocking_command = False
        self._key_operations = 0

    def add(self, command: CommandSpec, args: Sequence[bytes]) -> None:
        """Queues a command for EXEC. Raises OverLimit if the transaction has too many commands or bytes."""
        if self.is_aborted:
            return
        size = sum(map(len, args)) + ARG_OVERHEAD_BYTES * (2 + len(args))
        if self.size + size > MAX_BYTES or len(self.commands) == MAX_COMMANDS:
            raise OverLimit(f"the transaction is too large (limit {MAX_COMMANDS} commands, {MAX_BYTES} bytes)")
        self.commands.append((command, args))
        self.size += size
        self.needs_bootstrap = self.needs_bootstrap or command.needs_bootstrap(args)
        self._has_blocking_command = self._has_blocking_command or command.is_blocking or command.may_defer
        self._key_operations += max(1, len(keys_of(command, args)))

    def abort(self) -> None:
        """Drops the queued commands, and makes EXEC fail."""
        self.commands, self.size, self.is_aborted = [], 0, True

    @property
    def is_long(self) -> bool:
        """Whether the transaction is too slow for the event loop, and must run on a worker thread."""
        return self._has_blocking_command or self._key_operations > MAX_SHORT_WRITES or self.size > _MAX_SHORT_BYTES

    def plan(self, database: Database, watched: Collection[bytes]) -> Plan:
        """Returns the keys that the queued commands use, how large their values may become, and their atomicity.

        `database` is the one selected before the first command, and `watched` has the keys of WATCH. Raises
        WriteRefused for a key that Redis accepts but Gossipcar does not, so that the whole transaction fails instead of
        being applied in part.
        """
        read: set[bytes] = set()
        written: set[bytes] = set()
        sizes: dict[bytes, int] = {}
        atomicities = {Atomicity.ALWAYS} if watched else set()
        uses_all_keys = is_slow = False
        for command, args in self.commands:
            if command is SELECT:
                try:
                    database = database.select(args[0])
                except CommandError:
                    continue  # an invalid SELECT keeps the database, and gets its error reply during EXEC
            uses_all_keys = uses_all_keys or command.uses_all_keys
            is_slow = is_slow or command.is_slow(database, args)
            atomicities.add(command.atomicity(args))
            keys = [*map(database.key, keys_of(command, args))]
            values = [*command.sizes(args, partial(_planned_bytes, database, sizes))]
            # INCR reads its key, because it stores a value that depends on the old one. SET, DEL and EXPIRE do not.
            reads = not command.writes or (bool(values) and command.needs_bootstrap(args))
            if (command.writes and not read.isdisjoint(keys)) or (reads and not written.isdisjoint(keys)):
                atomicities.add(Atomicity.IF_WAITING)
            if reads:
                read.update(keys)
            if command.writes:
                written.update(keys)
            for name, size in values:
                key = database.key(name)
                check_key(key)
                sizes[key] = max(sizes.get(key, 0), size + _ATTRIBUTES_BYTES)
        strongest = next((each for each in _STRONGEST_FIRST if each in atomicities), Atomicity.NEVER)
        return Plan({*watched, *read, *written}, uses_all_keys, sizes, strongest, is_slow)


def _planned_bytes(database: Database, sizes: Mapping[bytes, int], name: bytes) -> int:
    """Returns the most bytes that a key's value may have after the commands whose writes `sizes` has so far."""
    key = database.key(name)
    return max(sizes.get(key, 0) - _ATTRIBUTES_BYTES, database.stored_bytes(key))
