"""One limit for the memory that all Redis and memcached clients together make the node hold.

Each connection has an account for its unsent replies, undelivered messages, open transaction, subscriptions and
unparsed input. Invariants:

- A value or message that several clients wait for counts once in the total, because it is in memory once.
- Above the limit, the client with the largest account is disconnected, as by Redis' `maxmemory-clients`. So a client
  that takes little is never refused because of one that takes much.
"""

import logging
import threading
from collections.abc import Callable, Iterable

from gossip.metrics import Counter

MIB = 2**20

MAX_REPLY_BYTES = 64 * MIB
"""The replies that may wait for a client which is still sending its pipeline, and the size of one reply."""

_QUEUE_SLACK_BYTES = 3 * MIB
"""Room beyond `MAX_REPLY_BYTES` for the overhead of a full queue, and for small clients beside it."""
_RESERVE_BYTES = 7 * MIB
"""Room that queued pipelines never take, so that clients which read their replies can go on."""

_HOLD_OVERHEAD_BYTES = 80
"""Bytes that a reference to a shared object takes in a client's queue."""

log = logging.getLogger("gossipcar.serving")


class ClientMemory:
    """The accounts of all clients. Safe to use from any thread."""

    def __init__(self, max_value_bytes: int, evictions: Counter, max_reply_bytes: int = MAX_REPLY_BYTES) -> None:
        """`evictions` counts the clients that were disconnected."""
        self.max_reply_bytes = max(max_reply_bytes, 2 * max_value_bytes)
        self.max_queued_bytes = self.max_reply_bytes + _QUEUE_SLACK_BYTES
        """Up to this total, replies are queued for clients that don't read."""
        self.max_bytes = self.max_queued_bytes + _RESERVE_BYTES
        self.total = 0
        self.lock = threading.Lock()
        self.accounts: set[Account] = set()
        self.holders: dict[int, int] = {}
        """How many times each shared object is held, by its identity."""
        self._evictions = evictions

    def make_room(self, account: "Account", needed: int, limit: int) -> bool:
        """Disconnects clients with larger accounts until `needed` more bytes are within a limit for the total.

        Returns False if there is no larger account left.
        """
        while self.total + needed > limit:
            with self.lock:
                largest = max(self.accounts, key=lambda each: each.size, default=account)
            if largest.size <= account.size + needed:
                return False
            self.evict(largest)
        return True

    def evict(self, account: "Account") -> None:
        size = account.size
        if account.close():
            self._evictions.add()
            log.warning(
                "client disconnected, because all clients together held too much memory, and this one the most",
                extra={"bytes": size, "limit": self.max_bytes},
            )
            account.disconnect()


class Account:
    """The memory of one client. Safe to use from any thread."""

    def __init__(self, memory: ClientMemory, disconnect: Callable[[], None]) -> None:
        """`disconnect` ends the connection, and releases the objects that it holds. Any thread may call it."""
        self._memory = memory
        self.disconnect = disconnect
        self.size = 0
        """Bytes that the client holds, including those that it shares with others."""
        self.private_bytes = 0
        """The part of the size that `set_private` has set."""
        self.is_closed = False
        with memory.lock:
            memory.accounts.add(self)

    def set_private(self, size: int) -> None:
        """Says how much the client holds besides shared objects."""
        with self._memory.lock:
            if not self.is_closed:
                growth, self.private_bytes = size - self.private_bytes, size
                self.size += growth
                self._memory.total += growth

    def hold(self, objects: Iterable[tuple[object, int]]) -> None:
        """Adds objects that other clients may hold as well, each with its size in bytes."""
        self._count(objects, 1)

    def release(self, objects: Iterable[tuple[object, int]]) -> None:
        """Removes what `hold` has added, also after `close`."""
        self._count(objects, -1)

    def _count(self, objects: Iterable[tuple[object, int]], sign: int) -> None:
        memory, holders = self._memory, self._memory.holders
        with memory.lock:
            for held, size in objects:
                before = holders.pop(id(held), 0)
                if before + sign:
                    holders[id(held)] = before + sign
                is_first_or_last = not before or not before + sign
                self.size += sign * (size + _HOLD_OVERHEAD_BYTES)
                memory.total += sign * ((size if is_first_or_last else 0) + _HOLD_OVERHEAD_BYTES)

    @property
    def may_queue(self) -> bool:
        """Whether there is room to queue more replies for a client that doesn't read."""
        return max(self.size, self._memory.total) < self._memory.max_queued_bytes

    def make_room_to_queue(self) -> bool:
        """Disconnects larger clients until `may_queue` holds. Returns False if this one is the largest."""
        return self._memory.make_room(self, 1, self._memory.max_queued_bytes) and self.may_queue

    def reserve(self, size: int) -> bool:
        """Adds to the private size if there is room, or can be made by disconnecting larger clients."""
        has_room = self._memory.make_room(self, size, self._memory.max_bytes)
        if has_room:
            self.set_private(self.private_bytes + size)
        return has_room

    def enforce_limit(self) -> None:
        """Disconnects the largest clients, which may include this one, until the total is within the limit."""
        if not self._memory.make_room(self, 0, self._memory.max_bytes):
            self._memory.evict(self)

    def close(self) -> bool:
        """Ends the account, and gives up its private size. Returns False if it had ended before."""
        with self._memory.lock:
            was_open, self.is_closed = not self.is_closed, True
            self.size -= self.private_bytes
            self._memory.total -= self.private_bytes
            self.private_bytes = 0
            self._memory.accounts.discard(self)
        return was_open
