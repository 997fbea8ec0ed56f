"""The workload of a chaos run: a client on each host writes, reads what it has written, and records both.

Besides, it uses the map as a cache, through the port for memcached clients.
"""

import http.client
import random
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import NamedTuple

from gossip.store.counters.pn_counter import COUNTER, shard_key_of
from gossip.sync.wire.messages import PeerFault
from tests.support.netns.network import Network
from tests.system.chaos.cluster import Cluster, Run, read_entries
from tests.system.chaos.history import CACHED, Add, CacheRead, CacheWrite, History, Process, Read, Write

WRITES_PER_SECOND = 100.0
"""Of all clients together."""

TIMEOUT = 1.0
BACKOFF_SECONDS = 0.5
"""A client's pause after a stopping node has failed its write. A stop can take over 10 s in a partition, so these
failures would otherwise outnumber the writes that the checker can judge."""
READ_SECONDS = 30.0
"""A client repeats a read until it is answered; a living node answers within this time."""

SHARED_KEYS = 20
"""Keys that all clients write."""
OWN_KEYS = 20
"""Keys that only one client writes, for each client. All other keys are written once."""
COUNTERS = (b"visits", b"orders", b"votes")

# These are weighted choices.
METHODS = ("PUT",) * 7 + ("DELETE", "POST", "POST")
CONFIRMATIONS = ("",) * 6 + ("&wait=1", "&wait=1", "&wait=2")
CONFIRMATION_SECONDS = 0.5
TTLS = ("",) * 9 + ("&ttl=2",)
PADDINGS = (0,) * 15 + (100,) * 4 + (10_000,)
"""Random bytes at the end of a value, which is unique without them."""

MAX_ADDED = 999
"""Small enough to try all sums of unacknowledged additions, large enough for few equal sums."""

MEMCACHED_PORT = 11211
CACHE_COMMANDS = ("set",) * 6 + ("get",) * 3 + ("delete",)
CACHED_KEYS, CACHED_BYTES = 2_000, 10_000
"""Cache entries that all clients use, and the size of their values: more than fit, also if the machine is slow."""

READS_OF_ALL, READS_OF_RECENT, RECENT = 20, 10, 200
"""With the key that it has written, a client reads others: some of all written keys, some of the most recent."""


class Response(NamedTuple):
    """The outcome of a write, as far as the client knows."""

    acknowledged: bool
    confirmed: int = 0


def _send(method: str, query: str, body: bytes | None = None) -> Response:
    connection = http.client.HTTPConnection("127.0.0.1", 80, timeout=TIMEOUT)
    path = "/add" if method == "POST" else "/map"
    try:
        connection.request(method, f"{path}?{query}&timeout={CONFIRMATION_SECONDS}", body)
        response = connection.getresponse()
        status, confirmed = response.status, int(response.getheader("Gossip-Confirmed") or 0)
    except OSError, http.client.HTTPException:
        return Response(acknowledged=False)
    finally:
        connection.close()
    assert status in (200, 201, 202, 204, 404, 503), f"a write was answered {status}"
    return Response(status in (200, 201, 202, 204), confirmed)


def _send_to_cache(command: bytes) -> bytes:
    """Return the answer to a memcached client's command. It may be incomplete or empty if the node fails."""
    answer = b""
    try:
        with socket.create_connection(("127.0.0.1", MEMCACHED_PORT), TIMEOUT) as connection:
            connection.sendall(command + b"\r\nquit\r\n")
            while received := connection.recv(65_536):
                answer += received
    except OSError:
        pass
    return answer


class Client:
    """The client on one host. It sends one request at a time."""

    def __init__(self, host: int, cluster: Cluster, history: History, written: list[bytes], seed: int) -> None:
        """`written` has the keys that all clients have written, in order."""
        self._host = host
        self._cluster = cluster
        self._history = history
        self._written = written
        self._random = random.Random(f"{seed} {host}")
        self._count = 0
        self._resume_at = 0.0

    def step(self) -> bool:
        """Write once and read the result. Return whether the node is stopping, so that the next write is urgent."""
        run = self._cluster.current(self._host)
        if run.process is None or (run.stopping and time.monotonic() < self._resume_at):
            return False
        self._count += 1
        method = self._random.choice(METHODS)
        key = self._add(run) if method == "POST" else self._write(run, method)
        if key is None:
            return False
        recent = self._written[-RECENT:]
        others = self._random.choices(self._written, k=READS_OF_ALL) + self._random.choices(recent, k=READS_OF_RECENT)
        self._read([key, *others], run)
        self._use_cache(run)
        return run.stopping

    def _send(self, run: Run, method: str, query: str, body: bytes | None = None) -> Response:
        response = _send(method, query, body)
        if run.stopping and not response.acknowledged:
            self._resume_at = time.monotonic() + BACKOFF_SECONDS
        return response

    def _write(self, run: Run, method: str) -> bytes | None:
        """Put or delete. Return the key if the write was acknowledged."""
        query = self._random.choice(CONFIRMATIONS)
        if method == "PUT":
            key, value = self._new_key(), self._new_value()
            query += self._random.choice(TTLS)
        else:
            key, value = self._random.choice(self._written[-RECENT:]), None
        self._written.append(key)
        since = len(self._history)
        response = self._send(run, method, f"k={key.decode()}{query}", value)
        # A delete that gets 404 is not acknowledged, but may have left a blind tombstone.
        self._history.append(
            Write(self._served_by(run), key, value, response.acknowledged, response.confirmed, since, "ttl" in query)
        )
        return key if response.acknowledged else None

    def _add(self, run: Run) -> bytes | None:
        """Add to a counter. Return the key of the process's count if the addition was acknowledged."""
        counter, amount = self._random.choice(COUNTERS), self._random.randint(1, MAX_ADDED)
        since = len(self._history)
        response = self._send(run, "POST", f"k={counter.decode()}&n={amount}{self._random.choice(CONFIRMATIONS)}")
        process = self._served_by(run)
        self._history.append(Add(process, counter, amount, response.acknowledged, response.confirmed, since))
        return shard_key_of(COUNTER, process, counter) if response.acknowledged and process is not None else None

    def _use_cache(self, run: Run) -> None:
        """Set, get or delete a cache entry. Some are used more often than others."""
        key = CACHED + b"%d" % self._random.randrange(self._random.randint(1, CACHED_KEYS))
        command = self._random.choice(CACHE_COMMANDS)
        if command == "get":
            # Most keys are evicted. The one that any client has written last is probably there.
            key = next((event.key for event in reversed(self._history) if isinstance(event, CacheWrite)), key)
            head, _, rest = _send_to_cache(b"get " + key).partition(b"\r\n")
            if head.startswith(b"VALUE ") and rest.endswith(b"\r\nEND\r\n"):
                self._history.append(CacheRead(key, rest.removesuffix(b"\r\nEND\r\n")))
            return
        value = None
        if command == "set":
            value = b"cached %d at host %d " % (self._count, self._host) + self._random.randbytes(CACHED_BYTES)
            answer = _send_to_cache(b"set %b 0 0 %d\r\n%b" % (key, len(value), value))
        else:
            answer = _send_to_cache(b"delete " + key)
        assert b"out of memory" not in answer, "cache entries did not make room"
        self._history.append(CacheWrite(self._served_by(run), key, value))

    def _served_by(self, run: Run) -> Process | None:
        """Return the process that served the last request; None if the node was restarted during it."""
        return run.process if self._cluster.current(self._host) is run else None

    def _new_key(self) -> bytes:
        shared = b"shared-%d" % self._random.randrange(SHARED_KEYS)
        own = b"own-%d-%d" % (self._host, self._random.randrange(OWN_KEYS))
        once = b"once-%d-%d" % (self._host, self._count)
        return self._random.choice((shared, own, once))

    def _new_value(self) -> bytes:
        padding = self._random.randbytes(self._random.choice(PADDINGS))
        return b"write %d at host %d %b" % (self._count, self._host, padding)

    def _read(self, keys: list[bytes], run: Run) -> None:
        """Record the entries for these keys, as soon as the process answers. Give up when it has ended."""
        deadline = time.monotonic() + READ_SECONDS
        while self._cluster.current(self._host) is run:
            try:
                process, entries = read_entries(keys, TIMEOUT)
            except PeerFault:
                time.sleep(0.02)
            else:
                self._history.extend(Read(process, key, entries.get(key)) for key in dict.fromkeys(keys))
                return
            assert time.monotonic() < deadline, f"host {self._host} does not answer"


@contextmanager
def clients(network: Network, cluster: Cluster, history: History, seed: int) -> Iterator[None]:
    """Run a client on each host until the end of the `with` block."""
    stop = threading.Event()
    pause = len(cluster.hosts) / WRITES_PER_SECOND
    written = [b"shared-0"]

    def run(host: int) -> None:
        client = Client(host, cluster, history, written, seed)
        with network.at(host):
            stopping = False
            while not stop.wait(0 if stopping else pause):
                stopping = client.step()

    with ThreadPoolExecutor(len(cluster.hosts), "client") as pool:
        running = [pool.submit(run, host) for host in cluster.hosts]
        try:
            yield
        finally:
            stop.set()
    for client in running:
        client.result()
