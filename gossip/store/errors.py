"""The exceptions with which the store refuses a client's write."""

from collections.abc import Mapping


class WriteRefused(Exception):
    """The store has refused a write, and is unchanged."""


class StoreFull(WriteRefused):
    """The write would exceed the store's byte or entry limit, even after evicting all cache entries."""

    def __init__(self, key: bytes = b"", message: str = "") -> None:
        super().__init__(message)
        self.key = key
        """One of the refused keys, for the reports; empty if the write has none."""


class KindTooLarge(StoreFull):
    """A value that can't be evicted was refused, because its kind must leave the rest of the map to smaller kinds."""

    def __init__(self, key: bytes) -> None:
        super().__init__(
            key,
            "the map is full for values like this one, which can't be evicted; its remaining space is reserved for "
            "other keys: write such values with a TTL at the Redis port, list their prefix in CACHE_PREFIXES, delete "
            "some, or raise MAX_STORE_BYTES",
        )


class StoreDraining(WriteRefused):
    """The node is shutting down, and accepts no more writes from clients."""


class NotAnInteger(WriteRefused):
    """An increment was refused, because the key's value is not an integer or is a counter of another type."""


class OutOfRange(WriteRefused):
    """An increment was refused, because the counter's new total would be outside the range that the client accepts."""


class IsCounter(WriteRefused):
    """Changing only the expiry was refused, because the key is a counter, with an expiry for each shard."""


class ConditionFailed(WriteRefused):
    """A conditional write was refused, because its condition does not hold for the key's current value."""


def detached[E: Exception](error: E) -> E:
    """Returns an error without its traceback and its context, so that it can be kept as a command's outcome.

    Their frames refer to the outcome, a reference cycle, and hold the command's values.
    """
    error.__traceback__ = error.__context__ = error.__cause__ = None
    return error


def row_for[T](error: WriteRefused, table: Mapping[type[WriteRefused], T]) -> T:
    """Returns the row of a protocol's table for the error's class, or else for its nearest base class.

    No table has a row for WriteRefused itself, so a new kind of refusal needs one in each (`test_refusal_tables.py`).
    """
    for kind in type(error).__mro__:
        if kind in table:
            return table[kind]
    raise LookupError(f"this protocol has no reply for {type(error).__name__}")
