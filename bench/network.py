"""Measures what a web request waits for: at its sidecar, and at one Redis server across the network.

Three nodes have a peer secret, and Redis has no replicas. Relays add the same latency to the links between the nodes
and to the link to Redis. One request runs at a time, with 300-byte values. The kinds of request, the servers and the
round trips take turns, and the requests of each kind go to the three pods in turn, as behind a load balancer. Each
figure is a median. CACHE_PREFIXES covers only the keys of the cache miss.

The client is redis-py, or Gossipcar's Python client for HTTP. Redis gets `SET` in place of `PUT`, and `INCR` in place
of `/limit`.

The relays share the cores with the servers. That can count against the sidecar, whose writes pass two relays at once.
"""

import itertools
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
from bench.common import argument_parser, machine, milliseconds, print_cells, print_table_head, rounded
from bench.load import BadReply
from bench.relay import Link, Relays, add_round_trips_option
from gossip.client import Client
from tests.support.resp import connected

if TYPE_CHECKING:
    from redis import Redis

NODES = 3
VALUE = b"v" * 300
TTL_SECONDS = 3600
KEYS = [f"session:{number}" for number in range(1000)]
NEW_CACHE_KEYS = (f"cache:{number}" for number in itertools.count())
SERIAL_NUMBERS = itertools.count()
PAUSE_SECONDS = 0.005
"""The time before each request, in which the servers finish the previous request's work and fall idle."""


class Pod(NamedTuple):
    """The clients of one pod's application."""

    sidecar: Redis
    http: Client
    redis: Redis


def read(client: Redis, key: str) -> None:
    if len(client.get(key) or b"") != len(VALUE):
        raise BadReply("GET returned a wrong value")


def write(client: Redis, key: str) -> None:
    """Writes new bytes, because a write of the same ones would only be a renewal."""
    client.set(key, b"%012d%b" % (next(SERIAL_NUMBERS), VALUE[12:]), ex=TTL_SECONDS)


def miss_and_fill(client: Redis, _: str) -> None:
    key = next(NEW_CACHE_KEYS)
    if client.get(key) is not None:
        raise BadReply("GET returned a value for a new key")
    write(client, key)


def increment(client: Redis, key: str) -> None:
    client.incr(f"rate:{key}")


def put(client: Client, key: str) -> None:
    client.put(key, VALUE, ttl=TTL_SECONDS)


def check_limit(client: Client, key: str) -> None:
    if not client.limit(key, max=1_000_000, per=60):
        raise BadReply("/limit refused a request")


class Request(NamedTuple):
    """A kind of web request. Redis gets `commands`; the sidecar gets `over_http` if given, and else `commands`."""

    commands: Callable[[Redis, str], None]
    over_http: Callable[[Client, str], None] | None = None

    def send_to_sidecar(self, pod: Pod, key: str) -> None:
        if self.over_http:
            self.over_http(pod.http, key)
        else:
            self.commands(pod.sidecar, key)

    def send_to_redis(self, pod: Pod, key: str) -> None:
        self.commands(pod.redis, key)


REQUESTS = {
    "`GET`": Request(read),
    "a cache miss and its fill": Request(miss_and_fill),
    "HTTP `PUT`": Request(write, put),
    "HTTP `/limit`": Request(increment, check_limit),
    "`SET`": Request(write),
    "`INCR`": Request(increment),
}


class Figures(NamedTuple):
    """The medians for one delay, in milliseconds: the measured round trip, and each request's latency by server."""

    round_trip: float
    sidecar: dict[str, float]
    redis: dict[str, float]

    def cells(self, request: str) -> list[str]:
        """Returns a request's latency at the sidecar and at Redis, and their ratio."""
        sidecar, redis = self.sidecar[request], self.redis[request]
        return [f"{rounded(sidecar)} ms", f"{rounded(redis)} ms", rounded(sidecar / redis)]


def measure(link: Link, pods: list[Pod], round_trips_ms: list[float], seconds: float) -> list[Figures]:
    """Sends all requests to both servers again and again, and returns the figures for each of the round trips."""
    delays = [link.find_delay(round_trip) for round_trip in round_trips_ms]
    turns = [(send, name) for send in (Request.send_to_sidecar, Request.send_to_redis) for name in REQUESTS]
    round_trips, latencies = defaultdict(list), defaultdict(list)
    end = time.monotonic() + seconds
    for pod in itertools.cycle(pods):
        for delay in delays:
            round_trips[delay].append(link.round_trip_ms(delay, pings=9))
            for send, name in random.sample(turns, len(turns)):
                key = random.choice(KEYS)
                time.sleep(PAUSE_SECONDS)
                latencies[delay, send, name].append(milliseconds(send, REQUESTS[name], pod, key))
        if pod is pods[-1] and time.monotonic() >= end:
            break

    def figures(delay: float) -> Figures:
        sidecar = {name: median(latencies[delay, Request.send_to_sidecar, name]) for name in REQUESTS}
        redis = {name: median(latencies[delay, Request.send_to_redis, name]) for name in REQUESTS}
        return Figures(median(round_trips[delay]), sidecar, redis)

    return [figures(delay) for delay in delays]


def print_table(results: list[Figures]) -> None:
    """Prints the latencies, from which the manual's table is taken."""
    links = [f"round trip {rounded(figures.round_trip)} ms" for figures in results]
    print_table_head(["request"], [heading for link in links for heading in (f"{link}: sidecar", "Redis", "ratio")])
    for request in REQUESTS:
        print_cells(request, *(cell for figures in results for cell in figures.cells(request)))


def main(arguments: list[str]) -> None:
    parser = argument_parser("network", __doc__)
    add_round_trips_option(parser, default=[0.3, 1])
    parser.add_argument("--seconds", type=float, default=60, help="duration of the measurement; default 60")
    options = parser.parse_args(arguments)
    if not (shutil.which("redis-server") and find_spec("redis")):
        raise SystemExit("this benchmark needs Redis and redis-py: install redis-server, and run `pip install redis`")
    from redis import Redis

    print(machine())
    with ExitStack() as stack:
        relays = stack.enter_context(Relays())
        redis_port = relays.start(stack.enter_context(servers.redis(replicas=0)).ports["redis"][0])
        cluster = stack.enter_context(servers.cluster(NODES, "--cache-prefixes=cache:", route=relays.start))
        pods = [
            Pod(
                sidecar=stack.enter_context(Redis("127.0.0.1", node.redis_port)),
                http=stack.enter_context(Client(node.url)),
                redis=stack.enter_context(Redis("127.0.0.1", redis_port)),
            )
            for node in cluster.nodes
        ]
        for client in (pods[0].sidecar, pods[0].redis):
            client.mset(dict.fromkeys(KEYS, VALUE))
        bare = stack.enter_context(connected(redis_port))
        link = Link(relays, lambda: bare.ask("PING"))
        results = measure(link, pods, options.round_trips, options.seconds)
        if cluster.unacked_writes():
            raise BadReply("some writes were not acked by all nodes")
    print_table(results)
