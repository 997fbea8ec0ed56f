"""What this node counts: its parts of numbers and of rate limits (see `gossip.store.pn_counter` and
`gossip.store.rate_limits`).

Rule 1: they change in memory, and their entries are written when somebody needs them: gossip, a watcher, or an entry of
        a peer. So a busy counter costs no more than a look into a dict.
Rule 2: few may wait, so that the next reader of the store has little to do.
"""

from collections.abc import Callable

from gossip.clock import MICROS
from gossip.store.entry import NEVER, Entry, add_older_expiry, has_value, newest
from gossip.store.pn_counter import (
    COUNTER,
    RATE_LIMIT,
    CounterShard,
    CounterShards,
    client_key,
    decode_part,
    encode_part,
    follow,
    superseded,
)
from gossip.store.rate_limits import RateLimits, SharedHits
from gossip.store.table import Table

MAX_UNWRITTEN = 100
"""This many parts may have changed in memory only: 1 ms of work for the next reader of the store."""

RECENT_MICROS = 10 * MICROS
"""A busy part is among the recent writes only once in this time, so that it leaves room for others."""

REPLACED_AT_ONCE = 500
"""Outdated parts replaced in one go, about 3 ms. The others wait; they don't count any more, either."""


class CounterBuffer:
    """The numbers and rate limits of a store. Methods are called with the store's lock held."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self.parts = CounterShards(table.node_id, table.clock, table.find)
        self.rate_limits = RateLimits(table.node_id, table.clock)
        self._unwritten: dict[bytes, Callable[[bytes, Entry | None], Entry | None]] = {}
        """The keys of this node's parts that have changed in memory only. The functions make their new entries."""
        self._is_following = False
        """Whether `_follow` is storing parts. Each of them makes the table call `replace_outdated` again."""

    def on_change(self, key: bytes, old: Entry | None, new: Entry | None) -> bytes:
        """The store has another entry under an internal key, or none any more. Returns the key that clients see."""
        self.rate_limits.on_change(key, old, new)
        return self.parts.on_change(key, new)

    def change(self, name: bytes, key: bytes, part: CounterShard) -> bool:
        """Changes this node's part of a number. Returns False if it has none yet: then its entry must be written."""
        if key not in self.parts.of(name):
            return False
        self._write_later(key, self.parts.make_entry)  # first, because it may write all other parts
        self.parts.change(name, key, part)
        return True

    def count_request(self, name: bytes, quota: int, seconds: int, cost: int) -> tuple[bool, int, int]:
        """Counts a request if it is within a rate limit, and returns what `SharedHits.count` does."""
        limits, micros = self.rate_limits, seconds * MICROS
        now = limits.now()
        window = now // micros
        hits = limits.by_name.get(name)
        if hits is None:
            hits = SharedHits(window)
        elif hits.window < window:
            if hits.unwritten:
                self.write()
            hits.advance(window)
        was_written = not hits.unwritten
        result = hits.count(quota, micros, cost, now)
        if hits.unwritten and was_written:
            limits.by_name[name] = hits
            self._write_later(self.parts.own_key(RATE_LIMIT, name), limits.make_entry)
        return result

    def _write_later(self, key: bytes, make_entry: Callable[[bytes, Entry | None], Entry | None]) -> None:
        """Notes that a part of this node has changed in memory. `make_entry` makes its entry from the old one."""
        if key not in self._unwritten:
            if len(self._unwritten) >= MAX_UNWRITTEN:
                self.write()
            self._unwritten[key] = make_entry
            self._table.outbox.add(key)

    def write(self) -> None:
        """Writes the entries of all that has changed in memory."""
        for key, make_entry in self._unwritten.items():
            old = self._table.find(key)
            if entry := make_entry(key, old):
                self._table.set_next(key, entry)
                if old is None or old.stamp // RECENT_MICROS != entry.stamp // RECENT_MICROS:
                    self._table.recent.append(key)
        self._unwritten.clear()
        self.parts.on_written()

    def write_all(self) -> None:
        """Does the same, but takes the lock itself."""
        if self._unwritten:
            with self._table.lock:
                self.write()
            self._table.after_change()

    def admit(self, key: bytes, entry: Entry, now: int) -> Entry | None:
        """Returns what a peer's entry under an internal key becomes here; None if it must wait for its plain entry.

        A part follows the plain entry before it is compared with the stored part, which has done so already.
        """
        name = client_key(key)
        part = decode_part(key, entry) if name else None
        if part is None:
            return entry
        plain = self._table.find(name)
        if part.revision and (plain is None or plain[:2] < part.base[:2]) and self.parts.is_ahead(name, part, plain):
            return None
        followed = follow(part, plain, now) if plain and has_value(plain, now) else None
        return newest(entry, encode_part(followed)) if followed else entry

    def _follow(self, name: bytes, plain: Entry) -> None:
        """Gives the parts of a number the TTL of its plain entry, and rebases them if that is a revision."""
        table, now = self._table, self._table.clock.wall()
        if not plain.attributes or not has_value(plain, now):
            return
        self._is_following = True
        try:
            for key, part in [*self.parts.of(name).items()]:
                if followed := follow(part, plain, now):
                    table.clock.observe(followed.write[0])
                    table.set(key, encode_part(followed))
                    if followed.base != part.base and key == self.parts.own_key(COUNTER, name):
                        table.outbox.add(key)  # nodes of earlier releases don't rebase it
        finally:
            self._is_following = False

    def replace_outdated(self, name: bytes) -> None:
        """Brings the parts of a number in line with its plain entry. Those that it supersedes become tombstones."""
        table, plain = self._table, self._table.find(name)
        if plain is None or self._is_following:
            return
        self._follow(name, plain)
        outdated = self.parts.outdated(name, plain, REPLACED_AT_ONCE)
        for key, part in table.find_all(outdated):
            table.set(key, superseded(part, plain))
        if outdated:  # disconnected nodes may still add to the number, so this entry must not be forgotten early
            attributes = add_older_expiry(plain.attributes, NEVER)
            if attributes != plain.attributes:
                table.set(name, plain._replace(attributes=attributes))
        if len(outdated) == REPLACED_AT_ONCE:
            self.parts.unfinished.add(name)
        else:
            self.parts.unfinished.discard(name)
