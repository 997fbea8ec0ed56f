"""Many calls at once, and calls that overlap with other pods' writes, on three real nodes."""

import asyncio
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import count

import pytest

from gossip.client import AsyncClient, Client, ConditionFailed, NotConfirmed, NotReachable, RequestRefused
from tests.integration.client.faults.clients import KINDS, callback_for, connect, event_loop
from tests.integration.client.faults.scripts import poll
from tests.integration.client.faults.situations import shared_node
from tests.support.deployment import Deployment
from tests.support.nodes import ROOT, wait_until
from tests.support.sockets import sockets_to

ACKED = {"wait": 2, "wait_timeout": 30}
NUMBERS = count()


@pytest.fixture(scope="module")
def pods():
    with Deployment("--gossip-interval=0.2") as pods:
        yield pods


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


@pytest.fixture
def client(pods, kind):
    with connect(kind, pods.nodes[0]) as client:
        yield client


@pytest.fixture
def other(pods):
    with Client(pods.nodes[1].url, 60) as client:
        yield client


@pytest.fixture
def key():
    """A key or prefix that no other test uses."""
    return f"test-{next(NUMBERS)}/"


@pytest.mark.alone  # after a stall, a node skips its peers
@pytest.mark.parametrize("old", [None, b"old"])
def test_twelve_callers_on_three_pods_compute_once(pods, kind, other, key, old):
    keys, computed, together = [f"{key}{number}" for number in range(15)], [], threading.Barrier(12)
    if old:
        other.put_many(dict.fromkeys(keys, old), ttl=500, **ACKED)

    def call(key, client):
        together.wait(60)
        return client.get_or_compute(key, lambda: computed.append(key) or "new", ttl=600, patience=600)

    with ExitStack() as stack, ThreadPoolExecutor(12) as threads:
        clients = [stack.enter_context(connect(kind, node)) for node in pods.nodes * 4]
        for key in keys:
            assert {*threads.map(partial(call, key), clients)} - {old} == {b"new"}
    assert computed == keys


@pytest.mark.parametrize(("old", "meanwhile"), [(None, b"written"), (b"old", b"written"), (b"old", None)])
def test_computed_value_undoes_no_write_or_delete(client, other, key, old, meanwhile):
    def compute():
        if meanwhile:
            other.put(key, meanwhile, **ACKED)
        else:
            other.delete(key, **ACKED)
        return "computed"

    if old:
        other.put(key, old, ttl=500, **ACKED)
    assert client.get_or_compute(key, compute, ttl=600, patience=600) == b"computed"
    assert (client.get(key), other.get(key)) == (meanwhile, meanwhile)


def test_failure_to_store_a_computed_value_is_a_warning(pods, kind, client, key):
    warnings = []
    with connect(kind, pods.nodes[0], on_warning=callback_for(client, warnings.append)) as warned:
        assert len(warned.get_or_compute(key, lambda: bytes(8 * 2**20 + 1), ttl=60)) == 8 * 2**20 + 1
    assert [text.partition(" (")[0] for text in warnings] == [
        "get_or_compute could not store its value: the value is too long"
    ]


@pytest.mark.parametrize("ttl", [-100, float("inf")])
def test_invalid_ttl_of_a_computed_value_raises_and_leaves_no_claim(client, key, ttl):
    with pytest.raises(RequestRefused, match="ttl must be") as refused:
        client.get_or_compute(key, lambda: "computed", ttl=ttl)
    assert (refused.value.status, client.get_many([key, f"claim/{key}"])) == (422, {})


def test_callers_of_a_value_that_cannot_be_stored_compute_at_once(client, key, monkeypatch):
    monkeypatch.setattr("gossip.client.computing._UNSTORED_SECONDS", 600)
    has_begun, together = threading.Event(), threading.Barrier(3)

    def compute():
        if has_begun.is_set():
            together.wait(60)
        has_begun.set()
        return bytes(8 * 2**20 + 1)

    with ThreadPoolExecutor(4) as threads:
        calls = [threads.submit(client.get_or_compute, key, compute, ttl=60, patience=600) for _ in range(4)]
        assert [len(call.result()) for call in calls] == [8 * 2**20 + 1] * 4


def test_claim_of_a_cancelled_call_ends_soon(pods, key):
    async def main():
        async with AsyncClient(pods.nodes[0].url, 60) as client:
            call = partial(client.get_or_compute, key, ttl=60, patience=600)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(call(asyncio.Event().wait), 0.5)
            return await asyncio.wait_for(call(lambda: "computed"), 60)

    with pods.hung(2):
        assert asyncio.run(main()) == b"computed"


def test_no_call_queues_behind_writes_that_wait_for_acks(pods, client, key):
    with ThreadPoolExecutor(40) as threads:
        with pods.hung(2):
            writes = [threads.submit(client.put, f"{key}{number}", "1", **ACKED) for number in range(40)]
            wait_until(lambda: len([*client.keys(key)]) == 32, what="32 writes at once")
            with client.keep(f"{key}kept", "2", ttl=60):
                assert client.get(f"{key}kept") == b"2"
            assert client.put(f"{key}plain", "3", wait=0).created
            assert not any(write.done() for write in writes)
        assert {write.result().confirmed for write in writes} == {2}


@pytest.mark.release  # a larger size: the table of faults has three processes
def test_16_processes_with_waiting_writes_leave_room_for_a_reader(pods, key):
    with shared_node(pods, processes=16), Client(pods.nodes[0].url, 10) as bystander:
        assert bystander.get(key) is None


def test_burst_of_writes_that_wait_for_acks_succeeds_and_leaves_32_connections(pods, key, is_full_run):
    async def main(size):
        async with AsyncClient(pods.nodes[0].url, 60) as client:
            writes = await asyncio.gather(*(client.put(key, "1", **ACKED) for _ in range(size)))
            assert Counter(write.confirmed for write in writes) == {2: size}
            assert sockets_to(pods.nodes[0].client_port) <= 32

    asyncio.run(main(10_000 if is_full_run else 1000))


def test_waiting_writes_all_fail_if_their_own_node_hangs(pods, key):
    async def main():
        async with AsyncClient(pods.nodes[0].url) as client:
            writes = asyncio.gather(*(client.put(key, "1", **ACKED) for _ in range(500)), return_exceptions=True)
            return Counter(map(type, await asyncio.wait_for(writes, 30)))

    with pods.hung(0):
        assert asyncio.run(main()) == {NotReachable: 500}


def test_lone_survivor_wins_a_lock_and_deletes_all_keys(pods, other, key):
    keys = [f"{key}session/{number:032}" for number in range(1000)]
    other.put_many(dict.fromkeys(keys, "1"))
    with pods.hung(0, 2):
        with pytest.raises(NotConfirmed) as won:
            other.put(key, "me", if_none_match=True, wait="all")
        assert (won.value.confirmed, won.value.result.created) == (0, True)
        with pytest.raises(ConditionFailed):
            other.put(key, "you", if_none_match=True, wait="all")
        assert other.delete(key, if_match=won.value.result.etag)

        command = [sys.executable, "gossipcar.py", "delete", f"--url={pods.nodes[1].url}", "--wait=all", *keys]
        ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120)
        assert (ended.returncode, ended.stderr.partition(",")[0]) == (1, "gossipcar: written")
        assert [*other.keys(key)] == []


def test_one_thread_or_task_keeps_many_keys(client, other, key, is_full_run):
    def workers():
        names = [thread.name for thread in threading.enumerate()]
        return sum(name.startswith("keep") for name in names) + len(asyncio.all_tasks(event_loop()))

    def all_have_outlived_their_ttl():
        entries = dict(other.entries(key))
        assert {key: entry.etag for key, entry in entries.items()} == etags, "a lapsed key has a new ETag, or none"
        return all(entry.expiry - entry.stamp > 2 * ttl * 1e6 for entry in entries.values())

    size, ttl = (2000, 30) if is_full_run else (250, 9)
    with ExitStack() as stack:
        for number in range(size):
            stack.enter_context(client.keep(f"{key}{number}", "online", ttl=ttl))
        wait_until(lambda: workers() == 1 and len([*other.keys(key)]) == size)
        etags = {key: entry.etag for key, entry in other.entries(key)}
        wait_until(all_have_outlived_their_ttl, 120, pause=1)
    assert [*client.keys(key)] == []
    wait_until(lambda: workers() == 0)


def test_polled_subscription_reconnects_and_awaits_on_gap(pods, key):
    with connect("AsyncClient", pods.nodes[0]) as client:
        on_gap = partial(client.target.publish, key, "after the gap")
        with client.subscribe(key, on_gap=on_gap) as messages:
            with pods.killed(0):
                pass
            assert poll(messages).data == b"after the gap"
