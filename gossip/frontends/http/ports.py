"""Opens the HTTP ports for clients and for health checks, each with its routes, access control and limits."""

from functools import partial

from gossip.config.settings import FALLBACK_CLIENT_PORT, Settings
from gossip.frontends.http.access import AccessControl
from gossip.frontends.http.formats.negotiation import with_json_errors
from gossip.frontends.http.routes import CLIENT_ROUTES, HEALTH_ROUTES, Router
from gossip.frontends.http.services import ApiServices
from gossip.frontends.limits import PEER_LIMITS, client_limits
from gossip.net.http.connection import HttpConnection, LoggedConnection
from gossip.net.http.server import HttpServer
from gossip.net.listen import open_servers
from gossip.security.credentials import Credentials


def open_health_port(settings: Settings, services: ApiServices) -> list[HttpServer]:
    """Opens HEALTH_PORT for kubelet probes and Prometheus. Returns no servers if there is no separate health port."""
    if not settings.opens_health_port:
        return []
    make = partial(
        HttpServer, route=Router(HEALTH_ROUTES, services), limits=PEER_LIMITS, before_serving=services.before_serving
    )
    return open_servers(settings.peer_host, settings.health_port, make, name="HEALTH_PORT")


def open_client_port(settings: Settings, services: ApiServices, credentials: Credentials) -> list[HttpServer]:
    """Opens CLIENT_PORT, the HTTP API for applications. Returns one server per bind address."""
    router = Router(CLIENT_ROUTES, services)
    access = AccessControl(router, settings.client_hosts, settings.client_origins, credentials.tokens)
    make = partial(
        HttpServer,
        route=with_json_errors(access),
        route_version=access.version,
        shapes=router.shapes,
        limits=client_limits(settings),
        requests=services.metrics.requests,
        connection_class=LoggedConnection if settings.access_log else HttpConnection,
        before_serving=services.before_serving,
    )
    return open_servers(
        settings.client_host,
        settings.client_port,
        make,
        lenient="client_host" not in settings.explicit,
        fallback=None if "client_port" in settings.explicit else FALLBACK_CLIENT_PORT,
        name="CLIENT_PORT",
    )
