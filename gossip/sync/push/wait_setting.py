"""The wait setting: how many peers must ack a client's write. Only this module says whether acks are enough."""

from collections.abc import Set
from typing import NamedTuple, override

from gossip.sync.peers.membership_view import Roster


class WaitSetting(NamedTuple):
    """`ALL`, `MAJORITY`, or a number of peers, such as `WaitSetting(2)`."""

    peers: int | None
    """The number of peers; None if the cluster decides it."""
    name: str = ""

    @staticmethod
    def parse(text: str) -> WaitSetting:
        """Returns the setting that a valid REDIS_WAIT, MEMCACHED_WAIT or `wait=` names."""
        return _NAMED.get(text) or WaitSetting(int(text))

    @override
    def __str__(self) -> str:
        return self.name or str(self.peers)

    @property
    def has_one_winner(self) -> bool:
        """Whether any two writes reach a common node, so that a conditional write can have one winner."""
        return self.peers is None

    def required_acks(self, roster: Roster) -> int:
        """Returns the number of acks that a write waits for."""
        if self.peers is not None:
            return self.peers
        return (roster.size + 1) // 2 if self is MAJORITY else len(roster.awaited)

    def awaits_more(self, acked_by: Set[int], roster: Roster) -> bool:
        """Returns whether a write should go on waiting, after the nodes with these IDs have acked it."""
        return not roster.awaited <= acked_by if self is ALL else len(acked_by) < self.required_acks(roster)

    def is_enough(self, acked_by: Set[int], roster: Roster) -> bool:
        """Returns whether a write counts as acked. With `ALL`, a node that has given up on all peers has too few."""
        return not (self.awaits_more(acked_by, roster) or (self is ALL and not acked_by and roster.needs_any_ack))


ALL, MAJORITY, NO_WAIT = WaitSetting(None, "all"), WaitSetting(None, "majority"), WaitSetting(0)
_NAMED = {str(setting): setting for setting in (ALL, MAJORITY, NO_WAIT)}
