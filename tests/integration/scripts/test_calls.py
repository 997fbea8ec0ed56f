"""The commands that scripts call: TIME on nodes whose clocks differ, and writes beyond the limits."""

import itertools
import time
from contextlib import ExitStack

import pytest

from tests.support.clock import SteppedClock
from tests.support.cluster import are_in_sync, peers_flag
from tests.support.mentions import Mentions
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.resp import connected

NOW = "local time = redis.call('TIME') local micros = time[1] * 1e6 + time[2] "

TOKEN_BUCKET = f"""{NOW}
    local rate, burst, second = 2, 4, tonumber(time[1])
    local tokens = tonumber(redis.call('GET', KEYS[1]) or burst)
    local refilled = tonumber(redis.call('GET', KEYS[2]) or second)
    tokens = math.min(burst, tokens + rate * math.max(0, second - refilled))
    local admitted = tokens >= 1 and 1 or 0
    redis.call('SETEX', KEYS[1], 600, tokens - admitted)
    redis.call('SETEX', KEYS[2], 600, second)
    return {{admitted, micros}}
"""


@pytest.fixture
def skewed(tmp_path):
    """Three nodes with a client each, and the wall clock of the first node."""
    clock, ports = SteppedClock(tmp_path / "clock"), free_ports(3)
    flags = peers_flag(ports), "--gossip-interval=0.1", "--redis-port=0"
    with ExitStack() as stack:
        nodes = [
            stack.enter_context(RunningNode(*flags, peer_port=port, environ=environ))
            for port, environ in zip(ports, (clock.environ, None, None), strict=True)
        ]
        wait_until(lambda: are_in_sync(nodes))
        yield nodes, [stack.enter_context(connected(node.redis_port)) for node in nodes], clock


def test_token_bucket_admits_its_rate_although_one_clock_is_ahead(skewed, is_full_run):
    _, clients, clock = skewed
    clock.set(0.1)
    started, replies = time.monotonic(), []
    for client in itertools.cycle(clients):
        replies.append(client.ask("EVAL", TOKEN_BUCKET, 2, "tokens", "refilled"))
        if time.monotonic() > started + (12 if is_full_run else 1.2):
            break
    seconds = time.monotonic() - started
    admitted, times = zip(*replies, strict=True)
    assert sum(admitted) <= 4 + 2 * (seconds + 1.1)
    assert [*times] == sorted(times)


def test_time_goes_on_from_that_of_a_fast_node_that_has_left_and_expires_no_key_early(skewed):
    (fast_node, *_), (fast, second, third), clock = skewed
    read_time = ("EVAL", NOW + "return micros", 1, "k")
    clock.set(50)
    times = [client.ask(*read_time) for client in (fast, second, fast)]
    fast_node.process.terminate()
    fast_node.process.wait()
    times += [client.ask(*read_time) for client in (third, second, third)]
    assert times == sorted(times)

    lock = NOW + "redis.call('SET', KEYS[1], 1) redis.call('PEXPIREAT', KEYS[1], math.floor(micros / 1000) + 600000)"
    before = time.time()
    second.ask("EVAL", lock, 1, "k")
    assert before + 599 < third.ask("PEXPIRETIME", "k") / 1000 < time.time() + 651

    third.ask("EVAL", "redis.call('SET', KEYS[1], 1, 'EX', 600)", 1, "k")
    assert second.ask("TTL", "k") <= 600


@pytest.fixture(scope="module")
def node():
    with RunningNode("--redis-port=0") as running:
        yield running


def test_unknown_command_is_named_in_the_error_and_in_the_log(node):
    error = "ERR Unknown Redis command called from script: 'FROB'"
    with connected(node.redis_port) as client:
        assert client.ask("EVAL", "return redis.call('frob', 'k')", 0).startswith(f"-{error}")
    wait_until(lambda: error in node.log)


def test_values_that_a_script_copies_count_against_its_memory(node):
    script = "for i = 1, ARGV[1] do redis.call('COPY', KEYS[1], 'copy' .. i) end"
    with connected(node.redis_port) as client:
        client.ask("SET", "big", bytes(10**6))
        assert client.ask("EVAL", script, 1, "big", 24).startswith("-OOM the script needs too much memory")
        assert client.ask("KEYS", "copy*") == []
        assert client.pipeline([("EVAL", script, 1, "big", 2), ("EXISTS", "copy1", "copy2")]) == [None, 2]


@pytest.mark.parametrize(("policy", "value"), [("volatile-lru", b"old"), ("allkeys-lru", None)])
def test_script_cannot_store_a_value_that_is_too_long(policy, value):
    flags = "--redis-port=0", "--max-value-bytes=1000", f"--eviction-policy={policy}"
    with RunningNode(*flags) as node, connected(node.redis_port) as client:
        client.ask("SET", "k", "old")
        reply = client.ask("EVAL", "return redis.call('SET', KEYS[1], string.rep('x', 1001))", 1, "k")
        assert reply == Mentions("-OVERLIMIT ", "1001 bytes (limit 1000)")
        assert client.ask("GET", "k") == value
        assert client.ask("EVAL", "return redis.call('SET', KEYS[1], string.rep('x', 1000))", 1, "k") == "+OK"
