"""The columns of the table. All cells of a situation run at once, each in a thread, and share one fault.

A cell's script gets a `Scene`. Its block `with scene.fault():` begins when the fault has begun, and the fault ends when
the blocks of all cells have ended.
"""

import subprocess
import sys
import threading
from contextlib import ExitStack, contextmanager, nullcontext

from gossip.client import Client
from tests.integration.client.faults.clients import outcome
from tests.support.nodes import ROOT, wait_until

INITIAL = {"a": b"1", "b": b"2"}
"""The keys that each cell finds under its prefix."""
FLOOD = "flood"
"""The channel and the prefix that get more messages and changes than a node holds for a reader."""
FLOOD_MESSAGES = 60
SMALL_MAP = "--max-store-bytes=1Mi"
_SECONDS = 180


@contextmanager
def full_map(pods):
    """Fills the first node beyond `SMALL_MAP` through a peer, so that no cell's delete makes room for another cell."""
    keys = [f"filler/{number}" for number in range(13)]
    with Client(pods.nodes[1].url, 60) as peer, Client(pods.nodes[0].url, 60) as local:
        peer.put_many(dict.fromkeys(keys, "x" * 100_000))
        wait_until(lambda: len([*local.keys("filler/")]) == len(keys))
        yield
        local.delete(*keys)


@contextmanager
def short_outage(pods):
    """Kills the first node, and starts it again after a second, while the calls of all cells wait for it."""
    with ExitStack() as stack:
        stack.enter_context(pods.killed(0))
        restart = threading.Timer(1, stack.close)
        restart.start()
        yield
        restart.join()


@contextmanager
def flood(pods):
    with Client(pods.nodes[0].url, 60) as client:
        for number in range(FLOOD_MESSAGES):
            client.publish(FLOOD, "x" * 500_000)
            client.put(f"{FLOOD}/{number}", "x" * 500_000)
        client.delete_prefix(FLOOD)
    yield


@contextmanager
def shared_node(pods, processes=3):
    """Several processes share the first node, each with 200 writes that wait for a hung peer. All must succeed."""
    command = [sys.executable, "-m", "tests.integration.client.faults.writer", pods.nodes[0].url]
    with ExitStack() as stack, Client(pods.nodes[1].url, 60) as peer:
        writers = []
        with pods.hung(2):
            for number in range(processes):
                writer = subprocess.Popen([*command, f"writers/{number}/"], cwd=ROOT, stdout=subprocess.PIPE, text=True)
                writers.append(stack.enter_context(writer))
                stack.callback(writer.kill)
            wait_until(lambda: len([*peer.keys("writers/")]) >= 32 * processes, what="waiting writes", pause=0.1)
            yield
        results = [writer.communicate(timeout=_SECONDS)[0] for writer in writers]
        peer.delete_prefix("writers/")
    assert results == ["{'Written': 200}\n"] * processes, results


FAULTS = {
    "restart": lambda pods: pods.killed(0),
    "retry_for": short_outage,
    "hung_peer": lambda pods: pods.hung(2),
    "shared_node": shared_node,
    "full_map": full_map,
    "timeout": lambda pods: pods.hung(0),
    "cancel": lambda pods: pods.hung(0),
    "large_input": nullcontext,
    "slow_reader": flood,
}
"""The fault of each situation. The client under test uses the first node."""


class SharedFault:
    """Begins a fault when all cells have reached `begin`, and ends it when all have reached `end`."""

    def __init__(self, fault, cells):
        self.stack = ExitStack()
        self.begin = threading.Barrier(cells, lambda: self.stack.enter_context(fault), _SECONDS)
        self.end = threading.Barrier(cells, self.stack.close, _SECONDS)


class Scene:
    """What one cell works with: the `client` under test, a client of an `other` pod, and its own `prefix`."""

    def __init__(self, client, other, prefix, shared_fault):
        self.client, self.other, self.prefix = client, other, prefix
        self.a, self.b, self.new = prefix + "a", prefix + "b", prefix + "new"
        self.wait = {}
        """The arguments with which a write waits for acks."""
        self.outcome = "still running"
        self._barriers = [shared_fault.begin, shared_fault.end]

    def write(self, values):
        """Writes values under the prefix in another pod, and returns their keys when all pods have them."""
        items = [(self.prefix + name, value) for name, value in values.items()]
        for start in range(0, len(items), 1000):
            self.other.put_many(dict(items[start : start + 1000]), wait=2, wait_timeout=30)
        return [key for key, _ in items]

    def short(self, items):
        """Returns a dict of (key, value) pairs, without the prefix."""
        return {key.replace(self.prefix, ""): value for key, value in items}

    def stored(self, client):
        """Returns the cell's values and claims in a client's pod."""
        prefixes = self.prefix, f"claim/{self.prefix}"
        return self.short((key, entry.value) for prefix in prefixes for key, entry in client.entries(prefix))

    def begin_fault(self):
        self._barriers.pop(0).wait()

    def end_fault(self):
        """Returns when the fault is over, whether it has begun or not."""
        while self._barriers:
            self._barriers.pop(0).wait()

    @contextmanager
    def fault(self):
        self.begin_fault()
        yield
        self.end_fault()

    def play(self, script):
        self.outcome = outcome(script, self)
        self.end_fault()


def play_all(scripts):
    """Runs the script of each scene, and returns when all have their `outcome`."""
    for scene in scripts:
        scene.write(INITIAL)
    threads = [threading.Thread(target=scene.play, args=[script], daemon=True) for scene, script in scripts.items()]
    for thread in threads:
        thread.start()
    wait_until(lambda: not any(thread.is_alive() for thread in threads), _SECONDS, "all cells")
