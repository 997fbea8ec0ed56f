"""The features, each with its operation in each interface that has it. A new feature is a new row."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from bench.features.clients import Arguments, Call
from bench.load import Workload
from bench.workloads import http, memcached, redis, views
from bench.workloads.data import LISTED_PREFIX, TTL_SECONDS, Batch, batches, counter_keys, items, new_key, split

type MakeWorkload = Callable[..., Workload]


class Feature(NamedTuple):
    """A feature's operations. Clients and the command line use the setup of `http`, their rivals that of `redis`."""

    name: str
    http: MakeWorkload | None = None
    redis: MakeWorkload | None = None
    memcached: MakeWorkload | None = None
    client: Call | None = None
    redis_py: Call | None = None
    command: Arguments | None = None
    redis_cli: Arguments | None = None


class Group(NamedTuple):
    """Features whose input grows in the same way. The larger size is ten times the usual one."""

    title: str
    sizes: Sequence[int]
    features: Sequence[Feature]
    inputs: Callable[[int], list[Batch]] = lambda _: batches(1)
    """Returns the inputs of clients and the command line for a size."""
    size_is_of_map: bool = False
    """Whether the size is the number of other keys in the map, and no argument of the workloads."""

    def workload(self, make: MakeWorkload, size: int) -> Workload:
        return make() if self.size_is_of_map else make(size)


TTL, WAIT = f"--ttl={TTL_SECONDS}", "--wait=all"
_counters = counter_keys()

VALUES = [
    Feature(
        "read",
        http.get,
        redis.get,
        memcached.get,
        client=Call(lambda client, given: client.get(given.key)),
        redis_py=Call(lambda client, given: client.get(given.key)),
        command=lambda given: ["get", given.key],
        redis_cli=lambda given: ["GET", given.key],
    ),
    Feature("read as JSON", http.get_json),
    Feature(
        "write",
        http.waiting_put,
        redis.setex,
        memcached.store,
        client=Call(lambda client, given: client.put(given.key, given.value, ttl=TTL_SECONDS, wait="all")),
        redis_py=Call(lambda client, given: client.set(given.key, given.value, ex=TTL_SECONDS)),
        command=lambda given: ["put", given.key, given.value, TTL, WAIT],
        redis_cli=lambda given: ["SETEX", given.key, TTL_SECONDS, given.value],
    ),
    Feature(
        "write without waiting",
        http.put,
        client=Call(lambda client, given: client.put(given.key, given.value, ttl=TTL_SECONDS)),
    ),
    Feature(
        "renew a TTL",
        http.renew,
        redis.renew,
        memcached.touch,
        client=Call(lambda client, given: client.renew(given.key, TTL_SECONDS)),
        redis_py=Call(lambda client, given: client.expire(given.key, TTL_SECONDS)),
        command=lambda given: ["renew", given.key, TTL_SECONDS],
        redis_cli=lambda given: ["EXPIRE", given.key, TTL_SECONDS],
    ),
    Feature(
        "read and delete",
        http.take,
        redis.take,
        client=Call(lambda client, given: client.take(given.key, wait="all")),
        redis_py=Call(lambda client, given: client.getdel(given.key)),
        command=lambda given: ["take", given.key, WAIT],
        redis_cli=lambda given: ["GETDEL", given.key],
    ),
    Feature(
        "publish to another pod",
        http.publish,
        redis.publish,
        client=Call(lambda client, given: client.publish("news", given.value), lambda other: other.subscribe("news")),
    ),
    Feature(
        "write to another pod's watcher",
        http.watch,
        client=Call(
            lambda client, given: client.put("door", given.value, wait="all"), lambda other: other.watch("door")
        ),
    ),
]

BATCHES = [
    Feature(
        "read many",
        http.get_many,
        redis.mget,
        lambda size: memcached.get(keys=size),
        client=Call(lambda client, given: client.get_many(given.values)),
        redis_py=Call(lambda client, given: client.mget([*given.values])),
        command=lambda given: ["get", *given.values],
        redis_cli=lambda given: ["MGET", *given.values],
    ),
    Feature(
        "write many",
        http.put_many,
        redis.setex_pipeline,
        lambda size: memcached.store(keys=size),
        client=Call(lambda client, given: client.put_many(given.values, wait="all")),
        redis_py=Call(lambda client, given: client.mset(given.values)),
    ),
    Feature(
        "delete many",
        http.delete_many,
        redis.delete_many,
        lambda size: memcached.delete(keys=size),
        client=Call(lambda client, given: client.delete(*given.values, wait="all")),
        redis_py=Call(lambda client, given: client.delete(*given.values)),
        command=lambda given: ["delete", *given.values, WAIT],
        redis_cli=lambda given: ["DEL", *given.values],
    ),
    Feature("write many in a transaction", redis=redis.transaction),
    Feature("shorten TTLs in a pipeline", redis=redis.shortening_pipeline),
    Feature("new counters with TTLs in a pipeline", redis=redis.counter_pipeline),
    Feature(
        "export",
        http.export,
        client=Call(lambda client, _: client.export_records(http.EXPORTED_PREFIX)),
        command=lambda _: ["export", f"--prefix={http.EXPORTED_PREFIX}"],
    ),
    Feature(
        "import",
        http.import_records,
        client=Call(lambda client, given: client.import_records(http.records(given.values), wait="all")),
    ),
    Feature("read all flags", http.all_flags),
]

COLLECTIONS = [
    Feature("`HGET`", redis=redis.hget),
    Feature("`HSET`", redis=redis.hset),
    Feature("`HGETALL`", redis=redis.hgetall),
    Feature("`HSCAN` with `COUNT 10`", redis=redis.hscan),
    Feature("`SISMEMBER`", redis=redis.sismember),
    Feature("`SREM` and `SADD`", redis=redis.srem_and_sadd),
    Feature("`ZSCORE`", redis=redis.zscore),
    Feature("`ZRANGE` of 10", redis=redis.zrange),
    Feature("`ZADD`", redis=redis.zadd),
]

IN_A_MAP = [
    Feature(
        "list 10 keys",
        http.list_keys,
        redis.list_keys,
        client=Call(lambda client, _: client.keys(LISTED_PREFIX)),
        redis_py=Call(lambda client, _: client.keys(f"{LISTED_PREFIX}*")),
        command=lambda _: ["keys", f"--prefix={LISTED_PREFIX}"],
        redis_cli=lambda _: ["KEYS", f"{LISTED_PREFIX}*"],
    ),
    Feature("`SCAN` with `COUNT 10`", redis=redis.scan),
    Feature("statistics", http.stats, redis.info),
    Feature("delete", partial(http.delete, 300), partial(redis.delete, 300), memcached.delete),
    Feature(
        "take a lock",
        http.lock,
        redis.lock,
        memcached.lock,
        client=Call(lambda client, _: client.put(new_key(), "1", ttl=TTL_SECONDS, if_none_match=True, wait="all")),
        redis_py=Call(lambda client, _: client.set(new_key(), "1", ex=TTL_SECONDS, nx=True)),
    ),
    Feature("find a lock taken", http.refused_lock, redis.refused_lock, memcached.refused_lock),
    Feature(
        "increment",
        http.add,
        redis.incr,
        memcached.incr,
        client=Call(lambda client, _: client.add(next(_counters), wait="all")),
        redis_py=Call(lambda client, _: client.incr(next(_counters))),
    ),
    Feature("rate limit", http.limit, client=Call(lambda client, _: client.limit(next(_counters), max=1000, per=60))),
    Feature("rate limit by a script", redis=redis.rate_limit),
]

PAGE_VIEWS = [
    Feature(f"a view of {name.title()}", redis=partial(views.workload, name)) for name in ("express", "spring")
]

GROUPS = [
    Group("A value of 300 B / 100 kB", (300, 100_000), VALUES, lambda size: split(items(size), 1)),
    Group("A session of 300 B / 20 kB", (300, 20_000), PAGE_VIEWS),
    Group("A batch of 10 / 1,000 keys", (10, 1000), BATCHES, batches),
    Group("A collection of 10 / 10,000 members", (10, 10_000), COLLECTIONS),
    Group("In a map of 100 / 100,000 keys", (100, 100_000), IN_A_MAP, size_is_of_map=True),
]
