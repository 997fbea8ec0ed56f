"""A node with a client for each protocol, and each kind of write, for the tests of CACHE_PREFIXES."""

from contextlib import ExitStack

from tests.unit.frontends.memcached.serving import Memcached
from tests.unit.frontends.redis.serving import Redis
from tests.unit.keyspace.cluster import Cluster

PREFIXES = (b"cache/", b"db1:")
SETTINGS = {
    "cached": {"cache_prefixes": PREFIXES},
    "protected": {"cache_prefixes": (b"other/",)},
    "unset": {},
    "allkeys-lru": {"eviction_policy": "allkeys-lru"},
}
"""The options of a node, by what they mean for the keys that begin with `cache/`."""


class Pod(ExitStack):
    """A node with a client for each protocol."""

    def __init__(self, api, wait="all"):
        super().__init__()
        self.api = api
        self.redis = self.enter_context(self.enter_context(Redis(api=api, wait=wait)).client())
        connection = self.enter_context(self.enter_context(Memcached(api=api, wait=wait)).connect())
        self._memcached = self.enter_context(connection.makefile("rwb"))

    def run(self, commands, key):
        """Runs commands in which `@` is the key: HTTP if they have a path, memcached in lower case, or else Redis."""
        for command in commands.replace("@", key).split("; "):
            name, *args = command.split(" ")
            if name in ("PUT", "POST", "DELETE"):
                path, *body = args
                assert self.api.request(name, path, *map(str.encode, body)).status < 300, command
            elif name.islower():
                self._memcached.write(f"{command}\r\n".encode())
                self._memcached.flush()
                assert b"ERROR" not in self._memcached.readline(), command
            else:
                assert not str(self.redis.ask(name, *args)).startswith("-"), command

    def run_each(self, rows):
        """Runs the commands of each row on a key of its own."""
        for number, commands in enumerate(rows):
            self.run(commands, f"cache/{number}")


def evictable(api, rows):
    """Returns the rows of `run_each` whose values are evictable."""
    return [row for number, row in enumerate(rows) if api.store.get(b"cache/%d" % number).is_evictable]


WITHOUT_TTL = [
    "SET @ 1",
    "MSET @ 1 @2 2",
    "MSETNX @ 1",
    "APPEND @ 1",
    "INCR @",
    "INCR @; DEL @; INCR @",
    "HSET @ f 1",
    "ZADD @ 1 m",
    "SADD other/@ 1; SUNIONSTORE @ other/@",
    "SETEX @ 60 1; PERSIST @",
    "SET other/@ 1; RENAME other/@ @",
    "INCR other/@; COPY other/@ @",
]
WITH_TTL = [
    "SETEX @ 60 1",
    "SET @ 1 NX PX 60000",
    "SETEX @ 60 1; SET @ 2 KEEPTTL",
    "SETEX @ 60 1; INCRBYFLOAT @ 1.5",
    "SETEX @ 60 1; INCR @",
    "SET @ 1; GETEX @ EX 60",
    "INCR @; EXPIRE @ 60; INCR @",
    "MULTI; INCR @; EXPIRE @ 60; EXEC",
    "HSET @ f 1; EXPIRE @ 60; HSET @ g 1",
    "SETEX other/@ 60 1; RENAME other/@ @",
    "SADD other/@ 1; EXPIRE other/@ 60; COPY other/@ @",
    "EVAL redis.call('SETEX',KEYS[1],60,1) 1 @",
]
HTTP = [
    "PUT /map?k=@ 1",
    "PUT /map/@?ttl=60&wait=all 1",
    'POST /map {"@":{"value":"1","contentType":"text/html"}}',
    "POST /add?k=@",
    "POST /add?k=@&ttl=60&wait=all",
    "PUT /map?k=@ 1; EXPIRE @ 60; PERSIST @",
    "PUT /map?k=other/@ 1; RENAME other/@ @",
    "PUT /map?k=@ 1; append @ 0 0 1\r\n1",
]
MEMCACHED = ["set @ 0 0 1\r\n1", "set @ 7 60 1\r\n1", "add @ 7 0 1\r\n1; incr @ 1"]
WRITES = [*WITHOUT_TTL, *WITH_TTL, *HTTP, *MEMCACHED]


def written_under(setting, rows=WRITES, size=1):
    with Pod(Cluster(size, **SETTINGS[setting]).first) as pod:
        pod.run_each(rows)
    return pod.api
