"""Runs a node, and reports on its objects: `python inspector.py gossipcar.py FLAG...`. Each signal prints a line.

- SIGUSR1: the bytes of all objects that the node refers to. Unlike the resident memory, this figure is exact enough to
  show a leak of a few bytes per write within seconds.
- SIGUSR2: the project's classes and functions among the cyclic garbage since the previous SIGUSR2.
"""

import gc
import os
import runpy
import signal
import sys
import threading
from collections import deque
from types import FrameType, FunctionType, ModuleType

PYTHON_FLAGS = [__file__]
"""Makes `RunningNode` start a node in this way."""
SIZE_SIGNAL, GARBAGE_SIGNAL = signal.SIGUSR1, signal.SIGUSR2


def heap_bytes(root: object) -> int:
    """Returns the size of all objects that `root` refers to, without modules, classes and the globals of functions.

    Leaves out the containers with a fixed maximum length, which take long to fill up.
    """
    seen, pending = {}, [root]
    while pending:
        found = pending.pop()
        if id(found) not in seen and not isinstance(found, (type, ModuleType)) and not _is_bounded(found):
            seen[id(found)] = found  # kept alive, so that no other object gets its ID
            pending += (found.__closure__ or ()) if isinstance(found, FunctionType) else gc.get_referents(found)
    return sum(map(sys.getsizeof, seen.values()))


def _is_bounded(found: object) -> bool:
    if isinstance(found, deque):
        return found.maxlen is not None
    return any(kind.__name__ in ("BoundedDict", "RecentKeys") for kind in type(found).__mro__)


def take_garbage() -> str:
    """Returns the names in the cyclic garbage that was kept so far, frees it, and keeps all further garbage."""
    gc.collect()
    names = {name for name in map(_name_of, gc.garbage) if name.startswith("gossip.")}
    gc.garbage.clear()
    gc.set_debug(0)
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    return " ".join(sorted(names))


def _name_of(garbage: object) -> str:
    if isinstance(garbage, FrameType):
        return f"{garbage.f_globals.get('__name__')}.{garbage.f_code.co_name}"
    kind = garbage if isinstance(garbage, FunctionType) else type(garbage)
    return f"{kind.__module__}.{kind.__qualname__}"


def _report(node: object) -> None:
    while True:
        number = signal.sigwait({SIZE_SIGNAL, GARBAGE_SIGNAL})
        print(heap_bytes(node) if number == SIZE_SIGNAL else take_garbage(), flush=True)


def main() -> None:
    # The node stops at each signal that has a handler, so a thread waits for these.
    signal.pthread_sigmask(signal.SIG_BLOCK, {SIZE_SIGNAL, GARBAGE_SIGNAL})
    del sys.argv[0]
    sys.path[0] = os.path.dirname(sys.argv[0])
    from gossip.node import Node
    from gossip.sync.histories import HistoryRules

    if "CLOCK_STEP_FILE" in os.environ:
        # After the clock's jumps, a node would take itself for long cut off, and lose its age by copying the map anew.
        HistoryRules.is_stale = lambda *_, **__: False
    if folding := sys.modules.get("gossip.atomic.folding"):
        folding.TIGHT_FILL = 2  # a filling map would start folds while increments are measured
    start = Node.start

    def start_inspected(node: Node) -> None:
        threading.Thread(target=_report, args=(node,), daemon=True).start()
        start(node)

    Node.start = start_inspected
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    main()
