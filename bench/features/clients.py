"""The clients that time a feature: bare connections, Python clients, and commands in a process of their own."""

import asyncio
import inspect
import itertools
import os
import resource
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from typing import Any, NamedTuple

import redis
import redis.asyncio

from bench.load import BadReply, Workload, operations
from bench.measurement import Cost
from bench.servers import Service
from bench.workloads.data import Batch, changed
from gossip.client import AsyncClient, Client
from tests.support.nodes import ROOT

type Operation = Callable[[], Cost]
"""Runs one operation, and returns its latency and the client's CPU time."""


class Input(NamedTuple):
    """The keys and values for one operation. The workload's setup has written these keys."""

    values: Batch

    @property
    def key(self) -> str:
        return next(iter(self.values))

    @property
    def value(self) -> bytes:
        return self.values[self.key]


class Call(NamedTuple):
    """An operation for a blocking client and its asyncio twin. None and False count as a failure."""

    run: Callable[[Any, Input], Any]
    subscribe: Callable[[Any], Any] | None = None
    """Opens an iterator at another pod. Its next item is then the result of the operation."""


type Arguments = Callable[[Input], Sequence[object]]


def _endless(batches: Sequence[Batch]) -> Iterator[Input]:
    return (Input({key: changed(value) for key, value in batch.items()}) for batch in itertools.cycle(batches))


@contextmanager
def bare(service: Service, workload: Workload) -> Iterator[Operation]:
    """Sends the workload's own requests. The load generator stands for no real client, so its CPU doesn't count."""
    ports = service.ports[workload.protocol]
    with operations(ports[:1], workload, subscriber_port=ports[-1]) as operate:
        yield lambda: Cost(operate(), 0)


async def _completed(result: Any) -> Any:
    """Returns the result of a blocking or an asyncio call, and an iterator's items as a list."""
    if inspect.isawaitable(result):
        return await result
    if isinstance(result, AsyncIterator):
        return [item async for item in result]
    return [*result] if isinstance(result, Iterator) else result


@contextmanager
def library(service: Service, call: Call, batches: Sequence[Batch], is_async: bool) -> Iterator[Operation]:
    """Calls Gossipcar's Python client at a node, or redis-py at Redis."""
    inputs, stack = _endless(batches), AsyncExitStack()

    async def enter(manager: Any) -> Any:
        return await stack.enter_async_context(manager) if is_async else stack.enter_context(manager)

    def client_at(index: int) -> Any:
        if "http" in service.ports:
            return (AsyncClient if is_async else Client)(f"http://127.0.0.1:{service.ports['http'][index]}")
        return (redis.asyncio.Redis if is_async else redis.Redis)(host="127.0.0.1", port=service.ports["redis"][index])

    async def connect() -> tuple[Any, Any]:
        return await enter(client_at(0)), call.subscribe and await enter(call.subscribe(await enter(client_at(-1))))

    async def operate(given: Input) -> Cost:
        start, cpu = time.perf_counter(), time.process_time()
        result = await _completed(call.run(client, given))
        if messages:
            result = await anext(messages) if is_async else next(messages)
        if result is None or result is False:
            raise BadReply(f"a call has returned {result}")
        return Cost(time.perf_counter() - start, time.process_time() - cpu)

    with asyncio.Runner() as runner:
        run = runner.get_loop().run_until_complete
        try:
            client, messages = run(connect())
            yield lambda: run(operate(next(inputs)))
        finally:
            run(stack.aclose())


def _children_cpu() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@contextmanager
def command_line(service: Service, arguments: Arguments, batches: Sequence[Batch]) -> Iterator[Operation]:
    """Runs `gossipcar.py` at a node, or `redis-cli` at Redis."""
    inputs = _endless(batches)
    environ = os.environ | {"PYTHONDONTWRITEBYTECODE": ""}  # as in the image, no start compiles the modules again

    def operate() -> Cost:
        words = [word if isinstance(word, bytes) else str(word) for word in arguments(next(inputs))]
        if "http" in service.ports:
            command = [sys.executable, "gossipcar.py", *words, f"--url=http://127.0.0.1:{service.ports['http'][0]}"]
        else:
            command = ["redis-cli", "-e", "-p", str(service.ports["redis"][0]), *words]
        start, cpu = time.perf_counter(), _children_cpu()
        done = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, check=False)
        if done.returncode:
            raise BadReply(f"{words[0]} has ended with status {done.returncode}: {done.stderr[:200]!r}")
        return Cost(time.perf_counter() - start, _children_cpu() - cpu)

    yield operate
