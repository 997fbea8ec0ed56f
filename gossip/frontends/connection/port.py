"""The Redis or memcached port: the state that its connections share."""

import logging
from typing import NamedTuple

from gossip.frontends.connection.login import Tokens
from gossip.frontends.connection.memory import ClientMemory
from gossip.frontends.services import Services
from gossip.observability.metrics import OTHER_METHOD
from gossip.sync.push.wait_setting import WaitSetting

log = logging.getLogger("gossipcar.serving")


class Port(NamedTuple):
    """The node's components and the settings that all connections of the Redis port, or of the memcached port, use."""

    protocol: str
    """`redis` or `memcached`. Used in metric labels, and in upper case as the prefix of the port's settings."""
    services: Services
    memory: ClientMemory
    tokens: Tokens
    wait: WaitSetting
    """How many peers must ack a write before its reply: a number, `majority` or `all`."""
    logs_commands: bool
    """Whether each command is written to the access log."""

    def report_refusal(self, command: str, reason: str) -> None:
        """Logs and counts a refused command that real Redis or memcached would have run.

        Client libraries often swallow errors, so operators would not notice otherwise. `command` becomes a metric
        label, so it must come from a fixed table, never from a client's bytes.
        """
        command = "unknown" if command == OTHER_METHOD else command
        self.services.metrics.refused_commands.add(self.protocol, command)
        log.warning("command refused", extra={"protocol": self.protocol, "command": command, "error": reason})

    def report_atomic_failure(self, command: str, reason: str) -> None:
        """Logs an atomic command that could not reserve its keys or got too few acks. It is counted already."""
        log.warning("atomic command failed", extra={"protocol": self.protocol, "command": command, "error": reason})

    def report_missing_acks(self, writes: int, acks: int) -> None:
        """Logs and counts writes that fewer peers have acked than REDIS_WAIT or MEMCACHED_WAIT asks for.

        `writes` is the number of these writes, and `acks` is the number of peers that did ack.
        """
        self.services.metrics.unacked_writes.add(self.protocol, writes)
        detail = f"{self.protocol.upper()}_WAIT={self.wait}, but only {acks} peers acked before the deadline"
        self.services.faults.report("write not confirmed in time", detail)
