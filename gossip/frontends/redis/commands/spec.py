"""A row of the Redis command table: a command's handler, and what the executor needs to know about the command."""

from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from gossip.clock import UnixMicros
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.resp.parser import MAX_ARGS
from gossip.frontends.redis.resp.replies import Reply
from gossip.keyspace.draft_keyspace import DraftKeyspace
from gossip.keyspace.effect import NONE, Effect
from gossip.keyspace.keyspace import MAX_SHORT_READS, MAX_SHORT_WRITES
from gossip.net.blocking import may_block
from gossip.store.entries.entry import Condition
from gossip.store.entries.work import MAX_SHORT_WORK, Work, is_slow_work

type Args = Sequence[bytes]
"""A command's arguments, without its name."""
type Sizes = Callable[[Args, Callable[[bytes], int]], Iterable[tuple[bytes, int]]]
"""Returns (key, most bytes of its value) for each value that a command may make larger. It gets the command's
arguments, and a function that returns the bytes of a key's value before the command."""
type Estimate = Callable[[Database, Args], int]

ANY_NUMBER = MAX_ARGS
"""The maximum number of arguments for a command that takes any number of them: the parser's own limit."""
NO_KEYS, FIRST_ARG, ALL_ARGS, EVERY_OTHER_ARG = slice(0), slice(1), slice(None), slice(None, None, 2)
"""Slices that select the keys from a command's arguments."""

READ_WORK, WRITE_WORK = MAX_SHORT_WORK // MAX_SHORT_READS, MAX_SHORT_WORK // MAX_SHORT_WRITES
"""The work to read a key, and to write one, apart from any search of its value."""

_MAX_SHORT_PATTERN_BYTES = 128
"""Glob patterns of this many bytes take about a millisecond to compile, if they consist of sets such as `[^a]`."""


class InTransaction(Enum):
    """How a command is treated between MULTI and EXEC."""

    QUEUED = auto()
    RUNS = auto()
    REFUSED = auto()


def having(effect: Effect) -> Callable[[Args], Effect]:
    """Returns the `CommandSpec.effect` of a command whose effect doesn't depend on its arguments."""
    return lambda _: effect


def unbounded(_args: Args) -> Work:
    """The `CommandSpec.argument_work` of a command such as KEYS, which is slow whatever its arguments are."""
    return MAX_SHORT_WORK + 1


def per_argument(work: Work) -> Callable[[Args], Work]:
    """Returns the `CommandSpec.argument_work` of a command that does this much work for each argument."""
    return lambda args: work * len(args)


def with_patterns(args: Args) -> Work:
    """The `CommandSpec.argument_work` of a command such as HSCAN, whose arguments after the first may be patterns."""
    return unbounded(args) if sum(map(len, args[1:])) > _MAX_SHORT_PATTERN_BYTES else READ_WORK * len(args)


def no_sizes(_args: Args, _stored: Callable[[bytes], int]) -> Iterable[tuple[bytes, int]]:
    """Returns no size bounds, for a command such as DEL that makes no value larger."""
    return ()


class CommandSpec(NamedTuple):
    """The handler of a Redis command, and the properties that the dispatcher and transactions need to know."""

    run: Callable[..., Reply] | None
    """The handler, which takes a `Session` or a `Database` first. None if the connection handles the command."""
    min_args: int
    max_args: int
    is_on_database: bool = False
    """Whether the handler takes the selected `Database` rather than the `Session`."""
    keys: slice = NO_KEYS
    """Selects the keys from the command's arguments."""
    uses_all_keys: bool = False
    """Whether the command may access any key, as KEYS does, so that its transaction must lock the whole keyspace."""
    sizes: Sizes = no_sizes
    """Bounds the values that the command may write, so that EXEC can check the store's capacity first."""
    effect: Callable[[Args], Effect] = having(NONE)
    """Tells from the arguments what the command does with its keys."""
    new_expiry: Callable[[Database, Args], UnixMicros] | None = None
    """Tells from the arguments the expiry for `Traits.new_expiries`; 0 if the command does more than to set one."""
    renewal_reply: int = 0
    """The reply if the command is a renewal; 0 if that depends on the value."""
    refused_if: Callable[[Args], Condition | None] | None = None
    """Tells from the arguments the condition for `Traits.refused_if`, if the command has one."""
    value_index: int = 0
    """The position among the arguments of the value that a command such as SETEX stores; 0 for other commands."""
    writes: bool = False
    """Whether the command may change a key."""
    argument_work: Callable[[Args], Work] = per_argument(WRITE_WORK)
    """Estimates the part of the command's work that doesn't depend on stored values."""
    value_work: Callable[[Database, Args], Work] | None = None
    """Estimates the command's work on stored collections (`value_work.py`); None if it does none. Reads keys."""
    fields: slice | None = None
    """Selects the fields from the arguments of a command that uses no other part of its key's value, as HSET.
    In a transaction, the command may get an excerpt (`series.py`)."""
    memory: Estimate | None = None
    """Estimates the bytes that the command builds (`estimates.py`); None if they are always few. Reads keys."""
    in_transaction: InTransaction = InTransaction.QUEUED
    label: str = ""
    """The command's name in lower case, for metrics, logs and error messages."""

    def work_on_values(self, database: Database, args: Args, other_work: Work) -> Work:
        """Returns the command's `value_work`; 0 if `other_work` is slow already, as reading many keys may block."""
        return self.value_work(database, args) if self.value_work and not is_slow_work(other_work) else 0

    def run_on(self, database: Database, args: Args) -> Reply:
        """Calls the handler of a command that `is_on_database`, perhaps on a draft. Raises NeedsThread or WriteRefused.

        A draft's values may be larger than those that were estimated before the job: peers, earlier jobs and the job's
        own commands change them. So a short job is charged for the values that each command really meets.
        """
        assert self.run
        if self.value_work and isinstance(database.keyspace, DraftKeyspace) and not may_block():
            database.keyspace.spend(self.value_work(database, args))
        return self.run(database, *args)
