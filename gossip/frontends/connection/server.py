"""The server of the Redis and memcached ports: an event loop, with worker threads for what may block.

One thread accepts connections, waits for commands on all of them, and answers small commands itself. A command that
may block moves to a worker thread, which hands the connection back afterwards.
"""

import logging
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, override

from gossip.frontends.connection.polled import PolledConnection
from gossip.frontends.connection.poller import Poller
from gossip.net.blocking import blocking_allowed
from gossip.net.capacity import AcceptDecision, Capacity, cap_to_selector, max_rejected
from gossip.net.errors import NeedsThread
from gossip.net.limits import Limits
from gossip.net.listener import SWEEP_SECONDS, TOO_MANY_CONNECTIONS, Listener
from gossip.net.wake_ups import defer_wake_ups, send_wake_ups
from gossip.observability.metrics import OTHER_METHOD
from gossip.threads import THREAD_STOP_SECONDS, join

type ConnectionClass = Callable[[socket.socket, Any, Any], PolledConnection]
"""Makes a connection from a client's socket, its address, and the server."""

log = logging.getLogger("gossipcar.serving")


class CommandServer(Listener):
    """One listening socket, its connections, and their event loop."""

    def __init__(self, host: str, port: int, limits: Limits, connection_class: ConnectionClass, **options: Any) -> None:
        """Binds and listens. Raises OSError. `options` are the further arguments of `Listener`."""
        super().__init__(host, port, cap_to_selector(limits), connection_class, **options)
        self._connection_class = connection_class
        self._capacity = Capacity(self.limits)
        self._rejected: dict[PolledConnection, None] = {}
        """The rejected connections that still linger, oldest first. Event loop only."""
        self._poller = poller = Poller(self.socket)
        self.notify, self.update_events, self.wake_at = poller.notify, poller.update, poller.wake_at

    @override
    def stop(self) -> None:
        self.stopping = True
        self._poller.wake()
        join(self._thread, THREAD_STOP_SECONDS)
        self.threads.close()
        self.server_close()
        for client in self._open.copy():
            with suppress(OSError):  # the client may have disconnected
                client.shutdown(socket.SHUT_RD)

    @blocking_allowed(False)
    @override
    def serve_forever(self, poll_interval: float = SWEEP_SECONDS) -> None:
        """Runs the event loop until `stop` is called, sweeping for timeouts every `poll_interval` seconds."""
        next_sweep = 0.0
        tally = self.requests.of_this_thread
        while not self.stopping:
            defer_wake_ups()
            ready = self._poller.wait(poll_interval)
            self.before_serving()
            started = time.monotonic()
            self._serve_ready(ready)
            if started >= next_sweep:
                next_sweep = started + poll_interval
                self._sweep()
            tally.time(started)  # one latency for all commands of a poll, whose replies are sent together
            send_wake_ups()
        for connection in self._poller.close():
            if connection.has_pending_replies:  # at shutdown, a worker thread sends the remaining replies
                self._serve_in_thread(connection)
            else:
                self._close_unpolled(connection)

    def _sweep(self) -> None:
        """Serves the connections whose command has timed out, and ends lingering closes that have lasted too long."""
        self._serve_ready(self._poller.late())
        now = time.monotonic()
        for connection in [*self._poller.connections]:
            if connection.measure_idle_seconds(now) >= self.limits.drain_seconds and connection.lingering:
                self._close(connection)

    def _serve_ready(self, ready: Sequence[PolledConnection | None]) -> None:
        """Handles the requests of all ready connections, then flushes all their responses.

        Batching the flushes raises throughput, because clients that wake up one by one are slower to send their next
        request. A None item accepts new connections. That comes last, because it may evict others.
        """
        served = []
        has_new_client = False
        for connection in ready:
            try:
                if connection is None:
                    has_new_client = True
                elif not connection.lingering:
                    connection.serve_ready()
                    served.append(connection)
                elif not connection.discard_input():
                    self._close(connection)
            except Exception as error:
                self._handle_failure(connection, error)
        for connection in served:
            try:
                if not connection.flush():
                    connection.linger()
            except Exception as error:
                self._handle_failure(connection, error)
        if has_new_client:
            try:
                self._accept()
            except Exception as error:
                self._handle_failure(None, error)

    def _handle_failure(self, connection: PolledConnection | None, error: Exception) -> None:
        """Moves a connection to a worker thread if `error` is NeedsThread, and closes the connection otherwise."""
        if not isinstance(error, (NeedsThread, OSError)):
            log.error("connection failed", exc_info=error)
        if connection is None:
            return
        if isinstance(error, NeedsThread):
            self._poller.remove(connection)
            self._serve_in_thread(connection)
        else:
            self._close(connection)

    def _accept(self) -> None:
        """Accepts or rejects the next client."""
        closable = (each for each in self._poller.connections if each not in self._rejected)
        decision, to_close = self._capacity.decide(self.connections, closable)
        for connection in to_close:
            self._close(connection)
        try:
            client, address = self.get_request()
            connection = self._connection_class(client, address, self)
        except OSError as error:
            if self._lacks_files(error):
                self._poller.pause_accepting(SWEEP_SECONDS)  # retrying would spin
            return
        if self._takes_spare_file(client, decision):
            self._reject(connection, max_others=0)
        elif decision is AcceptDecision.REJECT:
            self._reject(connection, max_others=max_rejected(self.limits))
        else:
            self._open[client] = connection
        self._poller.add(connection)

    def _reject(self, connection: PolledConnection, max_others: int) -> None:
        """Refuses a new connection with an overload error, and begins its lingering close.

        Only the latest `max_others` rejected connections linger beside it, which bounds their file descriptors.
        """
        self.requests.of_this_thread.count(OTHER_METHOD, 503)
        with suppress(NeedsThread, OSError):  # the client may have disconnected
            connection.reject(TOO_MANY_CONNECTIONS)
        while len(self._rejected) > max_others:
            self._close(next(iter(self._rejected)))
        self._rejected[connection] = None

    def _serve_in_thread(self, connection: PolledConnection) -> None:
        self.threads.submit(partial(self._work_on, connection))

    def _work_on(self, connection: PolledConnection) -> None:
        try:
            if not connection.serve_blocking():
                connection.linger()
            if self._poller.hand_back(connection):
                return
        except OSError:
            pass
        except Exception:
            log.exception("connection failed")
        self._close_unpolled(connection)

    def _close(self, connection: PolledConnection) -> None:
        self._poller.remove(connection)
        self._rejected.pop(connection, None)
        if connection.is_slow_to_close:
            self.threads.submit(partial(self._close_unpolled, connection))
        else:
            self._close_unpolled(connection)

    def _close_unpolled(self, connection: PolledConnection) -> None:
        """Closes a connection that is not registered with the poller. Thread-safe."""
        self._open.pop(connection.socket, None)
        try:
            connection.on_close()
        except Exception:  # a failing `on_close` hook must not end the event loop
            log.exception("closing a connection failed")
        self.shutdown_request(connection.socket)
