"""The Redis commands that read any number of keys: MGET, EXISTS and TOUCH.

An entry that was read takes about 250 bytes and a copy of a small value. So a long list of keys is read in batches,
all as of one moment, and only the replies are kept.
"""

import math
import time
from collections.abc import Callable, Sequence
from functools import partial
from itertools import batched

from gossip.container.allocator import release_free_memory
from gossip.frontends.connection.memory import MAX_REPLY_BYTES
from gossip.frontends.redis.commands.database import Database
from gossip.frontends.redis.resp.replies import OneTimeList, Reply, ReplyTooLarge, size_of
from gossip.keyspace.keyspace import MAX_SHORT_READS
from gossip.observability import near_limit
from gossip.observability.near_limit import Limit
from gossip.store.entries.value_types import STRING

type Names = Sequence[bytes]


def mget(database: Database, *names: bytes) -> Reply:
    """MGET: returns the value of each key, with None for each key that is missing or holds another type."""
    if len(names) <= MAX_SHORT_READS:
        return _values(database, names)
    reply = OneTimeList()
    release_free_memory()  # small values take other memory than the chunks that earlier replies have freed

    def read(batch: Names) -> int:
        values = _values(database, batch)
        reply.extend(values)
        return size_of(values)

    if _sum_of_batches(database, names, read, stop_above=MAX_REPLY_BYTES) > MAX_REPLY_BYTES:
        near_limit.note(Limit.REPLY_BYTES, MAX_REPLY_BYTES, MAX_REPLY_BYTES)
        raise ReplyTooLarge(MAX_REPLY_BYTES)
    return reply


def exists(database: Database, *names: bytes) -> int:
    """EXISTS: returns how many of the keys have a value; a repeated key counts each time."""
    return _sum_of_batches(database, names, partial(_count_existing, database))


def touch(database: Database, *names: bytes) -> int:
    """TOUCH: delays the LRU eviction of the keys, and returns how many have a value."""
    return _sum_of_batches(database, names, lambda batch: len(batch) - database.read_many(batch).count(None))


def _values(database: Database, names: Names) -> list[bytes | None]:
    return [entry.value if entry and entry.value_type is STRING else None for entry in database.read_many(names)]


def _count_existing(database: Database, names: Names) -> int:
    return len(database.keyspace.peek_many([*map(database.key, names)]))


def _sum_of_batches(
    database: Database, names: Names, read: Callable[[Names], int], stop_above: float = math.inf
) -> int:
    """Calls `read` for each batch of the keys, while no client changes them, and returns the sum of its results."""
    if len(names) <= MAX_SHORT_READS:
        return read(names)
    total = 0
    with database.keyspace.long_read(map(database.key, names)):
        for batch in batched(names, MAX_SHORT_READS):
            total += read(batch)
            if total > stop_above:
                break
            time.sleep(0)  # releases the GIL, so that other clients are served
    return total
