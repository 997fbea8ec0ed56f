"""Pausing a node. Windows and macOS lack these calls, so the quick tests must not import this module."""

import os
import signal

from tests.support.nodes import RunningNode


def freeze(node: RunningNode) -> None:
    """Sends SIGSTOP, and returns when all threads have stopped. On a busy machine, they could still answer."""
    node.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, node.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
