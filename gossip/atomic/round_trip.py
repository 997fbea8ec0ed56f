"""One round trip of a coordinator: encodes its request as pushes, and turns the peers' acks into replies."""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial

from gossip.atomic.coordinator import Ask, Replies, Reply
from gossip.atomic.messages import YES, decode_vote, encode_request
from gossip.parsing.address import Address
from gossip.sync import compat
from gossip.sync.anti_entropy import AntiEntropy
from gossip.sync.wire import codec
from gossip.sync.wire.link import OnAck
from gossip.sync.wire.messages import NO_RELAY, Message, PeerFault

Send = Callable[[Address, Sequence[Message], OnAck], None]
"""Sends encoded pushes to a peer, and returns at once. The callback gets the ack of each push, or None on failure."""


class RoundTrip:
    """A coordinator's request on its way to the peers, and the acks that have come back."""

    def __init__(self, ask: Ask, anti_entropy: AntiEntropy) -> None:
        """Encodes the request. Its entries come first, and may take several pushes."""
        self._ask = ask
        self.deadline = ask.deadline
        keys = deque(ask.entry_keys)
        self._messages = messages = [anti_entropy.push_message(keys)]
        while keys:
            messages.append(anti_entropy.push_message(keys))
        messages[-1].atomic = encode_request(ask.request)
        if ask.shown_time:  # pushes otherwise repeat older metadata, which peers decode only once
            sender = messages[-1].sender
            messages[-1].sender = sender._replace(latest_time=max(sender.latest_time, ask.shown_time))
        for message in messages:
            message.relay_to = NO_RELAY
        codec.cache_encodings(messages)
        self._acks: dict[Address, list[Message | None]] = {address: [] for address in ask.awaited}
        self.missing_acks = len(self._acks) * len(messages)
        """Number of pushes to the awaited peers that have been neither acked nor reported as failed."""

    def start(self, send: Send) -> None:
        """Sends the request to the peers."""
        for address in self._ask.others:
            send(address, self._messages, _ignore)
        for address in self._acks:
            send(address, self._messages, partial(self._on_ack, address))

    def replies(self) -> Replies:
        """Returns the reply of each awaited peer that has answered or failed so far."""
        return {address: self._reply(acks) for address, acks in self._acks.items() if len(acks) == len(self._messages)}

    def _on_ack(self, address: Address, ack: Message | None) -> None:
        self._acks[address].append(ack)
        self.missing_acks -= 1

    def _reply(self, acks: list[Message | None]) -> Reply | None:
        received = [ack for ack in acks if ack]
        if len(received) < len(acks):
            return None
        last = received[-1]
        try:
            vote = decode_vote(last.atomic, len(self._ask.request.keys)) if compat.votes(last) else YES
        except PeerFault:
            return None
        return Reply(last.sender.node_id, vote, last.entries, has_stored=not any(ack.refused for ack in received))


def _ignore(_: Message | None) -> None:
    pass
