"""One node with a client for each protocol. The clients have the same methods, so that one test runs over all."""

from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import quote

from tests.support.fakes import text_of
from tests.support.resp import Client
from tests.unit.api.api import Api
from tests.unit.memcached.serving import Memcached
from tests.unit.redis.serving import Redis

OK, MISSING, INVALID, FULL, NO_MAJORITY = "ok", "missing", "invalid key", "full", "no majority"
"""The outcomes of a write, independent of the protocol. Each client translates its replies to one of them."""


class HttpClient:
    name = "http"

    def __init__(self, api: Api, wait: str) -> None:
        self._api = api
        self._wait = "" if wait == "0" else f"&wait={wait}"

    def _write(self, method: str, path: str, key: bytes, more: str = "", body: bytes | None = None) -> str:
        status = self._api.request(method, f"{path}?k={quote(key)}{more}{self._wait}", body).status
        return {200: OK, 201: OK, 204: OK, 202: NO_MAJORITY, 404: MISSING, 422: INVALID, 507: FULL}[status]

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


class RedisClient:
    name = "redis"

    def __init__(self, client: Client) -> None:
        self._ask = client.ask

    def _write(self, *args: bytes | str | int) -> str:
        reply = self._ask(*args)
        codes = {"0": MISSING, "-UNSUPPORTED": INVALID, "-OOM": FULL, "-NOREPLICAS": NO_MAJORITY, "+OK": OK}
        return OK if isinstance(reply, int) and reply else codes[str(reply).split()[0]]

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
        if reply.isdigit() or reply in (b"STORED", b"TOUCHED", b"DELETED", b"OK"):
            return OK
        starts = {
            b"NOT_FOUND": MISSING,
            b"CLIENT_ERROR": INVALID,
            b"SERVER_ERROR out of memory": FULL,
            b"SERVER_ERROR the write is stored in this pod, but a majority": NO_MAJORITY,
        }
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


PROTOCOLS = ("http", "redis", "memcached")


@contextmanager
def client_of(protocol: str, api: Api, wait: str = "0") -> Iterator[HttpClient | RedisClient | MemcachedClient]:
    """Yields a client of a protocol, connected to the node of `api`. `wait` is the acks that its writes wait for."""
    if protocol == "http":
        yield HttpClient(api, wait)
    elif protocol == "redis":
        with Redis(api=api, wait=wait) as port, port.client() as client:
            yield RedisClient(client)
    else:
        with Memcached(api=api, wait=wait) as port, port.connect() as client, client.makefile("rwb") as stream:
            yield MemcachedClient(stream)
