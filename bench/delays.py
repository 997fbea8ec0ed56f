"""Measures how long batch jobs and expensive requests delay other clients.

The first table has the longest latencies beside each batch job, on three nodes with 200,000 keys. These are wall times,
so they need an idle machine. The second has the same for transactions on large collections. *Skips* are the atomic
commands that went on without a pod's vote. The third has each HTTP endpoint and memcached command, in a map with a
million keys.

Each request is sent in its most expensive form, one at a time. Meanwhile, two probing clients loop: one reads a key,
and one writes a key. The table shows the node's CPU time for the request, and the longest latency of each probe. A
latency counts only as far as the node used CPU during it, so the figures hold for a free core even on a busy machine.
"""

import json
import re
import socket
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import requests

from bench.common import argument_parser, print_cells
from bench.measurement import cpu_seconds
from gossip.frontends.http.routes import CLIENT_ROUTES, HEALTH_ROUTES
from gossip.frontends.memcached.commands import COMMANDS
from gossip.frontends.peer.exchange import PEER_ROUTES
from gossip.store.entries.attributes import encode_attributes
from gossip.store.entries.entry import Entry
from gossip.sync.wire import codec
from gossip.sync.wire.messages import Kind, Message
from tests.support.batch_jobs import JOBS, MIN_KEYS, BatchJob, Pods, beside
from tests.support.hostile.attack import status_of
from tests.support.hostile.messages import now, sender
from tests.support.hostile.ports import post
from tests.support.nodes import RunningNode
from tests.support.resp import connected

MAX_DELAY_MS = 50.0
"""A row is marked SLOW if a probe waited longer than this many milliseconds."""
MAX_JOB_DELAY_MS = 100.0
PIPELINE_BYTES = 8000
"""Size of a pipeline of requests: about as many bytes as the node takes from a socket in one read."""
LARGE = b"[" + b"0," * 520_000 + b"0]"
"""A value just below 1 MiB. It is valid JSON, so that it also serves as a feature flag."""
CACHED = encode_attributes(flags=0)
"""The attributes of an entry that a memcached client wrote."""

Entries = Iterable[tuple[bytes, Entry]]


def merge(node: RunningNode, entries: Entries) -> None:
    """Sends entries to the node's peer port, which is the fastest way to fill a map."""
    source = iter(entries)
    while batch := list(islice(source, 8_000)):
        body = codec.encode(Message(sender(), kind=Kind.OPENING, entries=batch))
        assert status_of(node.peer_port, post(body)) == 200


def plain(prefix: bytes, count: int, value: bytes = b"v" * 100, attributes: bytes = b"") -> Entries:
    """Returns `count` entries whose keys are the prefix and a seven-digit number."""
    time = now()
    return ((b"%b%07d" % (prefix, number), Entry(time + number, 2, value, attributes)) for number in range(count))


def counter(name: bytes, shards: int) -> Entries:
    """Yields the entries of a counter that `shards` different nodes have incremented, one shard for each node."""
    for node_id in range(10, shards + 10):
        yield b"\0+%016x:%b" % (node_id, name), Entry(now(), node_id, b"1 0-0000000000000000")


class Case(NamedTuple):
    """One row of the table: an HTTP request or a memcached command in an expensive form."""

    label: str
    raw: bytes
    """The bytes that the client sends."""
    prepare: Callable[[RunningNode], object] = lambda _: None
    """Called with the node before each measurement, to write the keys that the request needs."""
    until: bytes = b""
    """The bytes that end the reading of a streamed response. If empty, the client reads until the node closes."""


def http(target: str, label: str = "", body: bytes = b"", **options: Any) -> Case:
    """Returns a case of one HTTP request with `Connection: close`. `target` is the method and the URL."""
    length = "" if target.startswith("GET") else f"Content-Length: {len(body)}\r\n"
    head = f"{target} HTTP/1.1\r\nHost: localhost\r\n{length}"
    return Case(_name(target.partition("?")[0], label), f"{head}Connection: close\r\n\r\n".encode() + body, **options)


def pipelined(target: str, label: str = "", **options: Any) -> Case:
    """Returns a case that pipelines `PIPELINE_BYTES` of copies of one HTTP request."""
    last = http(target, label, **options)
    request = last.raw.replace(b"Connection: close\r\n", b"")
    count = PIPELINE_BYTES // len(request)
    return last._replace(label=f"{last.label}, {count} at once", raw=request * count + last.raw)


def _name(name: str, label: str) -> str:
    return f"{name}, {label}" if label else name


def keys(prefix: str, count: int, digits: int = 7) -> str:
    """Returns a query string with `count` parameters `k`, each the prefix and a number."""
    return "&".join(f"k={prefix}{number:0{digits}}" for number in range(count))


def put(key: str, value: bytes = LARGE) -> Callable[[RunningNode], object]:
    """Returns a function for `Case.prepare` that writes the key over HTTP."""
    return lambda node: node.put(key, value)


def http_cases() -> dict[tuple[str, str], list[Case]]:
    """Returns the cases for the client port, by the (method, path) of their route."""
    values = json.dumps({f"new{number}": {"value": "v" * 2000} for number in range(1000)}).encode()
    records = b"".join(b'{"key": "new%d", "value": "%b"}\n' % (number, b"v" * 2000) for number in range(1000))
    context = b'{"context": {}}'
    return {
        ("GET", "/"): [http("GET /")],
        ("GET", "/map"): [
            http(f"GET /map?{keys('p', 800)}", "800 keys"),
            http(f"GET /map?{'&'.join(['k=hits'] * 1100)}", "a counter with 1,000 shards, 1,100 times"),
            http(f"GET /map?{'&'.join(['k=large'] * 900)}&format=json", "a large value 900 times as JSON"),
            http(f"GET /map?{'&'.join(['k=large'] * 12)}&format=json", "a large value 12 times as JSON"),
            pipelined("GET /map?k=hits", "a counter with 1,000 shards"),
        ],
        ("PUT", "/map"): [http("PUT /map?k=large", "1 MiB", LARGE)],
        ("DELETE", "/map"): [
            http(f"DELETE /map?{keys('d', 800)}", "800 keys", prepare=lambda node: merge(node, plain(b"d", 800)))
        ],
        ("POST", "/map"): [http("POST /map", "1,000 values of 2 kB", values)],
        ("GET", "/map/"): [http("GET /map/large", "1 MiB"), pipelined("GET /map/hits", "a counter with 1,000 shards")],
        ("PUT", "/map/"): [http("PUT /map/large", "1 MiB", LARGE)],
        ("DELETE", "/map/"): [http("DELETE /map/gone", "1 MiB", prepare=put("gone"))],
        ("POST", "/add"): [pipelined("POST /add?k=hits", "a counter with 1,000 shards")],
        ("POST", "/renew"): [pipelined("POST /renew?k=large&ttl=1000", "1 MiB", prepare=put("large"))],
        ("POST", "/take"): [http("POST /take?k=gone", "1 MiB", b"", prepare=put("gone"))],
        ("POST", "/limit"): [pipelined("POST /limit?k=a&max=1000000&per=60")],
        ("GET", "/keys"): [
            http("GET /keys?limit=10000&values=1&prefix=q", "the first time"),
            http("GET /keys?limit=10000&values=1", "10,000 with values"),
        ],
        ("DELETE", "/keys"): [
            http("DELETE /keys?prefix=d", "100,000 keys", prepare=lambda node: merge(node, plain(b"d", 100_000)))
        ],
        ("POST", "/export"): [http("POST /export", "one page", b"p")],
        ("POST", "/import"): [http("POST /import", "1,000 records of 2 kB", records)],
        ("GET", "/watch"): [http("GET /watch?timeout=0.1")],
        ("POST", "/publish"): [pipelined("POST /publish?channel=a")],
        ("GET", "/subscribe"): [http("GET /subscribe?channel=a", until=b"\n\n")],
        ("POST", "/ofrep/v1/evaluate/flags"): [http("POST /ofrep/v1/evaluate/flags", "9,990 flags", context)],
        ("POST", "/ofrep/v1/evaluate/flags/"): [
            http("POST /ofrep/v1/evaluate/flags/large", "1 MiB", context, prepare=put("flags/large")),
            pipelined("POST /ofrep/v1/evaluate/flags/short", "4 kB", prepare=put("flags/short", LARGE[:4000] + b"0]")),
        ],
        ("GET", "/ofrep/v1/events"): [http("GET /ofrep/v1/events", until=b"\n\n")],
        ("GET", "/stats"): [
            pipelined("GET /stats"),
            http("GET /stats", "100,000 values expire", prepare=lambda node: expire(node, 100_000)),
        ],
        ("GET", "/peers"): [http("GET /peers")],
        ("GET", "/usage"): [http("GET /usage")],
        ("GET", "/openapi.json"): [http("GET /openapi.json")],
    }  # fmt: skip


def expire(node: RunningNode, count: int, lead_seconds: float = 5) -> None:
    """Writes `count` values that expire in the same second, and sleeps until that second begins."""
    start = now() / 10**6
    second = int(start + lead_seconds)
    merge(node, plain(b"e", count, attributes=encode_attributes(second * 10**6)))
    end = now() / 10**6
    if end < second:
        time.sleep(second - end)
    else:  # some values had expired when they arrived
        expire(node, count, lead_seconds=2 * (end - start))


def peer_cases() -> dict[tuple[str, str], list[Case]]:
    """Returns the cases for the peer port, by the (method, path) of their route."""
    entries = codec.encode(Message(sender(), kind=Kind.OPENING, entries=[*plain(b"x", 20_000)]))
    return {
        ("GET", "/healthz"): [pipelined("GET /healthz")],
        ("GET", "/readyz"): [pipelined("GET /readyz")],
        ("GET", "/peers"): [http("GET /peers")],
        ("GET", "/metrics"): [pipelined("GET /metrics")],
        ("POST", "/exchange"): [http("POST /exchange", "20,000 entries", entries)],
        ("GET", "/token-hash"): [pipelined("GET /token-hash")],
    }


def line(command: str, label: str = "", data: bytes | None = None, **options: Any) -> Case:
    """Returns a case of one memcached command, followed by `quit` so that the node closes the connection."""
    raw = command.encode() + b"\r\n" + (b"" if data is None else data + b"\r\n")
    return Case(_name(command.partition(" ")[0], label), raw + b"quit\r\n", **options)


def lines(command: str, label: str = "", data: bytes | None = None, **options: Any) -> Case:
    """Returns a case that pipelines `PIPELINE_BYTES` of copies of one memcached command."""
    one = line(command, label, data, **options)
    raw = one.raw.removesuffix(b"quit\r\n")
    count = PIPELINE_BYTES // len(raw)
    return one._replace(label=f"{one.label}, {count} at once", raw=raw * count + b"quit\r\n")


def command_cases(count: int) -> dict[bytes, list[Case]]:
    """Returns the cases for the memcached port, by command name, for a map with `count` keys."""
    many = " ".join(f"c{number:07}" for number in range(min(count // 2, 250_000)))
    fewer = many[: 30_000 * 9 - 1]
    # A command below 64 KiB runs on the event loop, not on a worker thread.
    short = " ".join(["n"] * 30_000)
    value = LARGE[:-2]
    large = partial(store, "L", value)
    almost_large = partial(store, "L", value[:-1000])
    deleted = partial(send_memcached, raw=b"delete A\r\n")
    counted = partial(store, "n", b"1")
    cached = partial(plain, b"c", count // 2, attributes=CACHED)
    return {
        b"get": [
            line(f"get {many}", "250,000 keys"),
            line(f"get {fewer}", "30,000 keys"),
            line(f"get {short}", "30,000 short keys", prepare=counted),
            line(f"get {' '.join(['hits'] * 1500)}", "a counter with 1,000 shards, 1,500 times"),
        ],
        b"gets": [line(f"gets {many}", "250,000 keys"), line(f"gets {fewer}", "30,000 keys")],
        b"gat": [line(f"gat 1000 {fewer}", "30,000 keys"), lines("gat 1000 L", "1 MB", prepare=large)],
        b"gats": [line(f"gats 1000 {short}", "30,000 short keys", prepare=counted)],
        b"set": [line(f"set L 0 0 {len(value)}", "1 MB", value), lines("set a 0 0 1", "", b"1")],
        b"add": [line(f"add A 0 0 {len(value)}", "1 MB", value, prepare=deleted)],
        b"replace": [line(f"replace L 0 0 {len(value)}", "1 MB", value, prepare=large)],
        b"append": [lines("append L 0 0 1", "1 MB", b"1", prepare=almost_large)],
        b"prepend": [lines("prepend L 0 0 1", "1 MB", b"1", prepare=almost_large)],
        b"cas": [lines("cas L 0 0 1 1", "1 MB", b"1", prepare=large)],
        b"incr": [lines("incr n 1", prepare=counted), lines("incr hits 1", "a counter with 1,000 shards")],
        b"decr": [lines("decr n 1", prepare=counted)],
        b"touch": [lines("touch L 1000", "1 MB", prepare=large)],
        b"delete": [line("delete L", "1 MB", prepare=large)],
        b"flush_all": [line("flush_all", f"{count // 2:,} values", prepare=lambda node: merge(node, cached()))],
        b"version": [lines("version")],
        b"verbosity": [lines("verbosity 1")],
        b"cache_memlimit": [lines("cache_memlimit 1")],
        b"stats": [lines("stats"), line("stats cachedump 1 0", "all keys")],
        b"lru_crawler": [line("lru_crawler metadump all", "all keys")],
        b"quit": [line("quit")],
        b"mg": [lines("mg L v", "1 MB", prepare=large), lines("mg L T1000", "1 MB", prepare=large)],
        b"ms": [lines("ms L 1 MA", "1 MB", b"1", prepare=almost_large)],
        b"md": [lines("md L I T1000", "1 MB", prepare=large)],
        b"ma": [lines("ma n", prepare=counted), lines("ma hits", "a counter with 1,000 shards")],
        b"mn": [lines("mn")],
    }  # fmt: skip


def send_memcached(node: RunningNode, raw: bytes) -> None:
    """Sends commands to the node's memcached port, and discards the replies."""
    receive(node.memcached_port, raw + b"quit\r\n", b"")


def store(key: str, value: bytes, node: RunningNode) -> None:
    """Writes a value with the memcached command `set`."""
    send_memcached(node, f"set {key} 0 0 {len(value)}\r\n".encode() + value + b"\r\n")


def receive(port: int, raw: bytes, until: bytes) -> int:
    """Sends `raw`, reads until `until` arrives or the node closes the connection, and returns the bytes read."""
    with socket.create_connection(("127.0.0.1", port), timeout=900) as client:
        threading.Thread(target=client.sendall, args=(raw,), daemon=True).start()
        size, buffer = 0, bytearray(2**18)
        while count := client.recv_into(buffer):
            size += count
            if until and until in buffer[:count]:
                break
        return size


class Prober(threading.Thread):
    """A probing client: a thread that repeats one request every millisecond, and records its longest latency."""

    def __init__(self, node: RunningNode, port: int, request: bytes) -> None:
        super().__init__(daemon=True)
        self._node = node
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=900)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._request = request
        self._stopped = threading.Event()
        self.longest = 0.0

    def run(self) -> None:
        while not self._stopped.is_set():
            start, used = time.perf_counter(), cpu_seconds(self._node.process.pid)
            self._socket.sendall(self._request)
            assert self._socket.recv(4096)
            delay, used = time.perf_counter() - start, cpu_seconds(self._node.process.pid) - used
            # Time in which the node used no CPU is due to other processes on this machine, and doesn't count.
            self.longest = max(self.longest, min(delay, used))
            time.sleep(0.001)

    def stop(self) -> float:
        """Stops the probing thread, and returns its longest latency in milliseconds."""
        self._stopped.set()
        self.join()
        self._socket.close()
        return self.longest * 1000


HTTP_PROBES = (
    b"GET /map?k=kept HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"PUT /map?k=other HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n1",
)
MEMCACHED_PROBES = b"get kept\r\n", b"set other 0 0 1\r\n1\r\n"


def measure(
    node: RunningNode, port: int, case: Case, probe_port: int, probes: tuple[bytes, bytes]
) -> tuple[float, ...]:
    """Runs a case, and returns the node's CPU time and the longest read and write latency of the probes, in ms."""
    case.prepare(node)
    probers = [Prober(node, probe_port, probe) for probe in probes]
    for prober in probers:
        prober.start()
    time.sleep(0.02)
    start = cpu_seconds(node.process.pid)
    assert receive(port, case.raw, case.until) or case.label.startswith("quit")
    duration = cpu_seconds(node.process.pid) - start
    time.sleep(0.02)
    return (duration * 1000, *(prober.stop() for prober in probers))


def cases(node: RunningNode, count: int) -> Iterator[tuple[int, Case, int, tuple[bytes, bytes]]]:
    """Yields (port for the case, case, port for the probes, the probes' read and write request) for each row."""
    yield node.client_port, http("GET /map?k=kept", "for comparison"), node.client_port, HTTP_PROBES
    for routes, found, port in (
        (CLIENT_ROUTES, http_cases(), node.client_port),
        ((*HEALTH_ROUTES, *PEER_ROUTES), peer_cases(), node.peer_port),
    ):
        assert found.keys() == {(route.method, route.path) for route in routes}, "add a case for each route"
        for group in found.values():
            yield from ((port, case, node.client_port, HTTP_PROBES) for case in group)
    commands = command_cases(count)
    assert commands.keys() == COMMANDS.keys(), "add a case for each command"
    for group in commands.values():
        yield from ((node.memcached_port, case, node.memcached_port, MEMCACHED_PROBES) for case in group)


Command = Sequence[bytes | str | int]


def member(number: int) -> str:
    """Returns a UUID that is the same in each run."""
    return str(uuid.uuid5(uuid.NAMESPACE_OID, str(number)))


def transaction(members: int, count: int, command: Callable[[int], Command]) -> BatchJob:
    """Returns the job of one transaction on the sorted set `k`, which has `members` before. `command` returns each of
    its `count` commands by number."""

    def steps(pods: Pods) -> Iterator[None]:
        with connected(pods.first.redis_port, 600) as client:
            if members:
                assert client.ask("ZADD", "k", *scored(range(members))) == members
            commands = [("MULTI",), *map(command, range(count)), ("EXEC",)]
            time.sleep(2)  # the pods hash the new value in the background
            yield
            replies = client.pipeline(commands)[-1]
            assert isinstance(replies, list), replies
            assert not [reply for reply in replies if isinstance(reply, str) and reply.startswith("-")]
            time.sleep(0.1)  # a transaction may be shorter than the pause between two probes

    return BatchJob(steps)


def scored(numbers: Iterable[int], score: int = 0) -> list[str | int]:
    """Returns the arguments of ZADD for these members. Each one's score is its number plus `score`."""
    return [part for number in numbers for part in (number + score, member(number))]


TRANSACTIONS = {
    "100 ZADD of 8 in 20,000 members": transaction(
        20_000, 100, lambda turn: ("ZADD", "k", *scored(range(19_000 + 8 * turn, 19_008 + 8 * turn), score=1))
    ),
    "100 ZREVRANK in 100,000 members": transaction(100_000, 100, lambda turn: ("ZREVRANK", "k", member(70_000 + turn))),
    "100 ZMSCORE of 16 in 100,000 members": transaction(
        100_000, 100, lambda turn: ("ZMSCORE", "k", *(member(-1 - 16 * turn - index) for index in range(16)))
    ),
    "20,000 ZADD into an empty key": transaction(0, 20_000, lambda turn: ("ZADD", "k", *scored([turn]))),
}


def skips(pods: Pods) -> int:
    """Returns how many atomic commands of all pods have gone on without a pod's vote."""
    texts = (requests.get(f"http://127.0.0.1:{node.peer_port}/metrics", timeout=60).text for node in pods.nodes)
    return sum(int(re.findall(r"^gossipcar_atomic_peer_skips_total (\d+)", text, re.MULTILINE)[0]) for text in texts)


def measure_jobs(title: str, jobs: Mapping[str, BatchJob], keys: int, runs: int) -> None:
    print_cells(title, "GET", "acked SET", "INCR", "/healthz", "unacked", "skips", "")
    print_cells("---", *["---:"] * 6, "---")
    for name, job in jobs.items():
        rows = []
        for _ in range(runs):
            with TemporaryDirectory() as folder, beside(job, Path(folder), keys) as (pods, longest, unacked):
                rows.append([*longest.values(), unacked, skips(pods)])
        *latencies, unacked_counts, skip_counts = zip(*rows, strict=True)
        delays, counts = [1000 * median(column) for column in latencies], (sum(unacked_counts), sum(skip_counts))
        slow = "" if max(delays) <= MAX_JOB_DELAY_MS and not any(counts) else "SLOW"
        print_cells(name, *(f"{delay:,.0f} ms" for delay in delays), *counts, slow)
    print()


def main(arguments: list[str]) -> None:
    parser = argument_parser("delays", __doc__)
    parser.add_argument("--keys", type=int, help="default 200,000 for jobs, and 1,000,000 for requests")
    parser.add_argument("--runs", type=int, default=1, help="default 1")
    parser.add_argument("--only", choices=["jobs", "transactions", "requests"], help="print only this table")
    parser.add_argument("prefixes", nargs="*", help="measure only rows that begin with one of these prefixes")
    options = parser.parse_args(arguments)
    for table, title, jobs in ("jobs", "job", JOBS), ("transactions", "transaction", TRANSACTIONS):
        chosen = {name: job for name, job in jobs.items() if name.startswith(tuple(options.prefixes) or "")}
        if chosen and options.only in (None, table):
            measure_jobs(title, chosen, max(options.keys or 200_000, MIN_KEYS), options.runs)
    if options.only not in (None, "requests"):
        return
    options.keys = options.keys or 1_000_000
    with RunningNode("--max-store-bytes=2Gi", "--memcached-port=0") as node:
        merge(node, plain(b"p", options.keys // 2))
        merge(node, plain(b"c", options.keys // 2, attributes=CACHED))
        merge(node, plain(b"flags/", 9_990, b'{"a": "%b"}' % (b"v" * 300)))
        merge(node, counter(b"hits", 1000))
        node.put("large", LARGE)
        node.put("kept", b"1")
        print("| request | CPU | longest read | longest write | |\n| --- | ---: | ---: | ---: | --- |", flush=True)
        for port, case, probe_port, probes in cases(node, options.keys):
            if options.prefixes and not case.label.startswith(tuple(options.prefixes)):
                continue
            figures = [measure(node, port, case, probe_port, probes) for _ in range(options.runs)]
            cpu, read, write = (median(column) for column in zip(*figures, strict=True))
            slow = "" if max(read, write) <= MAX_DELAY_MS else "SLOW"
            print(f"| {case.label} | {cpu:,.1f} ms | {read:,.1f} ms | {write:,.1f} ms | {slow} |", flush=True)
