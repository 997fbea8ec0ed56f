"""Commands with very many arguments, which the parser splits in batches."""

import random

import pytest

from gossip.frontends.connection.parser import NeedsMemory
from gossip.frontends.redis.resp.parser import OversizedCommand, RedisParser
from tests.support.resp import encode


def parse(raw: bytes, packet_bytes: int, max_command_bytes: int = 2**25) -> list[object]:
    parser, requests = RedisParser(2**20, max_command_bytes, is_authenticated=lambda: True), []
    for start in range(0, len(raw), packet_bytes):
        parser.feed(raw[start : start + packet_bytes])
        requests += iter(parser.next_request, None)
    return requests


@pytest.mark.parametrize("seed", range(6))
def test_long_command_is_parsed_whatever_its_packets_and_arguments(seed) -> None:
    rng = random.Random(seed)
    args = [b"MGET", *rng.choices([b"", b"key", b"$3", b"\r", b"\n", b"k" * 100], k=1500)]
    if seed % 2:
        args[rng.randrange(1000, 1500)] = rng.choice([b"\r\n", b"a\r\n$1\r\nb"])
    _, *requests = parse(encode(*args) + encode("PING"), packet_bytes=(61, 1000, 2**16)[seed % 3])
    assert requests == [args, [b"PING"]]


def test_long_command_is_refused_one_byte_above_the_limit() -> None:
    args = [b"MGET"] * 2000
    assert parse(encode(*args), 2**16, max_command_bytes=136_000)[1:] == [args]
    refusal = OversizedCommand(b"MGET", "the command is too long (limit 135999 bytes)")
    assert parse(encode(*args) + encode("PING"), 2**16, max_command_bytes=135_999)[1:] == [refusal, [b"PING"]]


def test_command_reserves_memory_for_two_copies_of_its_values() -> None:
    beginning = b"*11\r\n$4\r\nMSET\r\n$1\r\nk\r\n$1000000\r\n"
    assert parse(beginning, 2**16) == [NeedsMemory(10_001_970)]
