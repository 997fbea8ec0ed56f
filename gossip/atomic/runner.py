"""Runs a coordinator on the calling thread: sends its requests over the replicator's links, and waits for it."""

import threading
import time
from collections import deque
from collections.abc import Callable, Collection
from functools import partial
from typing import TypeVar

from gossip.address import Address
from gossip.atomic.coordinator import Ask, Replies, Reply, Sleep, Steps
from gossip.atomic.messages import YES, decode_vote, encode_request
from gossip.atomic.reservations import Reservations
from gossip.sync import compat
from gossip.sync.anti_entropy import AntiEntropy
from gossip.sync.wire import codec
from gossip.sync.wire.link import OnAck
from gossip.sync.wire.messages import NO_RELAY, Message, PeerFault

T = TypeVar("T")

Send = Callable[[list[Message], dict[Address, OnAck]], None]
"""Sends messages to several peers, and returns at once. A peer's callback gets its ack of each message, or None."""


def messages_for(ask: Ask, anti_entropy: AntiEntropy) -> list[Message]:
    """Returns the encoded pushes that carry a request. Its entries come first, and may take several messages."""
    keys = deque(ask.entry_keys)
    messages = [anti_entropy.push_message(keys)]
    while keys:
        messages.append(anti_entropy.push_message(keys))
    messages[-1].atomic = encode_request(ask.request)
    for message in messages:
        message.relay_to = NO_RELAY
        message.encoded = codec.encode(message)
    return messages


def reply_from(ask: Ask, acks: list[Message | None]) -> Reply | None:
    """Returns a peer's reply to a request, given its ack of each of the request's messages; None if one has failed."""
    received = [ack for ack in acks if ack]
    if len(received) < len(acks):
        return None
    last = received[-1]
    try:
        vote = decode_vote(last.atomic, len(ask.request.keys)) if compat.votes(last) else YES
    except PeerFault:
        return None
    return Reply(last.sender.node_id, vote, last.entries, has_stored=not any(ack.refused for ack in received))


class _Round:
    """Collects the acks for one request on the replicator thread, while the command's thread waits."""

    def __init__(self, peers: Collection[Address], message_count: int) -> None:
        self.acks: dict[Address, list[Message | None]] = {address: [] for address in peers}
        self._missing = len(peers) * message_count
        self._done = threading.Lock()
        self._done.acquire()

    def on_ack(self, address: Address, ack: Message | None) -> None:
        self.acks[address].append(ack)
        self._missing -= 1
        if not self._missing:
            self._done.release()

    def wait(self, deadline: float) -> None:
        if self.acks:
            self._done.acquire(timeout=max(0.0, deadline - time.monotonic()))


class Runner:
    """Does the I/O of coordinators. Thread-safe."""

    def __init__(self, anti_entropy: AntiEntropy, reservations: Reservations, send: Send) -> None:
        self._anti_entropy = anti_entropy
        self._reservations = reservations
        self._send = send

    def run(self, steps: Steps[T]) -> T:
        """Performs each action that `steps` yields, and returns the generator's result. Blocks."""
        try:
            action = next(steps)
            while True:
                replies: Replies = {}
                if isinstance(action, Ask):
                    replies = self._ask(action)
                elif isinstance(action, Sleep):
                    time.sleep(action.seconds)
                else:
                    self._reservations.wait_until_free(action.keys, action.deadline)
                action = steps.send(replies)
        except StopIteration as stop:
            result: T = stop.value
            return result

    def _ask(self, ask: Ask) -> Replies:
        messages = messages_for(ask, self._anti_entropy)
        round_ = _Round(ask.awaited, len(messages))
        callbacks: dict[Address, OnAck] = dict.fromkeys(ask.others, _ignore)
        callbacks |= {address: partial(round_.on_ack, address) for address in ask.awaited}
        self._send(messages, callbacks)
        round_.wait(ask.deadline)
        return {address: reply_from(ask, acks) for address, acks in round_.acks.items() if len(acks) == len(messages)}


def _ignore(_: Message | None) -> None:
    pass
