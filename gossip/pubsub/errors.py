"""Reasons for which a publication is refused."""

from gossip.store.errors import WriteRefused


class MessageTooLong(WriteRefused):
    """Nodes could not send the message to each other."""


class TooManyMessages(WriteRefused):
    """The messages of the last seconds leave no room for another one."""
