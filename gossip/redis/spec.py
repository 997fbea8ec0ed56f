"""A row of the Redis command table: a command's handler, and how the dispatcher must run it."""

from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from gossip.command_port.connection import Deferred
from gossip.redis.database import Database
from gossip.redis.parser import MAX_ARGS
from gossip.redis.replies import Reply
from gossip.service.keyspace import MAX_SHORT_WRITES

Args = Sequence[bytes]
"""A command's arguments, without its name."""
Sizes = Callable[[Args, Callable[[bytes], int]], Iterable[tuple[bytes, int]]]
"""Returns (key, most bytes of its value) for each value that a command may make larger. It gets the command's
arguments, and a function that returns the bytes of a key's value before the command."""

ANY_NUMBER = MAX_ARGS
"""The maximum number of arguments for a command that takes any number of them: the parser's own limit."""
NO_KEYS, FIRST_ARG, ALL_ARGS, EVERY_OTHER_ARG = slice(0), slice(1), slice(None), slice(None, None, 2)
"""Slices that select the keys from a command's arguments."""


class InTransaction(Enum):
    """How a command is treated between MULTI and EXEC."""

    QUEUED = auto()
    RUNS = auto()
    REFUSED = auto()


class Atomicity(Enum):
    """When a command reserves its keys at all nodes, so that no other atomic command interleaves with it."""

    NEVER = auto()
    """Reads, plain writes and counter increments, which converge without a reservation."""
    IF_WAITING = auto()
    """Conditional writes such as SET NX: with REDIS_WAIT `all` or `majority`. Otherwise the local replica decides."""
    ALWAYS = auto()
    """Commands such as HSET, which would lose concurrent writes without a reservation."""


def _not_atomic(_: Args) -> Atomicity:
    return Atomicity.NEVER


def always(_: Args) -> bool:
    """The predicate that holds for all arguments."""
    return True


def never(_: Args) -> bool:
    """The predicate that holds for no arguments."""
    return False


def no_sizes(_args: Args, _stored: Callable[[bytes], int]) -> Iterable[tuple[bytes, int]]:
    """Returns no size bounds, for a command such as DEL that makes no value larger."""
    return ()


def _never_slow(_database: Database, _args: Args) -> bool:
    return False


class CommandSpec(NamedTuple):
    """The handler of a Redis command, and the properties that the dispatcher and transactions need to know."""

    run: Callable[..., Reply | Deferred[Reply]] | None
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
    needs_bootstrap: Callable[[Args], bool] = never
    """Whether the reply depends on existing data, so that the command waits until a new node has copied the map."""
    atomicity: Callable[[Args], Atomicity] = _not_atomic
    """Tells from the arguments when the command must reserve its keys at all nodes."""
    writes: bool = False
    """Whether the command may change a key."""
    changes_in_place: bool = False
    """Whether the command adds to a value or changes its TTL, so that it must wait while its key is reserved."""
    is_blocking: bool = False
    """Whether the command may be slow, so that it always runs on a worker thread instead of the event loop."""
    is_slow: Callable[[Database, Args], bool] = _never_slow
    """Whether the command must run on a worker thread because of the stored values, as HGETALL of a large hash does.
    Reads the command's keys."""
    max_nonblocking_args: int = MAX_SHORT_WRITES
    """With more arguments than this, the command runs on a worker thread instead of the event loop."""
    may_defer: bool = False
    """Whether the handler may return a `Deferred`, which a worker thread has to finish."""
    in_transaction: InTransaction = InTransaction.QUEUED
    label: str = ""
    """The command's name in lower case, for metrics, logs and error messages."""
