"""Applications that create a client, and then fork or pickle it."""

import asyncio
import multiprocessing
import os
import pickle
import signal
import subprocess
import sys
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from gossip.client import AsyncClient, Client, ConditionFailed, NotConfirmed, Watch
from gossip.client.client import _ThreadKeeper
from tests.support.freezing import freeze
from tests.support.nodes import ROOT, RunningNode, wait_until

FORK = multiprocessing.get_context("fork")


def forked[T](function: Callable[[], T]) -> T:
    """Returns what a function returns in a forked process."""
    result, sender = FORK.Pipe(duplex=False)
    process = FORK.Process(target=lambda: sender.send(function()))
    process.start()
    sender.close()
    try:
        assert result.poll(20), "the forked process hangs"
        return result.recv()
    finally:
        process.kill()
        process.join()


def next_key(events: Watch) -> str | None:
    """Returns the key of the next event. Ends the watch after 15 s, so that a missing event fails the test."""
    timer = threading.Timer(15, events.close)
    timer.start()
    try:
        return next(events).key
    finally:
        timer.cancel()


def test_each_process_gets_the_values_that_it_asks_for(client: Client) -> None:
    client.put_many({f"{number}": f"{number}" for number in range(4)})

    def wrong_answers(number: int) -> int:
        return sum(client.get(f"{number}") != b"%d" % number for _ in range(500))

    with ThreadPoolExecutor(4) as threads:
        assert [*threads.map(lambda number: forked(lambda: wrong_answers(number)), range(4))] == [0, 0, 0, 0]


def test_forks_of_forks_have_connections_of_their_own(client: Client) -> None:
    client.put("a", "1")
    assert forked(lambda: (client.get("a"), forked(lambda: client.get("a")), client.get("a"))) == (b"1", b"1", b"1")
    assert client.get("a") == b"1"


def test_only_the_process_that_keeps_a_key_ends_it(client: Client) -> None:
    def leave_block() -> None:
        with kept:
            pass

    kept = client.keep("presence/ann", "online", ttl=60)
    forked(kept.close)
    forked(leave_block)
    assert client.get("presence/ann") == b"online"
    kept.close()
    assert client.get("presence/ann") is None


def test_end_of_a_forked_program_leaves_the_kept_key(node: RunningNode) -> None:
    program = f"""
import os, sys
from gossip.client import Client
client = Client({node.url!r}, timeout=10)
with client.keep("presence/bob", "online", ttl=60):
    if os.fork() == 0:
        sys.exit()
    os.wait()
    print(client.get("presence/bob"))
print(client.get("presence/bob"))
"""
    output = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, timeout=30)
    assert (output.stdout, output.returncode) == ("b'online'\nNone\n", 0)


def test_forked_copy_follows_the_map(client: Client) -> None:
    def follow() -> bytes:
        client.put("flags/a", "new")
        wait_until(lambda: not flags.stale and flags["flags/a"] == b"new", seconds=15)
        return flags["flags/a"]

    client.put("flags/a", "old")
    with client.follow("flags/") as flags:
        assert forked(follow) == b"new"
        wait_until(lambda: flags["flags/a"] == b"new")


def test_forked_copy_is_stale_until_it_follows_the_map(node: RunningNode, client: Client) -> None:
    client.put("flags/a", "old")
    with client.follow("flags/") as flags:
        freeze(node)
        try:
            assert forked(lambda: (flags["flags/a"], flags.stale)) == (b"old", True)
            assert flags.stale is False
        finally:
            node.process.send_signal(signal.SIGCONT)


def test_forked_process_calls_the_callback(client: Client) -> None:
    changes: list[bytes | None] = []

    def follow() -> list[bytes | None]:
        client.put("flags/a", "2")
        wait_until(lambda: len(changes) > 1, seconds=15)
        return changes

    client.put("flags/a", "1")
    # An application that needs only the callback keeps no reference to the mirror.
    mirror = weakref.ref(client.follow("flags/", lambda _, value: changes.append(value)))
    assert forked(follow) == [b"1", b"2"]
    mirror().close()


def test_fork_during_a_callback_repeats_it(client: Client) -> None:
    known: dict[str, bytes | None] = {}
    parent, called, forked_already = os.getpid(), threading.Event(), threading.Event()

    def learn(key: str, value: bytes | None) -> None:
        if os.getpid() == parent and value != b"1":
            called.set()
            forked_already.wait(20)
        known[key] = value

    def follow() -> dict[str, bytes | None]:
        wait_until(lambda: known == {"flags/a": b"2", "flags/b": None}, seconds=15)
        return known

    client.put_many({"flags/a": "1", "flags/b": "1"})
    with client.follow("flags/", learn):
        client.delete("flags/b")
        assert called.wait(20)
        client.put("flags/a", "2")
        assert forked(follow) == {"flags/a": b"2", "flags/b": None}
        forked_already.set()


def test_forked_watch_gets_all_events_and_takes_none_from_the_parent(client: Client) -> None:
    with client.watch(prefix="door/") as events:
        client.put("door/1", "open")
        assert forked(lambda: next_key(events)) == "door/1"
        assert next_key(events) == "door/1"
        client.put("door/2", "open")
        assert forked(lambda: next_key(events)) == "door/2"
        assert next_key(events) == "door/2"


def test_watch_can_be_forked_while_a_thread_reads_it(client: Client) -> None:
    read: list[str | None] = []
    with client.watch(prefix="door/") as events:
        client.put("door/1", "open")
        reader = threading.Thread(target=lambda: read.extend(event.key for event in events))
        reader.start()
        wait_until(lambda: read == ["door/1"])

        forked(events.close)

        def read_next() -> str | None:
            client.put("door/2", "open")
            return next_key(events)

        assert forked(read_next) == "door/2"
        wait_until(lambda: read == ["door/1", "door/2"])
    reader.join(20)
    assert not reader.is_alive()


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_client_works_in_a_process_pool(method: str, client: Client) -> None:
    client.put_many({"a": "1", "b": "2"})
    with multiprocessing.get_context(method).Pool(2) as pool:
        assert pool.map_async(client.get, ["a", "b", "c"]).get(60) == [b"1", b"2", None]
        with pytest.raises(ConditionFailed) as failed:
            pool.apply_async(client.put, ("a", "3"), {"if_none_match": True}).get(60)
        assert failed.value.status == 412
        with pytest.raises(NotConfirmed) as unconfirmed:
            pool.apply_async(client.put, ("a", "3"), {"wait": 1, "wait_timeout": 0.1}).get(60)
        assert unconfirmed.value.confirmed == 0


def test_pickled_copy_follows_the_map(client: Client) -> None:
    with client.follow("flags/") as flags, pickle.loads(pickle.dumps(flags)) as copy:
        client.put("flags/a", "1")
        wait_until(lambda: dict(copy) == {"flags/a": b"1"} and not copy.stale)


def test_pickled_watch_continues_after_the_last_event(client: Client) -> None:
    with client.watch(prefix="door/") as events:
        client.put("door/1", "open")
        assert next_key(events) == "door/1"
        client.put("door/2", "open")
        with pickle.loads(pickle.dumps(events)) as copy:
            assert next_key(copy) == "door/2"


def test_pickled_keep_leaves_the_key(client: Client) -> None:
    with client.keep("presence/ann", "online", ttl=60) as kept:
        pickle.loads(pickle.dumps(kept)).close()
        assert client.get("presence/ann") == b"online"


def test_async_client_works_in_one_event_loop_after_the_other(node: RunningNode, client: Client) -> None:
    shared = AsyncClient(node.url, timeout=10)
    client.put("a", "1")
    assert [asyncio.run(shared.get("a")) for _ in range(3)] == [b"1", b"1", b"1"]
    assert forked(lambda: asyncio.run(shared.get("a"))) == b"1"
    assert asyncio.run(pickle.loads(pickle.dumps(shared)).get("a")) == b"1"


def test_async_client_works_in_several_event_loops_at_once(node: RunningNode, client: Client) -> None:
    async def main() -> list[bytes | None]:
        shared = AsyncClient(node.url, timeout=10)
        first = await shared.get("a")
        second = await asyncio.to_thread(lambda: asyncio.run(shared.get("a")))
        return [first, second, await shared.get("a")]

    client.put("a", "1")
    assert asyncio.run(main()) == [b"1", b"1", b"1"]


def test_fork_leaves_the_event_loop_of_the_parent_alone(node: RunningNode, client: Client) -> None:
    async def main() -> None:
        shared = AsyncClient(node.url, timeout=10)

        async def follow() -> bytes:
            await shared.put("flags/a", "new")
            await asyncio.to_thread(wait_until, lambda: flags.get("flags/a") == b"new", 15)
            return flags["flags/a"]

        async with shared.follow("flags/") as flags, shared.keep("presence/ann", "online", ttl=60):
            assert forked(lambda: asyncio.run(follow())) == b"new"
            await asyncio.to_thread(wait_until, lambda: flags.get("flags/a") == b"new")
            assert await shared.get("presence/ann") == b"online"

    asyncio.run(main())


def test_thread_of_keep_goes_to_sleep_without_waiting_for_its_caller(monkeypatch: pytest.MonkeyPatch) -> None:
    """If it woke after `keep`, it could wait for the GIL while uWSGI forks, and the workers would hang."""

    def start_and_wait(keeper) -> None:
        start(keeper)
        assert asleep.wait(30)

    asleep, start, sleep = threading.Event(), _ThreadKeeper._start, _ThreadKeeper._sleep
    monkeypatch.setattr(_ThreadKeeper, "_start", start_and_wait)
    monkeypatch.setattr(_ThreadKeeper, "_sleep", lambda *arguments: asleep.set() or sleep(*arguments))
    with RunningNode() as node, Client(node.url, timeout=30) as client, client.keep("presence", "online", ttl=600):
        assert client.get("presence") == b"online"
