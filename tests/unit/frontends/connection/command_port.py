"""A node's Redis or memcached port in this process."""

import logging
import socket
import threading
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

from gossip.frontends.connection.memory import MAX_REPLY_BYTES, ClientMemory
from gossip.frontends.connection.polled import PolledConnection
from gossip.frontends.connection.port import Port
from gossip.frontends.connection.server import CommandServer, ConnectionClass
from gossip.net.blocking import blocking_allowed
from gossip.net.errors import ClientGone, NeedsThread
from gossip.net.limits import Limits
from gossip.observability.metrics import RequestMetrics
from gossip.parsing.address import Address
from gossip.store.table import StoreLimits
from gossip.sync.push.acks import PendingWrite
from gossip.sync.push.wait_setting import WaitSetting
from tests.support.fakes import receive_all
from tests.unit.frontends.http.api import Api

_SERVER_LOG = logging.getLogger("gossipcar.serving")


class CommandPort:
    """The map of one node, and a port for it. The wall clock stands still."""

    protocol: str

    def __init__(
        self,
        limits: Limits = Limits(),  # noqa: B008
        store_limits: StoreLimits | None = None,
        confirm: Callable[[Collection[bytes]], object] | None = None,
        tokens: Callable[[], tuple[bytes, ...]] = tuple,
        node_id: int = 1,
        peers: Sequence[Address] = (),
        logs_commands: bool = False,
        max_reply_bytes: int = MAX_REPLY_BYTES,
        api: Api | None = None,
        wait: str = "0",
    ) -> None:
        """`confirm` stands for a peer: writes wait for it, and it is called with their keys."""
        self.api = api or Api(limits=store_limits, node_id=node_id, peers=peers)
        services = self.api.services
        self.store, self.metrics = services.store, services.metrics
        if confirm:

            def ack(write: PendingWrite) -> None:
                confirm({key for key in write.keys if not key.startswith(b"\0")})
                write.share_acks([2])
                write.finish(True)

            self.api.replicate, wait = lambda write: threading.Thread(target=ack, args=(write,)).start(), "1"
        self.memory = ClientMemory(self.metrics.evicted_clients, max_reply_bytes)
        self.connection_class, requests = self._connections(
            Port(self.protocol, services, self.memory, tokens, WaitSetting.parse(wait), logs_commands)
        )
        self.server = CommandServer(
            "127.0.0.1",
            0,
            limits=limits,
            requests=requests,
            connection_class=lambda *arguments: self.connection_class(*arguments),
        )

    def _connections(self, port: Port) -> tuple[ConnectionClass, RequestMetrics]:
        raise NotImplementedError

    def __enter__(self):
        self._failures = []
        _SERVER_LOG.addFilter(self._note_failure)
        self.server.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Fails the test if a connection has raised an exception, as for an event that its state doesn't expect."""
        self.server.stop()
        _SERVER_LOG.removeFilter(self._note_failure)
        if self._failures:
            raise self._failures[0]

    def _note_failure(self, record: logging.LogRecord) -> bool:
        if record.msg == "connection failed":
            self._failures.append(record.exc_info[1])
        return True

    def connect(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.server.port), timeout=30)

    def talk(self, *pieces: bytes) -> bytes:
        """Sends these bytes, and returns everything until the server closes the connection."""
        with self.connect() as client:
            for piece in pieces:
                client.sendall(piece)
            client.shutdown(socket.SHUT_WR)
            return receive_all(client)


def serve_on_this_thread(connection: PolledConnection) -> None:
    """Answers all requests of a connection on the calling thread, as the event loop and worker threads would."""
    is_open = True
    with suppress(ClientGone):
        while is_open:
            try:
                with blocking_allowed(False):
                    connection.serve_ready()
                    is_open = connection.flush()
            except NeedsThread:
                is_open = connection.serve_blocking()
    connection.on_close()
