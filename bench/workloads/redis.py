"""The workloads of the Redis port. A miss, a lost lock and a delete of nothing are failures."""

import itertools
import random
from collections.abc import Callable, Iterable, Iterator, Sequence

from bench.load import Check, Exchange, Subscriber, Workload
from bench.workloads.checks import fixed_reply, integer_or_error_reply, integer_reply, parsed_reply, reply_like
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
    serial_numbers,
    split,
)
from tests.support.resp import encode
from tests.support.slow_pod import rate_limit_request

type Command = Sequence[bytes | str | int]

OK, ZERO, ONE = b"+OK\r\n", b":0\r\n", b":1\r\n"
FIRST_SCORE = 1_800_000_000_000
"""A Unix time in milliseconds, as rate limiters have for scores."""


def _pipeline(commands: Iterable[Command]) -> bytes:
    return b"".join(itertools.starmap(encode, commands))


def _setex(values: Batch) -> bytes:
    return _pipeline(("SETEX", key, TTL_SECONDS, changed(value)) for key, value in values.items())


def _bulk(length: int) -> Check:
    return reply_like(b"$%d\r\n%b\r\n" % (length, bytes(length)))


def stored(values: Batch) -> list[Exchange]:
    """Returns the setup that writes the values."""
    return [Exchange(_setex(batch), fixed_reply(OK * len(batch))) for batch in split(values, 1000)]


def _filler_keys(count: int, at_once: int) -> Iterator[tuple[str, ...]]:
    return itertools.batched((f"other:{number}" for number in range(count)), at_once, strict=False)


def filler(count: int) -> list[Exchange]:
    """Returns the setup that writes so many tiny values without a TTL, which is the quickest way to fill a map."""
    commands = (("MSET", *(word for key in keys for word in (key, 1))) for keys in _filler_keys(count, 2000))
    return [Exchange(encode(*command), fixed_reply(OK)) for command in commands]


def _for_each_key(size: int, command: Callable[[str], Command], check: Check) -> Workload:
    values = items(size)
    return Workload("redis", itertools.cycle([encode(*command(key)) for key in values]), check, setup=stored(values))


# One value


def get(size: int = VALUE_BYTES) -> Workload:
    return _for_each_key(size, lambda key: ("GET", key), _bulk(size))


def setex(size: int = VALUE_BYTES) -> Workload:
    values = items(size)
    requests = map(_setex, itertools.cycle(split(values, 1)))
    return Workload("redis", requests, fixed_reply(OK), is_write=True, setup=stored(values))


def renew(size: int) -> Workload:
    workload = _for_each_key(size, lambda key: ("EXPIRE", key, TTL_SECONDS), fixed_reply(ONE))
    return workload._replace(is_write=True, max_operations=len(items(size)))


def renew_changed_session(by_rewrite: bool) -> Workload:
    """Returns renewals of sessions that were changed once: by `EXPIRE`, or by `SETEX` of the same bytes."""
    values = items()
    rewrites = [("SETEX", key, TTL_SECONDS, value) for key, value in values.items()]
    setup = [*stored(values), Exchange(_pipeline(rewrites), fixed_reply(OK * len(rewrites)))]
    commands = rewrites if by_rewrite else [("EXPIRE", key, TTL_SECONDS) for key in values]
    requests = itertools.cycle([encode(*command) for command in commands])
    return Workload("redis", requests, fixed_reply(OK if by_rewrite else ONE), is_write=True, setup=setup)


def delete(size: int) -> Workload:
    return _for_each_key(size, lambda key: ("DEL", key), fixed_reply(ONE))._replace(max_operations=len(items(size)))


def take(size: int) -> Workload:
    return _for_each_key(size, lambda key: ("GETDEL", key), _bulk(size))._replace(max_operations=len(items(size)))


def publish(size: int) -> Workload:
    subscriber = Subscriber(
        Exchange(encode("SUBSCRIBE", "news"), parsed_reply(lambda reply: reply == [b"subscribe", b"news", 1])),
        reply_like(encode("message", "news", bytes(size))),
    )
    requests = itertools.repeat(encode("PUBLISH", "news", b"m" * size))
    return Workload("redis", requests, integer_reply, subscriber=subscriber)


# Locks and counters


def lock() -> Workload:
    requests = (encode("SET", new_key(), 1, "NX", "EX", TTL_SECONDS) for _ in itertools.count())
    return Workload("redis", requests, fixed_reply(OK))


def refused_lock() -> Workload:
    return _for_each_key(VALUE_BYTES, lambda key: ("SET", key, 1, "NX", "EX", TTL_SECONDS), fixed_reply(b"$-1\r\n"))


def incr() -> Workload:
    return Workload("redis", (encode("INCR", key) for key in counter_keys()), integer_reply)


def rate_limit() -> Workload:
    """Returns `EVAL` of a rate limiter: `INCR`, and `PEXPIRE` if the key is new."""
    return Workload("redis", map(rate_limit_request, counter_keys()), integer_reply)


def hot_key() -> Workload:
    """Returns `HINCRBY` of the field `count` of the hash `hot`. Tolerates errors, which contention can cause."""
    requests = itertools.repeat(encode("HINCRBY", "hot", "count", 1))
    return Workload("redis", requests, integer_or_error_reply, is_write=True, tolerates_errors=True)


# Batches


def _for_each_batch(size: int, request: Callable[[Batch], bytes], check: Check) -> Workload:
    return Workload("redis", map(request, itertools.cycle(batches(size))), check, setup=stored(items()))


def mget(size: int) -> Workload:
    return _for_each_batch(size, lambda batch: encode("MGET", *batch), reply_like(encode(*[bytes(VALUE_BYTES)] * size)))


def setex_pipeline(size: int) -> Workload:
    return _for_each_batch(size, _setex, fixed_reply(OK * size))


def transaction(size: int) -> Workload:
    replies = OK + b"+QUEUED\r\n" * size + b"*%d\r\n" % size + OK * size
    return _for_each_batch(size, lambda batch: encode("MULTI") + _setex(batch) + encode("EXEC"), fixed_reply(replies))


def shortening_pipeline(size: int) -> Workload:
    """Returns pipelines of `PEXPIREAT`, each with an earlier time. Such a command is no renewal, and waits."""
    expiries = itertools.count(4_000_000_000_000, -1)

    def request(batch: Batch) -> bytes:
        return _pipeline(("PEXPIREAT", key, next(expiries)) for key in batch)

    workload = _for_each_batch(size, request, fixed_reply(ONE * size))
    values = items()
    return workload._replace(setup=[*workload.setup, Exchange(request(values), fixed_reply(ONE * len(values)))])


def counter_pipeline(size: int) -> Workload:
    """Returns pipelines with `INCR` and `EXPIRE` of so many new keys."""

    def request(_: int) -> bytes:
        keys = [new_key() for _ in range(size)]
        return b"".join(encode("INCR", key) + encode("EXPIRE", key, TTL_SECONDS) for key in keys)

    return Workload("redis", map(request, itertools.count()), fixed_reply(ONE * 2 * size))


def delete_many(size: int) -> Workload:
    workload = _for_each_batch(size, lambda batch: encode("DEL", *batch), fixed_reply(b":%d\r\n" % size))
    return workload._replace(max_operations=len(batches(size)))


def mass_delete(size: int, steps: int) -> Workload:
    """Returns one operation of `steps` commands, each of which deletes `size` keys of `filler`."""
    requests = [encode("DEL", *keys) for keys in _filler_keys(size * steps, size)]
    check = fixed_reply(b":%d\r\n" % size)
    return Workload(
        "redis", itertools.cycle(requests), check, setup=filler(size * steps), steps=steps, max_operations=1
    )


# Collections, whose members have 36 hex digits and a score or value of 13 digits


def _random_members(count: int) -> list[tuple[str, int]]:
    """Returns members with scores in random order."""
    rng = random.Random(1)
    return [(rng.randbytes(18).hex(), FIRST_SCORE + rng.randrange(10**9)) for _ in range(count)]


def _hset_command(key: str, pairs: Sequence[tuple[str, int]]) -> Command:
    return "HSET", key, *itertools.chain(*pairs)


def _zadd_command(key: str, pairs: Sequence[tuple[str, int]]) -> Command:
    return "ZADD", key, *(word for member, score in pairs for word in (score, member))


def _sadd_command(key: str, pairs: Sequence[tuple[str, int]]) -> Command:
    return "SADD", key, *(member for member, _ in pairs)


def _for_each_member(
    fill: Callable[..., Command], size: int, request: Callable[[str], bytes], check: Check
) -> Workload:
    pairs = _random_members(size)
    setup = [Exchange(encode(*command), integer_reply) for command in (("DEL", "c"), fill("c", pairs))]
    return Workload("redis", (request(member) for member, _ in itertools.cycle(pairs)), check, setup=setup)


def _new_scores() -> Iterator[int]:
    """Yields scores in random order. A write that changes nothing would need no replication."""
    return (FIRST_SCORE + number * 387_420_489 % 10**9 for number in serial_numbers)


def hget(size: int) -> Workload:
    return _for_each_member(_hset_command, size, lambda field: encode("HGET", "c", field), _bulk(13))


def hset(size: int) -> Workload:
    values = _new_scores()
    return _for_each_member(
        _hset_command, size, lambda field: encode("HSET", "c", field, next(values)), fixed_reply(ZERO)
    )


def hgetall(size: int) -> Workload:
    reply = encode(*itertools.chain(*_random_members(size)))
    return _for_each_member(_hset_command, size, lambda _: encode("HGETALL", "c"), reply_like(reply))


def hscan(size: int) -> Workload:
    """Returns the first `HSCAN` of an iteration, with `COUNT 10`."""

    def is_complete(reply: bytes) -> bool:  # the elements' number is the server's choice, and parsing is too slow
        lines = reply.split(b"\r\n", 4)
        return len(lines) == 5 and lines[4].count(b"\n") == 2 * int(lines[3][1:])

    return _for_each_member(_hset_command, size, lambda _: encode("HSCAN", "c", 0, "COUNT", 10), is_complete)


def sismember(size: int) -> Workload:
    return _for_each_member(_sadd_command, size, lambda member: encode("SISMEMBER", "c", member), fixed_reply(ONE))


def srem_and_sadd(size: int) -> Workload:
    def request(member: str) -> bytes:
        return _pipeline([("SREM", "c", member), ("SADD", "c", member)])

    return _for_each_member(_sadd_command, size, request, fixed_reply(ONE * 2))


def zscore(size: int) -> Workload:
    return _for_each_member(_zadd_command, size, lambda member: encode("ZSCORE", "c", member), _bulk(13))


def zrange(size: int) -> Workload:
    check = reply_like(encode(*[bytes(36)] * 10))
    return _for_each_member(_zadd_command, size, lambda _: encode("ZRANGE", "c", 0, 9), check)


def zadd(size: int) -> Workload:
    scores = _new_scores()
    return _for_each_member(
        _zadd_command, size, lambda name: encode("ZADD", "c", next(scores), name), fixed_reply(ZERO)
    )


# A few keys in a large map


def list_keys() -> Workload:
    values = listed()
    requests = itertools.repeat(encode("KEYS", f"{LISTED_PREFIX}*"))
    return Workload("redis", requests, reply_like(encode(*values)), setup=stored(values))


def scan() -> Workload:
    """Returns the first `SCAN` of an iteration, with `COUNT 10`."""
    check = parsed_reply(lambda reply: isinstance(reply, list))
    return Workload("redis", itertools.repeat(encode("SCAN", 0, "COUNT", 10)), check)


def info() -> Workload:
    return Workload("redis", itertools.repeat(encode("INFO")), parsed_reply(lambda reply: isinstance(reply, bytes)))
