"""The ports of a node: who may use them, for which endpoints, and within which limits."""

import math
from functools import partial

from gossip.api.access import AccessControl
from gossip.api.json import with_json_errors
from gossip.api.pushes import PushConnection
from gossip.api.routes import CLIENT_ROUTES, HEALTH_ROUTES, PEER_ROUTES, Router
from gossip.api.services import Services
from gossip.http.connection import Connection, LoggedConnection, ServerTls
from gossip.http.limits import Limits
from gossip.http.server import Server, open_servers
from gossip.security.credentials import Credentials
from gossip.settings import FALLBACK_CLIENT_PORT, Settings
from gossip.sync.messages import TlsFailed

PEER_LIMITS = Limits(connections=64, idle_seconds=5.0, client_bytes=8 * 1024 * 1024)
"""For peers, whose messages are large and connections few. An address that begins large messages but never finishes
them can use up the memory of two messages, not the whole budget."""

_OTHER_FILES = 86
"""Files that a node opens besides connections to its ports: about 20 always, up to 40 calls to peers for writes with
`wait=`, 16 idle connections to peers, and some for gossip and name lookups."""

_IDLE_CONNECTIONS = 1024
"""What memcached allows by default. The pools of its clients keep connections open while they are idle."""


def most_clients(settings: Settings) -> int:
    """Returns how many connections clients may have at all addresses together."""
    idle_ports = (settings.memcached_port is not None) + (settings.redis_port is not None)
    return (settings.max_connections + idle_ports * idle_limits(settings).connections) * len(settings.client_host)


def files_needed(settings: Settings) -> int:
    """Returns how many files and sockets a node with these settings opens at most."""
    return most_clients(settings) + _files_besides_clients(settings)


def _files_besides_clients(settings: Settings) -> int:
    ports = 2 if settings.opens_health_port else 1
    return ports * len(settings.peer_host) * PEER_LIMITS.connections + _OTHER_FILES


def open_peer_port(settings: Settings, services: Services, trust: Credentials) -> list[Server]:
    certificates = trust.certificates
    tls = ServerTls(certificates.server, partial(services.faults.note, TlsFailed.kind)) if certificates else None
    make = partial(
        Server,
        route=Router(PEER_ROUTES, services),
        limits=PEER_LIMITS,
        connection_class=partial(PushConnection, services),
        heads_repeat=trust.signer is None,  # each signature is another one
        tls=tls,
    )
    return open_servers(settings.peer_host, settings.peer_port, make, name="PEER_PORT")


def open_health_port(settings: Settings, services: Services) -> list[Server]:
    """Opens a port for kubelets and Prometheus, if there is one besides the peer port."""
    if not settings.opens_health_port:
        return []
    make = partial(Server, route=Router(HEALTH_ROUTES, services), limits=PEER_LIMITS)
    return open_servers(settings.peer_host, settings.health_port, make, name="HEALTH_PORT")


def client_limits(settings: Settings) -> Limits:
    return Limits(
        connections=settings.max_connections,
        reserved_files=_files_besides_clients(settings),
        head_bytes=settings.max_head_bytes,
        target_bytes=settings.max_target_bytes,
        fields=settings.max_fields,
        idle_seconds=settings.idle_seconds,
        request_seconds=settings.request_seconds,
    )


def idle_limits(settings: Settings) -> Limits:
    """Returns the limits of the ports for memcached and Redis, whose clients expect that idle connections stay open."""
    is_chosen = "max_connections" in settings.explicit
    connections = settings.max_connections if is_chosen else _IDLE_CONNECTIONS
    return client_limits(settings)._replace(connections=connections, idle_seconds=math.inf)


def open_client_port(settings: Settings, services: Services, trust: Credentials) -> list[Server]:
    router = Router(CLIENT_ROUTES, services)
    access = AccessControl(router, settings.client_hosts, settings.client_origins, trust.tokens)
    make = partial(
        Server,
        route=with_json_errors(access),
        route_version=lambda: (access.version(), services.first_sync.missing() is None, services.first_sync.holds),
        limits=client_limits(settings),
        requests=services.metrics.requests,
        connection_class=LoggedConnection if settings.access_log else Connection,
    )
    return open_servers(
        settings.client_host,
        settings.client_port,
        make,
        lenient="client_host" not in settings.explicit,
        fallback=None if "client_port" in settings.explicit else FALLBACK_CLIENT_PORT,
        name="CLIENT_PORT",
    )
