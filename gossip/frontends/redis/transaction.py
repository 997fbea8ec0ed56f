"""Redis transactions: queues the commands between MULTI and EXEC, and works out their keys and their effect."""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.frontends.redis.command_table import PUBLISH, SELECT, keys_of
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.spec import READ_WORK, WRITE_WORK, CommandSpec
from gossip.frontends.redis.resp.parser import ARG_OVERHEAD_BYTES
from gossip.frontends.redis.resp.replies import CommandError, OverLimit
from gossip.keyspace.effect import ATOMIC, CONDITIONAL, NONE, READ, READ_WRITE, Effect
from gossip.keyspace.executor import Executor
from gossip.keyspace.keys import check_key
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.entries.work import Work, is_slow_work

MAX_COMMANDS, MAX_BYTES = 100_000, 48 * 2**20
"""The most commands, and bytes, in one transaction. The bytes include the memory overhead of each argument."""

_BYTE_WORK: Work = 4
"""The work to plan and to store one byte of a command."""
_ATTRIBUTES_BYTES = 96
"""The most bytes that the store adds to a Redis value: metadata such as the expiry, or a node's share of a counter."""


class Plan(NamedTuple):
    """A transaction's keys, write sizes and effect, worked out from its queued commands before they run."""

    keys: set[bytes]
    """The keys that the transaction names or watches."""
    uses_all_keys: bool
    """Whether a command such as KEYS may access any other key, too."""
    sizes: dict[bytes, int]
    """The most bytes that the transaction may write under each key."""
    effect: Effect
    value_work: Work
    """The commands' work on stored collections. It is summed only until the transaction is slow."""
    is_slow: bool
    new_expiries: dict[bytes, UnixMicros] | None
    """The transaction's `Traits.new_expiries`."""


class Transaction:
    """The commands that a client has queued since MULTI."""

    def __init__(self) -> None:
        self.commands: list[tuple[CommandSpec, Sequence[bytes]]] = []
        self.size = 0
        """Memory that the transaction's queued commands take, in bytes."""
        self.is_aborted = False
        """Whether a command was refused while queueing, so that EXEC fails and runs no command."""
        self.effect = NONE
        """The greatest effect of a queued command. That of the commands together may be greater still."""
        self.argument_work: Work = 0
        """The part of the transaction's work that doesn't depend on stored values. It includes that of `plan`."""

    def add(self, command: CommandSpec, args: Sequence[bytes]) -> None:
        """Queues a command for EXEC. Raises OverLimit if the transaction has too many commands or bytes."""
        if self.is_aborted:
            return
        size = sum(map(len, args)) + ARG_OVERHEAD_BYTES * (2 + len(args))
        if self.size + size > MAX_BYTES or len(self.commands) == MAX_COMMANDS:
            raise OverLimit(f"the transaction is too large (limit {MAX_COMMANDS} commands, {MAX_BYTES} bytes)")
        self.commands.append((command, args))
        self.size += size
        self.effect = max(self.effect, command.effect(args))
        # Each command and each key is planned, locked and answered, which is about as much work as a write.
        overhead = max(WRITE_WORK * max(1, len(keys_of(command, args))), _BYTE_WORK * size)
        self.argument_work += max(overhead, command.argument_work(args))

    def abort(self) -> None:
        """Drops the queued commands, and makes EXEC fail."""
        self.commands, self.size, self.is_aborted = [], 0, True

    @property
    def uses_only_keys(self) -> bool:
        """Whether each command works on keys, unlike SELECT or PUBLISH, which take effect after a job's commit."""
        return all(command.is_on_database for command, _ in self.commands)

    def plan(self, executor: Executor, database: Database, watched: Collection[bytes]) -> Plan:
        """Returns the keys that the queued commands use, how large their values may become, and their effect.

        `database` is the one selected before the first command, and `watched` has the keys of WATCH. Raises
        WriteRefused for a key that Redis accepts but Gossipcar does not, so that the whole transaction fails instead of
        being applied in part.
        """
        near_limit.note(Limit.TRANSACTION_SIZE, self.size, MAX_BYTES)
        near_limit.note(Limit.TRANSACTION_SIZE, len(self.commands), MAX_COMMANDS)
        read: set[bytes] = set()
        written: set[bytes] = set()
        sizes: dict[bytes, int] = {}
        effect = ATOMIC if watched else self.effect
        uses_all_keys = publishes = False
        new_expiries: dict[bytes, UnixMicros] = {}
        only_sets_expiries = effect < CONDITIONAL
        argument_work, value_work = self.argument_work + READ_WORK * len(watched), 0
        for command, args in self.commands:
            if command is SELECT:
                try:
                    database = database.select(args[0])
                except CommandError:
                    continue  # an invalid SELECT keeps the database, and gets its error reply during EXEC
            uses_all_keys = uses_all_keys or command.uses_all_keys
            publishes = publishes or command is PUBLISH
            value_work += command.work_on_values(database, args, argument_work + value_work)
            keys = [*map(database.key, keys_of(command, args))]
            values = [*command.sizes(args, partial(_planned_bytes, database, sizes))]
            # INCR reads its key, because it stores a value that depends on the old one. SET, DEL and EXPIRE do not.
            reads = not command.writes or (bool(values) and command.effect(args) >= READ)
            if (command.writes and not read.isdisjoint(keys)) or (reads and not written.isdisjoint(keys)):
                effect = max(effect, CONDITIONAL)
            if command.value_index:
                effect = max(effect, executor.effect_of_overwrite(keys[0], args[command.value_index]))
            if reads:
                read.update(keys)
            if command.writes:
                expiry = command.new_expiry and written.isdisjoint(keys) and command.new_expiry(database, args)
                if expiry:
                    new_expiries[keys[0]] = expiry
                else:
                    only_sets_expiries = False
                written.update(keys)
            for name, size in values:
                key = database.key(name)
                check_key(key)
                sizes[key] = max(sizes.get(key, 0), size + _ATTRIBUTES_BYTES)
        if written and effect is READ:
            effect = READ_WRITE
        # PUBLISH may meet backpressure, and a transaction that has begun can't move to a worker thread.
        is_slow = publishes or is_slow_work(argument_work + value_work)
        used, expiries = {*watched, *read, *written}, new_expiries if only_sets_expiries else None
        return Plan(used, uses_all_keys, sizes, effect, value_work, is_slow, expiries)


def _planned_bytes(database: Database, sizes: Mapping[bytes, int], name: bytes) -> int:
    """Returns the most bytes that a key's value may have after the commands whose writes `sizes` has so far."""
    key = database.key(name)
    return max(sizes.get(key, 0) - _ATTRIBUTES_BYTES, database.stored_bytes(key))
