"""A node's way to its peers: each DNS lookup and each connection that it makes. Tests and the simulator pass a fake."""

from functools import partial

from gossip.context import Context
from gossip.parsing.address import Address
from gossip.security.credentials import Credentials
from gossip.store.layer import store_limits
from gossip.sync.bootstrap.map_size import scrape_map_size
from gossip.sync.peers.admission import fetch_token_hash, new_claim
from gossip.sync.peers.discovery import find_ready_pods, find_sources, known_peers
from gossip.sync.peers.readiness import ask_foreign_map, ask_readiness
from gossip.sync.push.replicator import Replicator
from gossip.sync.wire.connection import get, get_plain
from gossip.sync.wire.messages import MESSAGE_BUDGET, message_limit
from gossip.sync.wire.transport import Transport


class Network:
    """The real network. Creating it raises DnsUnavailable if names cannot be resolved."""

    def __init__(self, context: Context, credentials: Credentials) -> None:
        settings = context.settings
        fixed, self.discoveries = find_sources(settings)
        self.ready_pods = find_ready_pods(settings)
        self.addresses = partial(known_peers, fixed, self.discoveries)
        self.own_addresses = {Address(settings.my_pod_ip, settings.default_peer_port)} if settings.my_pod_ip else set()

        self.claim = new_claim(settings.my_pod_ip) if settings.checks_admission else ""
        self.message_budget = MESSAGE_BUDGET
        limit = message_limit(store_limits(settings))
        self.transport = Transport(limit, context.metrics, credentials.signer, credentials.client_tls, self.claim)
        self.open_replicator = partial(Replicator, self.transport, settings.gossip_fanout, context.rng)

        dialer = self.transport.dialer
        get_with_tls = partial(get, dialer) if dialer.uses_tls else None
        self.ask_readiness = partial(ask_readiness, settings, get_plain)
        self.scrape_map_size = partial(scrape_map_size, dialer)
        self.ask_foreign_map = partial(ask_foreign_map, settings, get_plain, get_with_tls)
        self.ask_token_hash = fetch_token_hash
