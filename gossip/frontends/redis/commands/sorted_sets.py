"""The Redis commands for sorted sets. A missing key counts as an empty sorted set."""

import math
from collections.abc import Sequence, Set

from gossip.frontends.redis.commands import collection
from gossip.frontends.redis.commands.collection import Edit, fields_of, read
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.commands.sorted_set_arguments import (
    Query,
    RangeSyntax,
    RankQuery,
    ScoreQuery,
    parse_additions,
)
from gossip.frontends.redis.resp.bulk_strings import NAMES, NAMES_AND_VALUES, ScoredMembers, StoredStrings
from gossip.frontends.redis.resp.replies import NULL_ARRAY, CommandError, Reply
from gossip.store.entries.collection import Fields
from gossip.store.entries.sorted_set import Range, SortedSet
from gossip.store.entries.value_types import SORTED_SET
from gossip.store.errors import WriteRefused

_MAX_CHECKED_BYTES = 4096
"""The largest sorted set whose scores and order each write validates, which takes a few percent of its CPU."""

# Reading


def _read(database: Database, name: bytes) -> SortedSet:
    return SortedSet(read(database, name, SORTED_SET))


def zcard(database: Database, name: bytes) -> int:
    """ZCARD: returns the number of members."""
    return len(read(database, name, SORTED_SET))


def zscore(database: Database, name: bytes, member: bytes) -> float | None:
    """ZSCORE: returns a member's score, or None."""
    return _read(database, name).scores([member])[member]


def zmscore(database: Database, name: bytes, *members: bytes) -> Reply:
    """ZMSCORE: returns the score of each member, with None for each missing member."""
    return [*map(_read(database, name).scores(members).get, members)]


def zrank(database: Database, name: bytes, member: bytes, *options: bytes, is_descending: bool = False) -> Reply:
    """ZRANK or ZREVRANK: returns a member's rank, or None. With WITHSCORE, which Redis has from 7.2, its score too."""
    if options and options[0].upper() != b"WITHSCORE":
        raise CommandError(f"ERR wrong number of arguments for '{'zrevrank' if is_descending else 'zrank'}' command")
    members = _read(database, name)
    rank = members.rank(member)
    if rank is None:
        return NULL_ARRAY if options else None
    if is_descending:
        rank = len(members.all()) - 1 - rank
    return [rank, members.scores([member])[member]] if options else rank


def zcount(database: Database, name: bytes, low: bytes, high: bytes) -> int:
    """ZCOUNT: returns the number of members whose scores are within the bounds."""
    return len(ScoreQuery.parse(low, high).find(_read(database, name)))


def zrange(database: Database, name: bytes, *args: bytes, syntax: RangeSyntax) -> Reply:
    """ZRANGE or a variant, depending on `syntax`: returns a range's members, and with WITHSCORES their scores."""
    query, with_scores = syntax.parse(args)
    found = query.find(_read(database, name)).detached()
    found.check()
    return ScoredMembers(found) if with_scores else StoredStrings(found, NAMES)


def peek_range(database: Database, args: Sequence[bytes], syntax: RangeSyntax) -> Range:
    """Returns the range of `zrange` for an estimate, without counting a read; an empty one if `zrange` would fail."""
    try:
        query, _ = syntax.parse(args[1:])
        return query.find(SortedSet(fields_of(database.peek(args[0]), SORTED_SET)))
    except WriteRefused:
        return SortedSet(Fields()).all()


def zscan(database: Database, name: bytes, cursor: bytes, *options: bytes) -> Reply:
    """ZSCAN: returns the cursor 0, which ends the scan, and all matching members with their scores."""
    matching = collection.scan(database, name, SORTED_SET, cursor, options)
    SortedSet(matching).all().check()
    return [b"0", StoredStrings(matching, NAMES_AND_VALUES)]


# Writing


def _edit(database: Database, name: bytes) -> Edit:
    edit = Edit(database, name, SORTED_SET)
    if len(edit.old.encoded) <= _MAX_CHECKED_BYTES:
        SortedSet(edit.old).all().check()
    return edit


def zadd(database: Database, name: bytes, *args: bytes) -> Reply:
    """ZADD: stores members with their scores, as far as the options allow, and returns the number of new members.

    With CH, the number includes the changed members. With INCR, it returns the member's score, or None.
    """
    options, given_scores, members = parse_additions(args)
    edit = _edit(database, name)
    scores = {member: score for member, score in SortedSet(edit.old).scores(members).items() if score is not None}
    existing = [*scores]
    changes, score, written = 0, None, []
    for given, member in zip(given_scores, members, strict=True):
        score = _next_score(scores.get(member), given, options)
        if score is not None:
            changes += score != scores.get(member)
            scores[member] = score
            written.append(member)
    added = edit.save(SortedSet(edit.old).updated(scores, existing) if changes else edit.old, written=written)
    if b"INCR" in options:
        return score
    return changes if b"CH" in options else added


def _next_score(current: float | None, given: float, options: Set[bytes]) -> float | None:
    """Returns the score that ZADD gives a member whose score is `current`; None if an option forbids the change."""
    if current is None:
        return None if b"XX" in options else given
    if b"NX" in options:
        return None
    score = current + given if b"INCR" in options else given
    if math.isnan(score):
        raise CommandError("ERR resulting score is not a number (NaN)")
    return None if (b"GT" in options and score <= current) or (b"LT" in options and score >= current) else score


def zincrby(database: Database, name: bytes, amount: bytes, member: bytes) -> Reply:
    """ZINCRBY: adds a number to a member's score, and returns the sum. A missing member counts as 0."""
    return zadd(database, name, b"INCR", amount, member)


def zrem(database: Database, name: bytes, *members: bytes) -> int:
    """ZREM: removes the members, and returns how many existed."""
    edit = _edit(database, name)
    return edit.save(edit.old.without(members), removed=members)


def zremrangebyscore(database: Database, name: bytes, low: bytes, high: bytes) -> int:
    """ZREMRANGEBYSCORE: removes the members whose scores are within the bounds, and returns their number."""
    return _remove(database, name, ScoreQuery.parse(low, high))


def zremrangebyrank(database: Database, name: bytes, first: bytes, last: bytes) -> int:
    """ZREMRANGEBYRANK: removes the members from one rank to another, and returns their number."""
    return _remove(database, name, RankQuery.parse(first, last))


def _remove(database: Database, name: bytes, query: Query) -> int:
    edit = _edit(database, name)
    found = query.find(SortedSet(edit.old))
    return edit.save(found.remainder(), removed=found.names())
