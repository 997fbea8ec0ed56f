"""Assembles the top layer: the ports, each with its handlers and only the parts that these need."""

import time
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import Any

from gossip.clock import MonotonicSeconds
from gossip.config.settings import FALLBACK_CLIENT_PORT
from gossip.context import Context
from gossip.frontends.connection.memory import ClientMemory
from gossip.frontends.connection.port import Port
from gossip.frontends.http.access import AccessControl
from gossip.frontends.http.formats.events import EventEncoder
from gossip.frontends.http.formats.negotiation import with_json_errors
from gossip.frontends.http.reports.node_status import NodeStatus
from gossip.frontends.http.router import Router
from gossip.frontends.http.routes import CLIENT_ROUTES, HEALTH_ROUTES, PORT_OF_PATH, bind_client_route
from gossip.frontends.http.services import ApiServices
from gossip.frontends.http.watch import STREAM_MESSAGES
from gossip.frontends.limits import PEER_LIMITS, PEER_THREADS, client_limits, command_port_limits
from gossip.frontends.peer.exchange import PEER_ROUTES, PeerServices
from gossip.frontends.peer.handler import PeerHandler
from gossip.keyspace.layer import KeyspaceLayer
from gossip.net.http.connection import ServerTls
from gossip.net.http.server import HttpServer
from gossip.net.http.streaming import Streamer
from gossip.net.http.waiting_room import WaitingRoom
from gossip.net.listen import open_servers
from gossip.net.listener import Listener
from gossip.net.thread_pool import ThreadPool
from gossip.observability import near_limit
from gossip.security.credentials import Credentials
from gossip.seeds.layer import SeedLayer
from gossip.store.layer import StoreLayer
from gossip.sync.layer import SyncLayer
from gossip.sync.push.wait_setting import WaitSetting
from gossip.sync.wire.faults import explain_failed_handshake
from gossip.sync.wire.messages import TlsFailed


class PortLayer:
    """The ports. Handlers of the map get `services`, reports get `status`, and the peer port gets `peer_services`."""

    def __init__(
        self,
        context: Context,
        storage: StoreLayer,
        sync: SyncLayer,
        keyspace: KeyspaceLayer,
        seeds: SeedLayer,
        credentials: Credentials,
    ) -> None:
        self._settings = settings = context.settings
        self._credentials = credentials
        self._before_serving = sync.pauses.check
        self._router = partial(Router, ignored_input=context.ignored_input, port_of_path=PORT_OF_PATH)
        self._client_threads = ThreadPool("client", max_threads=context.memory_limit.max_client_threads)
        self._memory = ClientMemory(context.metrics.evicted_clients)
        self.servers: dict[str, Sequence[Listener]] = dict.fromkeys(
            ("clients", "memcached", "redis", "peers", "health"), ()
        )
        """By port, one server for each address. They start in this order, so that no probe passes too early."""
        events = EventEncoder(storage.store)
        streamer = Streamer(events.start_turn, settings.max_watchers, settings.request_seconds, STREAM_MESSAGES)
        self.status = NodeStatus(context, storage, sync, keyspace, seeds, self.servers, streamer, credentials.expiries)
        self.services = ApiServices(
            store=storage.store,
            executor=keyspace.executor,
            new_write_record=keyspace.new_write_record,
            broker=sync.broker,
            reads=sync.bootstrap.reads,
            metrics=context.metrics,
            faults=context.faults,
            connections=self.status.connections,
            uptime=self.status.uptime,
            monotonic=context.now,
            events=events,
            streamer=streamer,
            ignored_input=context.ignored_input,
        )
        self.peer_services = PeerServices(
            cluster=settings.cluster_name,
            store=storage.store,
            responder=sync.new_responder(keyspace.atomic.participant, self.status.public_stats),
            signer=credentials.signer,
            admission=sync.admission,
            metrics=context.metrics,
            faults=context.faults,
        )

    def open(self) -> None:
        """Binds the ports that are on. Raises PortUnavailable."""
        settings = self._settings
        self._open_client_port()
        # A protocol's code takes about a megabyte of memory, so it is imported only if its port is on.
        if settings.memcached_port is not None:
            from gossip.frontends.memcached.connection import memcached_connections

            self._open_command_port(
                "memcached", settings.memcached_port, settings.memcached_wait, memcached_connections
            )
        if settings.redis_port is not None:
            from gossip.frontends.redis.connection import redis_connections

            self._open_command_port(
                "redis", settings.redis_port, settings.redis_wait, partial(redis_connections, settings)
            )
        self._open_peer_ports()

    def _open_client_port(self) -> None:
        settings, router = self._settings, self.client_router()
        access = AccessControl(router, settings.client_hosts, settings.client_origins, self._credentials.tokens)
        make = partial(
            HttpServer,
            route=with_json_errors(access),
            route_version=access.version,
            shapes=router.shapes,
            limits=client_limits(settings),
            requests=self.services.metrics.requests,
            logs_access=bool(settings.access_log),
            room=WaitingRoom(self._client_threads),
            before_serving=self._before_serving,
        )
        host, lenient = settings.client_host, "client_host" not in settings.explicit
        fallback = None if "client_port" in settings.explicit else FALLBACK_CLIENT_PORT
        self.servers["clients"] = open_servers(host, settings.client_port, make, lenient, fallback, name="CLIENT_PORT")

    def _open_command_port(self, protocol: str, number: int, wait: str, of: Callable[[Port], Any]) -> None:
        """Opens the Redis or memcached port, which shares the client port's memory budget for large requests."""
        from gossip.frontends.connection.server import CommandServer

        settings, metrics, tokens = self._settings, self.services.metrics, self._credentials.tokens
        port = Port(protocol, self.services, self._memory, tokens, WaitSetting.parse(wait), bool(settings.access_log))
        make = partial(
            CommandServer,
            limits=command_port_limits(settings),
            requests=metrics.redis_commands if protocol == "redis" else metrics.commands,
            connection_class=of(port),
            threads=self._client_threads,
            before_serving=self._before_serving,
        )
        lenient, budgets = "client_host" not in settings.explicit, self.servers["clients"][0].memory_budgets
        self.servers[protocol] = open_servers(
            settings.client_host, number, make, lenient, name=f"{protocol.upper()}_PORT", memory_budgets=budgets
        )

    def _open_peer_ports(self) -> None:
        """Opens the peer port, with mutual TLS if there are certificates, and the health port if it is separate."""
        settings, services, certificates = self._settings, self.peer_services, self._credentials.certificates
        tls = None
        if certificates:
            tls = ServerTls(certificates.server, self._report_failed_handshake, is_optional=not settings.requires_tls)
        server = partial(HttpServer, limits=PEER_LIMITS, before_serving=self._before_serving)
        room = WaitingRoom(ThreadPool("peer", PEER_THREADS))
        make = partial(
            server, route=self.peer_router(), tls=tls, room=room, handler_class=partial(PeerHandler, services)
        )
        self.servers["peers"] = open_servers(settings.peer_host, settings.peer_port, make, name="PEER_PORT")
        if settings.opens_health_port:
            make = partial(server, route=self._router([route.bind(self.status) for route in HEALTH_ROUTES]))
            self.servers["health"] = open_servers(settings.peer_host, settings.health_port, make, name="HEALTH_PORT")

    def _report_failed_handshake(self, host: str, error: OSError) -> None:
        self.peer_services.faults.report(TlsFailed.kind, explain_failed_handshake(host, error))

    def client_router(self) -> Router:
        """Returns the router of the client port."""
        return self._router([bind_client_route(route, self.services, self.status) for route in CLIENT_ROUTES])

    def peer_router(self) -> Router:
        """Returns the router of the peer port, which also answers health checks."""
        health = [route.bind(self.status) for route in HEALTH_ROUTES]
        return self._router(health + [route.bind(self.peer_services) for route in PEER_ROUTES])

    def start(self) -> None:
        """Begins to serve on all ports."""
        if self.servers["clients"]:
            self.services.streamer.start()  # at the first stream, clients may have taken all threads
        for server in chain(*self.servers.values()):
            server.start()

    def tick(self) -> None:
        """Does one second's upkeep."""
        self.status.tick()
        for server in chain(self.servers["clients"], self.servers["memcached"], self.servers["redis"]):
            near_limit.note(near_limit.Limit.CONNECTIONS, server.connections, server.limits.connections)

    def close(self, deadline: MonotonicSeconds) -> None:
        """Ends the streams, closes the ports, and lets responses in progress finish. Blocks."""
        self.services.streamer.stop(timeout=0)
        for server in chain(*self.servers.values()):
            server.stop()
        while any(self.status.connections().values()) and time.monotonic() < deadline:
            time.sleep(0.01)
