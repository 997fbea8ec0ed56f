"""Steps for tests of EVICTION_POLICY on real nodes."""

from collections.abc import Sequence
from pathlib import Path

from tests.support.cluster import are_in_sync, peers_flag
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.resp import connected

ALLKEYS = "--eviction-policy=allkeys-lru"


def cache_entries(nodes: Sequence[RunningNode]) -> list[int]:
    """Returns the number of evictable values at each node."""
    return [int(node.stats()["cacheEntries"]) for node in nodes]


def wait_for_cache_entries(nodes: Sequence[RunningNode], count: int) -> None:
    wait_until(lambda: cache_entries(nodes) == [count] * len(nodes), 120, f"{count} evictable values", pause=0.1)


def wait_for_equal_stores(nodes: Sequence[RunningNode]) -> None:
    wait_until(lambda: len({node.stats()["fingerprint"] for node in nodes}) == 1, 120, "equal stores", pause=0.05)


def replace(nodes: list[RunningNode], index: int, *flags: str, root: Path = ROOT) -> None:
    """Stops a node of a `cluster`, and starts one with these flags in its place, as a rollout does."""
    ports = [node.peer_port for node in nodes]
    nodes[index].process.terminate()
    nodes[index].process.wait(60)
    nodes[index].kill()
    nodes[index] = RunningNode(peers_flag(ports), "--gossip-interval=0.1", *flags, peer_port=ports[index], root=root)
    wait_until(lambda: are_in_sync(nodes), 120, "a cluster in sync", pause=0.1)


def ask_each(nodes: Sequence[RunningNode], *words: bytes | str | int) -> list[object]:
    """Returns each node's reply to a Redis command."""
    return [ask(node, *words) for node in nodes]


def ask(node: RunningNode, *words: bytes | str | int) -> object:
    with connected(node.redis_port) as client:
        return client.ask(*words)


def fill(node: RunningNode, value_bytes: int = 200) -> tuple[int, str]:
    """Writes the keys `page:0`, `page:1` and so on without a TTL, and then smaller ones, until no byte is left.

    Returns the number of written keys, and the error.
    """
    written = 0
    with connected(node.redis_port) as client:
        for size in (value_bytes, 0):
            replies: list[object] = ["+OK"]
            while replies[-1] == "+OK":
                replies = client.pipeline([("SET", f"page:{written + n}", bytes(size)) for n in range(100)])
                written += replies.count("+OK")
        while client.ask("APPEND", "page:0", "x") not in replies:
            pass
    return written, str(replies[-1])
