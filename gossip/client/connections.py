"""HTTP requests to one node, over persistent connections; shared by `Client` and `AsyncClient`.

`AsyncClient` runs these coroutines on asyncio. `Client` passes in blocking streams, so it needs no event loop.

Invariants:
- Exclusive connections: each request takes an idle connection, or opens one, and returns it afterwards, so threads can
  share a client. Each process, and with asyncio each event loop, has its own request queues.
- Two queues: writes that wait for acks have their own turns and connections, so a hung peer delays no other request.
- One resend: an idempotent request that fails on a reused connection is sent once more on a new connection, because
  nodes close idle connections. Further attempts need `retry_for` (`retries.py`).
- Retries keep their turn: however many requests wait for a node that is down, only a few try to connect.
- No token leak: without a URL, the client sends its token only to a program that has answered like a node.
- Liveness probe: without an explicit timeout, a request to a hung node fails after one second. A bootstrapping node
  holds requests for longer, so after half a second without a response, the client probes `/stats`, and keeps waiting if
  the node answers the probe, or any other request meanwhile. Concurrent requests share a probe.
"""

import math
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, override
from urllib.parse import urlsplit

from . import reasons, redirects
from .callbacks import call_back
from .durations import Duration, capped, to_seconds
from .messages import HttpRequest, HttpResponse, not_a_node
from .node_warnings import OnWarning, log_once, parse_warnings
from .pool import Pool
from .processes import PerProcess
from .request_queue import ACK_TURNS, LOCAL_TURNS, RequestQueue, Semaphore
from .results import GossipcarError, NotReachable, RequestRefused, is_temporary
from .retries import Retries
from .wire import Connect, Connection

DEFAULT_URLS = ("http://localhost:80", "http://localhost:8080")
"""URLs to try, in order, if the client has no URL. A node uses port 8080 if it lacks permission to bind port 80."""

HANG_SECONDS = 1.0
"""Default timeout: seconds after which a request to an unresponsive node fails."""
PATIENCE_SECONDS = 5.0
"""Default seconds to wait for a response from a slow node that still answers a liveness probe (`GET /stats`). A
bootstrapping node holds requests for up to 4 s."""
JUST_ARRIVED_SECONDS = 0.01
"""Seconds to still wait for a slow request's response after a liveness probe of the node has failed, because the
response may have arrived during the probe."""

MAX_TIMEOUT_SECONDS = 1_000_000.0
"""Cap for a client's timeout, in seconds. Longer or infinite timeouts are reduced to it, because sockets accept no
timeout over 24 days."""


class Connections:
    """Sends requests to one node, over pooled connections."""

    def __init__(
        self,
        connect: Connect,
        sleep: Callable[[float], Awaitable[object]],
        semaphore: Callable[[int], Semaphore],
        url: str | None,
        timeout: Duration | None,
        token: str | None = None,
        per_owner: type[PerProcess[Any]] = PerProcess,
        on_warning: OnWarning | None = None,
        retry_for: Duration = 0,
    ) -> None:
        """Opens no connection yet. Raises ValueError for an invalid URL, token or duration.

        `connect`, `sleep` and `semaphore` are the blocking or the asyncio forms, and `token` is a bearer token. Without
        a URL or GOSSIPCAR_URL, the first request looks for a node on localhost.
        `per_owner` keeps pools and queues apart: `PerProcess` for each process, or `PerLoop` for each event loop.
        `on_warning` gets the node's warnings, which are otherwise logged.
        """
        if token is not None and not re.fullmatch("[!-~]+", token):
            raise ValueError("a token is printable ASCII characters without spaces")
        if isinstance(timeout, str):
            raise TypeError("timeout must be a number of seconds, not text")
        if timeout is not None:
            timeout = to_seconds(timeout)
            if not timeout > 0:
                raise ValueError(f"a timeout is a positive number of seconds, not {timeout}")
            timeout = min(timeout, MAX_TIMEOUT_SECONDS)
        retry_seconds = to_seconds(retry_for)
        if not (isinstance(retry_seconds, int | float) and retry_seconds >= 0):
            raise ValueError(f"retry_for is a positive number of seconds, or 0 for no retries, not {retry_for!r}")
        self._retry_seconds = min(retry_seconds, MAX_TIMEOUT_SECONDS)
        self._arguments = connect, sleep, semaphore, url, timeout, token, per_owner, on_warning, retry_for
        self._on_warning = on_warning or log_once
        self._connect = connect
        self.sleep = sleep
        self._semaphore = semaphore
        # A usual port is the developer's own node, as when the application loads its `.env` during a test.
        if url is None and (chosen := redirects.chosen_url()) and not _has_usual_port(chosen):
            url = chosen
        self._follows_redirects = url is None
        if url is None:
            url = redirects.usual_url()
        self._address = _parse_url(url) if url is not None else None
        self.timeout = HANG_SECONDS if timeout is None else timeout
        self._live_node_timeout = PATIENCE_SECONDS if timeout is None else timeout
        self._headers = {} if token is None else {"Authorization": f"Bearer {token}"}
        self._local_queue: PerProcess[RequestQueue] = per_owner(partial(RequestQueue, semaphore, LOCAL_TURNS))
        self._ack_queue: PerProcess[RequestQueue] = per_owner(partial(RequestQueue, semaphore, ACK_TURNS))
        self._probed_at = self._answered_at = -math.inf
        """When the latest liveness probe began, and when the node last answered, in monotonic seconds."""

    @override
    def __reduce__(self) -> tuple[Any, ...]:
        # Pickle only the constructor's arguments, not the node URL that was found by trying DEFAULT_URLS. If the caller
        # gave no URL, the unpickled object then searches again on the machine where it is unpickled.
        return Connections, self._arguments

    @property
    def redirect(self) -> redirects.Redirect | None:
        """The redirect that applies to these connections now, if any."""
        return redirects.current() if self._follows_redirects else None

    @property
    def _url(self) -> str | None:
        """The node's URL with its port, so that errors say which address was tried."""
        if redirect := self.redirect:
            return redirect.url
        return f"http://{_join(*self._address)}" if self._address else None

    def copy(self) -> Connections:
        """Returns connections to the same node that have queues of their own."""
        return Connections(*self._arguments)

    async def send(self, request: HttpRequest, *, retry: bool = True) -> HttpResponse:
        """Sends a request and returns its response. Without `retry`, a request has only one attempt.

        Raises NotReachable if no node answers, and RequestRefused for an error status.
        """
        queue = self._local_queue if request.ack_seconds is None else self._ack_queue
        retries = Retries(self.sleep, self._retry_seconds, retry)
        request = request._replace(deadline=retries.deadline + (request.ack_seconds or 0.0))
        try:
            response = await queue.get().run(partial(self._send_with_retries, request, retries), retries.deadline)
        except OSError as error:
            raise self._not_reachable(error) from error
        await self._report_warnings(response.headers)
        return response.check()

    async def _send_with_retries(self, request: HttpRequest, retries: Retries, pool: Pool) -> HttpResponse:
        """Returns the response to the request's last attempt. Raises OSError or NotReachable."""
        while True:
            try:
                (response,) = await self._send_pooled(request, retries, pool)
            except OSError as error:
                may_repeat = request.is_read or (request.is_idempotent and isinstance(error, ConnectionError))
                if not (may_repeat and await retries.back_off()):
                    raise
            else:
                if not (response.asks_for_retry and await retries.back_off()):
                    return response

    async def _send_pooled(self, request: HttpRequest, retries: Retries, pool: Pool) -> list[HttpResponse]:
        """Sends a request on an idle connection, or else on a new one. Raises OSError or NotReachable."""
        if idle := pool.take_idle():
            try:
                return await self._exchange(idle, [request], pool)
            except ConnectionError:
                if not request.is_idempotent:
                    raise
        return await self._exchange(await self._open_with_retries(retries), [request], pool)

    async def send_pipelined(self, requests: Sequence[HttpRequest]) -> list[HttpResponse]:
        """Sends requests in one round trip, without waiting for a turn. Raises NotReachable.

        Returns the responses with any status. They are fewer than the requests if one of them ends the connection.
        """
        pool = self._local_queue.get().pool
        try:
            return await self._exchange(pool.take_idle() or await self._open(), requests, pool)
        except OSError as error:
            raise self._not_reachable(error) from error

    async def open_stream(self, request: HttpRequest, *, retry: bool) -> tuple[Connection, AsyncIterator[bytes]]:
        """Sends a read on a dedicated connection. Returns the connection, and an iterator over the body's chunks.

        Without `retry`, a request has only one attempt. Raises NotReachable or RequestRefused.
        """
        retries = Retries(self.sleep, self._retry_seconds, retry)
        while True:
            try:
                return await self._open_stream_once(request._replace(deadline=retries.deadline))
            except GossipcarError as error:
                if not (is_temporary(error) and await retries.back_off()):
                    raise

    async def _open_stream_once(self, request: HttpRequest) -> tuple[Connection, AsyncIterator[bytes]]:
        try:
            connection = await self._open(request.deadline)
            try:
                await self._send_and_wait(connection, [request])
                status, headers = await connection.read_head()
                await self._report_warnings(headers)
                chunks = connection.read_body(headers)
                if status != 200:
                    body = b"".join([chunk async for chunk in chunks])
                    raise HttpResponse(status, headers, body, connection.url).to_refusal()
                if not headers.get("content-type", "").startswith("text/event-stream"):
                    raise not_a_node(connection.url)
            except BaseException:
                connection.close()
                raise
        except OSError as error:
            raise self._not_reachable(error) from error
        return connection, chunks

    def close(self) -> None:
        """Closes the idle connections. The next request opens a new one."""
        self._local_queue.get().pool.close()
        self._ack_queue.get().pool.close()

    async def warn(self, text: str) -> None:
        """Passes a warning to the application's `on_warning`, or else logs it."""
        await call_back(self._on_warning, text)

    async def _open_with_retries(self, retries: Retries) -> Connection:
        while True:
            try:
                return await self._open(retries.deadline)
            except OSError, NotReachable:
                if not await retries.back_off():
                    raise

    async def _open(self, deadline: float = math.inf) -> Connection:
        redirect = self.redirect
        address = _parse_url(redirect.url) if redirect else self._address
        host, port = address or await self._find_node(deadline)
        stream = await self._connect(host, port, capped(self.timeout, deadline))
        if self._follows_redirects:
            redirects.break_at_next_change(stream, opened_under=redirect)
        return Connection(stream, _join(host, port), self.timeout)

    async def _find_node(self, deadline: float) -> tuple[str, int]:
        """Returns the (host, port) of the node on localhost, at port 80 or else 8080, and remembers it.

        Each URL is probed first, because port 80 may belong to another program. Raises NotReachable.
        """
        for url in DEFAULT_URLS:
            if await self._probe(url, capped(self.timeout, deadline)):
                self._address = _parse_url(url)
                return self._address
        raise NotReachable(f"no node answers at {' or '.join(DEFAULT_URLS)}")

    async def _probe(self, url: str | None, seconds: float) -> bool | None:
        """Returns whether the server at `url` answers like a node; None without an answer within `seconds`.

        The request is `GET /stats` without a token, which a node answers even while it is bootstrapping.
        """
        candidate = Connections(self._connect, self.sleep, self._semaphore, url, seconds)
        try:
            response = await candidate.send(HttpRequest("GET", "/stats"))
        except RequestRefused as refused:
            # An error status, such as 401 for a missing token, also shows that a server is alive.
            return refused.reason == reasons.TOKEN_REQUIRED
        except GossipcarError:
            return None
        finally:
            candidate.close()
        return response.body.startswith(b"upTimeSecs=")

    async def _exchange(
        self, connection: Connection, requests: Sequence[HttpRequest], pool: Pool
    ) -> list[HttpResponse]:
        """Sends requests and returns their responses. Then puts the connection into `pool`, or closes it."""
        try:
            await self._send_and_wait(connection, requests)
            responses = [await connection.read_response()]
            while len(responses) < len(requests) and not responses[-1].is_last:
                responses.append(await connection.read_response())
        except BaseException:
            connection.close()
            raise
        self._answered_at = time.monotonic()
        if responses[-1].is_last:
            connection.close()
        else:
            pool.put_back(connection)
        return responses

    async def _send_and_wait(self, connection: Connection, requests: Sequence[HttpRequest]) -> None:
        """Sends requests, and waits for the first byte of a response. Raises TimeoutError.

        With the default timeout, a slow node gets a liveness probe, and the wait continues only if the probe passes.
        """
        connection.send(requests, self._headers)
        seconds = self._live_node_timeout + (requests[0].ack_seconds or 0.0)
        if self._live_node_timeout > self.timeout:
            half, sent = self.timeout / 2, time.monotonic()
            if await connection.responds(half):
                return
            if self._probed_at < sent:
                probed_at = self._probed_at = time.monotonic()
                await self._probe_liveness(capped(half, requests[0].deadline))
            else:  # another request has probed, or is probing
                probed_at = self._probed_at
                if await connection.responds(half):
                    return
            seconds_left = sent + seconds - time.monotonic() if self._answered_at >= probed_at else 0.0
            seconds = max(seconds_left, JUST_ARRIVED_SECONDS)
        if not await connection.responds(seconds):
            raise TimeoutError("timed out")

    async def _probe_liveness(self, seconds: float) -> None:
        """Probes the node for all waiting requests. A cancelled probe passes, so that it fails none of the others."""
        has_failed = False
        try:
            has_failed = await self._probe(self._url, seconds) is None
        finally:
            if not has_failed:
                self._answered_at = time.monotonic()

    async def _report_warnings(self, headers: Mapping[str, str]) -> None:
        if "warning" in headers:
            for text in parse_warnings(headers["warning"]):
                await self.warn(text)

    def _not_reachable(self, reason: OSError) -> NotReachable:
        return NotReachable(f"no node answers at {self._url}: {reason.strerror or reason}")


def _join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _has_usual_port(url: str) -> bool:
    return _parse_url(url)[1] in (port for _, port in map(_parse_url, DEFAULT_URLS))


def _parse_url(url: str) -> tuple[str, int]:
    """Returns the (host, port) of a node's URL. Also accepts `host:port`, and a bare port, which means localhost."""
    if re.fullmatch(r":?[0-9]+", url):
        url = f"localhost:{url.lstrip(':')}"
    try:
        parts = urlsplit(url if "//" in url else f"//{url}", scheme="http")
        if parts.scheme == "http" and parts.hostname and not parts.path.strip("/") and not parts.query:
            # Encode the host as connecting would, so that an impossible name, such as `a..b`, fails here.
            return parts.hostname.encode("idna").decode(), parts.port or 80
    except TypeError, ValueError:
        pass
    raise ValueError(f"{url!r} is not the URL of a node, such as http://localhost:8080")
