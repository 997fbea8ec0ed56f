"""An in-process node with a memcached port, and a scripted client for it."""

from collections.abc import Iterable
from functools import partial

from gossip.frontends.memcached.connection import MemcachedConnection
from gossip.frontends.memcached.items import Outcomes
from gossip.security.credentials import Credentials
from tests.support.fake_socket import FakeSocket
from tests.unit.frontends.connection.command_port import CommandPort, serve_on_this_thread

NO_CREDENTIALS = Credentials(None, None, tuple)


class Memcached(CommandPort):
    protocol = "memcached"

    def _connections(self, port):
        return partial(MemcachedConnection, port, Outcomes()), self.metrics.commands

    def clear(self) -> None:
        self.store.delete([key for key, entry in self.store.items() if entry.value is not None])


class _Client(FakeSocket):
    """A fake client socket that delivers the given packets, and collects all replies in `received`."""

    received = b""

    def send(self, data: bytes) -> int:
        self.received += data
        return len(data)

    sendall = send

    def setblocking(self, _: bool) -> None:
        pass

    def setsockopt(self, *_: int) -> None:
        pass


def replies_to(packets: Iterable[bytes], **options: object) -> bytes:
    """Returns a new node's replies to these packets. Serves the connection on the calling thread."""
    client, cache = _Client(packets), Memcached(**options)
    cache.server.server_close()
    serve_on_this_thread(cache.connection_class(client, ("127.0.0.1", 1), cache.server))
    return client.received


serving = Memcached
