"""Reasons for which a publication is refused."""

from gossip.store.errors import WriteRefused


class PublicationTooLong(WriteRefused):
    """A publication exceeds the size limit for a pub/sub batch or a channel name. The message is for the client."""


class PublishBufferFull(WriteRefused):
    """The publications of the last seconds fill the pub/sub buffer, so that another one doesn't fit."""
