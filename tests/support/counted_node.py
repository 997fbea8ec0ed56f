"""Runs a node, and counts the entries that it handles while others wait: `python counted_node.py gossipcar.py ...`.

A *stretch* is the time between two polls of an event loop or of the replicator, or one hold of the keyspace's mutex.
After each stretch that has touched more keys than any before, a line `stretch KIND KEYS FUNCTIONS` goes to stderr.
"""

# ruff: noqa: E402

import os
import runpy
import sys
import threading
import traceback
from types import SimpleNamespace

sys.path[0] = os.path.dirname(sys.argv[1])

from gossip.frontends.connection.poller import Poller
from gossip.keyspace import isolation
from gossip.store import table
from gossip.sync.push.links import Links

_longest: dict[str, int] = {}


class _Stretches(threading.local):
    def __init__(self) -> None:
        self.keys: dict[str, set[bytes]] = {}
        self.functions = ""

    def begin(self, kind: str) -> None:
        self.end(kind)
        self.keys[kind] = set()

    def end(self, kind: str) -> None:
        if (count := len(self.keys.pop(kind, ()))) > _longest.get(kind, 0):
            _longest[kind] = count
            os.write(2, f"stretch {kind} {count} {self.functions}\n".encode())

    def touch(self, keys) -> None:
        for touched in self.keys.values():
            before = len(touched)
            touched.update(keys)
            if len(touched) // 1000 > before // 1000:
                self.functions = ">".join(frame.name for frame in traceback.extract_stack()[3:-2])


_stretches = _Stretches()


class _CountedMutex(threading._PyRLock):
    def __enter__(self) -> None:
        self.acquire()
        if self._count == 1:
            _stretches.begin("mutex")

    def __exit__(self, *_) -> None:
        if self._count == 1:
            _stretches.end("mutex")
        self.release()


def _after(owner, name: str, note) -> None:
    """Calls `note(first argument, result)` after each call of a method."""
    method = getattr(owner, name)

    def counted(self, first, *rest):
        result = method(self, first, *rest)
        note(first, result)
        return result

    setattr(owner, name, counted)


for name in ("find", "set"):
    _after(table.Table, name, lambda key, _: _stretches.touch((key,)))
for name in ("find_all", "leaf_items"):
    _after(table.Table, name, lambda _, items: _stretches.touch([key for key, _ in items]))
_after(table.Table, "keys_in", lambda _, keys: _stretches.touch(keys))
_after(Poller, "wait", lambda *_: _stretches.begin("loop"))
_after(Links, "poll", lambda *_: _stretches.begin("replicator"))
table.threading = isolation.threading = SimpleNamespace(**{**vars(threading), "RLock": _CountedMutex})

del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
