"""Corrects the times of what a node wrote while its clock was ahead.

Peers refuse entries whose time is too far in the future. So when the clock is right again, the node *dates back* these
entries, and peers accept them.

Rule 1: only entries that no peer can have accepted are dated back: their time is more than twice `MAX_CLOCK_SKEW`
        ahead. A peer's clock may be ahead by once that much.
Rule 2: all their times are reduced by what the clock was set back. So they count as written when they really were, and
        win or lose against the writes of peers accordingly.
Rule 3: nodes on the same machine have the same wrong clock, and accept each other's entries. So each node dates back
        all entries, whoever wrote them, and all nodes come to the same times.
Rule 4: a clock is right if it was not set for some seconds, and a peer's clock agrees.
"""

from gossip.store.entry import NEVER, Entry, expiry_of, last_use, latest_time, renew_use, replace_expiry, revision_of
from gossip.store.pn_counter import INTERNAL, decode_part, encode_part
from gossip.store.table import SLICE, Table


class ClockRepair:
    """The correction of a store after its clock was ahead."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._correction = 0, 0
        """By how much entries are dated back now, and the latest time that stays."""

    @property
    def lead(self) -> int:
        """How many microseconds the stamps issued here are too far ahead of the wall clock for peers to accept."""
        return max(0, self._table.clock.latest - self._table.max_time)

    def correct(self, peers_wall: int) -> None:
        """Dates back what was written while the clock was ahead, if it now agrees with a peer's wall clock.

        Takes the lock itself, in slices.
        """
        table, clock, max_skew = self._table, self._table.clock, self._table.limits.skew_micros
        if self.lead <= max_skew or abs(peers_wall - clock.wall()) > max_skew:
            return
        table.expiry.sweep()  # as it forgets the horizon
        with table.lock:
            set_back, latest_known = clock.set_back_by(), table.max_time + max_skew
            if set_back <= 0 or clock.latest <= latest_known:
                return
            table.counts.write()
            clock.latest -= set_back
            table.cache.watermark = table.cache.flushed_until = 0  # peers tell the right ones
            self._correction = set_back, latest_known
            table.unsettled.add(self)
        try:
            # Each number is changed with its parts, as these name the time of its plain entry.
            most = max(map(len, table.numbers.copy().values()), default=0)
            table.in_slices([*table.numbers], table.settle, SLICE // (1 + most) or 1)
            table.in_slices((key for key, entry in table.items() if latest_time(entry) > latest_known), self._date_back)
        finally:
            with table.lock:
                table.unsettled.discard(self)

    def settle(self, key: bytes) -> None:
        """Dates an entry back, because its key is about to change."""
        if self in self._table.unsettled:
            self._date_back([key, *self._table.counts.parts.keys_of(key)])

    def _date_back(self, keys: list[bytes]) -> None:
        set_back, latest_known = self._correction
        for key in keys:
            old = self._table.find(key)
            if old and latest_time(old) > latest_known:
                self._table.send(key, date_back(key, old, set_back, latest_known))


def date_back(key: bytes, entry: Entry, micros: int, latest_known: int) -> Entry:
    """Returns the entry with earlier times. Times up to `latest_known` stay, because peers may know them."""
    time, value, attributes = entry.stamp, entry.value, entry.attributes
    used = last_use(entry)
    if used != time and used > latest_known:
        attributes = renew_use(attributes, used - micros)
        if time <= latest_known and revision_of(attributes) and used < expiry_of(attributes) < NEVER:
            # A first TTL keeps the stamp. Only the last use shows that the wrong clock gave it.
            attributes = replace_expiry(attributes, expiry_of(attributes) - micros)
    if time <= latest_known:
        return entry._replace(attributes=attributes)
    time -= micros
    part = decode_part(key, entry) if key[0] == INTERNAL else None
    if part:
        base, node_id, mark = part.base
        base -= micros if base > latest_known else 0
        time, value = max(time, base), encode_part(part._replace(base=(base, node_id, mark))).value
    expiry = expiry_of(attributes)
    if micros < expiry < NEVER:
        attributes = replace_expiry(attributes, expiry - micros)
    return Entry(time, entry.origin, value, attributes)
