"""The requests that benchmarks send, modelled on a session store: 10,000 keys, 300-byte values, and a TTL.

Invariants:
- Varied requests: keys come in random order, and no two HTTP requests have the same `traceparent` header. Repeating one
  request would measure only the node's request cache.
- One value size: every write of a key has the same length, so reads can check the length of each reply.
"""

import itertools
import random
from collections.abc import Callable, Iterable, Iterator

from bench.load import BadReply, Workload
from tests.support.resp import encode
from tests.support.slow_pod import rate_limit_request

KEY_COUNT = 10_000
VALUE_BYTES = 300
TTL_SECONDS = 3600
"""Longer than any benchmark, so that no read misses and no expiry adds CPU time."""
BATCH = 100
"""Number of keys in a pipeline or in a read of several keys."""
INCREMENTS_PER_KEY = 10
"""Number of increments after which a workload of many counters replaces a key by a new one."""

_random = random.Random(1)
ITEMS = [
    (b"session:%08d" % number, _random.randbytes(VALUE_BYTES // 2).hex().encode())
    for number in _random.sample(range(KEY_COUNT), KEY_COUNT)
]
"""All (key, value) pairs, in random order."""

_HTTP_HEADERS = (
    b"Host: localhost\r\n"
    b"User-Agent: python-requests/2.32.3\r\n"
    b"Accept-Encoding: gzip, deflate\r\n"
    b"Accept: */*\r\n"
    b"Connection: keep-alive\r\n"
)
_trace_ids = itertools.count(_random.getrandbits(127))
_serial_numbers = itertools.count()


def fixed_reply(prefix: bytes, length: int | None = None) -> Callable[[bytes], bool]:
    """Returns a check for replies that begin with `prefix` and have `length` bytes; by default, only the prefix."""
    expected_length = len(prefix) if length is None else length

    def is_complete(reply: bytes) -> bool:
        if not prefix.startswith(reply[: len(prefix)]) or len(reply) > expected_length:
            raise BadReply(f"expected {expected_length} bytes that begin with {prefix[:40]!r}, got {reply[:200]!r}")
        return len(reply) == expected_length

    return is_complete


def http_reply(statuses: tuple[bytes, ...], body_bytes: int) -> Callable[[bytes], bool]:
    """Returns a check for HTTP responses that have one of the status codes, and a body of `body_bytes` bytes."""
    status_lines = tuple(b"HTTP/1.1 %b " % status for status in statuses)

    def is_complete(reply: bytes) -> bool:
        _, blank_line, body = reply.partition(b"\r\n\r\n")
        if not blank_line:
            return False
        if not reply.startswith(status_lines) or len(body) > body_bytes:
            raise BadReply(f"expected status {b' or '.join(statuses).decode()}, got {reply[:400]!r}")
        return len(body) == body_bytes

    return is_complete


def _traced(requests: Iterable[tuple[bytes, bytes]]) -> Iterator[bytes]:
    """Yields HTTP requests without end, from (request line and own headers, body) pairs, each with a new trace ID."""
    prepared = [(head + _HTTP_HEADERS, body) for head, body in requests]
    for head, body in itertools.cycle(prepared):
        trace_id = next(_trace_ids)
        yield b"%btraceparent: 00-%032x-%016x-01\r\n\r\n%b" % (head, trace_id, trace_id % 2**64, body)


def http_put(wait_for_all: bool = False) -> Workload:
    """Returns `PUT /map/<key>?ttl=…`, optionally with `wait=all`. Status 202 (too few acks) is a failure."""
    query = b"ttl=%d" % TTL_SECONDS + (b"&wait=all" if wait_for_all else b"")
    head = b"PUT /map/%b?%b HTTP/1.1\r\nContent-Length: %d\r\n"
    requests = _traced((head % (key, query, len(value)), value) for key, value in ITEMS)
    return Workload("http", requests, http_reply((b"201", b"204"), body_bytes=0), is_write=True)


def http_plain_put() -> Workload:
    """Returns the original API's `PUT /map?k=<key>`, with values of 100 bytes, no TTL and no optional headers."""
    head = b"PUT /map?k=%b HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n"
    requests = [head % key + value[:100] for key, value in ITEMS]
    return Workload("http", itertools.cycle(requests), http_reply((b"201", b"204"), body_bytes=0), is_write=True)


def http_get() -> Workload:
    """Returns `GET /map/<key>`. A miss is a failure."""
    requests = _traced((b"GET /map/%b HTTP/1.1\r\n" % key, b"") for key, _ in ITEMS)
    return Workload("http", requests, http_reply((b"200",), body_bytes=VALUE_BYTES))


def _batches() -> list[list[tuple[bytes, bytes]]]:
    """Returns all (key, value) pairs, in lists of `BATCH` pairs."""
    return [ITEMS[start : start + BATCH] for start in range(0, KEY_COUNT, BATCH)]


def _setex(key: bytes, value: bytes) -> bytes:
    return encode("SETEX", key, TTL_SECONDS, value)


_BULK_HEADER = b"$%d\r\n" % VALUE_BYTES
_BULK_BYTES = len(_BULK_HEADER) + VALUE_BYTES + len(b"\r\n")


def redis_setex() -> Workload:
    """Returns `SETEX`. A node with default settings replies when all of its peers have acked the write."""
    requests = [_setex(key, value) for key, value in ITEMS]
    return Workload("redis", itertools.cycle(requests), fixed_reply(b"+OK\r\n"), is_write=True)


def redis_setex_and_wait(replicas: int) -> Workload:
    """Returns `SETEX` and `WAIT` in one round trip, which makes a Redis server wait for the acks of its replicas."""
    requests = [_setex(key, value) + encode("WAIT", replicas, 1000) for key, value in ITEMS]
    return Workload("redis", itertools.cycle(requests), fixed_reply(b"+OK\r\n:%d\r\n" % replicas), is_write=True)


def redis_setex_pipeline() -> Workload:
    """Returns pipelines of `BATCH` `SETEX` commands. A pipeline counts as one request."""
    requests = [b"".join(_setex(key, value) for key, value in batch) for batch in _batches()]
    return Workload("redis", itertools.cycle(requests), fixed_reply(b"+OK\r\n" * BATCH), is_write=True)


def redis_get() -> Workload:
    """Returns the Redis command `GET`. A miss is a failure."""
    requests = [encode("GET", key) for key, _ in ITEMS]
    return Workload("redis", itertools.cycle(requests), fixed_reply(_BULK_HEADER, _BULK_BYTES))


def redis_mget() -> Workload:
    """Returns `MGET` of `BATCH` keys."""
    requests = [encode("MGET", *(key for key, _ in batch)) for batch in _batches()]
    header = b"*%d\r\n" % BATCH
    check = fixed_reply(header + _BULK_HEADER, len(header) + BATCH * _BULK_BYTES)
    return Workload("redis", itertools.cycle(requests), check)


def integer_reply(reply: bytes) -> bool:
    """The check for a Redis reply that is any integer."""
    if not reply.startswith(b":"):
        raise BadReply(f"expected an integer, got {reply[:200]!r}")
    return reply.endswith(b"\r\n")


def redis_incr() -> Workload:
    """Returns `INCR` of `BATCH` different counters, one in each request."""
    requests = [encode("INCR", f"counter:{number}") for number in range(BATCH)]
    return Workload("redis", itertools.cycle(requests), integer_reply, is_write=True)


def _counter_keys() -> Iterator[bytes]:
    """Yields keys without end, from `BATCH` counters in turn, so that concurrent requests have different keys.

    One in `INCREMENTS_PER_KEY` keys is new. A fixed set of keys would give the faster of two versions a smaller share
    of new keys.
    """
    series = next(_serial_numbers)
    for turn in itertools.count():
        for slot in range(BATCH):
            yield b"count:%d:%d:%d" % (series, slot, (turn + slot) // INCREMENTS_PER_KEY)


def redis_incr_many_keys() -> Workload:
    """Returns `INCR` of many counters, some of them new."""
    return Workload("redis", (encode("INCR", key) for key in _counter_keys()), integer_reply, is_write=True)


def redis_rate_limit() -> Workload:
    """Returns `EVAL` of a rate limiter on many keys: `INCR`, and `PEXPIRE` if the key is new."""
    return Workload("redis", map(rate_limit_request, _counter_keys()), integer_reply, is_write=True)


def integer_or_error_reply(reply: bytes) -> bool:
    """The check for a Redis reply that is any integer or any error."""
    return reply.endswith(b"\r\n") if reply.startswith(b"-") else integer_reply(reply)


def redis_hot_key() -> Workload:
    """Returns `HINCRBY` of the field `count` of the hash `hot`. Tolerates errors, which contention can cause."""
    requests = itertools.repeat(encode("HINCRBY", "hot", "count", 1))
    return Workload("redis", requests, integer_or_error_reply, is_write=True, tolerates_errors=True)


def redis_del() -> Workload:
    """Returns `DEL` of preloaded keys, which are written again before each run. Deleting nothing is a failure."""
    requests = itertools.cycle([encode("DEL", key) for key, _ in ITEMS])
    return Workload("redis", requests, fixed_reply(b":1\r\n"), is_write=True, deletable_keys=KEY_COUNT)


def _set_nx_requests() -> Iterator[bytes]:
    """Yields `SET … NX EX` without end, each for a key that no request has used before."""
    for _, value in itertools.cycle(ITEMS):
        yield encode("SET", b"job:%012d" % next(_serial_numbers), value, "NX", "EX", TTL_SECONDS)


def redis_set_nx() -> Workload:
    """Returns `SET … NX EX` of new keys. Not winning a key is a failure."""
    return Workload("redis", _set_nx_requests(), fixed_reply(b"+OK\r\n"), is_write=True)


def redis_set_nx_and_wait(replicas: int) -> Workload:
    """Returns `SET … NX EX` of new keys and `WAIT` in one round trip, for a Redis server with replicas."""
    wait = encode("WAIT", replicas, 1000)
    requests = (request + wait for request in _set_nx_requests())
    return Workload("redis", requests, fixed_reply(b"+OK\r\n:%d\r\n" % replicas), is_write=True)


def redis_hset() -> Workload:
    """Returns `HSET` of the only field of `KEY_COUNT` hashes. Each write changes the value, so it must replicate."""
    requests = (
        encode("HSET", b"hash:" + key, "data", b"%012d%b" % (next(_serial_numbers), value[12:]))
        for key, value in itertools.cycle(ITEMS)
    )
    return Workload("redis", requests, integer_reply, is_write=True)


def redis_release_lock() -> Workload:
    """Returns `EVAL` of the usual script that releases a lock: it deletes a key if the key has the given value."""
    script = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end"
    requests = [encode("EVAL", script, 1, key, value) for key, value in ITEMS]
    check = fixed_reply(b":1\r\n")
    return Workload("redis", itertools.cycle(requests), check, is_write=True, deletable_keys=KEY_COUNT)


def memcached_set() -> Workload:
    """Returns the memcached command `set`, with a TTL."""
    requests = [b"set %b 0 %d %d\r\n%b\r\n" % (key, TTL_SECONDS, len(value), value) for key, value in ITEMS]
    return Workload("memcached", itertools.cycle(requests), fixed_reply(b"STORED\r\n"), is_write=True)


def memcached_get(key_count: int = 1) -> Workload:
    """Returns the memcached command `get` for `key_count` keys, a divisor of `KEY_COUNT`."""
    keys = [key for key, _ in ITEMS]
    requests = [b"get %b\r\n" % b" ".join(keys[start : start + key_count]) for start in range(0, KEY_COUNT, key_count)]
    key, value = ITEMS[0]
    item_bytes = len(b"VALUE %b 0 %d\r\n%b\r\n" % (key, len(value), value))
    check = fixed_reply(b"VALUE ", key_count * item_bytes + len(b"END\r\n"))
    return Workload("memcached", itertools.cycle(requests), check)


def preload(protocol: str) -> tuple[Workload, int]:
    """Returns a write workload for the protocol, and the number of its requests that write each key once."""
    if protocol == "redis":  # Pipelined, so that the preload waits for peers once per batch instead of once per key.
        return redis_setex_pipeline(), KEY_COUNT // BATCH
    return http_put() if protocol == "http" else memcached_set(), KEY_COUNT
