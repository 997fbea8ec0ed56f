"""The reasons for which the store refuses a write."""


class WriteRefused(Exception):
    """A write was not made, and nothing has changed."""


class StoreFull(WriteRefused):
    """There is no room for it."""


class StoreFrozen(WriteRefused):
    """The node is stopping."""


class NotANumber(WriteRefused):
    """The key has a value that is no number, or a number of another type."""


class OutOfRange(WriteRefused):
    """The total of a number would be one that the client does not accept."""


class HasParts(WriteRefused):
    """The key is that of a number with parts, such as a counter. Each part has an expiry of its own."""


class ConditionFailed(WriteRefused):
    """The condition does not hold for the current value."""


class MessageTooLong(WriteRefused):
    """Nodes could not send the message to each other."""


class TooManyMessages(WriteRefused):
    """The messages of the last seconds leave no room for another one."""
