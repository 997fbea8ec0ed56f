"""One limit for the memory that the node holds on behalf of all Redis and memcached clients together.

Each connection has an account for its unsent replies, undelivered pub/sub messages, open transaction, subscriptions and
unparsed input. Invariants:

- Shared objects count once: a value or message that is queued for several clients is in memory once, and so it is in
  the total once.
- Wait first: a command that needs much memory acquires it before it runs (`shares.py`), and so waits while other
  clients read their replies.
- Largest client first: above the limit, the client with the largest account is disconnected, as by Redis'
  `maxmemory-clients`. So a client that holds little memory is never refused because of one that holds much. But
  clients that have stopped reading their large replies go before all others.
- A total: no limit here depends on MAX_VALUE_BYTES.
"""

import logging
import math
import threading
import time
from collections.abc import Callable, Iterable

from gossip.clock import MonotonicSeconds
from gossip.frontends.connection.shares import ShareHolder, Shares
from gossip.net.limits import SMALL_BODY_BYTES
from gossip.observability.metrics import Counter

MIB = 2**20

MAX_REPLY_BYTES = 64 * MIB
"""The most reply bytes that are queued for a client that is still sending its pipeline. Also the largest reply."""

_QUEUE_SLACK_BYTES = 3 * MIB
"""Bytes by which the limit for all clients' queued replies exceeds that for one client, to allow for overhead and for
other clients' small replies."""
_READERS_BYTES = 7 * MIB
"""Bytes of the clients' shared memory limit that are kept for clients that read their replies. Replies queued for
clients that pipeline without reading never take these bytes."""
_SMALL_COMMANDS_BYTES = 3 * MIB
"""Bytes of `_READERS_BYTES` that shares leave to the commands that need none."""

STALLED_SECONDS = 3.0
"""A client that has read none of its unsent replies for this long has stopped reading."""

_HOLD_OVERHEAD_BYTES = 80
"""Bytes of overhead for each reference, in a client's queue, to a value or message that clients may share."""

log = logging.getLogger("gossipcar.serving")


class ClientMemory:
    """The memory accounts of all Redis and memcached clients, their total, and its limits. Thread-safe."""

    def __init__(self, evictions: Counter, max_reply_bytes: int = MAX_REPLY_BYTES) -> None:
        """Sets the memory limits for all clients' buffers. The metric `evictions` counts the clients that are
        disconnected to keep these limits."""
        self.max_reply_bytes = max_reply_bytes
        self.max_queued_bytes = self.max_reply_bytes + _QUEUE_SLACK_BYTES
        """While the buffers of all clients together take fewer bytes than this, replies are queued even for clients
        that send commands without reading."""
        self.max_bytes = self.max_queued_bytes + _READERS_BYTES
        """When the buffered input and replies of all clients together take more bytes than this, a client is
        disconnected."""
        self.tight_bytes = max_reply_bytes // 2
        """Above this total, memory is *tight*: even a command as quick as GET acquires a share for a large reply."""
        self.shares = Shares(self._free_for_shares, self._draining_bytes, self._make_room)
        self.total = 0
        self.lock = threading.Lock()
        self.accounts: set[Account] = set()
        self._holders: dict[int, int] = {}
        """How many times each value or message is in clients' queues, by the object's `id`, so that its size counts
        only once in `total`."""
        self._evictions = evictions

    def count_private(self, growth: int) -> None:
        """Adds `growth` bytes of one client's unshared memory to the total. The caller holds `lock`."""
        self.total += growth

    def count_shared(self, objects: Iterable[tuple[object, int]], sign: int) -> int:
        """Counts one more holder (`sign` 1) or one fewer (-1) for each (object, size in bytes) pair.

        Returns the bytes by which the holder's account grows. The caller holds `lock`.
        """
        holders, growth = self._holders, 0
        for held, size in objects:
            before = holders.pop(id(held), 0)
            after = before + sign
            if after:
                holders[id(held)] = after
            is_first_or_last = before == 0 or after == 0
            growth += sign * (size + _HOLD_OVERHEAD_BYTES)
            self.total += sign * ((size if is_first_or_last else 0) + _HOLD_OVERHEAD_BYTES)
        return growth

    def _free_for_shares(self) -> int:
        return self.max_bytes - _SMALL_COMMANDS_BYTES - self.total

    def _draining_bytes(self, waiting: ShareHolder) -> int:
        with self.lock:
            return sum(each.size for each in self.accounts if each.is_reading and each is not waiting)

    def _make_room(self, size: int) -> None:
        with self.lock:
            readers = [each for each in self.accounts if each.is_reading]
        if readers and size > self._free_for_shares():
            self.evict(self._largest_stalled() or max(readers, key=lambda each: each.size))

    def _largest_stalled(self) -> Account | None:
        with self.lock:
            stalled = [each for each in self.accounts if each.size > SMALL_BODY_BYTES and each.is_stalled]
        return max(stalled, key=lambda each: each.size, default=None)

    def evict_larger(self, account: Account, needed: int, limit: int) -> bool:
        """Disconnects the clients that hold the most memory, to make room for the client of `account`.

        Stops once `needed` more bytes keep the total of all clients within `limit` bytes. Only other clients that
        have stopped reading, or that hold more than `account` would then hold, are disconnected. Returns False if that
        does not free enough.
        """
        while self.total + needed > limit:
            if (stalled := self._largest_stalled()) and not account.is_stalled:
                self.evict(stalled)
                continue
            with self.lock:
                largest = max(self.accounts, key=lambda each: each.size, default=account)
            if largest.size <= account.size + needed:
                return False
            self.evict(largest)
        return True

    def evict(self, account: Account) -> None:
        """Disconnects the client of an account for holding too much memory, and logs and counts the eviction."""
        size = account.size
        if account.close():
            self._evictions.add()
            log.warning(
                "client disconnected, because all clients together held too much memory",
                extra={"bytes": size, "limit": self.max_bytes, "stopped_reading": account.is_stalled},
            )
            account.disconnect()


class Account:
    """The bytes of memory that the node holds on behalf of one client. Thread-safe."""

    def __init__(self, memory: ClientMemory, disconnect: Callable[[], None], send_replies: Callable[[], bool]) -> None:
        """Opens one client's memory account within `memory`, the total of all clients.

        `disconnect` must end the client's connection and release its queued replies and messages, from any thread.
        `send_replies` sends the client's earlier replies while it waits for a share, and returns whether some are left.
        """
        self._memory = memory
        self.disconnect = disconnect
        self._send_replies = send_replies
        self.has_share = False
        self._stalls_at: MonotonicSeconds = math.inf
        self.size = 0
        """Bytes that the client holds, including objects that it shares with other clients."""
        self.private_bytes = 0
        """Bytes that only this client holds, such as its unparsed input and open transaction. Included in `size`."""
        self.is_closed = False
        with memory.lock:
            memory.accounts.add(self)

    def acquire_share(self, size: int, is_slow: bool) -> None:
        """Acquires memory for a command that will build about `size` bytes. Blocks, or raises NeedsThread."""
        if size > SMALL_BODY_BYTES:
            self._memory.shares.acquire(self, min(size, self._memory.max_reply_bytes), is_slow, self._send_replies)
            self.has_share = True

    def release_share(self) -> None:
        """Releases all that `acquire_share` has acquired."""
        if self.has_share:
            self.has_share = False
            self._memory.shares.release(self)

    def note_backlog(self, has_backlog: bool) -> None:
        """Notes that the client has read some of its unsent replies, or that the first of them was just queued."""
        self._stalls_at = time.monotonic() + STALLED_SECONDS if has_backlog else math.inf

    @property
    def is_reading(self) -> bool:
        """Whether the client has unsent replies, and has not stopped reading."""
        return time.monotonic() < self._stalls_at < math.inf

    @property
    def is_stalled(self) -> bool:
        """Whether the client has unsent replies, and has stopped reading."""
        return self._stalls_at <= time.monotonic()

    def evict(self) -> None:
        """Disconnects the client for holding too much memory."""
        self._memory.evict(self)

    def set_private(self, size: int) -> None:
        """Sets the bytes of this client's unshared memory, such as its unparsed input. Updates all clients' total."""
        with self._memory.lock:
            if not self.is_closed:
                growth, self.private_bytes = size - self.private_bytes, size
                self.size += growth
                self._memory.count_private(growth)

    def hold(self, objects: Iterable[tuple[object, int]]) -> None:
        """Charges (object, size in bytes) pairs to this client.

        An object that several clients hold counts only once in the total of all clients.
        """
        with self._memory.lock:
            self.size += self._memory.count_shared(objects, 1)

    def release(self, objects: Iterable[tuple[object, int]]) -> None:
        """Subtracts values or messages that are no longer queued for this client from its memory use.

        `objects` are (object, size in bytes) pairs that were passed to `hold`. Also works after `close`.
        """
        with self._memory.lock:
            self.size += self._memory.count_shared(objects, -1)

    @property
    def may_queue(self) -> bool:
        """Whether the memory limit allows queueing more replies for this client although it is not reading them."""
        return max(self.size, self._memory.total) < self._memory.max_queued_bytes

    def evict_larger_to_queue(self) -> bool:
        """Disconnects clients that hold more memory than this client. Returns whether its replies can now be queued."""
        return self._memory.evict_larger(self, 1, self._memory.max_queued_bytes) and self.may_queue

    def charge(self, size: int) -> bool:
        """Charges `size` more bytes to this client alone, and returns whether they fit the limit for all clients.

        If needed, disconnects clients that hold more memory.
        """
        fits = self._memory.evict_larger(self, size, self._memory.max_bytes)
        if fits:
            self.set_private(self.private_bytes + size)
        return fits

    def enforce_limit(self) -> None:
        """Disconnects the clients that hold the most memory, possibly this one, until all together fit the limit."""
        if not self._memory.evict_larger(self, 0, self._memory.max_bytes):
            self._memory.evict(self)

    def close(self) -> bool:
        """Subtracts this client's unshared memory, such as its unparsed input, from the total of all clients.

        Returns False if `close` was called before.
        """
        with self._memory.lock:
            was_open, self.is_closed = not self.is_closed, True
            self.size -= self.private_bytes
            self._memory.count_private(-self.private_bytes)
            self.private_bytes = 0
            self._memory.accounts.discard(self)
        return was_open

    def detach(self) -> None:
        """Drops the reference to the closed connection, a cycle that would never be collected after `gc.freeze`."""
        self.disconnect, self._send_replies = lambda: None, lambda: False
