"""The client against real nodes. The examples in its docstrings and in the docs come first."""

import asyncio
import doctest
import functools
import re
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
import requests

from gossip.client import AsyncClient, Client, NotConfirmed, NotReachable, RequestRefused, connections, keeper
from tests.integration.client.faults.clients import KINDS, connect, stop_event_loop
from tests.integration.client.nodes import copying_node, stop
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.sockets import sockets_to

EXAMPLES = [test for test in doctest.DocTestFinder().find(Client) if test.examples]


def run_examples(example: doctest.DocTest) -> None:
    report: list[str] = []
    result = doctest.DocTestRunner(optionflags=doctest.REPORT_NDIFF).run(example, out=report.append)
    assert result.failed == 0, "".join(report)


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda example: str(example.name))
def test_examples_in_docstrings(example: doctest.DocTest, node: RunningNode, client: Client) -> None:
    example.globs = {"Client": functools.partial(Client, node.url), "client": client}
    run_examples(example)


def test_examples_in_the_docs(monkeypatch: pytest.MonkeyPatch) -> None:
    page = "docs/reference/python.md"
    text = "\n".join(re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL))
    example = doctest.DocTestParser().get_doctest(text, {}, page, page, 0)
    assert len(example.examples) > 3
    with RunningNode() as fresh:
        monkeypatch.setattr(connections, "DEFAULT_URLS", (fresh.url,))
        run_examples(example)


def test_each_method_has_an_example() -> None:
    methods = {name for name in vars(Client) if not name.startswith("_")} - {"close"}
    in_the_docs = set(re.findall(r"client\.(\w+)\(", (ROOT / "docs" / "reference/python.md").read_text()))
    assert methods <= in_the_docs | {example.name.partition(".")[2] for example in EXAMPLES}


@pytest.mark.parametrize(
    "key", ["a/b", "..", ".", "/", "a//b", "+", " ", "%", "%41", "?k=b", "#", "é", "\n", "\x7f", "k" * 2000]
)
def test_any_text_is_a_key(client: Client, key: str) -> None:
    assert client.get(key) is None
    assert client.put(key, "1").created
    assert client.get(key) == b"1"
    assert client.get_many([key]) == {key: b"1"}
    assert key in list(client.keys())
    assert client.delete(key) is True
    assert client.entry(key) is None


@pytest.mark.parametrize("value", [b"", b"\n", b"a\nb=c\n", bytes(range(256)), "é".encode(), b"x" * 1_000_000])
def test_any_bytes_are_a_value(client: Client, value: bytes) -> None:
    client.put("value", value)
    entry = client.entry("value")
    assert entry
    assert client.get("value") == client.get_many(["value"])["value"] == entry.value == value
    client.put_many({"values": value[:1000]})
    assert client.get("values") == value[:1000]


def test_threads_share_a_client(client: Client) -> None:
    def write_and_read(thread: int) -> None:
        for turn in range(50):
            client.put(f"thread/{thread}", f"{turn}")
            assert client.get(f"thread/{thread}") == b"%d" % turn
            client.add("thread/adds")

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(write_and_read, range(8)))
    assert client.get("thread/adds") == b"400"


def test_writes_wait_until_peers_confirm_them() -> None:
    ports = free_ports(2)
    peers = f"--peers={','.join(f'127.0.0.1:{port}' for port in ports)}"
    with RunningNode(peers, peer_port=ports[0]) as one, RunningNode(peers, peer_port=ports[1]) as other:
        client = Client(one.url, timeout=10)
        wait_until(lambda: client.peers()["agreeing"] == 1)
        assert client.put("a", "1", wait=1, wait_timeout=5).confirmed == 1
        assert Client(other.url, timeout=10).get("a") == b"1"
        assert client.put_many({"b": "2"}, wait="all", wait_timeout=5).confirmed == 1
        assert client.delete("b", wait="majority", wait_timeout=5) is True
        with pytest.raises(NotConfirmed) as caught:
            client.put("a", "2", wait=2, wait_timeout=2)
        assert caught.value.confirmed == 1


def test_kept_key_outlives_its_ttl_and_is_deleted_at_the_end(
    node: RunningNode, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    def expiry() -> int:
        return int(requests.head(f"{node.url}/map/kept/a", timeout=30).headers["Gossip-Expiry"])

    assert keeper.RENEWALS >= 2, "a renewal must come well before the expiry"
    monkeypatch.setattr(keeper, "RENEWALS", 6000)
    with client.keep("kept/a", "1", ttl=600):
        first = expiry()
        wait_until(lambda: expiry() > first, what="a renewal")
        second = expiry()
        wait_until(lambda: expiry() > second, what="another renewal")
        assert client.get("kept/a") == b"1"
    assert client.get("kept/a") is None


def test_kept_key_returns_after_it_was_deleted(client: Client) -> None:
    with client.keep("kept/b", "1", ttl=0.3):
        client.delete("kept/b")
        wait_until(lambda: client.get("kept/b") == b"1")


def test_kept_key_leaves_the_value_of_another_client_alone(client: Client) -> None:
    with client.keep("kept/c", "mine", ttl=0.3):
        client.put("kept/c", "theirs", ttl=0.6)
        wait_until(lambda: client.get("kept/c") == b"mine")
        client.put("kept/c", "theirs")
    assert client.get("kept/c") == b"theirs"


def test_closed_watch_no_longer_counts_as_a_watcher() -> None:
    def can_watch(client: Client) -> bool:
        try:
            client.watch().close()
        except RequestRefused:
            return False
        return True

    with RunningNode("--max-watchers=1") as node, Client(node.url, timeout=10) as client:
        with client.watch():
            assert not can_watch(client)
        wait_until(lambda: can_watch(client))


def test_threads_wait_for_one_of_32_connections() -> None:
    with RunningNode() as node, Client(node.url, timeout=60) as client, ThreadPoolExecutor(100) as pool:
        stop(node)
        totals = pool.map(client.add, ["hits"] * 100)
        wait_until(lambda: sockets_to(node.client_port) >= 32)
        connections = sockets_to(node.client_port)
        node.process.send_signal(signal.SIGCONT)
        assert (connections, sorted(totals)) == (32, [*range(1, 101)])


def test_connections_of_a_burst_are_closed_soon_after_the_node_has_closed_them() -> None:
    with RunningNode("--idle-seconds=1") as node, Client(node.url, timeout=60) as client:
        stop(node)  # so that no read ends, and leaves its connection to the next
        with ThreadPoolExecutor(20) as pool:
            reads = pool.map(client.get, ["a"] * 20)
            wait_until(lambda: sockets_to(node.client_port) == 20)
            node.process.send_signal(signal.SIGCONT)
            assert list(reads) == [None] * 20

        def has_closed_the_spare_ones() -> bool:
            client.get("a")
            return sockets_to(node.client_port) == 1

        wait_until(has_closed_the_spare_ones)


@pytest.mark.parametrize(
    ("call", "result"), [(lambda client: client.get("key"), b"value"), (lambda client: client.add("count"), 6)]
)
def test_requests_wait_for_a_node_that_copies_the_map(call: Callable[[Client], object], result: object) -> None:
    with copying_node() as node, Client(node.url) as client:
        assert call(client) == result


def test_node_that_wants_a_token_is_also_waited_for(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("sesame\n")
    with copying_node(f"--client-token-file={token}") as node, Client(node.url, token="sesame") as client:
        assert client.get("key") == b"value"


def test_given_timeout_also_holds_while_a_node_copies_the_map() -> None:
    with copying_node() as node, Client(node.url, timeout=0.2) as client, pytest.raises(NotReachable):
        client.get("key")


@pytest.mark.parametrize("size", [1, 900_000])
def test_node_that_hangs_costs_a_second(size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.client.connections.PATIENCE_SECONDS", 60.0)
    with RunningNode() as node, Client(node.url) as client:
        client.put("key", "value")
        stop(node)
        started = time.monotonic()
        with pytest.raises(NotReachable, match="timed out"):
            client.put("key", bytes(size))
        assert 0.9 < time.monotonic() - started < 30, "it waits as long as for a node that is alive"


def test_others_get_the_old_value_while_one_client_computes_a_new_one(client: Client) -> None:
    client.put("report", "old", ttl=20)  # it was computed with a `ttl` that is over, and stays for `patience`

    def compute() -> str:
        assert client.get_or_compute("report", lambda: "another", ttl=60) == b"old"
        return "new"

    assert client.get_or_compute("report", compute, ttl=60) == b"new"
    assert client.get_or_compute("report", lambda: "another", ttl=60) == b"new"


def test_another_client_computes_the_value_if_the_first_one_fails(client: Client) -> None:
    with pytest.raises(ZeroDivisionError):
        client.get_or_compute("report", lambda: str(1 // 0), ttl=60)
    client.put("claim/report", "", ttl=0.5)  # that of a client that was killed
    assert client.get_or_compute("report", lambda: "computed", ttl=60) == b"computed"


def test_durations_may_be_timedeltas(node: RunningNode) -> None:
    hour, waits = timedelta(hours=1), {"wait": "all", "wait_timeout": timedelta(seconds=20.5)}

    def hours_left(key: str) -> float:
        entry = client.entry(key)
        return round((entry.expiry - entry.stamp) / 3600e6, 1)

    with Client(node.url, timedelta(minutes=1), retry_for=timedelta(minutes=1)) as client:
        client.put("durations/put", "1", ttl=hour, **waits)
        client.put_many({"durations/many": "1"}, ttl=30 * 24 * hour, **waits)
        client.add("durations/add", ttl=hour / 2, **waits)
        client.put("durations/renew", "1", ttl=hour)
        client.renew("durations/renew", 2 * hour + timedelta(milliseconds=1), **waits)
        client.get_or_compute("durations/computed", lambda: "1", ttl=hour, patience=hour / 10)
        client.get_or_compute("durations/by-result", lambda: "4", ttl=lambda value: int(value) * hour)
        with client.keep("durations/keep", "1", ttl=3 * hour):
            found = {key.removeprefix("durations/"): hours_left(key) for key in client.keys("durations/")}
        assert found == {"put": 1, "many": 720, "add": 0.5, "renew": 2, "computed": 1.1, "by-result": 4, "keep": 3}
        assert client.limit("durations", max=5, per=hour).headers["RateLimit-Policy"] == '"default";q=5;w=3600'
        with pytest.raises(RequestRefused, match="ttl"):
            client.put_many({"durations/many": "1"}, ttl=timedelta(0))


def test_async_client_awaits_the_function_for_a_ttl(node: RunningNode, client: Client) -> None:
    async def ttl(value: bytes) -> int:
        return int(value)

    assert asyncio.run(AsyncClient(node.url, 60).get_or_compute("awaited", lambda: "70", ttl=ttl)) == b"70"
    entry = client.entry("awaited")
    assert round((entry.expiry - entry.stamp) / 1e7) == 10
    with pytest.raises(TypeError, match="use AsyncClient"):
        client.get_or_compute("refused", lambda: "70", ttl=ttl)


@pytest.mark.parametrize("kind", KINDS)
def test_optional_copy_fills_when_its_node_starts(kind: str) -> None:
    (port,), warnings = free_ports(1), []
    absent = SimpleNamespace(url=f"http://127.0.0.1:{port}")
    with connect(kind, absent, retry_for=3600, on_warning=warnings.append) as client, ExitStack() as stack:
        copy = stack.enter_context(client.follow("config/", optional=True))
        assert (copy.copy(), copy.stale) == ({}, True)
        assert warnings[0].startswith(
            f"the copy of 'config/' is empty until a node answers: no node answers at {absent.url}"
        )
        node = stack.enter_context(RunningNode(client_port=port))
        for colour in (b"blue", b"green"):
            node.put("config/colour", colour)
            wait_until(lambda: (copy.copy(), copy.stale) == ({"config/colour": colour}, False))  # noqa: B023
    stop_event_loop()


def test_copy_can_be_read_again_on_demand(node: RunningNode) -> None:
    async def put_and_read() -> bytes:
        async with AsyncClient(node.url, 60) as client, client.follow("reread/") as copy:
            await client.put("reread/colour", "blue")
            await copy.read()
            return copy["reread/colour"]

    assert asyncio.run(put_and_read()) == b"blue"
