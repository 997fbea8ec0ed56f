"""Runs a node that cannot outlive its parent process: it stops at EOF on standard input, a pipe from the parent.

Usage: `python leash.py FLAG...`, with the flags of a node. The script runs the `gossip` package that contains this
file, installed or not. It works on any system with pipes, and needs no support from the node.
"""

import os
import runpy
import signal
import sys
import threading
from pathlib import Path


def _terminate_at_end_of_input() -> None:
    while os.read(0, 1024):
        pass
    os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    sys.path[0] = str(Path(__file__).parents[2])
    import gossip  # noqa: F401

    # `gossip` is imported now. Remove its parent folder from the path, so that other packages in that folder cannot
    # shadow the standard library.
    del sys.path[0]
    threading.Thread(target=_terminate_at_end_of_input, name="leash", daemon=True).start()
    runpy.run_module("gossip", run_name="__main__", alter_sys=True)
