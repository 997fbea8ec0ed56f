"""Network delay: connections to a slow host's peer port pass through a proxy on that host.

Connections that are open already can't pass through it. They stall, so that peers open others. At the end, the proxy
closes its connections, so that no later message is delayed.

All data of a connection is delayed by the same time, which is drawn for the connection. So messages of different
connections can be reordered. `tc netem` would do the same, but not every kernel has it.
"""

import asyncio
import random
import socket
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.netns.network import PEER_PORT, Network

MAX_DELAY = 0.4
"""Seconds, each way."""

_PROXY_PORT = 46799


class DelayProxies:
    """A proxy on each host, through which traffic is redirected while the host is slow. A context manager."""

    def __init__(self, network: Network, hosts: range, min_delay: float = 0.0) -> None:
        self._network = network
        self._hosts = hosts
        self._min_delay = min_delay
        self._slow: Counter[int] = Counter()
        self._open: dict[int, set[asyncio.Task]] = {host: set() for host in hosts}
        """The connections that pass through each host's proxy. Only the event loop uses it."""
        self._lock = threading.Lock()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="delay proxies")

    def __enter__(self) -> DelayProxies:
        self._thread.start()
        for host in self._hosts:
            asyncio.run_coroutine_threadsafe(self._listen(host), self._loop).result()
        return self

    def __exit__(self, *error: object) -> None:
        asyncio.run_coroutine_threadsafe(self._cancel_all(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    @contextmanager
    def delay(self, hosts: tuple[int, ...]) -> Iterator[None]:
        """Delay messages to these hosts until the end of the `with` block. Blocks may overlap."""
        with self._lock:
            self._slow.update(hosts)
            self._redirect(hosts)
        try:
            yield
        finally:
            with self._lock:
                self._slow.subtract(hosts)
                self._redirect(hosts)

    def _redirect(self, hosts: tuple[int, ...]) -> None:
        for host in hosts:
            self._network.redirect_peer_port(host, _PROXY_PORT if self._slow[host] else None)
            if not self._slow[host]:
                self._loop.call_soon_threadsafe(self._close_all, host)

    def _close_all(self, host: int) -> None:
        for task in self._open[host]:
            task.cancel()

    async def _listen(self, host: int) -> None:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.current_task()
            self._open[host].add(task)
            try:
                await self._forward(host, reader, writer)
            except OSError:
                pass  # the node is down, or one side has closed the connection
            finally:
                self._open[host].discard(task)
                writer.close()

        with self._network.at(host):
            listener = socket.create_server(("0.0.0.0", _PROXY_PORT))
        await asyncio.start_server(serve, sock=listener)

    async def _forward(self, host: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        delay = random.uniform(self._min_delay, MAX_DELAY)
        await asyncio.sleep(delay)
        with self._network.at(host):
            upstream = socket.socket()  # stays in the host's network namespace
        upstream.setblocking(False)
        await self._loop.sock_connect(upstream, ("127.0.0.1", PEER_PORT))
        node_reader, node_writer = await asyncio.open_connection(sock=upstream)
        try:
            await asyncio.gather(_copy(reader, node_writer, delay), _copy(node_reader, writer, delay))
        finally:
            node_writer.close()

    async def _cancel_all(self) -> None:
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
    """Copy one direction of a connection to its end, in order."""
    loop = asyncio.get_running_loop()
    while data := await reader.read(2**16):
        loop.call_later(delay, writer.write, data)
    await asyncio.sleep(delay)
    if writer.can_write_eof() and not writer.is_closing():
        writer.write_eof()
