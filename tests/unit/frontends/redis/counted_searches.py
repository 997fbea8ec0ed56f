"""Counts the bytes of collections that are searched or decoded while other clients wait.

A *stretch* is the time between two polls of an event loop, one step of the scheduler (which the replicator's thread
makes), or one hold of the keyspace's mutex.
"""

import threading
from collections import Counter
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from gossip.atomic.scheduler import Scheduler
from gossip.frontends.connection.poller import Poller
from gossip.store import table
from gossip.store.entries.collection import Fields

DECODING = 16
"""Decoding a byte takes about as long as this many searches of it."""


class Searches:
    """Create it before the nodes."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.longest = Counter()
        """The most bytes in one stretch, by its kind: `loop`, `replicator` or `mutex`."""
        self.total = 0
        """The bytes on all threads, with those of the copies that changes make."""
        self._threads = threading.local()
        self._patch = monkeypatch
        self._count("_locate", lambda fields, _, found: found[0] if found else fields.size)
        self._count("count_between", lambda fields, span, _: min(span[1] - span[0], fields.size // 2))
        self._count("skip", lambda _, args, offset: abs(offset - args[0]))
        self._count("strings", lambda _, args, __: DECODING * (args[0][1] - args[0][0]))
        self._count("select", lambda fields, *_: DECODING * fields.size)
        self._count("from_parts", lambda _, __, result: result.size // 8)
        self._watch_stretches()

    def longer_than(self, size: int) -> dict[str, int]:
        return {kind: longest for kind, longest in self.longest.items() if longest > size}

    @property
    def _open(self) -> dict[str, int]:
        return vars(self._threads)

    def _count(self, name: str, bytes_of) -> None:
        method = getattr(Fields, name)
        is_bound = hasattr(method, "__self__")

        def counted(fields, *args):
            result = method(fields, *args)
            size = bytes_of(fields, args, result)
            self.total += size
            for kind in self._open:
                self._open[kind] += size
                self.longest[kind] = max(self.longest[kind], self._open[kind])
            return result

        self._patch.setattr(Fields, name, staticmethod(counted) if is_bound else counted)

    @contextmanager
    def _stretch(self, kind: str):
        self._open[kind] = 0
        yield
        del self._open[kind]

    def _watch_stretches(self) -> None:
        searches, wait, step = self, Poller.wait, Scheduler.step

        def poll(*args):
            self._open["loop"] = 0
            return wait(*args)

        class Mutex(threading._PyRLock):
            def __enter__(self) -> None:
                self.acquire()
                if self._count == 1:
                    searches._open["mutex"] = 0

            def __exit__(self, *_) -> None:
                if self._count == 1:
                    del searches._open["mutex"]
                self.release()

        self._patch.setattr(Poller, "wait", poll)
        self._patch.setattr(Scheduler, "step", self._stretch("replicator")(step))
        self._patch.setattr(table, "threading", SimpleNamespace(**{**vars(threading), "RLock": Mutex}))
