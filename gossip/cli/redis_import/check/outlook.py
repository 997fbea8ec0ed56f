"""Predicts what a full map does with the source's keys, by the rule of `gossip.store.retention.small_kinds`.

A node decides at each write, but a survey sees only totals. Where that matters, the prediction is pessimistic:

- Redis tells only what is left of a TTL. So keys that differ in nothing else count as one kind, with their longest TTL.
- A kind counts as kept only if it fits into the pool after the smaller kinds, and after the first values of a cache.
- The keys without a TTL have to leave room for all small kinds, because these may have been kept first.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from gossip.cli.redis_import.check.facts import Kind, StoredGroup
from gossip.store.retention.fixed_room import fixed_room_fill
from gossip.store.retention.kinds import LARGE_SHARE, broad_kind
from gossip.store.retention.small_kinds import MAX_POOL_SHARE, pool_share, reserve_share
from gossip.store.retention.sparing import session_allowance

_POOL_LEFT_BY_CACHE = 1 - LARGE_SHARE / MAX_POOL_SHARE
"""The fraction of the pool that is free while the first values of one large kind are kept."""


class Outlook(NamedTuple):
    """What a map with the default settings for eviction does with some keys."""

    kept: frozenset[Kind] = frozenset()
    exposed: tuple[str, ...] = ()
    """The prefix of each kind that a full map evicts before the named sessions, the largest kind first."""
    large_fixed: tuple[str, ...] = ()
    """The prefix of each large kind without a TTL."""
    fixed_room_fill: float = 0.0
    """From 1 on, the map refuses the writes of a large fixed kind. An import may still succeed."""


@dataclass
class _NarrowKind:
    """The keys of one narrow kind, of all types."""

    members: list[Kind] = field(default_factory=list)
    share: float = 0.0
    size_class: int = 0
    ttl_class: int = 0
    prefix: str = ""


def predict(stored: Mapping[Kind, StoredGroup], shares: Mapping[Kind, float]) -> Outlook:
    """Returns the outlook for the `stored` keys, which take these `shares` of the map."""
    sessions = sum(share for kind, share in shares.items() if kind.has_ttl and kind.is_session)
    lasting = _narrow_kinds(stored, {kind: share for kind, share in shares.items() if not kind.has_ttl})
    expiring = _narrow_kinds(stored, {kind: n for kind, n in shares.items() if kind.has_ttl and not kind.is_session})
    fixed = sum(each.share for each in lasting)

    broad_shares = defaultdict[tuple[int, int], float](float)
    for each in expiring:
        broad_shares[each.size_class, each.ttl_class] += each.share
    pool, kept_share = _POOL_LEFT_BY_CACHE * pool_share(fixed, sessions), 0.0
    kept, exposed = set[Kind](), list[_NarrowKind]()
    for each in sorted(expiring, key=lambda each: (broad_shares[each.size_class, each.ttl_class], each.share)):
        if each.share <= min(LARGE_SHARE, pool - kept_share - each.share):
            kept.update(each.members)
            kept_share += each.share
        else:
            exposed.append(each)

    large_fixed = [each for each in lasting if each.share > LARGE_SHARE]
    reserve = reserve_share(max(0.0, sum(shares.values()) - sum(each.share for each in large_fixed)))
    may_be_kept = min(MAX_POOL_SHARE, sum(each.share for each in expiring if each.share <= LARGE_SHARE))
    unclaimed = 1 - fixed - may_be_kept - min(sessions, session_allowance(fixed))
    return Outlook(
        frozenset(kept), _prefixes(exposed), _prefixes(large_fixed), fixed_room_fill(fixed, unclaimed, reserve)
    )


def _narrow_kinds(stored: Mapping[Kind, StoredGroup], shares: Mapping[Kind, float]) -> list[_NarrowKind]:
    found = defaultdict[int, _NarrowKind](_NarrowKind)
    for kind in sorted(shares, key=shares.__getitem__):  # so the largest member gives the prefix
        each, group = found[kind.narrow], stored[kind]
        each.members.append(kind)
        each.share += shares[kind]
        each.size_class, each.prefix = kind.size_class, (group.prefix or b"").decode()
        each.ttl_class = max(each.ttl_class, broad_kind(0, 1000 * group.longest_ttl_millis))
    return [*found.values()]


def _prefixes(kinds: list[_NarrowKind]) -> tuple[str, ...]:
    return tuple(each.prefix for each in sorted(kinds, key=lambda each: -each.share))
