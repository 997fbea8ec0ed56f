"""Warnings before a limit is hit, for each limit that growing data or traffic can reach.

Code that enforces a limit also calls `note` with how much of it was used. From `WARN_FROM` on, the use appears in the
log, in the metric `gossipcar_near_limit_ratio` with its alert, and in `gossipcar doctor`. Like the log, these notes
belong to the process, so no object has to pass them on. To add a limit, add a member to `Limit`, and generate
the manual's tables again.

Invariants:

- Safe anywhere: `note` takes no lock and does no I/O. The sweeper writes the log lines.
- Bounded: only the latest use of each limit is kept.
- No keys: a key may be a session ID, so at most its beginning is kept.
"""

import logging
import time
from enum import Enum
from typing import NamedTuple

from gossip.clock import MonotonicSeconds

WARN_FROM = 0.8
"""Fraction of a limit from which its use is reported."""

REMEMBER_SECONDS = 3600.0
"""Seconds for which a use is reported. An hourly job that comes near a limit thus keeps its alert firing."""

_PREFIX_BYTES = 12
"""The most bytes of a key that the log shows. It never shows more than half of the key."""

log = logging.getLogger("gossipcar.limits")


class Limit(Enum):
    """A limit that warns. A member's name in lower case is its label in the metric and in `/stats`."""

    MEMORY = "the container's memory", "raise the memory limit of all pods now, or they may be killed together"
    VALUE_BYTES = "the size of a value", "split the value, or raise MAX_VALUE_BYTES"
    COMMAND_SIZE = "the size of a command or of POST /map", "send fewer keys or values at once"
    TRANSACTION_SIZE = "the size of a transaction", "split the transaction, or use a pipeline without MULTI"
    ATOMIC_KEYS = "the keys of an atomic command", "use fewer keys in each script or transaction"
    WATCHED_KEYS = "the keys that a connection watches", "watch fewer keys at once"
    SCRIPT_TIME = "the CPU time of a script", "do less in each script, or raise SCRIPT_CPU_SECONDS"
    SCRIPT_MEMORY = "the memory of a script", "do less in each script"
    KEYS_RESULTS = "the results of KEYS", "use SCAN"
    UNION_MEMBERS = "the members of a union", "read the sets one by one"
    REPLY_BYTES = "the size of a reply", "read fewer keys in each command"
    FLAGS_BYTES = "the size of all feature flags", "delete unused flags, or read the flags one by one"
    RATE_LIMITS = "unevictable keys, which can block new rate limits", "delete keys, or raise MAX_STORE_BYTES"
    BLIND_DELETES = "deletes of absent keys while a peer fails", "repair the peer, or later deletes may be undone"
    MEMBER_LOG = "a collection's member log while a peer fails", "repair the peer, or its changes may be lost"
    MESSAGE_BYTES = "the size of a pub/sub message", "send less, or raise MAX_VALUE_BYTES and MAX_STORE_BYTES"
    PUBSUB_BUFFER = "the pub/sub messages per second", "publish less, or raise MAX_STORE_BYTES on all nodes"
    SUBSCRIPTIONS = "the subscriptions of a client", "spread the channels over several clients"
    PATTERNS = "the pub/sub patterns of a node's clients", "subscribe to channels instead"
    CONNECTIONS = "the connections to a port", "make the clients' pools smaller, or raise MAX_CONNECTIONS"
    WATCHERS = "the HTTP watchers and subscribers", "share streams, or raise MAX_WATCHERS and MAX_CONNECTIONS"
    CERTIFICATE = "the lifetime of the node's certificate, in days", "renew PEER_TLS_CERT"
    CERTIFICATE_AUTHORITY = "the lifetime of its CA, in days", "renew the CA in PEER_TLS_CA, then PEER_TLS_CERT"

    def __init__(self, subject: str, remedy: str) -> None:
        self.subject = subject
        self.remedy = remedy
        self.label = self.name.lower()


class _Use(NamedTuple):
    used: float
    maximum: float
    key_prefix: bytes
    noted_at: MonotonicSeconds


_latest: dict[Limit, _Use] = {}
_unlogged: dict[Limit, _Use] = {}


def note(limit: Limit, used: float, maximum: float, key: bytes = b"") -> None:
    """Reports that `used` of a limit's `maximum` was used, for `key` if given. Does nothing below `WARN_FROM`."""
    if used >= WARN_FROM * maximum > 0:
        key_prefix = key[: min(_PREFIX_BYTES, len(key) // 2)]
        _latest[limit] = _unlogged[limit] = _Use(used, maximum, key_prefix, time.monotonic())


def clear(limit: Limit) -> None:
    """Resets a limit's ratio to 0 before `REMEMBER_SECONDS` have passed, as after a certificate's renewal."""
    _latest.pop(limit, None)


def ratios() -> dict[str, float]:
    """Returns, by each limit's label, the fraction that its latest reported use took; 0 if there is no recent one."""
    since = time.monotonic() - REMEMBER_SECONDS
    recent = {limit: use for limit, use in _latest.copy().items() if use.noted_at > since}
    return {limit.label: round(use.used / use.maximum, 4) if (use := recent.get(limit)) else 0 for limit in Limit}


def log_new_uses() -> None:
    """Logs a warning for each limit that was noted since the last call. The log suppresses the repeats."""
    while _unlogged:
        limit, use = _unlogged.popitem()
        fields = {"limit": limit.label, "used": round(use.used, 3), "maximum": use.maximum}
        if use.key_prefix:
            fields["key_prefix"] = use.key_prefix.decode(errors="replace")
        log.warning("near a limit", extra={**fields, "remedy": limit.remedy})
