"""Nodes that a client has to wait for, or loses."""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.cluster import peers_flag
from tests.support.freezing import freeze
from tests.support.nodes import RunningNode


def stop(node: RunningNode) -> None:
    """Let a node hang: it accepts connections, but answers nothing until it gets SIGCONT."""
    freeze(node)
    os.waitid(os.P_PID, node.process.pid, os.WSTOPPED)


@contextmanager
def copying_node(*flags: str) -> Iterator[RunningNode]:
    """A node that holds reads back for two seconds. Then its peer answers, and it copies `key` and `count`."""
    with RunningNode() as peer:
        peer.put("key", b"value")
        peer.put("count", b"5")
        stop(peer)
        with RunningNode(peers_flag([peer.peer_port]), "--gossip-interval=0.1", *flags) as node:
            timer = threading.Timer(2, peer.process.send_signal, (signal.SIGCONT,))
            timer.start()
            yield node
            timer.join()
