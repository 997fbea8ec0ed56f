"""The replies that no dialogue can show (`dialogues.py`): those of the clock, of subscribers and of RESP3."""

from tests.unit.frontends.redis.serving import serving


def test_time_is_that_of_the_node_and_its_command_table_is_empty() -> None:
    with serving() as redis, redis.client() as client:
        redis.api.wall.now = 2_000_000_000_000_123
        assert client.ask("TIME") == [b"2000000000", b"123"]
        assert (client.ask("COMMAND"), client.ask("COMMAND", "COUNT")) == ([], 0)


def test_subscriptions_to_channels_and_patterns_begin_and_end() -> None:
    with serving() as redis, redis.client() as subscriber, redis.client() as client:
        assert subscriber.ask("PSUBSCRIBE", "news.*") == [b"psubscribe", b"news.*", 1]
        assert subscriber.ask("SUBSCRIBE", "news.a") == [b"subscribe", b"news.a", 2]
        assert (client.ask("PUBLISH", "news.a", "1"), client.ask("PUBSUB", "NUMPAT")) == (2, 1)
        assert subscriber.read() == [b"message", b"news.a", b"1"]
        assert subscriber.read() == [b"pmessage", b"news.*", b"news.a", b"1"]
        assert str(subscriber.ask("GET", "a")).startswith("-ERR GET is not allowed while you are subscribed")
        assert subscriber.ask("PUNSUBSCRIBE") == [b"punsubscribe", b"news.*", 1]
        assert subscriber.ask("UNSUBSCRIBE", "news.a") == [b"unsubscribe", b"news.a", 0]
        assert (client.ask("PUBLISH", "news.a", "2"), subscriber.ask("GET", "a")) == (0, None)


def test_resp3_has_its_own_nil_and_pushes_until_a_reset() -> None:
    with serving() as redis:
        replies = redis.talk(b"HELLO 3\r\nGET a\r\nSUBSCRIBE c\r\nRESET\r\nGET a\r\n")
        assert replies.startswith(b"%7\r\n")
        assert replies.endswith(b"_\r\n>3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n+RESET\r\n$-1\r\n")
