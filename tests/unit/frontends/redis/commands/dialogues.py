"""Short dialogues with an empty server: each has command lines, and the reply of Redis to each line.

`tests/unit/keyspace/test_parity.py` holds them with nodes, and `tests/compat/redis/test_dialogues.py` with Redis
itself. A line that repeats within a dialogue is spelled in another letter case.
"""

NOT_INTEGER = "-ERR value is not an integer or out of range"
NO_KEY = "-ERR no such key"
WRONG_TYPE = "-WRONGTYPE Operation against a key holding the wrong kind of value"
SHA = "c5bb426fae3cfbe52508dff16057f911d4eaa1df"
"""The SHA-1 of the script `return(ARGV[1])`."""

DIALOGUES = [
    {"SET a 1 EX 100": "+OK", "SET a 2 KEEPTTL": "+OK", "TTL a": 100, "SET a 3": "+OK", "PTTL a": -1},
    {"SET a 1 XX": None, "SET a 2 NX": "+OK", "SET a 3 NX": None, "SET a 4 XX GET": b"2", "GET a": b"4"},
    {
        "SET a 1 NX XX": "-ERR syntax error",
        "SET a 1 EX 0": "-ERR invalid expire time in 'set' command",
        "TYPE a": "+none",
    },
    {"SET a 1 PX 50000": "+OK", "TTL a": 50, "SET a 1 EXAT 2000000000": "+OK", "PEXPIRETIME a": 2_000_000_000_000},
    {"SETEX a 100 x": "+OK", "PSETEX b 200000 y": "+OK", "TTL a": 100, "TTL b": 200, "MGET a c b": [b"x", None, b"y"]},
    {"SETNX a 1": 1, "SETNX a 2": 0, "GETSET a 3": b"1", "GET a": b"3", "TYPE a": "+string"},
    {"MSET a 1 b 2": "+OK", "MSETNX b 3 c 4": 0, "MSETNX c 5 d 6": 1, "MGET b c": [b"2", b"5"]},
    {"SETEX a 100 Hello": "+OK", "APPEND a World": 10, "TTL a": 100, "STRLEN a": 10, "GET a": b"HelloWorld"},
    {"SET a Hello": "+OK", "GETRANGE a 1 3": b"ell", "GETRANGE a -2 100": b"lo", "GETRANGE a 3 1": b""},
    {"INCR n": 1, "INCRBY n 10": 11, "DECR n": 10, "DECRBY n 15": -5, "GET n": b"-5", "INCRBY n x": NOT_INTEGER},
    {"SET n 9223372036854775807": "+OK", "INCR n": "-ERR increment or decrement would overflow", "STRLEN n": 19},
    {"SETEX n 100 5": "+OK", "INCR n": 6, "TTL n": 100, "SET n x": "+OK", "DECR n": NOT_INTEGER},
    {"MSET a 1 b 2": "+OK", "EXISTS a a c": 2, "TOUCH a c": 1, "DEL a a c": 1, "UNLINK b": 1, "DBSIZE": 0},
    {"EXPIRE a 9": 0, "SET a 1": "+OK", "EXPIRE a 100 XX": 0, "EXPIRE a 100 NX": 1, "EXPIRE a 50 NX": 0, "TTL a": 100},
    {"SETEX a 100 1": "+OK", "EXPIRE a 50 GT": 0, "EXPIRE a 200 GT": 1, "EXPIRE a 300 LT": 0, "PEXPIRE a 20000 LT": 1},
    {"SETEX a 100 1": "+OK", "PERSIST a": 1, "TTL a": -1, "persist a": 0, "EXPIREAT a 1": 1, "PTTL a": -2},
    {"SET a 1": "+OK", "GETEX a EX 100": b"1", "TTL a": 100, "GETEX a PERSIST": b"1", "EXPIRETIME a": -1},
    {"MSET ab 1 b 2": "+OK", "KEYS a*": [b"ab"], "SCAN 0 MATCH b COUNT 100": [b"0", [b"b"]]},
    {"SET a 1": "+OK", "SELECT 1": "+OK", "GET a": None, "FLUSHDB": "+OK", "SELECT 0": "+OK", "EXISTS a": 1},
    {"SET a 1": "+OK", "EXPIRE a 100 GT": 0, "TTL a": -1, "EXPIRE a 100 LT": 1, "ttl a": 100},
    {"SET a 1": "+OK", "PEXPIREAT a 2000000000500": 1, "PEXPIRETIME a": 2_000_000_000_500},
    {
        "SETEX a 100 1": "+OK",
        "EXPIREAT a 2000000000": 1,
        "GETEX a EXAT 2000000009": b"1",
        "EXPIRETIME a": 2_000_000_009,
    },
    {"SET a Hello": "+OK", "SETRANGE a 1 ipp": 5, "GETDEL a": b"Hippo", "getdel a": None},
    {"INCRBYFLOAT n 1.5": b"1.5", "INCRBYFLOAT n -0.25": b"1.25", "GET n": b"1.25"},
    # Keys
    {"SETEX a 100 1": "+OK", "RENAME a b": "+OK", "MGET a b": [None, b"1"], "TTL b": 100, "RENAME a c": NO_KEY},
    {"MSET a 1 b 2": "+OK", "RENAMENX a b": 0, "RENAMENX a c": 1, "MGET a b c": [None, b"2", b"1"]},
    {"MSET a 1 b 2": "+OK", "COPY a b": 0, "GET b": b"2", "COPY a b REPLACE": 1, "MGET a b": [b"1", b"1"]},
    {"SET a 1": "+OK", "RANDOMKEY": b"a", "FLUSHALL": "+OK", "randomkey": None, "MEMORY USAGE a": None},
    # Hashes
    {"HSET h f 1 g 2": 2, "HSET h f 3": 0, "HGET h f": b"3", "HGETALL h": [b"f", b"3", b"g", b"2"]},
    {"HSET h f 1": 1, "GET h": WRONG_TYPE, "SADD h x": WRONG_TYPE},
    {"HMSET h f 1 g 22": "+OK", "HMGET h g x": [b"22", None], "HKEYS h": [b"f", b"g"], "HVALS h": [b"1", b"22"]},
    {"HSETNX h f one": 1, "HSETNX h f two": 0, "HGET h f": b"one", "HSTRLEN h f": 3, "TYPE h": "+hash"},
    {"HSET h f 1 g 2": 2, "HDEL h f x": 1, "HEXISTS h f": 0, "HEXISTS h g": 1, "HLEN h": 1},
    {"HSET h f 1": 1, "HRANDFIELD h": b"f", "HSCAN h 0": [b"0", [b"f", b"1"]], "HDEL h f": 1, "EXISTS h": 0},
    {"HINCRBY h n 5": 5, "HINCRBY h n -7": -2, "HINCRBYFLOAT h n 0.5": b"-1.5", "HGET h n": b"-1.5"},
    # Sets
    {"SADD s x y x": 2, "SCARD s": 2, "SISMEMBER s x": 1, "SMISMEMBER s z y": [0, 1], "TYPE s": "+set"},
    {"SADD s x y": 2, "SREM s x z": 1, "SMEMBERS s": [b"y"], "SSCAN s 0": [b"0", [b"y"]]},
    {"SADD s x": 1, "SRANDMEMBER s": b"x", "SPOP s": b"x", "spop s": None, "EXISTS s": 0},
    {"SADD s x y": 2, "SMOVE s t x": 1, "SMOVE s t z": 0, "SMEMBERS s": [b"y"], "SMEMBERS t": [b"x"]},
    {"SADD s x y": 2, "SADD t y": 1, "SINTER s t": [b"y"], "SDIFF s t": [b"x"], "SINTERCARD 2 s t": 1},
    {"SADD s 1": 1, "SADD t 1 2": 2, "SUNION s t": [b"1", b"2"], "SUNIONSTORE u s t": 2, "SMEMBERS u": [b"1", b"2"]},
    {"SADD s x y": 2, "SADD t y z": 2, "SINTERSTORE u s t": 1, "SMEMBERS u": [b"y"]},
    {"SADD s x y": 2, "SADD t y z": 2, "SDIFFSTORE u s t": 1, "SMEMBERS u": [b"x"]},
    # Sorted sets
    {"ZADD z 2 x 1 y": 2, "ZINCRBY z 0.5 x": b"2.5", "ZSCORE z y": b"1", "ZMSCORE z w x": [None, b"2.5"]},
    {"ZADD z 2 x 1 y": 2, "ZCARD z": 2, "ZCOUNT z (1 inf": 1, "ZRANK z x": 1, "ZREVRANK z x": 0, "TYPE z": "+zset"},
    {"ZADD z 2 x 1 y": 2, "ZRANGE z 0 0 WITHSCORES": [b"y", b"1"], "ZREVRANGE z 0 -1": [b"x", b"y"]},
    {"ZADD z 2 x 1 y": 2, "ZRANGEBYSCORE z 1 2 LIMIT 1 1": [b"x"], "ZREVRANGEBYSCORE z 2 1": [b"x", b"y"]},
    {"ZADD z 1 w 2 x 3 y": 3, "ZREMRANGEBYSCORE z 0 1": 1, "ZREMRANGEBYRANK z 1 1": 1, "ZREM z x y": 1, "EXISTS z": 0},
    {"ZADD z 1 x": 1, "ZADD z nan y": "-ERR value is not a valid float", "ZSCAN z 0": [b"0", [b"x", b"1"]]},
    # Transactions and scripts
    {"WATCH a": "+OK", "SET a 1": "+OK", "MULTI": "+OK", "INCR a": "+QUEUED", "EXEC": None, "GET a": b"1"},
    {"WATCH a": "+OK", "SET a 1": "+OK", "UNWATCH": "+OK", "MULTI": "+OK", "INCR a": "+QUEUED", "EXEC": [2]},
    {"MULTI": "+OK", "SET a 1": "+QUEUED", "DISCARD": "+OK", "GET a": None, "EXEC": "-ERR EXEC without MULTI"},
    {"DISCARD": "-ERR DISCARD without MULTI", "MULTI": "+OK", "SET a 1": "+QUEUED", "RESET": "+RESET", "GET a": None},
    {"EVAL return(redis.call('INCR',KEYS[1])) 1 n": 1, "EVAL_RO return(redis.call('GET',KEYS[1])) 1 n": b"1"},
    {"SCRIPT LOAD return(ARGV[1])": SHA.encode(), f"EVALSHA {SHA} 0 a": b"a", f"EVALSHA_RO {SHA} 0 b": b"b"},
    # Pub/sub and the connection
    {"PUBLISH c hello": 0, "PUBSUB NUMSUB c": [b"c", 0]},
    {"SUBSCRIBE c": [b"subscribe", b"c", 1], "UNSUBSCRIBE c": [b"unsubscribe", b"c", 0]},
    {"PSUBSCRIBE c*": [b"psubscribe", b"c*", 1], "PUNSUBSCRIBE c*": [b"punsubscribe", b"c*", 0]},
    {"PING": "+PONG", "ECHO hi": b"hi", "CLIENT SETNAME shop": "+OK", "CLIENT GETNAME": b"shop", "QUIT": "+OK"},
    {"SET a 1": "+OK", "WAIT 0 0": 0, "CONFIG GET databases": [b"databases", b"16"], "AUTH default any": "+OK"},
    {"INFO cluster": b"# Cluster\r\ncluster_enabled:0\r\n"},
    {"HELLO 4": "-NOPROTO unsupported protocol version"},
]
