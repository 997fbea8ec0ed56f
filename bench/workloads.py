"""The requests that benchmarks send, modelled on a session store: 10,000 keys, 300-byte values, and a TTL.

Invariants:
- Varied requests: keys come in random order, and no two HTTP requests have the same `traceparent` header. Repeating one
  request would measure only the node's request cache.
- One value size: every write of a key has the same length, so reads can check the length of each reply.
"""

import itertools
import json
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
"""Number of keys in a pipeline."""
INCREMENTS_PER_KEY = 10
"""Number of increments after which a workload of many counters replaces a key by a new one."""

_random = random.Random(1)
ITEMS = [
    (b"session:%08d" % number, _random.randbytes(VALUE_BYTES // 2).hex().encode())
    for number in _random.sample(range(KEY_COUNT), KEY_COUNT)
]
"""All (key, value) pairs, in random order."""

_REQUESTS_HEADERS = (
    b"Host: localhost\r\n"
    b"User-Agent: python-requests/2.32.3\r\n"
    b"Accept-Encoding: gzip, deflate\r\n"
    b"Accept: */*\r\n"
    b"Connection: keep-alive\r\n"
)
_AXIOS_HEADERS = (
    b"Accept: application/json, text/plain, */*\r\n"
    b"User-Agent: axios/1.7.9\r\n"
    b"Accept-Encoding: gzip, compress, deflate, br\r\n"
    b"Host: localhost\r\n"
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


def http_reply(statuses: tuple[bytes, ...], min_body_bytes: int = 0) -> Callable[[bytes], bool]:
    """Returns a check for HTTP responses that have one of the status codes, and a body of at least this size."""
    status_lines = tuple(b"HTTP/1.1 %b " % status for status in statuses)

    def is_complete(reply: bytes) -> bool:
        head, blank_line, body = reply.partition(b"\r\n\r\n")
        if not blank_line:
            return False
        length = int(head.partition(b"Content-Length: ")[2].partition(b"\r")[0] or 0)
        if not reply.startswith(status_lines) or length < max(min_body_bytes, len(body)):
            raise BadReply(f"expected status {b' or '.join(statuses).decode()}, got {reply[:400]!r}")
        return len(body) == length

    return is_complete


def _traced(requests: Iterable[tuple[bytes, bytes]], headers: bytes = _REQUESTS_HEADERS) -> Iterator[bytes]:
    """Yields HTTP requests without end, from (request line and own headers, body) pairs, each with a new trace ID."""
    prepared = [(head + headers, body) for head, body in requests]
    for head, body in itertools.cycle(prepared):
        trace_id = next(_trace_ids)
        yield b"%btraceparent: 00-%032x-%016x-01\r\n\r\n%b" % (head, trace_id, trace_id % 2**64, body)


def http_put(query: bytes = b"") -> Workload:
    """Returns `PUT /map?k=<key>`, followed by `query`. Status 202 (too few acks) is a failure."""
    head = b"PUT /map?k=%b%b HTTP/1.1\r\nContent-Length: %d\r\n"
    requests = _traced((head % (key, query, len(value)), value) for key, value in ITEMS)
    return Workload("http", requests, http_reply((b"201", b"204")), is_write=True)


def http_waiting_put() -> Workload:
    """Returns `PUT /map?k=<key>` with a TTL and `wait=all`."""
    return http_put(b"&ttl=%d&wait=all" % TTL_SECONDS)


def http_get(headers: bytes = _REQUESTS_HEADERS) -> Workload:
    """Returns `GET /map?k=<key>`. A miss is a failure."""
    requests = _traced(((b"GET /map?k=%b HTTP/1.1\r\n" % key, b"") for key, _ in ITEMS), headers)
    return Workload("http", requests, http_reply((b"200",), VALUE_BYTES))


def http_json_get() -> Workload:
    """Returns `GET /map?k=<key>` as axios sends it, which accepts JSON."""
    return http_get(_AXIOS_HEADERS)


def _batches() -> list[list[tuple[bytes, bytes]]]:
    """Returns all (key, value) pairs, in lists of `BATCH` pairs."""
    return [ITEMS[start : start + BATCH] for start in range(0, KEY_COUNT, BATCH)]


def _setex(key: bytes, value: bytes) -> bytes:
    """Returns a `SETEX` with new first bytes, because one of the bytes that a key has would only be a renewal."""
    return encode("SETEX", key, TTL_SECONDS, b"%012d%b" % (next(_serial_numbers), value[12:]))


_BULK_HEADER = b"$%d\r\n" % VALUE_BYTES
_BULK_BYTES = len(_BULK_HEADER) + VALUE_BYTES + len(b"\r\n")


def redis_setex() -> Workload:
    """Returns `SETEX`. A node with default settings replies when all of its peers have acked the write."""
    requests = itertools.starmap(_setex, itertools.cycle(ITEMS))
    return Workload("redis", requests, fixed_reply(b"+OK\r\n"), is_write=True)


def redis_setex_page() -> Workload:
    """Returns `SETEX` of `BATCH` cached pages: 10 kB of JSON each."""
    products = [
        {"id": number, "name": value[:12].decode(), "in_stock": True} for number, (_, value) in enumerate(ITEMS)
    ]
    pages = [json.dumps(products[start : start + 200]).encode()[:10_000] for start in range(BATCH)]
    requests = (_setex(b"page:%d" % number, page) for number, page in itertools.cycle(enumerate(pages)))
    return Workload("redis", requests, fixed_reply(b"+OK\r\n"), is_write=True)


def redis_setex_and_wait(replicas: int) -> Workload:
    """Returns `SETEX` and `WAIT` in one round trip, which makes a Redis server wait for the acks of its replicas."""
    wait = encode("WAIT", replicas, 1000)
    requests = (_setex(key, value) + wait for key, value in itertools.cycle(ITEMS))
    return Workload("redis", requests, fixed_reply(b"+OK\r\n:%d\r\n" % replicas), is_write=True)


def redis_setex_pipeline() -> Workload:
    """Returns pipelines of `BATCH` `SETEX` commands. A pipeline counts as one request."""
    requests = (b"".join(_setex(key, value) for key, value in batch) for batch in itertools.cycle(_batches()))
    return Workload("redis", requests, fixed_reply(b"+OK\r\n" * BATCH), is_write=True)


def redis_get() -> Workload:
    """Returns the Redis command `GET`. A miss is a failure."""
    requests = [encode("GET", key) for key, _ in ITEMS]
    return Workload("redis", itertools.cycle(requests), fixed_reply(_BULK_HEADER, _BULK_BYTES))


def integer_reply(reply: bytes) -> bool:
    """The check for a Redis reply that is any integer."""
    if not reply.startswith(b":"):
        raise BadReply(f"expected an integer, got {reply[:200]!r}")
    return reply.endswith(b"\r\n")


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


def redis_hset_ten_fields() -> Workload:
    """Returns `HSET` of the ten fields of one hash in turn. Each write changes the value, so it must replicate."""
    requests = (
        encode("HSET", "ten-fields", b"field:%d" % field, b"%036d" % next(_serial_numbers))
        for field in itertools.cycle(range(10))
    )
    return Workload("redis", requests, integer_reply, is_write=True)


def redis_release_lock() -> Workload:
    """Returns `EVAL` of the usual script that releases a lock: it deletes a key if the key has the given value."""
    script = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end"
    requests = [encode("EVAL", script, 1, key, value) for key, value in ITEMS]
    check = fixed_reply(b":1\r\n")
    return Workload("redis", itertools.cycle(requests), check, is_write=True, deletable_keys=KEY_COUNT)


def _memcached_store(command: bytes, key: bytes, value: bytes, option: bytes = b"") -> bytes:
    return b"%b %b 0 %d %d%b\r\n%b\r\n" % (command, key, TTL_SECONDS, len(value), option, value)


_STORED = b"STORED\r\n"


def memcached_get() -> Workload:
    """Returns memcached's `get`. A miss is a failure."""
    length = len(b"VALUE %b 0 %d\r\n\r\nEND\r\n" % (ITEMS[0][0], VALUE_BYTES)) + VALUE_BYTES
    return Workload(
        "memcached", itertools.cycle(b"get %b\r\n" % key for key, _ in ITEMS), fixed_reply(b"VALUE", length)
    )


def memcached_set() -> Workload:
    """Returns memcached's `set`."""
    requests = [_memcached_store(b"set", key, value) for key, value in ITEMS]
    return Workload("memcached", itertools.cycle(requests), fixed_reply(_STORED), is_write=True)


def memcached_set_large(size: int) -> Workload:
    """Returns memcached's `set` of ten keys in turn, with `size` random bytes each."""
    requests = [_memcached_store(b"set", b"page:%d" % number, _random.randbytes(size)) for number in range(10)]
    return Workload("memcached", itertools.cycle(requests), fixed_reply(_STORED), is_write=True)


def memcached_set_pipeline(noreply: bool = False) -> Workload:
    """Returns pipelines of `BATCH` `set` commands and a no-op. A pipeline counts as one request."""
    option, replies = (b" noreply", b"") if noreply else (b"", _STORED * BATCH)
    requests = [b"".join(_memcached_store(b"set", *item, option) for item in batch) + b"mn\r\n" for batch in _batches()]
    return Workload("memcached", itertools.cycle(requests), fixed_reply(replies + b"MN\r\n"), is_write=True)


def memcached_add() -> Workload:
    """Returns memcached's `add` of new keys. Not winning a key is a failure."""
    requests = (_memcached_store(b"add", b"job:%012d" % number, b"1") for number in _serial_numbers)
    return Workload("memcached", requests, fixed_reply(_STORED), is_write=True)


def memcached_incr(key: bytes) -> Workload:
    """Returns memcached's `incr` of a key, which must hold a number."""

    def is_complete(reply: bytes) -> bool:
        if not reply[:1].isdigit():
            raise BadReply(f"expected a number, got {reply[:200]!r}")
        return reply.endswith(b"\r\n")

    return Workload("memcached", itertools.repeat(b"incr %b 1\r\n" % key), is_complete, is_write=True)


def memcached_touch() -> Workload:
    """Returns memcached's `touch`, which is a renewal. A miss is a failure."""
    requests = [b"touch %b %d\r\n" % (key, TTL_SECONDS) for key, _ in ITEMS]
    return Workload("memcached", itertools.cycle(requests), fixed_reply(b"TOUCHED\r\n"), is_write=True)


def memcached_delete() -> Workload:
    """Returns memcached's `delete` of preloaded keys, which are written again before each run. A miss is a failure."""
    requests = itertools.cycle([b"delete %b\r\n" % key for key, _ in ITEMS])
    return Workload("memcached", requests, fixed_reply(b"DELETED\r\n"), is_write=True, deletable_keys=KEY_COUNT)


def preload(protocol: str) -> tuple[Workload, int]:
    """Returns a write workload for the protocol, and the number of its requests that write each key once."""
    if protocol == "redis":  # Pipelined, so that the preload waits for peers once per batch instead of once per key.
        return redis_setex_pipeline(), KEY_COUNT // BATCH
    if protocol == "memcached":
        return memcached_set_pipeline(), KEY_COUNT // BATCH
    return http_put(), KEY_COUNT
