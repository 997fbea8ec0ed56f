"""The part sorted-sets of `python -m bench atomic`: compares commands on a sorted set with the same work on a hash.

The hash has the members as its fields, and the scores as its values. So both have the same size.
"""

import itertools
import random
import socket
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from bench import servers, workloads
from bench.common import print_cells, print_table_head, print_target_head, print_target_row, verdict
from bench.load import RECEIVE_BYTES, BadReply, Workload
from bench.measurement import Load, measure_interleaved
from tests.support.probes import MIB, peak_memory
from tests.support.resp import connected, encode

NODES = 3
SMALL, MEDIUM, LARGE = 100, 10_000, 100_000
"""Numbers of members."""
FIRST_SCORE = 1_800_000_000_000
"""A Unix time in milliseconds, as rate limiters have for scores."""
MAX_WRITE_RATIO, MAX_READ_RATIO, MAX_DELAY_MS = 1.2, 3, 100
MEMORY_NOISE = 1.1
"""The peaks of equal work differ by one copy of the value, depending on when a sync comes: up to this factor."""

Command = Sequence[bytes | str | int]
Members = Sequence[tuple[str, int]]
"""Members with their scores."""


def random_members(count: int, seed: int) -> Members:
    """Returns members of 36 hex digits, with scores in random order."""
    rng = random.Random(seed)
    return [(rng.randbytes(18).hex(), FIRST_SCORE + rng.randrange(10**9)) for _ in range(count)]


def hset(key: str, members: Members) -> Command:
    return "HSET", key, *itertools.chain(*members)


def zadd(key: str, members: Members) -> Command:
    return "ZADD", key, *(word for member, score in members for word in (score, member))


def ask(port: int, request: bytes) -> None:
    """Sends an encoded command, and discards its reply without parsing it. Raises `BadReply` for an error."""
    with socket.create_connection(("127.0.0.1", port), 60) as client:
        client.sendall(request + encode("QUIT"))
        if (start := client.recv(RECEIVE_BYTES)).startswith(b"-"):
            raise BadReply(f"{request[:40]!r} failed: {start!r}")
        while client.recv(RECEIVE_BYTES):
            pass


def _reads(commands: Iterable[Command], is_complete: Callable[[bytes], bool]) -> Workload:
    return Workload("redis", itertools.cycle([encode(*command) for command in commands]), is_complete)


def _new_scores(write: Callable[[str, Members], Command], key: str, members: Members) -> Workload:
    def requests() -> Iterator[bytes]:
        rng = random.Random(1)
        for member, _ in itertools.cycle(members):
            yield encode(*write(key, [(member, FIRST_SCORE + rng.randrange(10**9))]))

    return Workload("redis", requests(), workloads.fixed_reply(b":0\r\n"), is_write=True)


def measure_cpu(runs: int, seconds: float) -> None:
    """Prints the CPU of single commands on a sorted set, as a multiple of that of `HSET` or `HGET`."""
    small, medium = random_members(SMALL, 1), random_members(MEDIUM, 2)
    one_score = workloads.fixed_reply(b"$13\r\n", 20)
    bounds = (sorted((low, high)) for (_, low), (_, high) in itertools.pairwise(medium))
    subjects = {
        "HSET": _new_scores(hset, "small hash", small),
        "ZADD": _new_scores(zadd, "small zset", small),
        "HGET": _reads((("HGET", "hash", member) for member, _ in medium), one_score),
        "ZSCORE": _reads((("ZSCORE", "zset", member) for member, _ in medium), one_score),
        "ZCOUNT": _reads((("ZCOUNT", "zset", *pair) for pair in bounds), workloads.integer_reply),
        "ZRANGE 0 9": _reads([("ZRANGE", "zset", 0, 9)], workloads.fixed_reply(b"*10\r\n", 5 + 10 * 43)),
    }
    with servers.cluster(NODES) as cluster:
        for fill in hset("small hash", small), zadd("small zset", small), hset("hash", medium), zadd("zset", medium):
            ask(cluster.nodes[0].redis_port, encode(*fill))
        results = measure_interleaved([(cluster, workload) for workload in subjects.values()], Load(), runs, seconds)
    cpu = {name: figures.cpu_micros for name, figures in zip(subjects, results, strict=True)}
    print_target_head()
    print_target_row(f"`ZADD` / `HSET`, {SMALL} members", cpu["ZADD"] / cpu["HSET"], "x", MAX_WRITE_RATIO, digits=2)
    for name in "ZSCORE", "ZCOUNT", "ZRANGE 0 9":
        print_target_row(f"`{name}` / `HGET`, {MEDIUM:,} members", cpu[name] / cpu["HGET"], "x", MAX_READ_RATIO, 2)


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


def measure_large(runs: int) -> None:
    """Prints the peak memory of each kind of command on a large sorted set, and its delay of other clients.

    Memory is the median of the runs, and the delay is the longest in any run.
    """
    members, others = random_members(LARGE, 3), random_members(LARGE // 4, 4)
    names = [member for member, _ in members]
    moved = [(member, 2 * FIRST_SCORE + 10**9 - score) for member, score in members]
    batches = [members[start : start + 10_000] for start in range(0, LARGE, 10_000)]  # these leave little garbage
    middle = FIRST_SCORE + 10**9 // 2
    pairs: dict[str, tuple[Command, Command]] = {
        "`ZADD` of one member": (zadd("k", others[:1]), hset("k", others[:1])),
        "`ZINCRBY`": (("ZINCRBY", "k", 10**8, names[0]), ("HINCRBY", "k", names[0], 10**8)),
        "`ZADD` of a quarter more": (zadd("k", others), hset("k", others)),
        "`ZADD` of new scores for all": (zadd("k", moved), hset("k", moved)),
        "`ZADD` of all to a new key": (zadd("new", members), hset("new", members)),
        "`ZREM` of half": (("ZREM", "k", *names[::2]), ("HDEL", "k", *names[::2])),
        "`ZREMRANGEBYSCORE` of half": (("ZREMRANGEBYSCORE", "k", 0, middle), ("HDEL", "k", *names[::2])),
        "`ZMSCORE` of all": (("ZMSCORE", "k", *names), ("HMGET", "k", *names)),
        "`ZREVRANGE 0 -1 WITHSCORES`": (("ZREVRANGE", "k", 0, -1, "WITHSCORES"), ("HGETALL", "k")),
        "`ZSCAN` with `MATCH`": (("ZSCAN", "k", 0, "MATCH", "[0-7]*"), ("HSCAN", "k", 0, "MATCH", "[0-7]*")),
    }
    columns = "peak memory, MiB", "with a hash", "", "longest `GET`, ms", "with a hash", ""
    print_table_head([f"command on {LARGE:,} members"], columns)
    for label, (on_sorted_set, on_hash) in pairs.items():
        results = [memory_and_delay((zadd("k", batch) for batch in batches), on_sorted_set) for _ in range(runs)]
        hash_results = [memory_and_delay((hset("k", batch) for batch in batches), on_hash) for _ in range(runs)]
        memory, hash_memory = (median(peak for peak, _ in each) for each in (results, hash_results))
        delay, hash_delay = (max(longest for _, longest in each) for each in (results, hash_results))
        memory_cells = f"{memory:.0f}", f"{hash_memory:.0f}", verdict(memory <= MEMORY_NOISE * hash_memory)
        print_cells(label, *memory_cells, f"{delay:.0f}", f"{hash_delay:.0f}", verdict(delay <= MAX_DELAY_MS))


def measure_sorted_sets(runs: int, seconds: float) -> None:
    """Prints both tables. Each run of the second starts new nodes for each command, and takes about a minute."""
    measure_cpu(runs, seconds)
    measure_large(runs)
