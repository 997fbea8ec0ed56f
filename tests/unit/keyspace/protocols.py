"""One node with a client for each protocol. The clients have the same methods, so that one test runs over all.

Each protocol has a client whose writes are plain, and one whose writes are atomic commands if they wait for `all` or
`majority`. `take` is atomic at both.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from urllib.parse import quote

from tests.support.fakes import text_of
from tests.support.resp import Client
from tests.unit.frontends.http.api import Api, outcome
from tests.unit.frontends.memcached.serving import Memcached
from tests.unit.frontends.redis.serving import Redis

OK, MISSING, INVALID, FULL, NO_MAJORITY = "ok", "missing", "invalid key", "full", "no majority"
LOADING, CLOSED = "not bootstrapped", "connection closed"
"""The outcomes of a write, independent of the protocol. Each client translates its replies to one of them."""


class HttpClient:
    name = "http"
    _headers: Mapping[str, str] = {}

    def __init__(self, api: Api, wait: str) -> None:
        self._api = api
        self._wait = "" if wait == "0" else f"&wait={wait}"

    def _write(self, method: str, path: str, key: bytes, more: str = "", body: bytes | None = None) -> str:
        status, text = outcome(
            self._api.request(method, f"{path}?k={quote(key)}{more}{self._wait}", body, **self._headers)
        )
        if status == 503:
            return NO_MAJORITY if "majority" in text else LOADING
        return {200: OK, 201: OK, 204: OK, 202: NO_MAJORITY, 404: MISSING, 422: INVALID, 504: NO_MAJORITY, 507: FULL}[
            status
        ]

    def get(self, key: bytes) -> bytes | None:
        response = self._api.get(f"/map/{quote(key)}")
        return b"".join(response.body) if response.status == 200 else None

    def get_many(self, *keys: bytes) -> list[bytes]:
        response = self._api.get("/map?" + "&".join(f"k={quote(key)}" for key in keys))
        lines = text_of(response).splitlines() if response.status == 200 else []
        return [line.partition("=")[2].encode() for line in lines]

    def set(self, key: bytes, value: bytes, ttl: int = 0) -> str:
        return self._write("PUT", "/map", key, f"&ttl={ttl}" if ttl else "", value)

    def expire(self, key: bytes, ttl: int) -> str:
        return self._write("POST", "/renew", key, f"&ttl={ttl}")

    def increment(self, key: bytes) -> str:
        return self._write("POST", "/add", key)

    def delete(self, key: bytes) -> str:
        return self._write("DELETE", "/map", key)

    def flush(self, key: bytes) -> str:
        """Deletes all keys that begin with `key`, HTTP's closest match to a flush."""
        return self._write("DELETE", "/keys", key, f"&prefix={quote(key)}")

    def take(self, key: bytes) -> int:
        """Removes a number, and returns it; 0 for a missing key."""
        status, text = outcome(self._api.post(f"/take?k={quote(key)}{self._wait}"))
        assert status in (200, 404)
        return int(text) if status == 200 else 0


class AtomicHttpClient(HttpClient):
    _headers: Mapping[str, str] = {"If_Unmodified_Since": "Fri, 01 Jan 2100 00:00:00 GMT"}


class RedisClient:
    name = "redis"

    def __init__(self, client: Client) -> None:
        self._ask = client.ask

    def _run(self, *args: bytes | str | int) -> object:
        return self._ask(*args)

    def _write(self, *args: bytes | str | int) -> str:
        reply = self._run(*args)
        codes = {"0": MISSING, "-UNSUPPORTED": INVALID, "-OOM": FULL, "-NOREPLICAS": NO_MAJORITY, "+OK": OK}
        codes |= {"-EXECABORT": INVALID, "-LOADING": LOADING, "": CLOSED}
        return OK if isinstance(reply, int) and reply else codes[str(reply).partition(" ")[0]]

    def get(self, key: bytes) -> bytes | None:
        return self._ask("GET", key)

    def get_many(self, *keys: bytes) -> list[bytes]:
        return [value for value in self._ask("MGET", *keys) if value is not None]

    def set(self, key: bytes, value: bytes, ttl: int = 0) -> str:
        return self._write("SET", key, value, *(("EX", ttl) if ttl else ()))

    def expire(self, key: bytes, ttl: int) -> str:
        return self._write("EXPIRE", key, ttl)

    def increment(self, key: bytes) -> str:
        return self._write("INCR", key)

    def delete(self, key: bytes) -> str:
        return self._write("DEL", key)

    def flush(self, _: bytes) -> str:
        return self._write("FLUSHDB")

    def take(self, key: bytes) -> int:
        return int(self._ask("GETDEL", key) or 0)


class AtomicRedisClient(RedisClient):
    def _run(self, *args: bytes | str | int) -> object:
        if (refusal := self._ask("WATCH", "unchanged")) != "+OK":
            self._ask("UNWATCH")
            return refusal
        assert (self._ask("MULTI"), self._ask(*args)) == ("+OK", "+QUEUED")
        replies = self._ask("EXEC")
        return replies[0] if isinstance(replies, list) else replies


class MemcachedClient:
    name = "memcached"

    def __init__(self, stream) -> None:
        self._stream = stream

    def _ask(self, command: bytes) -> bytes:
        self._stream.write(command + b"\r\n")
        self._stream.flush()
        return self._stream.readline().rstrip()

    def _write(self, command: bytes) -> str:
        reply = self._ask(command)
        if reply.isdigit() or reply in (b"STORED", b"TOUCHED", b"DELETED", b"OK", b"HD"):
            return OK
        starts = {
            b"NOT_FOUND": MISSING,
            b"NF": MISSING,
            b"NOT_STORED": "not stored",
            b"EX": "changed",
            b"CLIENT_ERROR": INVALID,
            b"SERVER_ERROR out of memory": FULL,
            b"SERVER_ERROR the write is stored in this pod, but a majority": NO_MAJORITY,
            b"SERVER_ERROR too few pods": NO_MAJORITY,
            b"SERVER_ERROR this pod can't reach a majority": NO_MAJORITY,
        }
        if not reply:
            return CLOSED
        if reply.endswith(b"; try again later"):
            return LOADING
        return next(outcome for start, outcome in starts.items() if reply.startswith(start))

    def get(self, key: bytes) -> bytes | None:
        return next(iter(self.get_many(key)), None)

    def get_many(self, *keys: bytes) -> list[bytes]:
        line, values = self._ask(b"get " + b" ".join(keys)), []
        while line.startswith(b"VALUE "):
            values.append(self._stream.read(int(line.split()[-1]) + 2)[:-2])
            line = self._stream.readline()
        return values

    def set(self, key: bytes, value: bytes, ttl: int = 0) -> str:
        return self._write(b"set %b 0 %d %d\r\n%b" % (key, ttl, len(value), value))

    def expire(self, key: bytes, ttl: int) -> str:
        return self._write(b"touch %b %d" % (key, ttl))

    def increment(self, key: bytes) -> str:
        return self._write(b"incr %b 1" % key)

    def delete(self, key: bytes) -> str:
        return self._write(b"delete %b" % key)

    def flush(self, _: bytes) -> str:
        return self._write(b"flush_all")

    def _cas_id(self, key: bytes) -> bytes:
        reply = self._ask(b"mg %b c" % key)
        return reply.removeprefix(b"HD c") if reply.startswith(b"HD c") else b"1"

    def take(self, key: bytes) -> int:
        """Sets a number to 0, because `incr` creates no key, and returns the old number."""
        while True:
            cas_id = self._ask(b"mg %b v c" % key).split()[-1][1:]
            number = int(self._stream.readline())
            if self._ask(b"cas %b 0 0 1 %b\r\n0" % (key, cas_id)) == b"STORED":
                return number


class AtomicMemcachedClient(MemcachedClient):
    def set(self, key: bytes, value: bytes, ttl: int = 0) -> str:
        name = b"add" if self.get(key) is None else b"replace"
        return self._write(b"%b %b 0 %d %d\r\n%b" % (name, key, ttl, len(value), value))

    def increment(self, key: bytes) -> str:
        return self._write(b"ma %b C%b" % (key, self._cas_id(key)))

    def delete(self, key: bytes) -> str:
        return self._write(b"md %b C%b" % (key, self._cas_id(key)))


PROTOCOLS = ("http", "redis", "memcached")


@contextmanager
def client_of(
    protocol: str, api: Api, wait: str = "0", is_atomic: bool = False
) -> Iterator[HttpClient | RedisClient | MemcachedClient]:
    """Yields a client of a protocol, connected to the node of `api`. `wait` is the acks that its writes wait for."""
    if protocol == "http":
        yield (AtomicHttpClient if is_atomic else HttpClient)(api, wait)
    elif protocol == "redis":
        with Redis(api=api, wait=wait) as port, port.client() as client:
            yield (AtomicRedisClient if is_atomic else RedisClient)(client)
    else:
        with Memcached(api=api, wait=wait) as port, port.connect() as client, client.makefile("rwb") as stream:
            yield (AtomicMemcachedClient if is_atomic else MemcachedClient)(stream)
