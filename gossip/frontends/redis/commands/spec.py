"""A row of the Redis command table: a command's handler, and what the executor needs to know about the command."""

from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.resp.parser import MAX_ARGS
from gossip.frontends.redis.resp.replies import Reply
from gossip.keyspace.effect import NONE, Effect
from gossip.keyspace.keyspace import MAX_SHORT_WRITES

Args = Sequence[bytes]
"""A command's arguments, without its name."""
Sizes = Callable[[Args, Callable[[bytes], int]], Iterable[tuple[bytes, int]]]
"""Returns (key, most bytes of its value) for each value that a command may make larger. It gets the command's
arguments, and a function that returns the bytes of a key's value before the command."""
IsSlow = Callable[[Database, Args], bool]
Estimate = Callable[[Database, Args], int]

ANY_NUMBER = MAX_ARGS
"""The maximum number of arguments for a command that takes any number of them: the parser's own limit."""
NO_KEYS, FIRST_ARG, ALL_ARGS, EVERY_OTHER_ARG = slice(0), slice(1), slice(None), slice(None, None, 2)
"""Slices that select the keys from a command's arguments."""


class InTransaction(Enum):
    """How a command is treated between MULTI and EXEC."""

    QUEUED = auto()
    RUNS = auto()
    REFUSED = auto()


def having(effect: Effect) -> Callable[[Args], Effect]:
    """Returns the `CommandSpec.effect` of a command whose effect doesn't depend on its arguments."""
    return lambda _: effect


def always(_database: Database, _args: Args) -> bool:
    """The `CommandSpec.is_slow` of a command such as KEYS."""
    return True


def more_args_than(limit: int) -> IsSlow:
    """Returns the `CommandSpec.is_slow` of a command whose work grows with the number of its arguments."""
    return lambda _, args: len(args) > limit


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
    writes: bool = False
    """Whether the command may change a key."""
    is_slow: IsSlow = more_args_than(MAX_SHORT_WRITES)
    """Whether the command may take more than about a millisecond, as HGETALL of a large hash does. Reads keys."""
    memory: Estimate | None = None
    """Estimates the bytes that the command builds (`estimates.py`); None if they are always few. Reads keys."""
    in_transaction: InTransaction = InTransaction.QUEUED
    label: str = ""
    """The command's name in lower case, for metrics, logs and error messages."""
