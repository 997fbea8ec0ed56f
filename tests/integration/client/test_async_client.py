"""The asynchronous client against real nodes."""

import asyncio
import inspect
import time
from collections.abc import Callable

import pytest

from gossip.client import AsyncClient, Client, ConditionFailed, NotReachable
from tests.integration.client.nodes import copying_node, stop
from tests.support.nodes import RunningNode
from tests.support.ports import free_ports


async def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline
        await asyncio.sleep(0.02)


def test_it_has_the_methods_of_the_client() -> None:
    def methods(client: type) -> dict[str, list[str]]:
        public = {name: getattr(client, name) for name in dir(client) if not name.startswith("_")}
        return {name: [*inspect.signature(method).parameters] for name, method in public.items()}

    assert methods(AsyncClient) == methods(Client)


def test_operations() -> None:
    async def use(client: AsyncClient) -> None:
        written = await client.put("a/1", "x", ttl=60)
        assert written.created
        with pytest.raises(ConditionFailed):
            await client.put("a/1", "y", if_none_match=True)
        await client.put_many({f"a/{number}": "y" for number in range(2, 12)})
        assert await client.get_many(["a/1", "a/2", "b"]) == {"a/1": b"x", "a/2": b"y"}
        assert len([key async for key in client.keys("a/")]) == 11
        assert [entry.value async for _, entry in client.entries("a/1")] == [b"x", b"y", b"y"]
        assert await asyncio.gather(*(client.add("n") for _ in range(3))) in (
            [1, 2, 3],
            [2, 1, 3],
            [1, 3, 2],
            [3, 1, 2],
        )
        assert await client.renew("a/1", 90) == written.etag
        assert await client.delete("a/1")
        assert await client.get("a/1") is None

    async def main() -> None:
        async with AsyncClient(node.url, timeout=10) as client:
            await use(client)

    with RunningNode() as node:
        asyncio.run(main())


def test_watch_keep_and_follow_survive_a_restart_of_the_node() -> None:
    port, peer_port = free_ports(2)

    async def main() -> None:
        client = AsyncClient(f"http://localhost:{port}", timeout=10)
        node = RunningNode(client_port=port, peer_port=peer_port)
        await client.put("flags/a", "1")
        async with client.watch(prefix="flags/") as events, client.follow("flags/") as flags:
            assert (flags.copy(), flags.stale) == ({"flags/a": b"1"}, False)
            async with client.keep("flags/kept", "here", ttl=0.5):
                event = await events.__anext__()
                assert (event.kind, event.key) == ("put", "flags/kept")
                await wait_until(lambda: "flags/kept" in flags)
                node.kill()
                await wait_until(lambda: flags.stale)
                node = RunningNode(client_port=port, peer_port=peer_port)
                await wait_until(lambda: flags.copy() == {"flags/kept": b"here"})
                while event.kind != "reset":
                    event = await events.__anext__()
            await wait_until(lambda: not flags)
        node.kill()

    asyncio.run(main())


def test_kept_key_is_deleted_when_the_program_ends() -> None:
    async def session(client: AsyncClient) -> None:
        async with client.keep("presence/ann", "online", ttl=60):
            await asyncio.sleep(60)

    async def main() -> None:
        async with AsyncClient(node.url, timeout=10) as client:
            task = asyncio.create_task(session(client))
            while not await client.get("presence/ann"):
                await asyncio.sleep(0.01)
            assert not task.done()

    with RunningNode() as node:
        asyncio.run(main())
        assert Client(node.url, timeout=10).get("presence/ann") is None


def test_requests_wait_for_a_node_that_copies_the_map() -> None:
    async def main() -> None:
        async with AsyncClient(node.url) as client:
            assert await asyncio.gather(client.get("key"), client.add("count")) == [b"value", 6]

    with copying_node() as node:
        asyncio.run(main())


def test_node_that_hangs_costs_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gossip.client.connections.PATIENCE_SECONDS", 60.0)

    async def main() -> None:
        async with AsyncClient(node.url) as client:
            await client.put("key", "value")
            stop(node)
            started = time.monotonic()
            with pytest.raises(NotReachable, match="timed out"):
                await client.get("key")
            assert 0.9 < time.monotonic() - started < 30, "it waits as long as for a node that is alive"

    with RunningNode() as node:
        asyncio.run(main())


def test_one_task_computes_a_missing_value_for_all() -> None:
    calls: list[int] = []

    async def compute() -> str:
        calls.append(1)
        await asyncio.sleep(0)
        return "computed"

    async def main(url: str) -> None:
        async with AsyncClient(url, timeout=10) as client:
            results = await asyncio.gather(*(client.get_or_compute("report", compute, ttl=60) for _ in range(5)))
            assert results == [b"computed"] * 5
            assert await client.get_or_compute("report", lambda: "another", ttl=60) == b"computed"

    with RunningNode() as node:
        asyncio.run(main(node.url))
    assert len(calls) == 1


def test_keep_does_not_wait_behind_other_calls() -> None:
    async def use(client: AsyncClient) -> None:
        # The node has no peer that could ack, so each of these writes holds its turn for 30 s.
        slow = asyncio.gather(*(client.put("a", "1", wait=1, wait_timeout=30) for _ in range(100)))
        async with client.keep("presence/ann", "online", ttl=60):
            assert node.get("presence/ann") == b"presence/ann=online\n"
        assert not slow.done()
        slow.cancel()

    with RunningNode() as node:
        asyncio.run(use(AsyncClient(node.url, timeout=60)))
