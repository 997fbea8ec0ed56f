"""The one place that decides whether a failed request shows that a peer is silent.

Atomic commands go on without a peer as soon as a failure is recorded for it. `docs/reference/guarantees.md`
promises one server while all pods answer within `SILENCE_SECONDS`. So no shorter timeout counts against a healthy peer,
for any request.
"""

from gossip.clock import MonotonicSeconds
from gossip.sync.peers.member import Member
from gossip.sync.wire.messages import PeerFault

SILENCE_SECONDS = 0.75
"""Seconds that a peer has for each step of a small request: to accept the connection, for the TLS handshake, and to
answer. A peer notices its own pauses of nearly this length (`gossip.sync.pauses`).

A hung peer delays a client's command by this time. Rails and dalli give up after 1 s, and then send the command again,
so the reply must come before that."""


def is_evidence(fault: PeerFault, peer: Member, began: MonotonicSeconds, now: MonotonicSeconds) -> bool:
    """Whether a failed request counts against the peer. `began` and `now` are the request's start and end.

    It doesn't if the peer has joined meanwhile: the failure then concerns its predecessor, or a pause that is over.
    Otherwise a refusal counts at once, and a timeout after `SILENCE_SECONDS`, or if the peer is failing already.
    """
    if peer.joined_at > began:
        return False
    return not fault.is_timeout or peer.failures > 0 or now - began >= SILENCE_SECONDS
