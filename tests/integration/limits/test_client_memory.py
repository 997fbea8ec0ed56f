"""What Redis clients make a node hold or compute is bounded in sum, not only for each connection.

The node may serve, refuse or disconnect these clients. `Attack` checks its memory, and that it serves others.
"""

import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.support.cluster import cluster
from tests.support.freezing import freeze
from tests.support.hostile.attack import (
    MAX_MIB,
    SERVED,
    TIMEOUT_SECONDS,
    Attack,
    UnreadingClient,
    concurrently,
    memory_mib,
    node_cpu_seconds,
    send,
)
from tests.support.hostile.ports import MIB, REDIS
from tests.support.margins import assert_below, baseline_cpu_seconds
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import Client, connected, encode
from tests.support.timeouts import ENDLESS

pytestmark = pytest.mark.cpu


@pytest.fixture
def nodes() -> Iterator[list[RunningNode]]:
    """A node and its peer. They are new for each test, because memory that an earlier test freed would hide growth."""
    with cluster([["--redis-port=0"]] * 2) as running:
        assert send(running[0].redis_port, encode("SET", "kept", SERVED)) == b"+OK\r\n"
        yield running


@pytest.fixture
def node(nodes: list[RunningNode]) -> RunningNode:
    return nodes[0]


@pytest.fixture
def attack(nodes: list[RunningNode]) -> Attack:
    return Attack(*nodes, REDIS)


def hold(stack: ExitStack, node: RunningNode, raw: bytes, replies: int) -> Client:
    """Sends commands, and reads so many replies unless the node disconnects. The connection stays open."""
    connection = stack.enter_context(socket.create_connection(("127.0.0.1", node.redis_port), timeout=TIMEOUT_SECONDS))
    client = Client(stack.enter_context(connection.makefile("rb")))
    with suppress(ConnectionError):
        connection.sendall(raw)
        for _ in range(replies):
            if client.read() == "":
                break
    return client


def names(prefix: str, count: int) -> list[str]:
    return [f"{prefix}-{number}" for number in range(count)]


def work_for(node: RunningNode, act: Callable[[], object]) -> float:
    """Returns the node's CPU seconds during a call."""
    before = node_cpu_seconds(node)
    act()
    return node_cpu_seconds(node) - before


# Memory


def test_burst_to_many_subscribers(node: RunningNode, attack: Attack, is_full_run: bool) -> None:
    with attack, ExitStack() as stack:
        for _ in range(200 if is_full_run else 80):
            UnreadingClient(stack, node.redis_port, encode("SUBSCRIBE", "events")).wait()
        burst = [encode("PUBLISH", "events", b"%4d" % number * 250) for number in range(2000)]
        send(node.redis_port, b"".join([encode("MULTI"), *burst, encode("EXEC")]))
        attack.last()


def test_short_transaction_with_a_huge_reply(node: RunningNode, attack: Attack) -> None:
    assert send(node.redis_port, encode("SET", "page", b"v" * MIB)) == b"+OK\r\n"
    with attack, ExitStack() as stack:
        hold(stack, node, encode("MULTI") + encode("GETRANGE", "page", 1, -1) * 300 + encode("EXEC"), 301)
        attack.last()


def test_many_clients_that_leave_their_replies_unread(node: RunningNode, attack: Attack) -> None:
    assert send(node.redis_port, encode("SET", "page", b"v" * MIB)) == b"+OK\r\n"
    with attack, ExitStack() as stack:
        for _ in range(20):
            UnreadingClient(stack, node.redis_port, encode("GETRANGE", "page", 1, -1) * 50).wait()
        attack.last()


def test_many_large_commands_at_once(node: RunningNode, attack: Attack, is_full_run: bool) -> None:
    command = encode("MSET", *(word for key in names("page", 10) for word in (key, b"v" * 10**6)))
    with attack:
        concurrently(60 if is_full_run else 20, lambda: send(node.redis_port, command))


def test_large_commands_wait_for_a_peer_that_hangs(nodes: list[RunningNode], attack: Attack) -> None:
    """The messages for the peer must not pile up meanwhile."""
    command = encode("MSET", *(word for key in names("page", 10) for word in (key, b"v" * 10**6)))
    with attack:
        freeze(nodes[1])
        concurrently(9, lambda: send(nodes[0].redis_port, command))
        nodes[1].process.send_signal(signal.SIGCONT)


def test_many_open_transactions(node: RunningNode, attack: Attack) -> None:
    transaction = encode("MULTI") + encode("SET", "page", b"v" * 10**6) * 8
    with attack, ExitStack() as stack:
        for _ in range(30):
            hold(stack, node, transaction, 9)
        attack.last()


@pytest.mark.parametrize(
    ("word", "commands"), [("ab", 3900), pytest.param("", 18_000, marks=pytest.mark.release)], ids=["short", "empty"]
)
def test_open_transaction_of_tiny_arguments(node: RunningNode, attack: Attack, word: str, commands: int) -> None:
    with attack, ExitStack() as stack:
        hold(stack, node, encode("MULTI") + encode("MGET", *[word] * 990) * commands, 1 + commands)
        attack.last()


@pytest.mark.release  # a larger size: the unit tests set a small limit
def test_many_subscriptions(node: RunningNode, attack: Attack) -> None:
    with attack, ExitStack() as stack:
        for client in range(4):
            channels = names(f"channel-of-client-{client}", 100_000)
            commands = [encode("SUBSCRIBE", *channels[start : start + 1000]) for start in range(0, 100_000, 1000)]
            subscriber = stack.enter_context(connected(node.redis_port))
            with suppress(ConnectionError):
                for command in commands:
                    subscriber.stream.write(command)
                    subscriber.stream.flush()
                    if not all(isinstance(subscriber.read(), list) for _ in range(1000)):
                        break
        attack.last()


def test_clients_without_the_token_reserve_no_memory(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("a-token-that-is-long-enough-for-the-node")
    with (
        RunningNode("--redis-port=0", f"--client-token-file={token}", f"--request-seconds={ENDLESS}") as node,
        ExitStack() as stack,
    ):
        before = memory_mib(node, "VmRSS")
        for raw in [b"*250000\r\n"] * 3 + [b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1048576\r\n" + b"v" * 100_000] * 100:
            UnreadingClient(stack, node.redis_port, raw)
        client = stack.enter_context(connected(node.redis_port))
        assert client.ask("AUTH", token.read_text()) == "+OK"
        assert [client.ask("SET", "page", b"v" * 100_000) for _ in range(20)] == ["+OK"] * 20
        assert_below(memory_mib(node, "VmHWM") - before, MAX_MIB, "MiB of growth of the peak memory")


# CPU


def subscribe(client: Client, channels: list[str]) -> None:
    client.send([("SUBSCRIBE", *channels)])
    assert [client.read()[1] for _ in channels] == [channel.encode() for channel in channels]


def test_subscriber_with_many_channels_leaves_quickly(node: RunningNode, attack: Attack) -> None:
    channels = names("room", 5000)
    with attack, connected(node.redis_port) as client, ExitStack() as subscription:
        subscribe(subscription.enter_context(connected(node.redis_port)), channels)
        assert client.ask("PUBSUB", "NUMSUB", *channels[:1000])[1::2] == [1] * 1000

        def leave() -> None:
            subscription.close()
            wait_until(lambda: client.ask("PUBSUB", "CHANNELS") == [], TIMEOUT_SECONDS, "no channels", pause=0.2)

        assert_below(work_for(node, leave), baseline_cpu_seconds(), "CPU seconds")


def test_numsub_of_many_channels_is_answered_or_refused_quickly(nodes: list[RunningNode], attack: Attack) -> None:
    channels = names("room", 100_000)
    with attack, connected(nodes[0].redis_port) as client, connected(nodes[1].redis_port) as publisher:
        before = node_cpu_seconds(nodes[0])
        client.send([("PUBSUB", "NUMSUB", *channels)])
        assert publisher.ask("PUBLISH", "events", "meanwhile") == 0
        reply = client.read()
        assert reply[1::2] == [0] * 100_000 if isinstance(reply, list) else "too many channels" in reply
        assert_below(node_cpu_seconds(nodes[0]) - before, 2 * baseline_cpu_seconds(), "CPU seconds")


def test_unsubscribing_costs_about_as_much_as_subscribing(node: RunningNode, attack: Attack) -> None:
    channels = names("room", 15_000)

    def one_by_one(name: str) -> None:
        for start in range(0, len(channels), 500):
            replies = client.pipeline([(name, channel) for channel in channels[start : start + 500]])
            assert {reply[0] for reply in replies} == {name.encode()}

    with attack, connected(node.redis_port) as client:
        subscribing = work_for(node, lambda: one_by_one("subscribe"))
        assert_below(work_for(node, lambda: one_by_one("unsubscribe")), 4 * subscribing + 0.5, "CPU seconds")
