"""The part sorted-sets of `python -m bench atomic`: compares commands on a sorted set with the same work on a hash.

The hash has the members as its fields, and the scores as its values. So both have the same size.
"""

import itertools
import socket
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from bench import servers
from bench.common import print_cells, print_table_head, verdict
from bench.load import RECEIVE_BYTES, BadReply
from bench.workloads.redis import FIRST_SCORE, Command, hset_command, random_members, zadd_command
from tests.support.probes import MIB, peak_memory
from tests.support.resp import connected, encode

NODES = 3
MEMBERS = 100_000
MAX_DELAY_MS = 100
MEMORY_NOISE = 1.1
"""The peaks of equal work differ by one copy of the value, depending on when a sync comes: up to this factor."""


def ask(port: int, request: bytes) -> None:
    """Sends an encoded command, and discards its reply without parsing it. Raises `BadReply` for an error."""
    with socket.create_connection(("127.0.0.1", port), 60) as client:
        client.sendall(request + encode("QUIT"))
        if (start := client.recv(RECEIVE_BYTES)).startswith(b"-"):
            raise BadReply(f"{request[:40]!r} failed: {start!r}")
        while client.recv(RECEIVE_BYTES):
            pass


def memory_and_delay(setup: Iterable[Command], command: Command) -> tuple[float, float]:
    """Runs a command on new nodes. Returns the highest peak of a node's memory in MiB, and the longest time in
    milliseconds that a `GET` at any node has taken meanwhile."""
    with servers.cluster(NODES) as cluster, ExitStack() as stack:
        for fill in setup:
            ask(cluster.nodes[0].redis_port, encode(*fill))
        cluster.wait_until_replicated()
        for pid in cluster.pids:
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak
        readers = [stack.enter_context(connected(port)) for port in cluster.ports["redis"]]
        running = stack.enter_context(ThreadPoolExecutor(1)).submit(ask, cluster.nodes[0].redis_port, encode(*command))
        longest = 0.0
        for reader in itertools.cycle(readers):
            start = time.perf_counter()
            reader.ask("GET", "other")
            longest = max(longest, time.perf_counter() - start)
            if running.done():
                break
            time.sleep(0.001)
        running.result()
        return max(map(peak_memory, cluster.pids)) / MIB, longest * 1e3


def measure_sorted_sets(runs: int) -> None:
    """Prints the peak memory of each kind of command on a large sorted set, and its delay of other clients.

    Memory is the median of the runs, and the delay is the longest in any run. A run takes about a minute.
    """
    members, others = random_members(MEMBERS, 3), random_members(MEMBERS // 4, 4)
    names = [member for member, _ in members]
    moved = [(member, 2 * FIRST_SCORE + 10**9 - score) for member, score in members]
    batches = [members[start : start + 10_000] for start in range(0, MEMBERS, 10_000)]  # these leave little garbage
    middle = FIRST_SCORE + 10**9 // 2
    pairs: dict[str, tuple[Command, Command]] = {
        "`ZADD` of one member": (zadd_command("k", others[:1]), hset_command("k", others[:1])),
        "`ZINCRBY`": (("ZINCRBY", "k", 10**8, names[0]), ("HINCRBY", "k", names[0], 10**8)),
        "`ZADD` of a quarter more": (zadd_command("k", others), hset_command("k", others)),
        "`ZADD` of new scores for all": (zadd_command("k", moved), hset_command("k", moved)),
        "`ZADD` of all to a new key": (zadd_command("new", members), hset_command("new", members)),
        "`ZREM` of half": (("ZREM", "k", *names[::2]), ("HDEL", "k", *names[::2])),
        "`ZREMRANGEBYSCORE` of half": (("ZREMRANGEBYSCORE", "k", 0, middle), ("HDEL", "k", *names[::2])),
        "`ZMSCORE` of all": (("ZMSCORE", "k", *names), ("HMGET", "k", *names)),
        "`ZREVRANGE 0 -1 WITHSCORES`": (("ZREVRANGE", "k", 0, -1, "WITHSCORES"), ("HGETALL", "k")),
        "`ZSCAN` with `MATCH`": (("ZSCAN", "k", 0, "MATCH", "[0-7]*"), ("HSCAN", "k", 0, "MATCH", "[0-7]*")),
    }
    columns = "peak memory, MiB", "with a hash", "", "longest `GET`, ms", "with a hash", ""
    print_table_head([f"command on {MEMBERS:,} members"], columns)
    for label, (on_sorted_set, on_hash) in pairs.items():
        results = [
            memory_and_delay((zadd_command("k", batch) for batch in batches), on_sorted_set) for _ in range(runs)
        ]
        hash_results = [memory_and_delay((hset_command("k", batch) for batch in batches), on_hash) for _ in range(runs)]
        memory, hash_memory = (median(peak for peak, _ in each) for each in (results, hash_results))
        delay, hash_delay = (max(longest for _, longest in each) for each in (results, hash_results))
        memory_cells = f"{memory:.0f}", f"{hash_memory:.0f}", verdict(memory <= MEMORY_NOISE * hash_memory)
        print_cells(label, *memory_cells, f"{delay:.0f}", f"{hash_delay:.0f}", verdict(delay <= MAX_DELAY_MS))
