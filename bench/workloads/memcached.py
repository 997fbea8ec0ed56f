"""The workloads of the memcached port. A miss, a lost lock and a delete of nothing are failures."""

import itertools
from collections.abc import Callable

from bench.load import BadReply, Check, Exchange, Workload
from bench.workloads.checks import fixed_reply, reply_like
from bench.workloads.data import TTL_SECONDS, VALUE_BYTES, Batch, changed, items, new_key, split

STORED = b"STORED\r\n"


def _store(command: str, key: str, value: bytes) -> bytes:
    return f"{command} {key} 0 {TTL_SECONDS} {len(value)}\r\n".encode() + value + b"\r\n"


def _set(values: Batch) -> bytes:
    return b"".join(_store("set", key, changed(value)) for key, value in values.items())


def _for_each(form: str) -> Callable[[Batch], bytes]:
    return lambda batch: "".join(f"{form.format(key)}\r\n" for key in batch).encode()


def _for_each_batch(size: int, keys: int, request: Callable[[Batch], bytes], check: Check) -> Workload:
    values = items(size)
    setup = [Exchange(_set(values), fixed_reply(STORED * len(values)))]
    return Workload("memcached", map(request, itertools.cycle(split(values, keys))), check, setup=setup)


def get(size: int = VALUE_BYTES, keys: int = 1) -> Workload:
    (key,) = items(count=1)
    reply = (f"VALUE {key} 0 {size}\r\n".encode() + bytes(size) + b"\r\n") * keys + b"END\r\n"
    return _for_each_batch(size, keys, lambda batch: f"get {' '.join(batch)}\r\n".encode(), reply_like(reply))


def store(size: int = VALUE_BYTES, keys: int = 1) -> Workload:
    return _for_each_batch(size, keys, _set, fixed_reply(STORED * keys))._replace(is_write=True)


def touch(size: int) -> Workload:
    workload = _for_each_batch(size, 1, _for_each(f"touch {{}} {TTL_SECONDS}"), fixed_reply(b"TOUCHED\r\n"))
    return workload._replace(is_write=True, max_operations=len(items(size)))


def delete(size: int = VALUE_BYTES, keys: int = 1) -> Workload:
    workload = _for_each_batch(size, keys, _for_each("delete {}"), fixed_reply(b"DELETED\r\n" * keys))
    return workload._replace(max_operations=len(items(size)) // keys)


def lock() -> Workload:
    return Workload("memcached", (_store("add", new_key(), b"1") for _ in itertools.count()), fixed_reply(STORED))


def refused_lock() -> Workload:
    return _for_each_batch(VALUE_BYTES, 1, lambda batch: _store("add", *batch, b"1"), fixed_reply(b"NOT_STORED\r\n"))


def incr() -> Workload:
    def is_complete(reply: bytes) -> bool:
        if not reply[:1].isdigit():
            raise BadReply(f"expected a number, got {reply[:200]!r}")
        return reply.endswith(b"\r\n")

    setup = [Exchange(_store("set", "hits", b"0"), fixed_reply(STORED))]
    return Workload("memcached", itertools.repeat(b"incr hits 1\r\n"), is_complete, setup=setup)
