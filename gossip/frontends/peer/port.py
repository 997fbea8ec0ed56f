"""Opens the peer port, with its routes and limits."""

from functools import partial

from gossip.config.settings import Settings
from gossip.frontends.http.routes import HEALTH_ROUTES, Route, Router
from gossip.frontends.http.services import ApiServices
from gossip.frontends.limits import PEER_LIMITS
from gossip.frontends.peer.connection import PeerPortConnection
from gossip.frontends.peer.exchange import answer_peer, exchange_limit, token_hash
from gossip.net.http.server import HttpServer
from gossip.net.listen import open_servers
from gossip.net.tls import ServerTls
from gossip.security.credentials import Credentials
from gossip.sync.peers.admission import TOKEN_HASH_PATH
from gossip.sync.wire.messages import TlsFailed

PEER_ROUTES = (
    *HEALTH_ROUTES,
    Route("POST", "/exchange", answer_peer, body=exchange_limit, decodes=True),
    Route("GET", TOKEN_HASH_PATH, token_hash),
)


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
