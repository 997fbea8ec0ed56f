"""Measures what a web request waits for: at its sidecar, and at one Redis server across the network.

Three nodes have a peer secret, and Redis has no replicas. Relays add the same latency to the links between the nodes
and to the link to Redis. One redis-py client sends a request at a time, with 300-byte values; the requests, the servers
and the round trips take turns. Each figure is a median. CACHE_PREFIXES covers only the keys of the cache miss.

The relays share the cores with the servers. That can count against the sidecar, whose writes pass two relays at once.
"""

import itertools
import math
import random
import shutil
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from importlib.util import find_spec
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

from bench import servers
from bench.common import argument_parser, machine, print_cells, print_table_head
from bench.load import BadReply
from bench.relay import Relays
from tests.support.resp import connected

if TYPE_CHECKING:
    from redis import Redis

NODES = 3
VALUE = b"v" * 300
TTL_SECONDS = 3600
KEYS = [f"session:{number}" for number in range(1000)]
NEW_CACHE_KEYS = (f"cache:{number}" for number in itertools.count())
MANY_READS = 20
PAUSE_SECONDS = 0.005
"""The time before each request, in which the servers finish the previous request's work and fall idle."""


def read(client: "Redis", keys: list[str]) -> None:
    if any(client.get(key) != VALUE for key in keys):
        raise BadReply("GET returned a wrong value")


def read_at_once(client: "Redis", keys: list[str]) -> None:
    if client.mget(keys) != [VALUE] * len(keys):
        raise BadReply("MGET returned wrong values")


def write(client: "Redis", key: str) -> None:
    client.set(key, VALUE, ex=TTL_SECONDS)


def miss_and_fill(client: "Redis") -> None:
    key = next(NEW_CACHE_KEYS)
    if client.get(key) is not None:
        raise BadReply("GET returned a value for a new key")
    write(client, key)


PAGE = f"{MANY_READS} reads, one by one, and a write"
SESSION = "a session's read and write"
PLAIN_WRITE = "one write"
ATOMIC_WRITE = "a rate limit's `INCR`"
REQUESTS: dict[str, Callable[["Redis", list[str]], object]] = {
    "one read": lambda client, keys: read(client, keys[:1]),
    "a cache miss and its fill": lambda client, _: miss_and_fill(client),
    PAGE: lambda client, keys: (read(client, keys), write(client, keys[0])),
    f"{MANY_READS} reads in one `MGET`, and a write": lambda client, keys: (
        read_at_once(client, keys),
        write(client, keys[0]),
    ),
    SESSION: lambda client, keys: (read(client, keys[:1]), write(client, keys[0])),
    PLAIN_WRITE: lambda client, keys: write(client, keys[0]),
    ATOMIC_WRITE: lambda client, keys: client.incr(f"rate:{keys[0]}"),
}
"""The commands of each kind of web request, for a client and `MANY_READS` random keys."""


class Figures(NamedTuple):
    """The medians for one delay, in milliseconds: the measured round trip, and each request's latency by server."""

    round_trip: float
    sidecar: dict[str, float]
    redis: dict[str, float]

    def cells(self, request: str) -> list[str]:
        """Returns a request's latency at the sidecar and at Redis, and their ratio."""
        sidecar, redis = self.sidecar[request], self.redis[request]
        return [f"{rounded(sidecar)} ms", f"{rounded(redis)} ms", rounded(sidecar / redis)]

    def break_even(self, write_request: str) -> int | None:
        """Returns the fewest reads, sent one by one, that make up for a write's latency; None if reads save nothing."""
        saved = {request: self.redis[request] - self.sidecar[request] for request in REQUESTS}
        # A single read wouldn't do: only the first command after a pause has to wake the processes up.
        saved_per_read = (saved[PAGE] - saved[SESSION]) / (MANY_READS - 1)
        return max(0, math.floor(-saved[write_request] / saved_per_read) + 1) if saved_per_read > 0 else None


def rounded(figure: float) -> str:
    """Returns a figure with two significant digits, or as a whole number from 100 on."""
    return f"{figure:.{max(0, 1 - math.floor(math.log10(float(f'{figure:.2g}'))))}f}"


def milliseconds(function: Callable[..., object], *arguments: object) -> float:
    """Calls a function, and returns how long it took."""
    start = time.perf_counter()
    function(*arguments)
    return (time.perf_counter() - start) * 1000


class Link:
    """The relays' latency, as a bare `PING` to Redis shows it."""

    def __init__(self, relays: Relays, ping: Callable[[], object]) -> None:
        self._relays = relays
        self._ping = ping

    def round_trip_ms(self, delay_seconds: float, pings: int) -> float:
        """Sets the relays' delay, and returns the median round trip with it."""
        self._relays.set_delay(delay_seconds)
        return median(milliseconds(self._ping) for _ in range(pings))

    def find_delay(self, round_trip_ms: float) -> float:
        """Returns the delay in seconds that gives about this round trip, of which the relay itself takes a part."""
        low, high = 0.0, round_trip_ms / 2000
        for _ in range(7):
            middle = (low + high) / 2
            low, high = (middle, high) if self.round_trip_ms(middle, 200) < round_trip_ms else (low, middle)
        return (low + high) / 2


def measure(link: Link, sidecar: "Redis", redis: "Redis", round_trips_ms: list[float], seconds: float) -> list[Figures]:
    """Sends all requests to both servers again and again, and returns the figures for each of the round trips."""
    delays = [link.find_delay(round_trip) for round_trip in round_trips_ms]
    turns = [(client, request) for client in (sidecar, redis) for request in REQUESTS]
    round_trips, latencies = defaultdict(list), defaultdict(list)
    end = time.monotonic() + seconds
    while not latencies or time.monotonic() < end:
        for delay in delays:
            round_trips[delay].append(link.round_trip_ms(delay, pings=9))
            for client, request in random.sample(turns, len(turns)):
                keys = random.sample(KEYS, MANY_READS)
                time.sleep(PAUSE_SECONDS)
                latencies[delay, client, request].append(milliseconds(REQUESTS[request], client, keys))

    def medians(delay: float, client: "Redis") -> dict[str, float]:
        return {request: median(latencies[delay, client, request]) for request in REQUESTS}

    return [Figures(median(round_trips[delay]), medians(delay, sidecar), medians(delay, redis)) for delay in delays]


def print_tables(results: list[Figures]) -> None:
    """Prints the latencies and the break-even points, from which the README's table is taken."""
    links = [f"round trip {rounded(figures.round_trip)} ms" for figures in results]
    print_table_head(["request"], [heading for link in links for heading in (f"{link}: sidecar", "Redis", "ratio")])
    for request in REQUESTS:
        print_cells(request, *(cell for figures in results for cell in figures.cells(request)))
    print_table_head(["the sidecar is faster from"], links)
    for label, request in (("reads per plain write", PLAIN_WRITE), ("reads per atomic write", ATOMIC_WRITE)):
        counts = [figures.break_even(request) for figures in results]
        print_cells(label, *("never" if count is None else count for count in counts))


def main(arguments: list[str]) -> None:
    parser = argument_parser("network", __doc__)
    parser.add_argument("--round-trips", type=float, nargs="+", default=[0.3, 1], help="in ms; default 0.3 1")
    parser.add_argument("--seconds", type=float, default=60, help="duration of the measurement; default 60")
    options = parser.parse_args(arguments)
    if not all(0 < round_trip <= 20 for round_trip in options.round_trips):
        parser.error("each of --round-trips must be above 0 and at most 20 ms")
    if not (shutil.which("redis-server") and find_spec("redis")):
        raise SystemExit("this benchmark needs Redis and redis-py: install redis-server, and run `pip install redis`")
    from redis import Redis

    print(machine())
    with ExitStack() as stack:
        relays = stack.enter_context(Relays())
        redis_port = relays.start(stack.enter_context(servers.redis(replicas=0)).ports["redis"][0])
        cluster = stack.enter_context(servers.cluster(NODES, "--cache-prefixes=cache:", route=relays.start))
        sidecar = stack.enter_context(Redis("127.0.0.1", cluster.ports["redis"][0]))
        redis = stack.enter_context(Redis("127.0.0.1", redis_port))
        for client in (sidecar, redis):
            client.mset(dict.fromkeys(KEYS, VALUE))
        bare = stack.enter_context(connected(redis_port))
        link = Link(relays, lambda: bare.ask("PING"))
        results = measure(link, sidecar, redis, options.round_trips, options.seconds)
        if cluster.unacked_writes():
            raise BadReply("some writes were not acked by all nodes")
    print_tables(results)
