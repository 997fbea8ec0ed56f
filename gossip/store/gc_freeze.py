"""Keeps the pauses of Python's garbage collector short."""

import gc


class GarbageCollection:
    """Moves entries out of the cyclic garbage collector's reach.

    Entries are never part of a cycle. Yet the collector scans all that were written since it last did: 80 ms for half a
    million, during which nothing is served. So long-lived objects are frozen every so often.
    """

    FREEZE_EVERY = 10_000
    """New entries between two freezes. Scanning this many takes about 1 ms."""

    def __init__(self) -> None:
        self._freeze_at = self.FREEZE_EVERY

    def on_writes(self, count: int) -> None:
        """`count` is the number of writes since the start. Call this without a lock.

        Two threads may freeze at once; that is harmless.
        """
        if count >= self._freeze_at:
            self._freeze_at = count + self.FREEZE_EVERY
            gc.collect()  # first, so that no garbage is frozen
            gc.freeze()
