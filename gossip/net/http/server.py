"""The `ThreadingHTTPServer` that serves the map API and the peer port.

The server runs the event loop of `gossip.net.server` instead of a thread per connection, and uses
`gossip.net.http.connection` instead of a `BaseHTTPRequestHandler`. In Python, a thread switch or the standard library's
parser takes longer than a whole GET.
"""

from collections.abc import Callable
from http.server import ThreadingHTTPServer

from gossip.net.http.connection import HttpConnection
from gossip.net.http.request import Router
from gossip.net.http.request_cache import RequestCache, ShapeRules
from gossip.net.limits import Limits, MemoryBudgets
from gossip.net.server import ConnectionClass, Server
from gossip.net.tls import ServerTls
from gossip.observability.metrics import RequestMetrics


class HttpServer(Server, ThreadingHTTPServer):
    """A listening socket for HTTP, with its router and its cache of parsed requests."""

    def __init__(
        self,
        host: str,
        port: int,
        route: Router,
        limits: Limits,
        requests: RequestMetrics | None = None,
        connection_class: ConnectionClass = HttpConnection,
        tls: ServerTls | None = None,
        route_version: Callable[[], object] = lambda: None,
        shapes: ShapeRules = ShapeRules(),  # noqa: B008 - immutable
        memory_budgets: MemoryBudgets | None = None,
        before_serving: Callable[[], object] = lambda: None,
    ) -> None:
        """Binds the socket and listens. Raises OSError.

        `route_version` returns the state that `route` depends on besides the request head; the request cache is cleared
        when that state changes. `shapes` names the parts of a target that `route` doesn't depend on. `Server` explains
        the other arguments.
        """
        self.request_cache = RequestCache(route, limits, route_version, shapes)
        super().__init__(host, port, limits, connection_class, requests, tls, memory_budgets, before_serving)

    def service_actions(self) -> None:
        """Drops outdated routes from the request cache. The event loop calls this method about twice a second."""
        self.request_cache.refresh()
