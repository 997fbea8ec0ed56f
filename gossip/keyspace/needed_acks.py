"""The acks that the reply to a plain write needs: the one table, for HTTP, Redis and memcached.

A reply waits only for what another pod could miss with harm. So each write reports its `WriteKind` to the client's
`WriteRecord`, which looks the kind up here. A command that has written nothing reports nothing, and needs no acks. An
atomic command's reply always follows its commit (`gossip.atomic`).

A *fill* is a plain, unconditional write of one cache key (`policy.py`) that has no value at this node, so the peers
have no older value that it must replace. A delete at a peer reserves the key at all nodes, and so finds the fill.
With a number as the wait setting, deletes reserve nothing, so fills wait.

A *renewal* only extends a TTL that has long to run (`gossip.store.retention.ttl`). A client that has chosen a number or
`majority` has asked for its writes to outlast a failure, so its renewals wait.

A *rewrite* is a Redis client's plain write of the bytes that its key has at this node, with a TTL. Many frameworks
rewrite the session in each page view, with a later expiry. As an ordinary write at a cut-off pod, that would undo a
log-out.

| wait setting | a rewrite is | because |
| --- | --- | --- |
| `all` | a TTL change for a session key, or else an ordinary write | a TTL change also loses to unacked writes |
| `majority` | an ordinary write that first reserves its key | a minority then stores nothing |
| a number | an ordinary write | the node may lack any answered write |

The rewrite of a cache key is always an ordinary write, because fills are unacked.
"""

from collections.abc import Mapping
from enum import Enum

from gossip.store.write_kind import CHANGE, FILL, RENEWAL, WriteKind
from gossip.sync.push.wait_setting import ALL, MAJORITY, NO_WAIT, WaitSetting


class Writer(Enum):
    """A client's protocol and wait setting, as far as they decide which of its writes wait. The values are labels."""

    PORT_WITH_ALL = "Redis or memcached with `all`"
    PORT_WITH_MAJORITY = "with `majority`"
    PORT_WITH_NUMBER = "with a number"
    HTTP = "HTTP with `wait=`"
    """A request with `wait=`, which asks for the acks of this very write."""


# fmt: off
AWAITED_KINDS: Mapping[Writer, frozenset[WriteKind]] = {
    Writer.PORT_WITH_ALL:      frozenset({CHANGE}),
    Writer.PORT_WITH_MAJORITY: frozenset({CHANGE, RENEWAL}),
    Writer.PORT_WITH_NUMBER:   frozenset({CHANGE, RENEWAL, FILL}),
    Writer.HTTP:               frozenset({CHANGE, RENEWAL, FILL}),
}
# fmt: on
"""The kinds of write whose reply needs the acks that the wait setting asks for. The others need none."""

_PORT_WRITERS = {ALL: Writer.PORT_WITH_ALL, MAJORITY: Writer.PORT_WITH_MAJORITY}


def extra_wait_of_flush(wait: WaitSetting) -> WaitSetting:
    """Returns what memcached's `flush_all` waits for, beyond the acks of a change.

    It waits even if other writes don't, or the client's next read at another pod could return a flushed value.
    """
    return ALL if wait == NO_WAIT else NO_WAIT


def awaited_kinds(wait: WaitSetting, is_http: bool) -> frozenset[WriteKind]:
    """Returns the kinds of write for whose acks a client with this wait setting waits."""
    if wait == NO_WAIT:
        return frozenset()
    return AWAITED_KINDS[Writer.HTTP if is_http else _PORT_WRITERS.get(wait, Writer.PORT_WITH_NUMBER)]
