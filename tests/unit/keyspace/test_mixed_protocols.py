"""A value that one protocol writes and another one changes."""

from tests.unit.frontends.http.api import Api
from tests.unit.keyspace.protocols import client_of


def test_flush_deletes_a_redis_value_after_memcacheds_append():
    api = Api()
    with client_of("redis", api) as redis, client_of("memcached", api) as memcached:
        redis.set(b"a", b"1")
        memcached._write(b"append a 0 0 1\r\n2")
        assert redis.get(b"a") == b"12"
        redis.flush(b"")
        assert redis.get(b"a") is None
