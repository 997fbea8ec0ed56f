"""A push that a peer asks this node to relay."""

from gossip.store.entries.entry import Entry
from gossip.sync.push.broadcast import RING
from gossip.sync.wire.messages import BroadcastRange, Kind, Message
from tests.support.fakes import NOON, make_protocol, make_store

WRITER = 9
ENTRY = Entry(NOON, WRITER, b"v" * 100)


def message_from_peer(*keys: bytes, salt: int = 7, after: int = 0, until: int = RING - 1) -> Message:
    """A message that asks its receiver to relay it."""
    sender = make_protocol(make_store(2)).opening_message().sender
    return Message(
        sender, entries=[(key, ENTRY) for key in keys], kind=Kind.PUSH, relay_to=BroadcastRange(salt, after, until)
    )
