"""A connection's share of the memory budget for large commands, which all clients use to receive them.

Invariant: a command keeps its share while it waits for acks, because the messages to the peers hold its values until
then. So slow peers delay further large commands, instead of letting messages pile up.
"""

from gossip.net.limits import MemoryBudget


class InputShare:
    """The bytes that one connection has acquired for its large commands. Not thread-safe."""

    def __init__(self, budget: MemoryBudget) -> None:
        self._budget = budget
        self.size = 0
        """Bytes that the current command has acquired."""
        self.size_until_acked = 0
        """Bytes that a command, which has run, keeps until the client's next wait for acks ends."""

    def acquire(self, size: int, seconds: float) -> None:
        """Blocks until the current command has `size` bytes. Raises Overloaded if `seconds` pass first."""
        self.release_acked()  # waiting for memory while holding some could deadlock
        self._budget.acquire(size, seconds)
        self.size = size

    def release(self) -> None:
        """Releases the share of the current command."""
        if self.size:
            self._budget.release(self.size)
            self.size = 0

    def keep_until_acked(self) -> None:
        """Keeps the share of the current command, which has run, until `release_acked`."""
        self.size_until_acked, self.size = self.size, 0

    def release_acked(self) -> None:
        """Releases the share that was kept for a wait for acks."""
        if self.size_until_acked:
            self._budget.release(self.size_until_acked)
            self.size_until_acked = 0
