"""What nodes say to each other, and how an exchange can end, as plain values.

`docs/protocol.md` explains the messages, `gossip.sync.wire.codec` encodes them.
"""

from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

from gossip.store.entry import Entry
from gossip.store.merge import MergeResult
from gossip.store.table import StoreLimits


class State(Enum):
    """What the latest request to an address, or message from there, has shown (see `gossip.sync.membership`)."""

    NEW = "new"
    ALIVE = "running"
    SUSPECT = "failing"
    UNREACHABLE = "silent"
    DEAD = "stopped"
    LEFT = "gone"


class PeerFault(Exception):
    """An exchange with a peer failed. It costs one round; the text is one sentence for the log."""

    kind = "exchange failed"
    """The name under which the fault is counted and logged."""
    state = State.SUSPECT
    """What it says about the address."""


class PeerUnreachable(PeerFault):
    """No connection to the peer can be made."""

    kind = "peer not reachable"


class PeerSilent(PeerUnreachable):
    """Nothing answers at the peer's address, not even with a refusal."""

    state = State.UNREACHABLE


class PeerNotRunning(PeerUnreachable):
    """The peer's machine refuses the connection, because no program listens there."""

    state = State.DEAD


class PeerRefused(PeerFault):
    """The peer answered with an error."""

    kind = "peer refused"


class OtherCluster(PeerFault):
    """The peer belongs to another cluster."""

    kind = "another cluster"
    state = State.LEFT


class NotAuthenticated(PeerFault):
    """The peer's answer has no valid signature."""

    def __init__(self, kind: str, sentence: str) -> None:
        super().__init__(sentence)
        self.kind = kind


class SignatureRejected(PeerRefused):
    """The peer doesn't accept this node's signature, or asks for one."""


class TlsFailed(PeerFault):
    """The TLS handshake failed: a certificate isn't trusted, or one side doesn't speak TLS."""

    kind = "TLS failed"


class CertificateExpired(TlsFailed):
    """The certificate of this node or of the peer has expired; the text says which."""


class PeerIsSelf(PeerFault):
    """The address leads back to this node."""


class SyncWindow(NamedTuple):
    """The time for which a node knows all deletes, in microseconds since the Unix epoch; it has no end if `until` is 0.

    `gossip.sync.staleness` explains what it is for.
    """

    since: int
    until: int
    """The node's last sync: its wall clock then, or the greatest timestamp that it had seen, if that was later."""


class GcWatermark(NamedTuple):
    """Which tombstones a node has dropped because of their age. Times are as in `SyncWindow`."""

    until: int
    """Those up to this time; 0 for none."""
    legacy_until: int
    """Until this time, no node drops more early, because nodes of earlier releases may be there."""


class EvictionWatermark(NamedTuple):
    """Which cache entries a node has evicted (see `gossip.store.eviction`). Times are as in `SyncWindow`."""

    until: int
    """The horizon: those last used up to this time; 0 for none."""
    legacy_until: int
    """Until this time, no node evicts any, because nodes of earlier releases may be there."""


class NodeMeta(NamedTuple):
    """What a node says about itself in each message."""

    cluster: str
    """The name of its cluster. Nodes of different clusters exchange nothing."""
    node_id: int
    time: int
    """Its wall clock, in microseconds since the Unix epoch."""
    latest_time: int
    """The greatest timestamp that it has issued or seen."""
    fingerprint: int
    """The fingerprint of its whole store."""
    max_value_bytes: int
    """The largest value that it accepts."""
    leaving: bool
    """Whether it is stopping, so that it can't keep entries for others."""
    sync_window: SyncWindow = SyncWindow(0, 0)
    starting: bool = False
    """Whether its first sync goes on, so that it may lack what others have."""
    forgotten: GcWatermark | None = None
    """None for release 0.2.0, which never drops tombstones early."""
    evicted: EvictionWatermark | None = None
    """None for releases up to 0.3.0, which evict nothing."""
    joining: bool = False
    """Whether writes for all nodes must wait for it from now on, although its first sync goes on."""
    name: str = ""
    """Its own name, for people. It is only in messages that begin a comparison, like the version."""
    version: str = ""


class KeyVersion(NamedTuple):
    """Enough about an entry to tell whether another one is newer, or the same."""

    stamp: int
    check: int
    """The lower 32 bits of the entry's fingerprint."""


class KeyDigest(NamedTuple):
    """The keys that the sender stores in one subtree."""

    subtree: int
    keys: dict[bytes, KeyVersion]
    partial: bool
    """Whether keys were left out. If so, a key that is missing here may still be stored."""


class Newcomer(NamedTuple):
    """A node that joined a short time ago, so that DNS may not show it yet."""

    node_id: int
    host: str
    """Its IP address. It listens at the port that all nodes use."""


class BroadcastRange(NamedTuple):
    """The peers to which the receiver of a push relays it: a range of the ring (see `gossip.sync.broadcast`)."""

    salt: int
    """Determines the ring position of each peer."""
    after: int
    """The range begins after this position."""
    until: int
    """The last position of the range."""


NO_RELAY = BroadcastRange(0, 0, 0)
"""For a push that the receiver need not relay."""

ChildHashes = tuple[int, ...]
"""The fingerprints of a subtree's 16 children, in order."""


@dataclass
class Message:
    """One message of an exchange, in either direction."""

    sender: NodeMeta
    opening: bool = False
    """Whether this message begins a comparison."""
    truncated: bool = False
    """Whether something was left out, so that another comparison is needed."""
    refused: int = 0
    """In an answer: how many entries of the request the sender refused."""
    withheld: int = 0
    """How many entries were left out because the peer accepts only smaller values. For the sender's log; not sent."""
    summaries: dict[int, ChildHashes] = field(default_factory=dict)
    """Large subtrees that may differ."""
    listings: list[KeyDigest] = field(default_factory=list)
    """Small subtrees that may differ."""
    wants: list[bytes] = field(default_factory=list)
    """Keys whose entries the sender asks for."""
    entries: list[tuple[bytes, Entry]] = field(default_factory=list)
    relay_to: BroadcastRange | None = None
    """In a push: the peers to which the receiver relays the entries."""
    newcomers: list[Newcomer] = field(default_factory=list)
    """In an answer to a node that joins: the other nodes that joined a short time ago."""
    encoded: bytes = field(default=b"", compare=False, repr=False)
    """This message as bytes, if it is sent more than once."""

    @property
    def is_empty(self) -> bool:
        """Whether the comparison is over: the message sends nothing, asks for nothing and describes nothing."""
        return not (self.summaries or self.listings or self.wants or self.entries)


@dataclass
class SyncResult:
    """What an exchange did, for the node that began it."""

    peer: NodeMeta | None = None
    """What the peer last said about itself."""
    in_sync: bool = False
    """Whether both stores had the same fingerprint at the end."""
    complete: bool = False
    """Whether the last comparison ended with nothing left out. The stores may still differ by later writes."""
    requests: int = 0
    sent: int = 0
    """Entries sent to the peer."""
    refused_by_peer: int = 0
    withheld: int = 0
    """Entries not sent because the peer accepts only smaller values."""
    merged: MergeResult = field(default_factory=MergeResult)
    """What became of the entries that the peer sent."""

    @property
    def transferred(self) -> int:
        """Entries that either node accepted from the other."""
        return self.merged.applied + self.sent - self.refused_by_peer

    @property
    def refused(self) -> int:
        """Entries that either node refused."""
        return self.refused_by_peer + sum(self.merged.refused.values())

    @property
    def peer_has_everything(self) -> bool:
        return self.in_sync or (self.complete and not self.refused_by_peer and not self.withheld)

    @property
    def label(self) -> str:
        """The result's name in metrics: `agreed`, `complete` (in sync but for later writes) or `partial`."""
        if self.in_sync:
            return "agreed"
        return "complete" if self.peer_has_everything and not self.refused else "partial"


MESSAGE_BUDGET = 512 * 1024
"""Bytes after which a message is truncated. Its first item may exceed this.

Answering a message of this size takes about 0.1 s, so slow nodes answer in time, too.
"""


SMALL_MESSAGE_BYTES = 8 * 1024
"""A peer's event loop answers pushes up to this size, which takes about a millisecond at most. So they must not be
compressed, although they would be shorter."""


def message_limit(limits: StoreLimits) -> int:
    """Returns the maximum size of a message in bytes. The largest possible entry fits into it."""
    return 4 * MESSAGE_BUDGET + limits.value_bytes
