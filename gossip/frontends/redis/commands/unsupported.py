"""The Redis commands that Gossipcar does not support, each with an error message that names an alternative.

They are refused at their first use, with an error that client libraries raise (see `Unsupported`).
"""

from gossip.store.entries.value_types import ANY_COLLECTION

_QUEUES = f"use a Redis server for queues, or store the data in a string, {ANY_COLLECTION}"
_LEXICAL_RANGES = "lexical ranges of sorted sets; use ranks or scores, or ZSCAN with MATCH"
_KINDS = {
    f"lists; {_QUEUES}": (
        "LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP BLPOP BRPOP LLEN LRANGE LREM LTRIM LINDEX LSET LINSERT LPOS LMOVE BLMOVE "
        "RPOPLPUSH BRPOPLPUSH LMPOP BLMPOP SORT SORT_RO"
    ),
    "pops from sorted sets, because a queue's jobs could be lost; use a Redis server for queues": (
        "ZPOPMIN ZPOPMAX ZMPOP BZPOPMIN BZPOPMAX BZMPOP"
    ),
    _LEXICAL_RANGES: "ZRANGEBYLEX ZREVRANGEBYLEX ZREMRANGEBYLEX ZLEXCOUNT",
    "commands that combine, copy or sample sorted sets; use ZRANGE, and do that in the application": (
        "ZUNION ZUNIONSTORE ZINTER ZINTERSTORE ZINTERCARD ZDIFF ZDIFFSTORE ZRANGESTORE ZRANDMEMBER"
    ),
    f"streams; {_QUEUES}": (
        "XADD XREAD XREADGROUP XGROUP XLEN XRANGE XREVRANGE XACK XDEL XTRIM XINFO XPENDING XCLAIM XAUTOCLAIM"
    ),
    "bitmaps, HyperLogLogs and geospatial indexes; use a Redis server for them": (
        "SETBIT GETBIT BITCOUNT BITPOS BITOP BITFIELD BITFIELD_RO PFADD PFCOUNT PFMERGE GEOADD GEODIST GEOHASH GEOPOS "
        "GEOSEARCH GEOSEARCHSTORE GEORADIUS GEORADIUSBYMEMBER"
    ),
    "functions; use EVAL": "FCALL FCALL_RO FUNCTION",
    "commands that move keys between databases or servers; read and write the values instead": (
        "MOVE SWAPDB DUMP RESTORE MIGRATE"
    ),
    "LCS; use GET, and compare the values in the application": "LCS",
    "sharded channels, which are for a Redis Cluster; use PUBLISH and SUBSCRIBE": "SPUBLISH SSUBSCRIBE SUNSUBSCRIBE",
}

_NEWER_KINDS = {
    "TTLs of single hash fields; use EXPIRE on the whole hash, or one key for each field": (
        "HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT HTTL HPTTL HEXPIRETIME HPEXPIRETIME HPERSIST HSETEX HGETEX"
    ),
    "HGETDEL; use HMGET and HDEL in a transaction": "HGETDEL",
    "DELIFEQ; use DELEX with IFEQ": "DELIFEQ",
    "digests; compare the value with IFEQ": "DIGEST",
    "MSETEX; use SET with EX in a transaction": "MSETEX",
}

NEWER_THAN_REDIS_7 = frozenset(name.encode() for names in _NEWER_KINDS.values() for name in names.split())
"""The unsupported commands that Redis 7.0 lacks, too. They get its error, so libraries use older ones."""

UNSUPPORTED = {
    name.encode(): f"Gossipcar has no {kind}"
    for kind, names in (_KINDS | _NEWER_KINDS).items()
    for name in names.split()
}
"""The error message for each unsupported command, by the command's name in upper case."""

NO_LEXICAL_RANGES = f"Gossipcar has no {_LEXICAL_RANGES}"
"""The error message for the option BYLEX of ZRANGE."""

CLIENT_CACHING = (b"TRACKING", b"CACHING")
"""The subcommands of CLIENT that are refused with the message `NO_CLIENT_CACHING`."""
NO_CLIENT_CACHING = "Gossipcar has no client-side caching; turn it off, as each read is local anyway"

PROBES = frozenset(b"ACL CLUSTER LATENCY MEMORY MODULE MONITOR READONLY READWRITE ROLE SENTINEL SLOWLOG".split())
"""Commands with which clients, monitoring tools and operators probe a server. Applications work without them, so these
commands get the error for an unknown command, and are not logged or counted as refusals."""

DEBUGGING_ALTERNATIVES = {
    b"MONITOR": "set ACCESS_LOG=on, and read each command in the node's log",
    b"SLOWLOG": (
        "see the metric gossipcar_redis_command_duration_seconds, or set ACCESS_LOG=on to log each command's time"
    ),
    b"CLIENT LIST": "use INFO clients to count the connections, or set ACCESS_LOG=on to log each command's client",
}
"""For each debugging command that Redis has and Gossipcar lacks: the advice that ends its error message.

A key is the command's name in upper case, followed by its subcommand if only that subcommand is missing."""


def with_alternative(error: str, name: bytes) -> str:
    """Returns the error for an unknown command, named in upper case, with its alternative if it is for debugging."""
    return f"{error}; {DEBUGGING_ALTERNATIVES[name]}" if name in DEBUGGING_ALTERNATIVES else error


def is_probe(name: bytes, has_args: bool) -> bool:
    """Returns whether an unknown command, named in upper case, only asks what the server supports.

    Dapr probes with a bare JSON.GET. With a key, JSON.GET is a read that the application needs.
    """
    return name in PROBES or (name == b"JSON.GET" and not has_args)
