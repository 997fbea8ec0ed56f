"""The workloads of the HTTP API.

Requests have a client library's usual headers, and a new `traceparent` each. Repeating one request would measure only
the node's request cache. Status 202 (too few acks) is a failure.
"""

import itertools
import json
import random
from collections.abc import Iterable

from bench.load import Exchange, Subscriber, Workload
from bench.workloads.checks import http_reply
from bench.workloads.data import (
    LISTED_PREFIX,
    TTL_SECONDS,
    VALUE_BYTES,
    Batch,
    batches,
    changed,
    counter_keys,
    items,
    listed,
    new_key,
    split,
)

TTL, WAIT = f"&ttl={TTL_SECONDS}", "&wait=all"
EXPORTED_PREFIX = "report/"
KEYS_PER_URL = 250
"""More keys would exceed the default `MAX_TARGET_BYTES`."""

_REQUESTS_HEADERS = (
    "User-Agent: python-requests/2.32.3\r\nAccept-Encoding: gzip, deflate\r\nAccept: */*\r\nConnection: keep-alive\r\n"
)
_AXIOS_HEADERS = (
    "Accept: application/json, text/plain, */*\r\nUser-Agent: axios/1.7.9\r\n"
    "Accept-Encoding: gzip, compress, deflate, br\r\nConnection: keep-alive\r\n"
)
_IF_ABSENT = _REQUESTS_HEADERS + "If-None-Match: *\r\n"
_OK, _WRITTEN, _NO_CONTENT = http_reply((b"200",)), http_reply((b"201", b"204")), http_reply((b"204",))
_trace_ids = itertools.count(random.getrandbits(127))


def _request(line: str, body: bytes = b"", headers: str = _REQUESTS_HEADERS) -> bytes:
    trace_id = next(_trace_ids)
    length = "" if line.startswith(("GET", "DELETE")) else f"Content-Length: {len(body)}\r\n"
    trace = f"traceparent: 00-{trace_id:032x}-{trace_id % 2**64:016x}-01\r\n"
    return f"{line} HTTP/1.1\r\nHost: localhost\r\n{length}{headers}{trace}\r\n".encode() + body


def _post(values: Batch) -> bytes:
    entries = {key: {"value": value.decode()} for key, value in values.items()}
    return _request(f"POST /map?ttl={TTL_SECONDS}{WAIT}", json.dumps(entries).encode())


def stored(values: Batch) -> list[Exchange]:
    """Returns the setup that writes the values."""
    return [Exchange(_post(batch), _OK) for batch in split(values, 1000)]


def _for_each_key(line: str, values: Batch, headers: str = _REQUESTS_HEADERS) -> Iterable[bytes]:
    return (_request(line.format(key), headers=headers) for key in itertools.cycle(values))


# One value


def get(size: int = VALUE_BYTES, headers: str = _REQUESTS_HEADERS) -> Workload:
    values = items(size)
    requests = _for_each_key("GET /map?k={}", values, headers)
    return Workload("http", requests, http_reply((b"200",), size), setup=stored(values))


def get_json(size: int = VALUE_BYTES) -> Workload:
    """Returns `GET /map` as axios sends it, which accepts JSON."""
    return get(size, _AXIOS_HEADERS)


def put(size: int = VALUE_BYTES, query: str = TTL) -> Workload:
    values = items(size)
    requests = (_request(f"PUT /map?k={key}{query}", changed(value)) for key, value in itertools.cycle(values.items()))
    # The stored values have a TTL, so a first write without one would be another operation than the later writes.
    return Workload("http", requests, _WRITTEN, is_write=True, setup=stored(values) if TTL in query else [])


def waiting_put(size: int = VALUE_BYTES) -> Workload:
    return put(size, TTL + WAIT)


def renew(size: int) -> Workload:
    values = items(size)
    requests = _for_each_key("POST /renew?k={}" + TTL, values)
    return Workload("http", requests, _NO_CONTENT, is_write=True, setup=stored(values), max_operations=len(values))


def delete(size: int) -> Workload:
    values = items(size)
    requests = _for_each_key("DELETE /map?k={}" + WAIT, values)
    return Workload("http", requests, _NO_CONTENT, setup=stored(values), max_operations=len(values))


def take(size: int) -> Workload:
    requests = _for_each_key("POST /take?k={}" + WAIT, items(size))
    return delete(size)._replace(requests=requests, is_complete=http_reply((b"200",), size))


def publish(size: int) -> Workload:
    subscriber = Subscriber(
        Exchange(_request("GET /subscribe?channel=news"), lambda received: b": connected\n\n" in received),
        lambda received: len(received) > size and b"\n\n" in received[-4:],
    )
    requests = (_request("POST /publish?channel=news", b"m" * size) for _ in itertools.count())
    return Workload("http", requests, _NO_CONTENT, subscriber=subscriber)


def watch(size: int) -> Workload:
    subscriber = Subscriber(
        Exchange(_request("GET /watch?k=door&values=1"), lambda received: b"event: synced" in received),
        lambda received: len(received) > size and b"\n\n" in received[-4:],
    )
    requests = (_request(f"PUT /map?k=door{WAIT}", changed(b"v" * size)) for _ in itertools.count())
    return Workload("http", requests, _WRITTEN, subscriber=subscriber)


# Locks and counters


def lock() -> Workload:
    requests = (_request(f"PUT /map?k={new_key()}{TTL}{WAIT}", b"1", _IF_ABSENT) for _ in itertools.count())
    return Workload("http", requests, http_reply((b"201",)))


def refused_lock() -> Workload:
    requests = _for_each_key("PUT /map?k={}" + TTL + WAIT, items(), _IF_ABSENT)
    return Workload("http", requests, http_reply((b"412",)), setup=stored(items()))


def add() -> Workload:
    return Workload("http", (_request(f"POST /add?k={key}{WAIT}") for key in counter_keys()), _OK)


def limit() -> Workload:
    requests = (_request(f"POST /limit?k={key}&max=1000&per=60") for key in counter_keys())
    return Workload("http", requests, _OK, is_write=True)


# Batches


def _for_each_batch(line: str, size: int) -> tuple[Iterable[bytes], int]:
    """Returns requests that name the keys of batches, and the number of requests for a batch."""
    queries = ["&".join(f"k={key}" for key in part) for part in batches(min(size, KEYS_PER_URL))]
    return (_request(line.format(query)) for query in itertools.cycle(queries)), max(1, size // KEYS_PER_URL)


def get_many(size: int) -> Workload:
    requests, steps = _for_each_batch("GET /map?{}", size)
    check = http_reply((b"200",), size // steps * VALUE_BYTES)
    return Workload("http", requests, check, setup=stored(items()), steps=steps)


def put_many(size: int) -> Workload:
    requests = (_post({key: changed(batch[key]) for key in batch}) for batch in itertools.cycle(batches(size)))
    return Workload("http", requests, _OK, setup=stored(items()))


def delete_many(size: int) -> Workload:
    requests, steps = _for_each_batch("DELETE /map?{}" + WAIT, size)
    setup = stored(items())
    return Workload("http", requests, _NO_CONTENT, setup=setup, steps=steps, max_operations=len(batches(size)))


def export(size: int) -> Workload:
    """Returns `POST /export` of values that are so small that they fit on one page."""
    requests = (_request(f"POST /export?prefix={EXPORTED_PREFIX}") for _ in itertools.count())
    values = {EXPORTED_PREFIX + key: value for key, value in items(100, size).items()}
    return Workload("http", requests, http_reply((b"200",), size * 100), setup=stored(values))


def records(values: Batch) -> bytes:
    """Returns values as the lines of an export."""
    return "".join(f"{json.dumps({'key': key, 'value': value.decode()})}\n" for key, value in values.items()).encode()


def import_records(size: int) -> Workload:
    bodies = (records({key: changed(batch[key]) for key in batch}) for batch in itertools.cycle(batches(size)))
    return Workload("http", (_request("POST /import?wait=all", body) for body in bodies), _OK)


def all_flags(size: int) -> Workload:
    requests = (_request("POST /ofrep/v1/evaluate/flags", b"{}") for _ in itertools.count())
    flags = {f"flags/feature-{number}": b"on" for number in range(size)}
    return Workload("http", requests, http_reply((b"200",), size * len("feature")), setup=stored(flags))


# A few keys in a large map


def list_keys() -> Workload:
    requests = (_request(f"GET /keys?prefix={LISTED_PREFIX}") for _ in itertools.count())
    return Workload("http", requests, http_reply((b"200",), 10 * len(LISTED_PREFIX)), setup=stored(listed()))


def stats() -> Workload:
    return Workload("http", (_request("GET /stats") for _ in itertools.count()), _OK)
