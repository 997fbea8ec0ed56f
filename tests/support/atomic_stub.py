"""Stands in for the peers that atomic commands ask, in the tests of front ends."""

from gossip.sync.acks import Acks


class AtomicStub:
    """Replaces `services.atomic` of a node with peers. Runs each command on the local keyspace, or raises `failure`."""

    def __init__(self, services, failure=None, acks=Acks(2, is_enough=True)) -> None:  # noqa: B008
        self.reserved = []
        """The keys and the wait setting of each atomic command."""
        self._keyspace, self._failure, self._acks = services.keyspace, failure, acks
        services.atomic = self

    def decides(self, wait):
        return wait in ("all", "majority")

    def fits(self, keys):
        return True

    def run(self, keys, command, *, wait, on_acks=lambda acks: None):
        self.reserved.append((list(keys), wait))
        if self._failure:
            raise self._failure
        result = command(self._keyspace)
        on_acks(self._acks)
        return result
