"""The `ThreadingHTTPServer` that serves the map API and the peer port.

It runs the event loop of `gossip.net.server` instead of a thread per connection, and `gossip.http.connection` instead
of a `BaseHTTPRequestHandler`: in Python, a thread switch or the standard parser takes longer than a whole GET.
"""

from collections.abc import Callable
from http.server import ThreadingHTTPServer

from gossip.http.connection import Connection
from gossip.http.request import Router
from gossip.http.request_cache import RequestCache
from gossip.metrics import RequestMetrics
from gossip.net.limits import Limits
from gossip.net.server import ConnectionClass, Server
from gossip.net.tls import ServerTls


class HttpServer(Server, ThreadingHTTPServer):
    """A listening socket for HTTP, with its router and its cache of parsed requests."""

    def __init__(
        self,
        host: str,
        port: int,
        route: Router,
        limits: Limits,
        requests: RequestMetrics | None = None,
        connection_class: ConnectionClass = Connection,
        tls: ServerTls | None = None,
        heads_repeat: bool = True,
        route_version: Callable[[], object] = lambda: None,
    ) -> None:
        """Binds and listens. Raises OSError.

        `heads_repeat` says that clients send the same request heads again, so that it pays to cache them.
        `route_version` returns the state that `route` depends on besides the request head. Cached routes are dropped
        when it changes. `requests` counts the responses.
        """
        self.route = route
        self.request_cache = RequestCache(route_version) if heads_repeat else RequestCache(max_head_bytes=0)
        super().__init__(host, port, limits, connection_class, requests, tls)

    def service_actions(self) -> None:
        self.request_cache.refresh()
