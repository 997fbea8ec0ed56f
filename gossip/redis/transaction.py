"""A transaction: the commands between MULTI and EXEC, and what the keyspace must know before they run."""

from collections.abc import Sequence
from typing import NamedTuple

from gossip.redis.commands import SELECT, CommandType
from gossip.redis.database import Database
from gossip.redis.parser import ARGUMENT_OVERHEAD_BYTES
from gossip.redis.replies import OverLimit, Refused
from gossip.service.isolation import Keys
from gossip.service.keys import check_key
from gossip.service.keyspace import MAX_SHORT_WRITES

MAX_COMMANDS, MAX_BYTES = 100_000, 48 * 2**20
"""Limits of one transaction. The bytes include the overhead of each argument."""

_MAX_SHORT_BYTES = 2**20
_ATTRIBUTES_BYTES = 64
"""More than the attributes of a value that Redis clients write, and than a counter's part."""


class Plan(NamedTuple):
    """The arguments for `Keyspace.transaction`."""

    keys: Keys
    sizes: dict[bytes, int]


class Transaction:
    def __init__(self) -> None:
        self.commands: list[tuple[CommandType, Sequence[bytes]]] = []
        self.size = 0
        """Memory that the commands take, in bytes."""
        self.is_aborted = False
        """Whether a command was refused, so that EXEC runs none."""
        self.needs_map = False
        self._is_slow = False
        self._steps = 0

    def add(self, command: CommandType, arguments: Sequence[bytes]) -> None:
        """Queues a command. Raises OverLimit if there are too many."""
        if self.is_aborted:
            return
        size = sum(map(len, arguments)) + ARGUMENT_OVERHEAD_BYTES * (2 + len(arguments))
        if self.size + size > MAX_BYTES or len(self.commands) == MAX_COMMANDS:
            raise OverLimit(f"the transaction is too large (limit {MAX_COMMANDS} commands, {MAX_BYTES} bytes)")
        self.commands.append((command, arguments))
        self.size += size
        self.needs_map = self.needs_map or command.needs_map(arguments)
        self._is_slow = self._is_slow or command.is_slow or command.may_wait
        self._steps += max(1, len(arguments[command.keys]))

    def abort(self) -> None:
        self.commands, self.size, self.is_aborted = [], 0, True

    @property
    def is_long(self) -> bool:
        """Whether running it may block."""
        return self._is_slow or self._steps > MAX_SHORT_WRITES or self.size > _MAX_SHORT_BYTES

    def plan(self, database: Database) -> Plan:
        """Returns which keys the commands use, beginning in this database, and how large the values may become.

        Raises WriteRefused for a key that Redis would take but Gossipcar doesn't, so that no command runs without it.
        """
        keys: set[bytes] = set()
        sizes: dict[bytes, int] = {}
        uses_all_keys = False
        for command, arguments in self.commands:
            if command is SELECT:
                try:
                    database = database.select(arguments[0])
                except Refused:
                    continue  # the command gets this error when it runs
            uses_all_keys = uses_all_keys or command.uses_all_keys
            keys.update(map(database.key, arguments[command.keys]))
            for name, value in command.values(arguments):
                key = database.key(name)
                check_key(key)
                before = sizes.get(key, 0)
                if command.appends:
                    sizes[key] = max(before, database.stored_bytes(key) + _ATTRIBUTES_BYTES) + len(value)
                else:
                    sizes[key] = max(before, len(value) + _ATTRIBUTES_BYTES)
        return Plan(None if uses_all_keys else keys, sizes)
