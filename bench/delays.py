"""Measures how long each endpoint and each memcached command delays other clients, in a map with a million keys.

    python bench/delays.py [--keys 1000000] [--runs 1] [words ...]

Each is sent in its most expensive form, one at a time. Meanwhile, another client reads one key in a loop, and a third
one writes one. The table has the work that the node did in all, and the longest that each of the two had to wait for.
Only processor time counts, so the figures are those of a free core, even if the machine is busy. With words, there are
only the rows that begin with one of them.
"""

import argparse
import json
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from gossip.api.routes import CLIENT_ROUTES, PEER_ROUTES
from gossip.memcached.commands import COMMANDS
from gossip.store.entry import Entry, encode_attributes
from gossip.sync.wire import codec
from gossip.sync.wire.messages import Message
from tests.support.hostile.attack import processor_seconds, status_of
from tests.support.hostile.messages import now, sender
from tests.support.hostile.ports import post
from tests.support.nodes import RunningNode

MAX_DELAY_MS = 50.0
PIPELINE_BYTES = 8000
"""Commands that arrive together, as many as the node receives at once."""
LARGE = b"[" + b"0," * 520_000 + b"0]"
"""A value just below the limit of 1 MiB, which is also JSON."""
CACHED = encode_attributes(flags=0)

Entries = Iterable[tuple[bytes, Entry]]


def merge(node: RunningNode, entries: Entries) -> None:
    """Sends entries as a peer does, which is the fastest way to fill a map."""
    source = iter(entries)
    while batch := list(islice(source, 8_000)):
        body = codec.encode(Message(sender(), opening=True, entries=batch))
        assert status_of(node.peer_port, post(body)) == 200


def plain(prefix: bytes, count: int, value: bytes = b"v" * 100, attributes: bytes = b"") -> Entries:
    time = now()
    return ((b"%b%07d" % (prefix, number), Entry(time + number, 2, value, attributes)) for number in range(count))


def counter(name: bytes, parts: int) -> Entries:
    """The parts of a counter to which so many nodes have added."""
    for node_id in range(10, parts + 10):
        yield b"\0+%016x:%b" % (node_id, name), Entry(now(), node_id, b"1 0-0000000000000000")


class Case(NamedTuple):
    """The expensive form of an endpoint or a command."""

    what: str
    raw: bytes
    """All that the client sends."""
    prepare: Callable[[RunningNode], object] = lambda _: None
    """Runs before each measurement."""
    until: bytes = b""
    """The end of the last answer, if the node doesn't close the connection after it."""


def http(target: str, what: str = "", body: bytes = b"", **options: Any) -> Case:
    """One request; the node closes the connection after it."""
    length = "" if target.startswith("GET") else f"Content-Length: {len(body)}\r\n"
    head = f"{target} HTTP/1.1\r\nHost: localhost\r\n{length}"
    return Case(_name(target.partition("?")[0], what), f"{head}Connection: close\r\n\r\n".encode() + body, **options)


def pipelined(target: str, what: str = "", **options: Any) -> Case:
    """As many requests as the node receives at once."""
    last = http(target, what, **options)
    request = last.raw.replace(b"Connection: close\r\n", b"")
    count = PIPELINE_BYTES // len(request)
    return last._replace(what=f"{last.what}, {count} at once", raw=request * count + last.raw)


def _name(name: str, what: str) -> str:
    return f"{name}, {what}" if what else name


def keys(prefix: str, count: int, digits: int = 7) -> str:
    return "&".join(f"k={prefix}{number:0{digits}}" for number in range(count))


def put(key: str, value: bytes = LARGE) -> Callable[[RunningNode], object]:
    return lambda node: node.put(key, value)


def http_cases(count: int) -> dict[tuple[str, str], list[Case]]:
    values = json.dumps({f"new{number}": {"value": "v" * 2000} for number in range(1000)}).encode()
    context = b'{"context": {}}'
    return {
        ("GET", "/"): [http("GET /")],
        ("GET", "/map"): [
            http(f"GET /map?{keys('p', 800)}", "800 keys"),
            http(f"GET /map?{'&'.join(['k=hits'] * 1100)}", "a counter with 1,000 parts, 1,100 times"),
            http(f"GET /map?{'&'.join(['k=large'] * 900)}&format=json", "a large value 900 times as JSON"),
            http(f"GET /map?{'&'.join(['k=large'] * 12)}&format=json", "a large value 12 times as JSON"),
            pipelined("GET /map?k=hits", "a counter with 1,000 parts"),
        ],
        ("PUT", "/map"): [http("PUT /map?k=large", "1 MiB", LARGE)],
        ("DELETE", "/map"): [
            http(f"DELETE /map?{keys('d', 800)}", "800 keys", prepare=lambda node: merge(node, plain(b"d", 800)))
        ],
        ("POST", "/map"): [http("POST /map", "1,000 values of 2 kB", values)],
        ("GET", "/map/"): [http("GET /map/large", "1 MiB"), pipelined("GET /map/hits", "a counter with 1,000 parts")],
        ("PUT", "/map/"): [http("PUT /map/large", "1 MiB", LARGE)],
        ("DELETE", "/map/"): [http("DELETE /map/gone", "1 MiB", prepare=put("gone"))],
        ("POST", "/add"): [pipelined("POST /add?k=hits", "a counter with 1,000 parts")],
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
        ("GET", "/openapi.json"): [http("GET /openapi.json")],
    }  # fmt: skip


def expire(node: RunningNode, count: int) -> None:
    """Returns at the moment at which so many values expire."""
    second = now() // 10**6 + 40
    merge(node, plain(b"e", count, attributes=encode_attributes(second * 10**6)))
    assert now() < second * 10**6, "too slow"
    time.sleep(max(0.0, second - now() / 10**6))


def peer_cases(count: int) -> dict[tuple[str, str], list[Case]]:
    entries = codec.encode(Message(sender(), opening=True, entries=[*plain(b"x", 20_000)]))
    return {
        ("GET", "/healthz"): [pipelined("GET /healthz")],
        ("GET", "/readyz"): [pipelined("GET /readyz")],
        ("GET", "/peers"): [http("GET /peers")],
        ("GET", "/metrics"): [pipelined("GET /metrics")],
        ("POST", "/exchange"): [http("POST /exchange", "20,000 entries", entries)],
    }


def line(command: str, what: str = "", data: bytes | None = None, **options: Any) -> Case:
    """One command; the client leaves after it."""
    raw = command.encode() + b"\r\n" + (b"" if data is None else data + b"\r\n")
    return Case(_name(command.partition(" ")[0], what), raw + b"quit\r\n", **options)


def lines(command: str, what: str = "", data: bytes | None = None, **options: Any) -> Case:
    """As many commands as the node receives at once."""
    one = line(command, what, data, **options)
    raw = one.raw.removesuffix(b"quit\r\n")
    count = PIPELINE_BYTES // len(raw)
    return one._replace(what=f"{one.what}, {count} at once", raw=raw * count + b"quit\r\n")


def command_cases(count: int) -> dict[bytes, list[Case]]:
    many = " ".join(f"c{number:07}" for number in range(min(count // 2, 250_000)))
    fewer = many[: 30_000 * 9 - 1]
    short = " ".join(["n"] * 30_000)  # below 64 KiB, so that the event loop answers it
    value = LARGE[:-2]
    large = partial(store, "L", value)
    almost_large = partial(store, "L", value[:-1000])
    counted = partial(store, "n", b"1")
    cached = partial(plain, b"c", count // 2, attributes=CACHED)
    return {
        b"get": [
            line(f"get {many}", "250,000 keys"),
            line(f"get {fewer}", "30,000 keys"),
            line(f"get {short}", "30,000 short keys", prepare=counted),
            line(f"get {' '.join(['hits'] * 1500)}", "a counter with 1,000 parts, 1,500 times"),
        ],
        b"gets": [line(f"gets {many}", "250,000 keys"), line(f"gets {fewer}", "30,000 keys")],
        b"gat": [line(f"gat 1000 {fewer}", "30,000 keys"), lines("gat 1000 L", "1 MB", prepare=large)],
        b"gats": [line(f"gats 1000 {short}", "30,000 short keys", prepare=counted)],
        b"set": [line(f"set L 0 0 {len(value)}", "1 MB", value), lines("set a 0 0 1", "", b"1")],
        b"add": [line(f"add A 0 0 {len(value)}", "1 MB", value, prepare=lambda node: talk(node, b"delete A\r\n"))],
        b"replace": [line(f"replace L 0 0 {len(value)}", "1 MB", value, prepare=large)],
        b"append": [lines("append L 0 0 1", "1 MB", b"1", prepare=almost_large)],
        b"prepend": [lines("prepend L 0 0 1", "1 MB", b"1", prepare=almost_large)],
        b"cas": [lines("cas L 0 0 1 1", "1 MB", b"1", prepare=large)],
        b"incr": [lines("incr n 1", prepare=counted), lines("incr hits 1", "a counter with 1,000 parts")],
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
        b"ma": [lines("ma n", prepare=counted), lines("ma hits", "a counter with 1,000 parts")],
        b"mn": [lines("mn")],
    }  # fmt: skip


def talk(node: RunningNode, raw: bytes) -> None:
    receive(node.memcached_port, raw + b"quit\r\n", b"")


def store(key: str, value: bytes, node: RunningNode) -> None:
    talk(node, f"set {key} 0 0 {len(value)}\r\n".encode() + value + b"\r\n")


def receive(port: int, raw: bytes, until: bytes) -> int:
    """Sends these bytes, and reads up to the end of the last answer. Returns how many bytes came back."""
    with socket.create_connection(("127.0.0.1", port), timeout=900) as client:
        threading.Thread(target=client.sendall, args=(raw,), daemon=True).start()
        size, buffer = 0, bytearray(2**18)
        while count := client.recv_into(buffer):
            size += count
            if until and until in buffer[:count]:
                break
        return size


class Prober(threading.Thread):
    """Another client, which sends the same request in a loop and keeps the longest time for one."""

    def __init__(self, node: RunningNode, port: int, request: bytes) -> None:
        super().__init__(daemon=True)
        self._node = node
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=900)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._request = request
        self._over = threading.Event()
        self.longest = 0.0

    def run(self) -> None:
        while not self._over.is_set():
            start, used = time.perf_counter(), processor_seconds(self._node)
            self._socket.sendall(self._request)
            assert self._socket.recv(4096)
            delay, used = time.perf_counter() - start, processor_seconds(self._node) - used
            self.longest = max(self.longest, min(delay, used))
            time.sleep(0.001)

    def stop(self) -> float:
        """Returns the longest time in milliseconds."""
        self._over.set()
        self.join()
        self._socket.close()
        return self.longest * 1000


HTTP_PROBES = (
    b"GET /map?k=kept HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"PUT /map?k=other HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n1",
)
MEMCACHED_PROBES = b"get kept\r\n", b"set other 0 0 1\r\n1\r\n"


def measure(node: RunningNode, port: int, case: Case, probed: int, probes: tuple[bytes, bytes]) -> tuple[float, ...]:
    """Returns how long the node worked, and the longest delay of a read and of a write, in milliseconds."""
    case.prepare(node)
    probers = [Prober(node, probed, probe) for probe in probes]
    for prober in probers:
        prober.start()
    time.sleep(0.02)
    start = processor_seconds(node)
    assert receive(port, case.raw, case.until) or case.what.startswith("quit")
    duration = processor_seconds(node) - start
    time.sleep(0.02)
    return (duration * 1000, *(prober.stop() for prober in probers))


def cases(node: RunningNode, count: int) -> Iterator[tuple[int, Case, int, tuple[bytes, bytes]]]:
    """Yields each case with its port, and the port and the requests of the other clients."""
    yield node.client_port, http("GET /map?k=kept", "for comparison"), node.client_port, HTTP_PROBES
    for routes, found, port in (
        (CLIENT_ROUTES, http_cases(count), node.client_port),
        (PEER_ROUTES, peer_cases(count), node.peer_port),
    ):
        assert found.keys() == {(route.method, route.path) for route in routes}, "add a case for each route"
        for group in found.values():
            yield from ((port, case, node.client_port, HTTP_PROBES) for case in group)
    commands = command_cases(count)
    assert commands.keys() == COMMANDS.keys(), "add a case for each command"
    for group in commands.values():
        yield from ((node.memcached_port, case, node.memcached_port, MEMCACHED_PROBES) for case in group)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000, help="default 1,000,000")
    parser.add_argument("--runs", type=int, default=1, help="default 1")
    parser.add_argument("words", nargs="*", help="measures only rows that begin with one of these words")
    options = parser.parse_args()
    with RunningNode("--max-store-bytes=2Gi", "--memcached-port=0") as node:
        merge(node, plain(b"p", options.keys // 2))
        merge(node, plain(b"c", options.keys // 2, attributes=CACHED))
        merge(node, plain(b"flags/", 9_990, b'{"a": "%b"}' % (b"v" * 300)))
        merge(node, counter(b"hits", 1000))
        node.put("large", LARGE)
        node.put("kept", b"1")
        print("| what | work | longest read | longest write | |\n| --- | ---: | ---: | ---: | --- |", flush=True)
        for port, case, probed, probes in cases(node, options.keys):
            if options.words and not case.what.startswith(tuple(options.words)):
                continue
            figures = [measure(node, port, case, probed, probes) for _ in range(options.runs)]
            work, read, write = (min(column) for column in zip(*figures, strict=True))
            slow = "" if max(read, write) <= MAX_DELAY_MS else "SLOW"
            print(f"| {case.what} | {work:,.1f} ms | {read:,.1f} ms | {write:,.1f} ms | {slow} |", flush=True)


if __name__ == "__main__":
    main()
