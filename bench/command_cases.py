"""The requests with which `python -m bench compare --commands` goes through the Redis command table.

A *case* is one or more commands, separated by `;`. It can be repeated without end, and keeps its values' sizes. The
keys `string`, `hash`, `set` and `zset` have the measured size, and the set `few` has three members. In a case, `#` is a
new number for each request, `@5` is the member with the score 5, and `$` is a value as long as `string`.
"""

import hashlib
import itertools
import re
from collections.abc import Callable, Iterator

from bench.load import BadReply, Workload
from tests.support.resp import encode

Commands = list[list[str]]
Form = Callable[[Commands], Commands]
"""Returns the request that runs a case's commands."""

MEMBER_BYTES = 50

_SCRIPT = "return(redis.call('HLEN',KEYS[1]))"
_SHA = hashlib.sha1(_SCRIPT.encode()).hexdigest()
_TWENTY = " ".join(f"@{number}" for number in range(20))
_KEY = re.compile(r"string|hash|set|zset|few|other\d*")

ON_KEYS = [
    *(f"{name} hash" for name in ("EXISTS", "TOUCH", "TYPE", "MEMORY USAGE")),
    *(f"SET other# $; {name} other#" for name in ("DEL", "UNLINK", "GETDEL")),
    "SET other# $; DELEX other# IFEQ $",
    *(f"COPY hash other#; {name} other# other; DEL other#" for name in ("RENAME", "RENAMENX")),
    *(f"{name} hash" for name in ("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME")),
    *(f"{name} hash 3#" for name in ("EXPIRE", "PEXPIRE")),
    "EXPIREAT hash 400#",
    "PEXPIREAT hash 400000#; PERSIST hash",
    # Strings
    *(f"{name} string" for name in ("GET", "MGET other", "STRLEN")),
    "GETRANGE string 5 9",
    "GETEX string EX 3600",
    *(f"{name} string $" for name in ("SET", "SETNX", "GETSET", "MSET other 1", "MSETNX other 1")),
    *(f"{name} string 3600000 $" for name in ("SETEX", "PSETEX")),
    "SET string $; APPEND string x",
    "SETRANGE string 5 #",
    *(f"{name} other" for name in ("INCR", "DECR")),
    *(f"{name} other 2" for name in ("INCRBY", "DECRBY", "INCRBYFLOAT")),
    # Hashes
    *(f"{name} hash @5" for name in ("HGET", "HEXISTS", "HSTRLEN")),
    "HMGET hash @1 @5 none",
    f"HMGET hash {_TWENTY}",
    *(f"{name} hash" for name in ("HLEN", "HGETALL", "HKEYS", "HVALS", "HRANDFIELD")),
    "HSCAN hash 0 MATCH @5",
    *(f"{name} hash @5 #" for name in ("HSET", "HMSET", "HINCRBY", "HINCRBYFLOAT")),
    "HSETNX hash # 1; HDEL hash #",
    # Sets
    "SISMEMBER set @5",
    "SMISMEMBER set @1 @5 none",
    *(f"{name} set" for name in ("SCARD", "SMEMBERS")),
    "SSCAN set 0 MATCH @5",
    "SRANDMEMBER set 10",
    "SADD set #; SREM set #",
    "SADD set @#; SPOP set",
    "SMOVE set few @5; SMOVE few set @5",
    *(f"{name} few set" for name in ("SUNION", "SINTER", "SDIFF", "SINTERCARD 2")),
    *(f"{name} other few set" for name in ("SUNIONSTORE", "SINTERSTORE", "SDIFFSTORE")),
    # Sorted sets
    "ZCARD zset",
    *(f"{name} zset @5" for name in ("ZSCORE", "ZRANK", "ZREVRANK")),
    "ZMSCORE zset @1 @5 none",
    *(f"{name} zset 5 7" for name in ("ZCOUNT", "ZRANGE", "ZREVRANGE", "ZRANGEBYSCORE")),
    "ZRANGE zset 0 -1 WITHSCORES",
    "ZREVRANGEBYSCORE zset inf 0 LIMIT 0 3",
    "ZSCAN zset 0 MATCH @5",
    "ZINCRBY zset 1 @5",
    "ZADD zset # #; ZREM zset #",
    "ZADD zset # #; ZREMRANGEBYSCORE zset # #",
    "ZADD zset # #; ZREMRANGEBYRANK zset -1 -1",
]
"""The cases that are measured in each of the `FORMS`."""

ONLY_PLAIN = [
    *("KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY", "SET other $; FLUSHDB", "SET other $; FLUSHALL"),
    *(f"{name} {_SCRIPT} 1 hash" for name in ("EVAL", "EVAL_RO")),
    *(f"SCRIPT LOAD {_SCRIPT}; {name} {_SHA} 1 hash" for name in ("EVALSHA", "EVALSHA_RO")),
    *("WATCH hash; MULTI; SET other #; EXEC", "WATCH hash; UNWATCH", "MULTI; DISCARD", "SET other $; WAIT 2 100"),
    *("PUBLISH news @5", "SUBSCRIBE a; UNSUBSCRIBE a", "PSUBSCRIBE a*; PUNSUBSCRIBE a*", "PUBSUB CHANNELS"),
    *("PING", "ECHO $", "TIME", "SELECT 0", "HELLO 2", "RESET"),
    *("CLIENT SETNAME a", "INFO", "CONFIG GET maxmemory", "COMMAND COUNT"),
]

WITHOUT_CASE = {
    "QUIT": "closes the connection",
    "AUTH": "needs a token, which the measured nodes don't have",
}


def _in_transaction(commands: Commands) -> Commands:
    return [["MULTI"], *commands, ["HINCRBY", "calls", "all", "1"], ["EXEC"]]


def _in_script(commands: Commands) -> Commands:
    words = [*itertools.chain(*commands)]
    keys, indexes = [*filter(_KEY.fullmatch, words), "calls"], itertools.count(1)
    calls = (", ".join(f"ARGV[{next(indexes)}]" for _ in command) for command in commands)
    script = "".join(f"redis.call({call}) " for call in calls) + "return redis.call('HINCRBY', 'calls', 'all', 1)"
    return [["EVAL", script, str(len(keys)), *keys, *words]]


FORMS: dict[str, Form] = {"plain": list, "transaction": _in_transaction, "script": _in_script}
"""Transactions and scripts also write a shared key. They then run in groups, where a too high estimate costs most."""

_runs = itertools.count()


def _member(number: int | str) -> str:
    return f"member:{number}".ljust(MEMBER_BYTES, ".")


def has_size(case: str) -> bool:
    """Whether a case uses a value of the measured size."""
    return not {"string", "hash", "set", "zset", "$"}.isdisjoint(case.split(";")[0].split())


def preparation(case: str, members: int) -> Workload:
    """Returns one request, which replaces the map by the keys that a case uses."""
    names, scores = [*map(_member, range(members))], [*map(str, range(members))]
    writes = [
        ["SET", "string", "".join(names)],
        ["HSET", "hash", *itertools.chain(*zip(names, scores, strict=True))],
        ["SADD", "set", *names],
        ["SADD", "few", *names[:3]],
        ["ZADD", "zset", *itertools.chain(*zip(scores, names, strict=True))],
    ]
    return _workload(iter([[["FLUSHALL"], *(write for write in writes if write[1] in _KEY.findall(case))]]))


def workload(case: str, form: str, members: int) -> Workload:
    """Returns the requests of a case, in one of the `FORMS`."""
    value, run = "v" * MEMBER_BYTES * members, next(_runs)

    def expand(word: str) -> str:
        return value if word == "$" else _member(word[1:]) if word.startswith("@") else word

    def request(number: int) -> Commands:
        commands = FORMS[form]([[*map(expand, line.split())] for line in case.replace("#", str(number)).split(";")])
        if form == "script":
            commands[0][1] += f" -- {run}"  # a node remembers a slow script by its text, so no two rows share one
        return commands

    return _workload(map(request, itertools.count(1_000_000)))


def _workload(requests: Iterator[Commands]) -> Workload:
    first = next(requests)
    encoded = (b"".join(itertools.starmap(encode, commands)) for commands in itertools.chain([first], requests))
    return Workload("redis", encoded, replies_without_error(len(first)))


def replies_without_error(count: int) -> Callable[[bytes], bool]:
    """Returns a check for so many RESP2 replies. It only counts lines, so no string may start with `*`, `$` or `-`."""

    def is_complete(received: bytes) -> bool:
        lines = b"\n" + received
        if error := re.search(rb"\n-(.*)\r", lines):
            raise BadReply(error[1].decode())
        elements = sum(map(int, re.findall(rb"\n\*(\d+)", lines)))
        strings = lines.count(b"\n$") - lines.count(b"\n$-1")
        return received.count(b"\n") >= count + elements + strings

    return is_complete
