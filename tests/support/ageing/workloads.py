"""The life cycles of real data. Each workload makes an hour of traffic, and checks the replies."""

import itertools
import random
from collections.abc import Iterator, Sequence

from tests.support.ageing.pod import Pod
from tests.support.resp import connected

FORTNIGHT = 14 * 86_400
VALUE = b"v" * 300
PIPELINE = 500


class Workload:
    """A workload. `size` is the number of writes or keys per hour; each class says which."""

    store_bytes = 64 * 2**20
    """The MAX_STORE_BYTES that the workload needs."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.writes = 0
        self.counters: Sequence[str] = ()
        """The keys of the counters that last."""
        self._rng = random.Random(1)
        self._ids = itertools.count()

    def run_hour(self, hour: int, pods: Sequence[Pod]) -> None:
        """Makes the traffic of an hour. The first pod is the oldest."""
        raise NotImplementedError

    def check(self, pods: Sequence[Pod]) -> None:
        """Asserts that the pods, which are in sync, have the data that should have lasted."""

    def _new_keys(self, prefix: str, count: int) -> list[str]:
        return [f"{prefix}{next(self._ids):010}" for _ in range(count)]

    def _pipelined(self, pod: Pod, commands: Sequence[Sequence[bytes | str | int]]) -> set[object]:
        """Sends writes to the Redis port, and returns their distinct replies."""
        self.writes += len(commands)
        return {reply for part in _parts(commands) for reply in pod.redis.pipeline(part)}

    def _set(self, pod: Pod, keys: Sequence[str], seconds: int, value: bytes = VALUE) -> None:
        """Writes values on the memcached port."""
        self.writes += len(keys)
        for part in _parts(keys):
            commands = [b"set %b 0 %d %d\r\n%b" % (key.encode(), seconds, len(value), value) for key in part]
            assert set(pod.memcached(commands)) == {b"STORED"}


def _parts(items: Sequence) -> Iterator[Sequence]:
    return (items[start : start + PIPELINE] for start in range(0, len(items), PIPELINE))


class Sessions(Workload):
    """`size` requests save or renew their sessions. After about 200 requests a user goes, and the session stays."""

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self._active = self._new_keys("session:", min(3000, size // 4))
        self._saved: set[str] = set()

    def _requests(self, count: int) -> list[str]:
        keys = []
        for _ in range(count):
            user = self._rng.randrange(len(self._active))
            if self._rng.random() < 1 / 200:
                (self._active[user],) = self._new_keys("session:", 1)
            keys.append(self._active[user])
        return keys

    def run_hour(self, hour: int, pods: Sequence[Pod]) -> None:
        saves, items, puts = (self._requests(self.size * percent // 100) for percent in (75, 15, 1))
        assert self._pipelined(pods[hour % 3], [("SETEX", key, FORTNIGHT, VALUE) for key in saves]) == {"+OK"}
        self._set(pods[1], items, FORTNIGHT)
        assert pods[2].http([("PUT", f"/map/{key}?ttl={FORTNIGHT}", VALUE) for key in puts]) <= {201, 204}
        self._saved.update(saves, items, puts)

        expires, touches, renews = (self._requests(self.size * percent // 100) for percent in (5, 3, 1))
        assert self._pipelined(pods[0], [("EXPIRE", key, FORTNIGHT) for key in expires]) <= {0, 1}
        replies = pods[1].memcached([b"touch %b %d" % (key.encode(), FORTNIGHT) for key in touches])
        assert set(replies) <= {b"TOUCHED", b"NOT_FOUND"}
        assert pods[2].http([("POST", f"/renew?k={key}&ttl={FORTNIGHT}", None) for key in renews]) <= {204, 404}
        self.writes += len(puts) + len(touches) + len(renews)

    def check(self, pods: Sequence[Pod]) -> None:
        assert [pod.redis.ask("DBSIZE") >= len(self._saved) for pod in pods] == [True] * 3


class Cache(Workload):
    """`size` new values displace a quarter of a full cache, while a few old ones are read all the time."""

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.store_bytes = round(size * 334 / 0.26)
        self._hot = self._new_keys("cache:", 20)

    def run_hour(self, hour: int, pods: Sequence[Pod]) -> None:
        if not hour:
            self._set(pods[0], self._hot, seconds=0)
        self.check(pods)
        keys = self._new_keys("cache:", self.size)
        ttl = () if b"allkeys-lru" in pods[0].redis.ask("INFO") else ("EX", FORTNIGHT)
        assert self._pipelined(pods[hour % 3], [("SET", key, VALUE, *ttl) for key in keys[::2]]) == {"+OK"}
        self._set(pods[1], keys[1::2], FORTNIGHT)

    def check(self, pods: Sequence[Pod]) -> None:
        assert pods[0].redis.ask("MGET", *self._hot) == [VALUE] * 20


class FillAndEmpty(Workload):
    """`size` keys fill two thirds of the map every other hour. Then they expire, are flushed, or are deleted."""

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.store_bytes = size * 500
        self._is_full = False

    def run_hour(self, hour: int, pods: Sequence[Pod]) -> None:
        ending = hour // 2 % 3
        if hour % 2 == 0:
            keys, seconds = self._new_keys("batch:", self.size), FORTNIGHT if ending else 1800
            assert self._pipelined(pods[1], [("SETEX", key, seconds, VALUE) for key in keys[::2]]) == {"+OK"}
            self._set(pods[2], keys[1::2], seconds)
        elif ending == 1:
            assert pods[1].redis.ask("FLUSHDB") == "+OK"
        elif ending == 2:
            assert pods[0].http([("DELETE", "/keys?prefix=batch:", None)]) == {200}
        self._is_full = hour % 2 == 0

    def check(self, pods: Sequence[Pod]) -> None:
        assert len(pods[0].redis.ask("KEYS", "batch:*")) == (self.size if self._is_full else 0)


class Counters(Workload):
    """Each pod increments each of `size` lasting counters: on the Redis port, which waits, or on the other ports."""

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.counters = self._new_keys("views:", size)
        self._total = 0

    def run_hour(self, hour: int, pods: Sequence[Pod]) -> None:
        of_http, of_memcached = self.counters[::4], self.counters[1::4]
        if not hour:
            assert self._pipelined(pods[0], [("SETEX", key, 26 * FORTNIGHT, 0) for key in of_memcached]) == {"+OK"}
        for pod in pods:
            self._total += 1
            assert pod.http([("POST", f"/add?k={key}", None) for key in of_http]) == {200}
            assert all(map(bytes.isdigit, pod.memcached([b"incr %b 1" % key.encode() for key in of_memcached])))
            replies = self._pipelined(pod, [("INCR", key) for key in self.counters[2::4] + self.counters[3::4]])
            assert replies == {self._total}
            self.writes += len(of_http) + len(of_memcached)

    def check(self, pods: Sequence[Pod]) -> None:
        for pod in pods:
            assert pod.redis.ask("MGET", *self.counters) == [b"%d" % self._total] * self.size


class Transactions(Workload):
    """`size` transactions each change a hash of 700 kB, and renew a session."""

    def run_hour(self, hour: int, pods: Sequence[Pod]) -> None:
        redis = pods[0].redis
        assert redis.ask("SETEX", "owner", FORTNIGHT, VALUE) == "+OK"
        if not hour:
            assert redis.ask("HSET", "cart", "count", 0, "items", bytes(700_000)) == 2
        for number in range(self.size):
            commands = [("MULTI",), ("HSET", "cart", "count", number), ("EXPIRE", "owner", FORTNIGHT), ("EXEC",)]
            assert redis.pipeline(commands)[-1] == [0, 1]
        self.writes += self.size


class ShortLived(Workload):
    """`size` rate limits, locks, scripts, listings and messages, which should leave nothing behind."""

    _UNLOCK = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end"

    def run_hour(self, hour: int, pods: Sequence[Pod]) -> None:
        pod, other, channel = pods[0], pods[1 + hour % 2], f"room:{hour}"
        logins, locks = self._new_keys("login:", self.size), self._new_keys("lock:", self.size)
        assert self._pipelined(other, [("INCR", key) for key in logins]) == {1}
        assert self._pipelined(pod, [("EXPIRE", key, 600) for key in logins]) == {1}
        assert pod.http([("POST", f"/limit?k={key}&max=5&per=60", None) for key in logins]) == {200}
        assert self._pipelined(pod, [("SET", key, "me", "NX", "EX", 600) for key in locks]) == {"+OK"}
        assert len(pod.redis.ask("KEYS", "lock:*")) == self.size
        assert pod.http([("GET", "/keys?prefix=lock:", None)]) == {200}
        assert self._pipelined(pod, [("EVAL", self._UNLOCK, 1, key, "me") for key in locks]) == {1}
        with connected(pod.node.redis_port) as subscriber:
            subscriber.ask("SUBSCRIBE", channel)
            self._pipelined(other, [("PUBLISH", channel, key) for key in locks])
            assert [subscriber.read()[2].decode() for _ in locks] == locks
