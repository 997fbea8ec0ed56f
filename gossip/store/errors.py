"""The reasons for which the store refuses a write."""


class WriteRefused(Exception):
    """A write was not made, and nothing has changed."""


class StoreFull(WriteRefused):
    """There is no room for it."""


class StoreDraining(WriteRefused):
    """The node is stopping."""


class NotANumber(WriteRefused):
    """The key has a value that is no number, or a number of another type."""


class OutOfRange(WriteRefused):
    """The total of a number would be one that the client does not accept."""


class IsCounter(WriteRefused):
    """The key is that of a number with parts, such as a counter. Each part has an expiry of its own."""


class ConditionFailed(WriteRefused):
    """The condition does not hold for the current value."""
