"""A port for Redis or memcached clients: what its connections share, and how it is opened."""

import logging
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from gossip.command_port.login import Tokens
from gossip.command_port.memory import ClientMemory
from gossip.metrics import OTHER_METHOD, RequestMetrics
from gossip.net.listen import open_servers
from gossip.net.server import ConnectionClass, Server
from gossip.service.limits import idle_limits
from gossip.service.services import Services
from gossip.settings import Settings

log = logging.getLogger("gossipcar.serving")


class Port(NamedTuple):
    """The services and settings that all connections of one port use."""

    protocol: str
    """`redis` or `memcached`, as in the labels of metrics and the names of settings."""
    services: Services
    memory: ClientMemory
    tokens: Tokens = tuple
    wait: str = "0"
    """How many peers must ack a write before its reply: a number, `majority` or `all`."""
    logs_commands: bool = False

    def report_refusal(self, command: str, reason: str) -> None:
        """Logs and counts a command that the original server would have run, because libraries hide errors.

        `command` is its label in the metrics of requests, which comes from a fixed table.
        """
        command = "unknown" if command == OTHER_METHOD else command
        self.services.metrics.refused_commands.add(self.protocol, command)
        log.warning("command refused", extra={"protocol": self.protocol, "command": command, "error": reason})

    def report_missing_acks(self, writes: int, acks: int) -> None:
        """Logs and counts writes that fewer peers have acked than the port's setting asks for."""
        self.services.metrics.unacked_writes.add(self.protocol, writes)
        detail = f"{self.protocol.upper()}_WAIT={self.wait}, but only {acks} peers have it"
        self.services.faults.note("write not confirmed in time", detail)


def open_command_port(
    settings: Settings,
    name: str,
    port: int | None,
    requests: RequestMetrics,
    connection_class: ConnectionClass,
    client_servers: Sequence[Server],
) -> list[Server]:
    """Opens a port, if there is one. It shares the budget for large requests with `client_servers`."""
    if port is None:
        return []
    make = partial(
        Server,
        limits=idle_limits(settings),
        requests=requests,
        connection_class=connection_class,
    )
    servers = open_servers(settings.client_host, port, make, "client_host" not in settings.explicit, name=name)
    for server in servers:
        server.memory_budgets = client_servers[0].memory_budgets
    return servers
