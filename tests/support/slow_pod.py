"""The slow-pod scenario: one node is throttled as under a CPU limit, while clients of all nodes write one key."""

import signal
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.support.nodes import RunningNode
from tests.support.open_loop import Reply, run_open_loop
from tests.support.resp import encode

STOPPED_SECONDS = 0.08
RUNNING_SECONDS = 0.02
REQUESTS_PER_SECOND = 60
"""Summed over all nodes."""

RATE_LIMIT_SCRIPT = (
    "local count = redis.call('INCR', KEYS[1]) "
    "if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end "
    "return count"
)
WINDOW_MILLIS = 3_600_000
"""Longer than any test or benchmark, so that no count starts again."""


def rate_limit_request(key: bytes | str) -> bytes:
    """Returns `EVAL` of the usual fixed-window rate limiter, which replies with the key's new count."""
    return encode("EVAL", RATE_LIMIT_SCRIPT, 1, key, WINDOW_MILLIS)


@contextmanager
def throttled(node: RunningNode) -> Iterator[None]:
    """Stops a node for 80 of each 100 ms during a `with` block. Afterwards, the node runs."""
    done = threading.Event()

    def throttle() -> None:
        while not done.wait(RUNNING_SECONDS):
            node.process.send_signal(signal.SIGSTOP)
            done.wait(STOPPED_SECONDS)
            node.process.send_signal(signal.SIGCONT)

    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def run_beside_slow_pod(nodes: Sequence[RunningNode], request: bytes, seconds: float, seed: int = 1) -> list[Reply]:
    """Sends a request to all nodes in an open loop while the last node is throttled, and returns all replies."""
    with throttled(nodes[-1]):
        return run_open_loop([node.redis_port for node in nodes], request, REQUESTS_PER_SECOND, seconds, seed)
