"""What stock clients see on three nodes with default settings. Redis passes the tests that use `servers`, too."""

import json
import re
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import redis
import requests
from pymemcache.client.base import Client as Memcached
from pymemcache.exceptions import MemcacheServerError

from tests.compat.redis.comparison import empty
from tests.support.cluster import cluster
from tests.support.freezing import freeze
from tests.support.mentions import Mentions
from tests.support.nodes import RunningNode, wait_until
from tests.support.programs import program, run
from tests.support.resp import Client, Servers, connected, encode

MIB = 2**20
PATIENCE = 60.0


@pytest.fixture
def pods(servers: Servers) -> Iterator[list[redis.Redis]]:
    """A client of redis-py in each pod, with empty databases."""
    empty(servers)
    with ExitStack() as stack:
        yield [stack.enter_context(redis_py(port)) for port in servers.ports]


def redis_py(port: int) -> redis.Redis:
    return redis.Redis("127.0.0.1", port, socket_timeout=PATIENCE)


def php(port: int, code: str) -> object:
    """Runs PHP code in which `$redis` is connected, and returns the value of `$result`."""
    source = f"$redis = new Redis(); $redis->connect('127.0.0.1', {port}); {code} echo json_encode($result);"
    return json.loads(run(program("php"), "-r", source))


def race(first: Client, first_words: Sequence[str], second: Client, second_words: Sequence[str]) -> None:
    first.send([first_words])
    second.send([second_words])
    first.read()
    second.read()


def wait_for_warning(node: RunningNode, since: int, text: str) -> None:
    """Waits until the node logs a warning with this text. The first `since` characters of the log are ignored."""
    warning = re.compile(f"level=warn.*{text}", re.IGNORECASE)
    wait_until(lambda: warning.search(node.log, since), what=f"a warning with {text!r}")


@contextmanager
def paused(*nodes: RunningNode) -> Iterator[None]:
    for node in nodes:
        freeze(node)
    try:
        wait_until(lambda: all(") T " in Path(f"/proc/{node.process.pid}/stat").read_text() for node in nodes))
        yield
    finally:
        for node in nodes:
            node.process.send_signal(signal.SIGCONT)


# Data never runs as commands


@pytest.mark.parametrize("pause", [0, 0.1])
def test_oversized_value_in_a_pipeline_gets_one_error(
    nodes: list[RunningNode], pods: list[redis.Redis], pause: float
) -> None:
    pods[0].set("other", "kept")
    big = encode("SET", "big", b"text\r\nDEL other\r\n" * 500_000)
    with connected(nodes[0].redis_port) as client:
        client.stream.write(encode("SET", "small", 1) + big[:100])
        client.stream.flush()
        time.sleep(pause)
        client.stream.write(big[100:])
        client.send([("GET", "small")])
        replies = [client.read() for _ in range(3)]
    assert replies == ["+OK", Mentions("-OVERLIMIT ", "8500000 bytes (limit 8388608)", "MAX_VALUE_BYTES"), b"1"]
    assert [pod.mget("other", "small", "big") for pod in pods] == [[b"kept", b"1", None]] * 3


# A TTL change leaves the value alone


@pytest.mark.parametrize("seconds_ago", [0, 2], ids=["just now", "long ago"])
def test_counter_on_an_expired_key_starts_at_one_and_expires(pods: list[redis.Redis], seconds_ago: int) -> None:
    key = f"expired-{seconds_ago}"  # a new key, without tombstones of other tests
    pods[0].set(key, 100, px=20)
    wait_until(lambda: not any(pod.exists(key) for pod in pods))
    time.sleep(seconds_ago)  # the nodes replace an expired value with a tombstone
    assert (pods[1].incr(key), pods[1].expire(key, 600)) == (1, True)
    assert [pod.get(key) for pod in pods] == [b"1"] * 3
    assert all(500 < pod.ttl(key) <= 600 for pod in pods)


def test_increments_add_up_beside_an_unchanged_expiry(pods: list[redis.Redis], is_full_run: bool) -> None:
    rounds, total = (200, b"601") if is_full_run else (40, b"121")
    until = int(time.time()) + 600

    def hit(pod: redis.Redis) -> None:
        for _ in range(rounds):
            pod.pipeline(transaction=False).incr("hits").expireat("hits", until).execute()

    pods[0].pipeline().incr("hits").expireat("hits", until).execute()
    with ThreadPoolExecutor() as threads:
        [*threads.map(hit, pods)]
    assert [(pod.get("hits"), pod.expiretime("hits")) for pod in pods] == [(total, until)] * 3


def test_renewed_counter_keeps_its_count_until_it_expires(pods: list[redis.Redis]) -> None:
    until = int(time.time() * 1000) + 2000
    pods[0].pipeline().incr("renewed").pexpireat("renewed", until).incrby("renewed", 99).execute()
    pods[1].pexpireat("renewed", until + 150)
    seen = set()
    while any(values := [pod.get("renewed") for pod in pods]):
        seen.update(values)
        time.sleep(0.01)
        assert time.time() < until / 1000 + PATIENCE
    assert seen <= {b"100", None}


@pytest.mark.parametrize("renewal", ["EXPIRE {} 500", "GETEX {} EX 500"])
@pytest.mark.parametrize(("write", "value"), [("DEL {}", None), ("SETEX {} 600 new", b"new")])
def test_shorter_ttl_does_not_undo_a_write_of_another_pod(
    servers: Servers, pods: list[redis.Redis], write: str, value: bytes | None, renewal: str
) -> None:
    keys = [f"session-{number}" for number in range(30)]
    with connected(servers.ports[0]) as first, connected(servers.ports[1]) as second:
        first.pipeline([("SETEX", key, 600, "old") for key in keys])
        for key in keys:
            race(first, write.format(key).split(), second, renewal.format(key).split())
    assert [pod.mget(keys) for pod in pods] == [[value] * 30] * 3


# Writes wait for peers


@pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL"])
def test_flush_reaches_all_pods_before_its_reply(pods: list[redis.Redis], flush: str) -> None:
    found = []
    for _ in range(30):
        pods[0].set("page", "old", ex=600)
        pods[0].execute_command(flush)
        found += [pods[1].get("page"), pods[2].get("page")]
    assert found == [None] * 60


@pytest.fixture
def own_nodes(checkout: Path, request: pytest.FixtureRequest) -> Iterator[list[RunningNode]]:
    """Three nodes that a test may pause. The fixture's parameter has their further flags."""
    flags = ["--redis-port=0", "--memcached-port=0", *getattr(request, "param", ())]
    with cluster([flags] * 3, fast_gossip=False, root=checkout) as running:
        yield running


@pytest.mark.parametrize("own_nodes", [["--redis-wait=majority", "--memcached-wait=majority"]], indirect=True)
def test_only_a_majority_of_acks_makes_a_write_succeed(own_nodes: list[RunningNode]) -> None:
    node = own_nodes[0]
    url, memcached = f"{node.url}/map?k=http&wait=majority&timeout=1", Memcached(("127.0.0.1", node.memcached_port))
    with connected(node.redis_port) as client:
        with paused(own_nodes[2]):
            assert client.pipeline([("SET", "a", 1), ("SET", "b", 1)]) == ["+OK", "+OK"]
            assert memcached.set("memcached", "1", noreply=False)
            assert requests.put(url, data="1", timeout=PATIENCE).status_code == 201
            with paused(own_nodes[1]):
                writes = [("SET", "a", 2), ("INCR", "n"), ("EXPIRE", "a", 600), ("DEL", "b")]
                *replies, read = client.pipeline([*writes, ("STRLEN", "http")])
                assert ([str(reply).split()[0] for reply in replies], read) == (["-NOREPLICAS"] * 4, 1)
                assert str(client.pipeline([("MULTI",), ("SET", "a", 3), ("EXEC",)])[2]).startswith("-NOREPLICAS ")
                assert client.ask("FLUSHDB").startswith("-NOREPLICAS ")
                with pytest.raises(MemcacheServerError):
                    memcached.set("memcached", "2", noreply=False)
                assert requests.put(url, data="2", timeout=PATIENCE).status_code == 202
        wait_until(lambda: client.ask("SET", "a", 4) == "+OK", what="a majority again")


@pytest.mark.parametrize("own_nodes", [["--redis-wait=2"]], indirect=True)
def test_number_as_the_wait_setting_makes_a_write_wait_for_that_many_peers(own_nodes: list[RunningNode]) -> None:
    with ExitStack() as stack:
        writer, *readers = (stack.enter_context(connected(node.redis_port)) for node in own_nodes)
        found = []
        for number in range(30):
            assert writer.ask("SET", "a", number) == "+OK"
            found.append([reader.ask("GET", "a") for reader in readers])
        assert found == [[b"%d" % number] * 2 for number in range(30)]
        since = len(own_nodes[0].log)
        with paused(own_nodes[2]):
            assert writer.ask("SET", "a", "unacked") == "+OK"
            wait_until(lambda: readers[0].ask("GET", "a") == b"unacked", what="the write at the running peer")
        wait_for_warning(own_nodes[0], since, "not confirmed")


def test_wait_counts_the_peers_that_have_the_writes(own_nodes: list[RunningNode]) -> None:
    with redis_py(own_nodes[0].redis_port) as pod:
        assert (pod.set("a", 1), pod.wait(2, 30_000), pod.wait(3, 100)) == (True, 2, 2)
        since = len(own_nodes[0].log)
        with paused(own_nodes[2]):
            assert (pod.set("a", 2), pod.wait(1, 30_000), pod.wait(2, 100)) == (True, 1, 1)
            with paused(own_nodes[1]):
                assert (pod.set("a", 3), pod.wait(1, 100)) == (True, 0)
        wait_for_warning(own_nodes[0], since, "not confirmed")
        wait_until(lambda: pod.set("a", 4) and pod.wait(2, 1000) == 2, what="acks from both peers")


def test_node_that_was_paused_does_not_serve_a_deleted_session(own_nodes: list[RunningNode]) -> None:
    with redis_py(own_nodes[0].redis_port) as pod, connected(own_nodes[2].redis_port) as late:
        pod.set("session", "ann", ex=600)
        assert late.ask("GET", "session") == b"ann"
        with paused(own_nodes[2]):
            url = f"{own_nodes[0].url}/map?k=probe&wait=all&timeout=1"
            wait_until(lambda: requests.put(url, data="1", timeout=PATIENCE).status_code != 202, what="suspicion")
            assert pod.delete("session") == 1
            late.send([("GET", "session")])
        assert late.read() is None


# Refusals are visible


@pytest.mark.parametrize(
    "call",
    [
        "lPush('l', 1)",
        "zUnionStore('all', ['z'])",
        "xAdd('x', '*', ['field' => 1])",
        "setBit('b', 0, true)",
        """eval('return redis.call("ZPOPMIN", KEYS[1])', ['z'], 1)""",
    ],
)
def test_phpredis_throws_for_an_unsupported_command(nodes: list[RunningNode], call: str) -> None:
    code = f"try {{ $result = $redis->{call}; }} catch (RedisException $error) {{ $result = $error->getMessage(); }}"
    assert str(php(nodes[0].redis_port, code)).startswith("UNSUPPORTED ")


def test_phpredis_throws_for_a_too_long_value(nodes: list[RunningNode]) -> None:
    call = "$redis->set('options', str_repeat('x', 9000000))"
    code = f"try {{ $result = {call}; }} catch (RedisException $error) {{ $result = $error->getMessage(); }}"
    assert str(php(nodes[0].redis_port, code)).endswith("raise MAX_VALUE_BYTES")


def test_each_unsupported_command_is_logged_once(nodes: list[RunningNode]) -> None:
    node, since = nodes[2], len(nodes[2].log)
    with connected(node.redis_port) as client:
        for words in (("LPUSH", "l", "a"), ("XLEN", "x"), ("ZPOPMIN", "z")):
            assert {reply.split()[0] for reply in client.pipeline([words] * 100)} == {"-UNSUPPORTED"}
            wait_for_warning(node, since, words[0])
    assert len(node.log[since:].splitlines()) < 10


# WATCH


@pytest.mark.parametrize(("between", "reply"), [("PING", None), ("UNWATCH", [6]), ("RESET", [6])])
def test_exec_fails_if_another_pod_has_written_a_watched_key(
    servers: Servers, pods: list[redis.Redis], between: str, reply: list[int] | None
) -> None:
    with connected(servers.ports[0]) as client:
        assert client.ask("WATCH", "n") == "+OK"
        pods[1].set("n", 5)
        client.ask(between)
        assert client.pipeline([("MULTI",), ("INCR", "n"), ("EXEC",)]) == ["+OK", "+QUEUED", reply]
    assert [pod.get("n") for pod in pods] == [b"6" if reply else b"5"] * 3


# Backpressure


@pytest.mark.parametrize(("pairs", "size"), [(150, 100_000), pytest.param(20_000, 1000, marks=pytest.mark.release)])
def test_large_pipeline_runs_once_and_is_answered(pods: list[redis.Redis], pairs: int, size: int) -> None:
    pipeline, value = pods[0].pipeline(transaction=False).incr("runs"), b"v" * size
    for _ in range(pairs):
        pipeline.set("page", value).get("page")
    is_right = pipeline.execute() == [1, *[True, value] * pairs]
    assert is_right
    assert [pod.get("runs") for pod in pods] == [b"1"] * 3


def test_client_gets_60_mib_of_replies_that_it_reads_late(servers: Servers, pods: list[redis.Redis]) -> None:
    value = b"v" * MIB
    with connected(servers.ports[0]) as client:
        client.send([("SET", "page", value), ("GET", "page")] * 60)
        time.sleep(1.5)  # longer than a client that is over the limit may read nothing
        assert sum((client.read(), client.read()) == ("+OK", value) for _ in range(60)) == 60


def test_commands_past_the_backlog_limit_get_errors_and_do_not_run(
    nodes: list[RunningNode], pods: list[redis.Redis]
) -> None:
    value, since = b"v" * MIB, len(nodes[0].log)
    with connected(nodes[0].redis_port) as client:
        client.send([("SET", "page", value), ("GET", "page"), ("INCR", "runs")] * 120)
        wait_for_warning(nodes[0], since, "does not read its replies")
        replies = [client.read() for _ in range(360)]
        refused = [isinstance(reply, str) and reply.startswith("-BACKLOG ") for reply in replies]
        served = refused.index(True)
        assert served >= 3 * 63, "64 MiB of replies may wait"
        is_right = replies[:served] == [reply for runs in range(1, 121) for reply in ("+OK", value, runs)][:served]
        assert is_right
        assert all(refused[served:]), "no command runs after an earlier one of its pipeline was refused"
        assert client.ask("GET", "runs") == b"%d" % (served // 3)


def subscribe(stack: ExitStack, port: int) -> Client:
    """Returns a subscriber of the channel `events`, with a small receive buffer."""
    connection = stack.enter_context(socket.socket())
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
    connection.settimeout(PATIENCE)
    connection.connect(("127.0.0.1", port))
    client = Client(stack.enter_context(connection.makefile("rwb")))
    stack.callback(connection.shutdown, socket.SHUT_RDWR)  # ends a read in another thread
    assert client.ask("SUBSCRIBE", "events") == [b"subscribe", b"events", 1]
    return client


def event(number: int, size: int) -> bytes:
    return b"%d " % number + b"e" * size


def receive(subscriber: Client, count: int) -> list[int]:
    """Returns the numbers of the next events, in ascending order."""
    return sorted(int(subscriber.read()[2].split()[0]) for _ in range(count))


def test_burst_of_messages_reaches_all_pods(servers: Servers, pods: list[redis.Redis]) -> None:
    with ExitStack() as stack:
        threads = stack.enter_context(ThreadPoolExecutor())
        received = [threads.submit(receive, subscribe(stack, port), 100) for port in servers.ports]
        burst = pods[0].pipeline(transaction=False)
        for number in range(100):
            burst.publish("events", event(number, 100_000))
        assert {type(reply) for reply in burst.execute(raise_on_error=False)} == {int}
        assert [numbers.result() for numbers in received] == [[*range(100)]] * 3


def test_paused_subscriber_gets_5_mb_of_messages_later(servers: Servers, pods: list[redis.Redis]) -> None:
    with ExitStack() as stack:
        subscribers = [subscribe(stack, port) for port in servers.ports[:2]]
        for number in range(50):
            pods[0].publish("events", event(number, 100_000))
        time.sleep(11)  # longer than the 10 s that a node gives a client to take a response
        assert [receive(subscriber, 50) for subscriber in subscribers] == [[*range(50)]] * 2


# Atomicity within a pod


def write_in_transaction(pod: redis.Redis, keys: Sequence[str], value: int) -> None:
    transaction = pod.pipeline()
    for key in keys:
        transaction.set(key, value)
    transaction.execute()


def write_with_mset(pod: redis.Redis, keys: Sequence[str], value: int) -> None:
    pod.mset(dict.fromkeys(keys, value))


@contextmanager
def reader(request: pytest.FixtureRequest, protocol: str) -> Iterator[Callable[[Sequence[str]], Sequence[object]]]:
    """Yields a function that reads several keys with one request to the first pod."""
    if protocol == "redis":
        with redis_py(request.getfixturevalue("servers").ports[0]) as pod:
            yield pod.mget
        return
    node = request.getfixturevalue("nodes")[0]
    if protocol == "memcached":
        client = Memcached(("127.0.0.1", node.memcached_port), timeout=PATIENCE)
        yield lambda keys: [*client.get_many(keys).values()]
        client.close()
        return
    with requests.Session() as session:
        url = f"{node.url}/map"
        yield lambda keys: re.findall("=(.*)", session.get(url, params={"k": keys}, timeout=PATIENCE).text)


@pytest.mark.parametrize(
    ("write", "protocol"),
    [
        (write_in_transaction, "http"),
        (write_in_transaction, "redis"),
        (write_with_mset, "memcached"),
    ],
)
def test_readers_in_the_same_pod_never_see_half_of_a_write(
    request: pytest.FixtureRequest, pods: list[redis.Redis], write: Callable[..., None], protocol: str
) -> None:
    with reader(request, protocol) as read, ThreadPoolExecutor() as threads:
        for size, writes in ((2, 10), (102, 15), (3000, 3)):
            keys, is_done = [f"part-{number}" for number in range(size)], threading.Event()
            write(pods[0], keys, 0)

            def observe(ends: Sequence[str], is_done: threading.Event) -> list[Sequence[object]]:
                seen = [read(ends)]
                while not is_done.is_set():
                    seen.append(read(ends))
                return seen

            seen = threads.submit(observe, [keys[0], keys[-1]], is_done)
            try:
                for value in range(1, writes + 1):
                    write(pods[0], keys, value)
            finally:
                is_done.set()
            assert [(first, last) for first, last in seen.result() if first != last] == [], f"{size} keys"


def test_concurrent_pipelines_of_atomic_commands_lose_nothing(pods: list[redis.Redis]) -> None:
    def send(pod: redis.Redis) -> list[object]:
        pipeline = pod.pipeline(transaction=False)
        for number in range(200):
            pipeline.hincrby("hash", "count", 1).expire("hash", 600).set(f"lock:{number}", "x", nx=True)
        return pipeline.execute()

    with ThreadPoolExecutor(len(pods)) as pool:
        replies = [*pool.map(send, pods)]
    counts = [each[::3] for each in replies]
    assert counts == [*map(sorted, counts)]
    assert sorted(count for each in counts for count in each) == [*range(1, 601)]
    assert [winners.count(True) for winners in zip(*(each[2::3] for each in replies), strict=True)] == [1] * 200
    assert [(pod.hget("hash", "count"), pod.ttl("hash") > 0) for pod in pods] == [(b"600", True)] * 3
