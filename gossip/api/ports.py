"""Opens a node's HTTP ports (client, peer and health), each with its routes, access control and limits."""

from functools import partial

from gossip.api.access import AccessControl
from gossip.api.negotiation import with_json_errors
from gossip.api.peer_connection import PeerPortConnection
from gossip.api.routes import CLIENT_ROUTES, HEALTH_ROUTES, PEER_ROUTES, Router
from gossip.api.services import ApiServices
from gossip.http.connection import Connection, LoggedConnection
from gossip.http.server import HttpServer
from gossip.net.listen import open_servers
from gossip.net.tls import ServerTls
from gossip.security.credentials import Credentials
from gossip.service.limits import PEER_LIMITS, client_limits
from gossip.settings import FALLBACK_CLIENT_PORT, Settings
from gossip.sync.wire.messages import TlsFailed


def open_peer_port(settings: Settings, services: ApiServices, credentials: Credentials) -> list[HttpServer]:
    """Opens PEER_PORT, with mutual TLS if certificates are configured. Returns one server per bind address."""
    certificates = credentials.certificates
    tls = ServerTls(certificates.server, partial(services.faults.report, TlsFailed.kind)) if certificates else None
    make = partial(
        HttpServer,
        route=Router(PEER_ROUTES, services),
        limits=PEER_LIMITS,
        tls=tls,
        before_serving=services.before_serving,
        connection_class=partial(PeerPortConnection, services),
    )
    return open_servers(settings.peer_host, settings.peer_port, make, name="PEER_PORT")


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
        limits=client_limits(settings),
        requests=services.metrics.requests,
        connection_class=LoggedConnection if settings.access_log else Connection,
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
