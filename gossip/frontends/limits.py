"""The limits of each port, and the file descriptors that they need together."""

import math

from gossip.config.settings import Settings
from gossip.net.capacity import max_open
from gossip.net.limits import Limits

PEER_LIMITS = Limits(connections=128, idle_seconds=5.0, client_bytes=8 * 1024 * 1024)
"""Limits of the peer port: enough for a persistent connection from each of 64 peers, gossip rounds and probes. One IP
address may acquire only `client_bytes`, enough for two large messages, so a sender that never finishes its messages
cannot use up the port's whole memory budget."""

_OTHER_FILES = 110
"""File descriptors that a node needs besides the connections to its ports: about 20 always, up to 64 persistent
connections for pushes to peers, 16 connections for pings, and some for gossip rounds and DNS lookups."""

PEER_THREADS = 8
"""Threads that the peer port always has, so that syncs and TLS handshakes go on if clients take all others."""

_IDLE_CONNECTIONS = 1024
"""Default connection limit of the Redis and memcached ports, as in memcached. Client pools keep idle
connections open."""

_UNSENT_BYTES = 256 * 1024
"""The limit of all client ports on a socket's unsent bytes. With less, a large reply would need more writes."""


def max_client_connections(settings: Settings) -> int:
    """Returns the maximum number of client connections, summed over all client ports and bind addresses."""
    idle_ports = (settings.memcached_port is not None) + (settings.redis_port is not None)
    http, command = max_open(client_limits(settings)), max_open(command_port_limits(settings))
    return (http + idle_ports * command) * len(settings.client_host)


def files_needed(settings: Settings) -> int:
    """Returns how many files and sockets a node with these settings opens at most."""
    return max_client_connections(settings) + _files_besides_clients(settings)


def _files_besides_clients(settings: Settings) -> int:
    ports = 2 if settings.opens_health_port else 1
    return ports * len(settings.peer_host) * PEER_LIMITS.connections + _OTHER_FILES


def client_limits(settings: Settings) -> Limits:
    """Returns the limits of the HTTP client port, as configured by the settings."""
    return Limits.from_settings(settings)._replace(
        queues_clients=True, spare_files=_files_besides_clients(settings), unsent_bytes=_UNSENT_BYTES
    )


def command_port_limits(settings: Settings) -> Limits:
    """Returns the limits of the ports for memcached and Redis, whose clients expect that idle connections stay open."""
    is_chosen = "max_connections" in settings.explicit
    connections = settings.max_connections if is_chosen else _IDLE_CONNECTIONS
    return client_limits(settings)._replace(connections=connections, queues_clients=False, idle_seconds=math.inf)
