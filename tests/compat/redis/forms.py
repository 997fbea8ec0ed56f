"""Valid and invalid forms of the commands for collections, floats and renaming, and a setup for each type of value.

`A` and `B` stand for keys, and `''` for an empty argument. No form has a result that Redis leaves open: collections
stay small enough to keep their order, SPOP removes no member or all, and the sums of strings are exact in binary.
"""

_MANY = " ".join(f"m{number}" for number in range(40))
"""More fields than a node locates one by one."""

SETUPS = {
    "absent": [],
    "string": ["SET A 10.5"],
    "counter": ["INCRBY A 7", "EXPIREAT A 2500000000"],
    "hash": ["HSET A n 5 f text é 1.5 '' ''", "EXPIREAT A 2500000000"],
    "set": ["SADD A x y é ''", "EXPIREAT A 2500000000"],
    "zset": ["ZADD A 1 x 1 y -inf é 2.5 ''", "EXPIREAT A 2500000000"],
}
"""The commands that give the key `A` a value of each type."""

HASHES = [
    *("HSET A f 1", "HSET A g 1 n 2 g 3", f"HSET A {_MANY}", "HSET A f text", "HSET A f 1 g", "HSET A f"),
    *("HMSET A g 1 '' 2", "HMSET A f 1 g", "HSETNX A f new", "HSETNX A g ''"),
    *("HGET A f", "HGET A ''", "HGET A text", "HMGET A f g f", f"HMGET A n {_MANY}", "HEXISTS A ''", "HEXISTS A g"),
    *("HSTRLEN A é", "HLEN A", "HGETALL A", "HKEYS A", "HVALS A", "HGETALL A B"),
    *("HDEL A f f g", "HDEL A n f é '' g", f"HDEL A n {_MANY}"),
    *("HINCRBY A n -7", "HINCRBY A i 0", "HINCRBY A f 1", "HINCRBY A '' 1", "HINCRBY A n 1.5"),
    *("HSCAN A 0", "HSCAN A 0 match [fn] COUNT 1", "HSCAN A x", "HSCAN A 0 COUNT 0", "HSCAN A 0 TYPE hash"),
    *("HRANDFIELD A", "HRANDFIELD A 0", "HRANDFIELD A 2", "HRANDFIELD A -9", "HRANDFIELD A 100"),
    *("HRANDFIELD A 100 withvalues", "HRANDFIELD A -3 WITHVALUES", "HRANDFIELD A x", "HRANDFIELD A 1 BAD"),
]
SETS = [
    *("SADD A x", "SADD A z z '' 1", f"SADD A {_MANY}", "SADD A"),
    *("SREM A x x z", "SREM A x y é '' z 1", f"SREM A y {_MANY}"),
    *("SMEMBERS A", "SCARD A", "SISMEMBER A ''", "SISMEMBER A z", "SMISMEMBER A x z x", f"SMISMEMBER A x {_MANY}"),
    *("SPOP A 0", "SPOP A 100", "SPOP A -1", "SPOP A x", "SPOP A 1 2"),
    *("SRANDMEMBER A", "SRANDMEMBER A 2", "SRANDMEMBER A -9", "SRANDMEMBER A 100", "SRANDMEMBER A x"),
    *("SRANDMEMBER A 1 2", "SMOVE A B y", "SMOVE B A z", "SMOVE A A x", "SMOVE A B none"),
    *("SSCAN A 0 COUNT 1000", "SSCAN A 0 MATCH [xz] COUNT 1000", "SSCAN A x", "SSCAN A 0 MATCH"),
    *("SUNION A B", "SINTER A B", "SINTER A A", "SDIFF A B", "SDIFF B A", "SDIFF A A"),
    *("SUNIONSTORE A A B", "SUNIONSTORE A A", "SINTERSTORE B A B", "SDIFFSTORE A B", "SDIFFSTORE A B B"),
    *("SINTERCARD 2 A B", "SINTERCARD 1 A limit 2", "SINTERCARD 1 A LIMIT 0", "SINTERCARD 1 A LIMIT -1"),
    *("SINTERCARD 0 A", "SINTERCARD x A", "SINTERCARD 3 A B", "SINTERCARD 1 A B", "SINTERCARD 1 A LIMIT"),
]
SORTED_SETS = [
    *("ZADD A 3 x 0.1 z", "ZADD A XX CH 2 x 2 z", "ZADD A INCR inf é", "ZADD A nan x", "ZADD A 1", "ZINCRBY A 1 x"),
    *("ZREM A x z", "ZREMRANGEBYSCORE A -inf +inf", "ZREMRANGEBYRANK A 1 -2", "ZCARD A", "ZCOUNT A (1 3"),
    *("ZSCORE A ''", "ZMSCORE A é z", "ZRANK A y", "ZREVRANK A y", "ZRANGE A 0 -1 WITHSCORES", "ZREVRANGE A 0 1"),
    *("ZRANGEBYSCORE A 1 1", "ZREVRANGEBYSCORE A 3 x", "ZSCAN A 0 MATCH [xé]*"),
]
"""One or two forms of each command, to meet each type of value. `sorted_set_forms.py` generates the others."""
KEYS = [
    *("RENAME A B", "RENAME B A", "RENAME A A", "RENAMENX A B", "RENAMENX B A", "RENAMENX A A"),
    *("COPY A B", "COPY B A", "COPY A B replace", "COPY A A", "COPY A B BAD", "COPY A B DB", "COPY A B DB 16"),
    *("TYPE A", "PERSIST A", "EXPIREAT A 2500050000", "DEL A", "SCAN x", "SCAN 0 COUNT 0", "TIME"),
]
STRINGS = [
    *("GET A", "MGET A B", "STRLEN A", "GETRANGE A 0 1", "GETEX A PERSIST", "GETDEL A", "GETSET A 1", "INCR A"),
    *("SET A 1", "SET A 1 KEEPTTL", "SET A 1 NX GET", "SET A 1 XX GET", "SETNX A 1", "APPEND A ''"),
    *("SETRANGE A 1 xy", "SETRANGE A 9 x", "SETRANGE A 9 ''", "SETRANGE A -1 x", "SETRANGE A x x"),
]
EXTREMES = [
    *("INCRBYFLOAT A 0.1", "INCRBYFLOAT A -10.5", "INCRBYFLOAT A +5.0E3", "INCRBYFLOAT A .25", "INCRBYFLOAT A 1e-30"),
    *("INCRBYFLOAT A inf", "INCRBYFLOAT A nan", "INCRBYFLOAT A 1e5000", "INCRBYFLOAT A 1_0", "INCRBYFLOAT A ''"),
    *("HINCRBYFLOAT A é 0.5", "HINCRBYFLOAT A g -1e-2", "HINCRBYFLOAT A f 1", "HINCRBYFLOAT A '' 1"),
    *("HINCRBYFLOAT A n -inf", "HINCRBYFLOAT A n x", "HINCRBY A n 9223372036854775807"),
    "ZINCRBY A 1798532950978759424 nanoseconds",
]
"""Forms that run only right after a setup, because Redis rounds the sums of random sequences to binary fractions."""

COMPOSABLE = [*HASHES, *SETS, *SORTED_SETS, *KEYS, *STRINGS]
"""The forms that may follow any other command."""
