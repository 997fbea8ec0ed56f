"""Lets one blocking test drive both clients."""

import asyncio
import inspect
import threading
from contextlib import contextmanager
from functools import cache

import gossip.client

KINDS = ["Client", "AsyncClient"]


@cache
def event_loop():
    """Returns the event loop of all asynchronous clients, which runs in a thread of its own."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


def stop_event_loop():
    """Ends the threads of the event loop. The next asynchronous client gets a new loop."""
    loop = event_loop()
    event_loop.cache_clear()
    asyncio.run_coroutine_threadsafe(loop.shutdown_default_executor(), loop).result()
    loop.call_soon_threadsafe(loop.stop)


class Awaited:
    """An `AsyncClient`, or one of its iterators or context managers, behind the interface of its blocking twin."""

    def __init__(self, target, seconds=None):
        """With `seconds`, `asyncio.wait_for` cancels each call after that time."""
        self.target, self._seconds = target, seconds

    def __getattr__(self, name):
        async def call(*args, **kwargs):
            result = getattr(self.target, name)(*args, **kwargs)
            if inspect.isawaitable(result):
                result = await asyncio.wait_for(result, self._seconds)
            is_async = hasattr(result, "__anext__") or hasattr(result, "__aenter__")
            return Awaited(result, self._seconds) if is_async else result

        return lambda *args, **kwargs: asyncio.run_coroutine_threadsafe(call(*args, **kwargs), event_loop()).result()

    def get_or_compute(self, key, compute, **options):
        return self.__getattr__("get_or_compute")(key, lambda: asyncio.to_thread(compute), **options)

    def __enter__(self):
        return self.__aenter__()

    def __exit__(self, *error):
        return self.__aexit__(*error)

    def __iter__(self):
        return self

    def __next__(self):
        try:
            return self.__anext__()
        except StopAsyncIteration:
            raise StopIteration from None


@contextmanager
def connect(kind, node, timeout=60, **options):
    """Yields a client of the class `kind`, with blocking methods."""
    client = getattr(gossip.client, kind)(node.url, timeout, **options)
    with Awaited(client) if kind == "AsyncClient" else client as entered:
        yield entered


def callback_for(client, function):
    """Returns a blocking function as this client's callback: for `AsyncClient`, as a coroutine function."""

    async def in_thread(*arguments):
        await asyncio.to_thread(function, *arguments)

    return in_thread if isinstance(client, Awaited) else function


def outcome(call, *arguments):
    """Returns the result of a call, or its error in the form of the table: a name, and a status or a result."""
    try:
        return call(*arguments)
    except Exception as error:
        name = type(error).__name__
        if name == "NotConfirmed":
            return name, getattr(error, "result", error.value)
        if name == "RequestRefused":
            return name, error.status
        return name if name in ("NotReachable", "TimeoutError") else repr(error)
