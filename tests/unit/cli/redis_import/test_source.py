"""Reading a source that does what a real Redis does only by chance, or in another version: a scripted server."""

import json
import socket
import threading
import time
from contextlib import contextmanager, suppress

import pytest

from gossip.cli.redis_import import SourceError
from gossip.cli.redis_import.keys import Obstacle
from gossip.cli.redis_import.records import Skipped, read_batches
from gossip.cli.redis_import.server import Server
from gossip.cli.redis_import.url import parse_url
from gossip.cli.redis_import.values import ValueReader
from gossip.store.entries.collection import Fields
from tests.support.resp import Client, encode

WRONG_TYPE = b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"


def bulk(text):
    return b"$%d\r\n%b\r\n" % (len(text), text.encode())


def page(cursor, *strings):
    return b"*2\r\n" + bulk(cursor) + encode(*strings)


STRING = {
    "INFO server": bulk("redis_mode:standalone"),
    "INFO keyspace": bulk("db0:keys=1"),
    "SCAN": page("0", "k"),
    "TYPE": b"+string\r\n",
    "PTTL": b":-1\r\n",
    "STRLEN": b":1\r\n",
    "GET": bulk("v"),
}
HASH = STRING | {"TYPE": b"+hash\r\n", "HLEN": b":1\r\n", "HGETALL": encode("f", "v")}
SORTED_SET = STRING | {"TYPE": b"+zset\r\n", "ZCARD": b":900\r\n"}


@contextmanager
def scripted(replies, login="", timeout=20):
    """Yields a Server whose commands are answered from `replies`, by their first two words or their first.

    A list has one reply for each call. A reply without a final line break closes the connection.
    """
    replies = {start: [*reply] if isinstance(reply, list) else reply for start, reply in replies.items()}

    def serve():
        with suppress(Exception), listener.accept()[0] as connection, connection.makefile("rwb") as stream:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                words = [word.decode() for word in Client(stream).read()]
                unknown = f"-ERR unknown command '{words[0]}', with args beginning with: {words[1:]}\r\n".encode()
                reply = replies.get(" ".join(words[:2]), replies.get(words[0], unknown))
                reply = reply.pop(0) if isinstance(reply, list) else reply
                connection.sendall(reply)
                if reply and not reply.endswith(b"\n"):
                    return

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        with Server(parse_url(f"redis://{login}127.0.0.1:{listener.getsockname()[1]}", {}), timeout) as server:
            yield server


def read_all(replies, **options):
    """Returns the name of each key with its data or obstacle, at a limit of 100,000 bytes."""
    with scripted(replies, **options) as server:
        reader = ValueReader(server, 100_000)
        return [(key.name, getattr(value, "data", value)) for keys in server.scan() for key, value in reader.read(keys)]


@pytest.mark.parametrize(
    "replies",
    [
        STRING | {"TYPE": b"+none\r\n"},
        STRING | {"PTTL": b":-2\r\n"},
        STRING | {"GET": b"$-1\r\n"},
        STRING | {"PTTL": [b":5\r\n", b":-2\r\n"]},
        HASH | {"HGETALL": b"*0\r\n"},
        HASH | {"HLEN": b":900\r\n", "HSCAN": page("0")},
    ],
)
def test_key_that_vanishes_is_left_out(replies):
    assert read_all(replies) == []


@pytest.mark.parametrize(
    ("replies", "obstacle"),
    [
        (STRING | {"STRLEN": WRONG_TYPE, "GET": WRONG_TYPE}, Obstacle.CHANGED),
        (HASH | {"HLEN": b":900\r\n", "HSCAN": [page("7", "f", "v"), WRONG_TYPE]}, Obstacle.CHANGED),
        (STRING | {"GET": bulk("x" * 100_001)}, Obstacle.TOO_LARGE),
        (HASH | {"HGETALL": encode("f", "x" * 200_000, "g", "v")}, Obstacle.TOO_LARGE),
        (HASH | {"HLEN": b":900\r\n", "HSCAN": page("7", "f", "x" * 60_000)}, Obstacle.TOO_LARGE),
        (HASH | {"INFO keyspace": bulk("db0:keys=1,subexpiry=1"), "HPTTL": b"*1\r\n:9\r\n"}, Obstacle.FIELD_TTLS),
    ],
)
def test_obstacle_that_shows_only_in_the_value_is_reported(replies, obstacle):
    assert read_all(replies) == [(b"k", obstacle)]


def test_sorted_set_is_put_in_order_with_our_spelling_and_the_latest_score_of_a_member():
    pages = [page("7", "b", "0.1", "a", "inf"), page("0", "c", "100000000000000000", "a", "-1")]
    ((_, value),) = read_all(SORTED_SET | {"ZSCAN": pages})
    assert [*Fields(value).items()] == [(b"a", b"-1"), (b"b", b"0.10000000000000001"), (b"c", b"1e+17")]


def test_score_that_is_no_number_ends_the_import():
    with pytest.raises(SourceError, match="to ZSCAN is not"):
        read_all(SORTED_SET | {"ZSCAN": page("0", "a", "nan")})


def test_record_has_the_ttl_of_its_key():
    earliest = time.time() + 600
    with scripted(STRING | {"PTTL": b":600000\r\n"}) as server:
        (batch,) = read_batches(server, 100_000, Skipped())
    record = json.loads(batch.lines)
    assert earliest - 0.01 <= record.pop("expiry") / 1e6 <= time.time() + 600
    assert record == {"key": "k", "evictable": True, "flushable": True, "base64": "dg=="}


def test_repeated_keys_and_fields_count_once():
    replies = HASH | {"SCAN": [page("4", "k", "k"), page("0", "k")], "HLEN": b":900\r\n"}
    [(_, data)] = read_all(replies | {"HSCAN": [page("7", "f", "1", "g", "2"), page("0", "g", "3")]})
    assert [*Fields(data).items()] == [(b"f", b"1"), (b"g", b"3")]


def test_user_is_left_out_for_a_server_without_users():
    replies = STRING | {"AUTH h": b"-ERR wrong number of arguments for 'auth' command\r\n", "AUTH pw": b"+OK\r\n"}
    assert read_all(replies, login="h:pw@") == [(b"k", b"v")]


@pytest.mark.parametrize(
    ("replies", "message"),
    [
        ({}, "has no command AUTH"),
        ({"AUTH": b"-ERR s3cret is wrong\r\n"}, "refused the user or the password"),
        ({"AUTH": b"HTTP/1.1 400 s3cret\r\n"}, "as a Redis server does; check"),
        ({"AUTH": b"*1\r\n" * 5000}, "doesn't answer as a Redis server does"),
        ({"AUTH": b"+OK\r\n", "GET": b"$9\r\nhalf"}, "has closed the connection$"),
        ({"AUTH": b"+OK\r\n", "GET": b"$99999999999999999999\r\nhalf"}, "has closed the connection$"),
        ({"AUTH": b"+OK\r\n", "SCAN": b"*1\r\n:1\r\n"}, "to SCAN is not"),
        ({"AUTH": b"+OK\r\n", "SCAN": b"-LOADING \x1b[2Jdata\r\n"}, r"can't be read now: LOADING \?\[2Jdata"),
        ({"AUTH": b"+OK\r\n", "TYPE": b"-MOVED 1 other:6379\r\n"}, "can't read a Redis Cluster"),
    ],
)
def test_failure_is_explained_without_the_password(replies, message):
    with pytest.raises(SourceError, match=message) as caught:
        read_all(STRING | replies, login=":s3cret@")
    assert "s3cret" not in str(caught.value)


@pytest.mark.slow
def test_silent_source_times_out():
    with pytest.raises(SourceError, match=r"has not answered for 0\.1 s"):
        read_all({"INFO": b""}, timeout=0.1)
