"""The doctor's port checks: whether a node already listens on each configured port, or else could bind the port.

If a node serves the client port, the doctor also examines that node (`node.py`).
"""

import errno
import socket
from collections.abc import Iterator
from functools import partial

from gossip.cli.doctor import OK, Finding, ok, warning, wrong
from gossip.cli.doctor.node import ExaminedNode
from gossip.cli.doctor.peers import PeerCheck, connection_problem
from gossip.client import GossipcarError, RequestRefused
from gossip.config.settings import FALLBACK_CLIENT_PORT, Settings
from gossip.frontends.limits import PEER_LIMITS
from gossip.net.http import reasons
from gossip.net.http.request import Endpoint
from gossip.net.http.response import text_response
from gossip.net.http.server import HttpServer
from gossip.net.listen import PortUnavailable, open_servers
from gossip.parsing.address import ALL_INTERFACES, Address
from gossip.sync.wire.messages import (
    NotAdmitted,
    NotAuthenticated,
    OtherCluster,
    PeerFault,
    SignatureRejected,
    TlsFailed,
)

_CLIENT_PORTS = ("CLIENT_PORT", "MEMCACHED_PORT", "REDIS_PORT")
"""The settings of the ports that listen at CLIENT_HOST. The other ports listen at PEER_HOST."""

_TIMEOUT_SECONDS = 2.0

_COMMAND_PORTS = {
    "REDIS_PORT": ("Redis", 6379, b"PING\r\n", (b"+PONG", b"-NOAUTH")),
    "MEMCACHED_PORT": ("memcached", 11211, b"version\r\n", (b"VERSION", b"CLIENT_ERROR")),
}
"""For each optional client port: its protocol, its usual number, a harmless request, and how a node's reply begins
without and with CLIENT_TOKEN_FILE."""

_REACHABLE_AT = {ALL_INTERFACES: "127.0.0.1", "0.0.0.0": "127.0.0.1"}  # noqa: S104
"""For each wildcard listen address, the loopback address at which the doctor connects to the local node."""


class PortCheck:
    """Checks each configured port: whether a node already listens on it, and if not, whether a node could bind it."""

    def __init__(self, settings: Settings, peers: PeerCheck) -> None:
        self._settings = settings
        self._peers = peers
        self.node_id: int | None = None
        """The ID of the node that listens on the peer port, if one does."""
        self.node: ExaminedNode | None = None
        """The node that listens on the client port, if it has given the doctor its reports."""
        self._serves_clients = False
        """Whether a node listens on the client port."""
        self._serves_peers = False
        """Whether a node listens on the peer port."""
        self.has_other_settings = False
        """Whether the node on the client port was started with other settings than the doctor's."""

    @property
    def stats(self) -> dict[str, str]:
        """The statistics of the node that listens on the client port; empty if the doctor got none."""
        return self.node.stats if self.node else {}

    @property
    def node_runs(self) -> bool:
        """Whether `check` has found a node, with whichever settings."""
        return self._serves_clients or self._serves_peers

    def check(self) -> Iterator[Finding]:
        """Yields the doctor's diagnoses of the client ports, the peer port and, if no node runs, HEALTH_PORT."""
        yield from self._check_client_port()
        yield self._check_peer_port()
        if self.has_other_settings:
            return
        if "HEALTH_PORT" in self._settings.ports and not self.node_runs:
            yield self._try_port("HEALTH_PORT")
        for name in _COMMAND_PORTS:
            yield self._check_command_port(name)

    def _check_command_port(self, name: str) -> Finding:
        """Checks REDIS_PORT or MEMCACHED_PORT: that the running node answers there, or else that the port is free."""
        protocol, usual_port, request, replies = _COMMAND_PORTS[name]
        if name not in self._settings.ports:
            advice = f"set {name}={usual_port}, or add the component `{protocol.lower()}`"
            return ok(name, f"off, so {protocol} clients cannot connect; if you have any, {advice}")
        hosts, port = self._settings.ports[name]
        if not (self.node_runs and port):
            return self._try_port(name)
        subject, address = f"{name} {port}", Address(_REACHABLE_AT.get(hosts[0], hosts[0]), port)
        try:
            with socket.create_connection(address, _TIMEOUT_SECONDS) as connection:
                connection.sendall(request)
                reply = connection.recv(200)
        except OSError as error:
            advice = f"restart the node with this {name}, or run the doctor with that node's settings"
            return wrong(subject, f"{protocol} clients get no answer ({error.strerror or error}): {advice}")
        if not reply.startswith(replies):
            advice = f"check MAX_CONNECTIONS, and that no other program uses {name}"
            return wrong(subject, f"{protocol} clients get the answer {reply.decode('latin-1').strip()!r}: {advice}")
        return ok(subject, f"answers {protocol} clients at {address}")

    def _check_client_port(self) -> Iterator[Finding]:
        settings = self._settings
        fallback = None if "client_port" in settings.explicit else FALLBACK_CLIENT_PORT
        host = _REACHABLE_AT.get(settings.client_host[0], settings.client_host[0])
        for port in filter(None, (settings.client_port, fallback)):
            subject, url = f"CLIENT_PORT {port}", f"http://{f'[{host}]' if ':' in host else host}:{port}"
            try:
                self.node = ExaminedNode(url, self._token())
            except GossipcarError as error:
                if not (isinstance(error, RequestRefused) and error.status == 401):
                    continue
                yield warning(subject, f"a node runs here, but it refused the doctor's request: {error}")
            else:
                yield ok(subject, f"a node runs here, at {url}")
                yield from self.node.check()
            self._serves_clients = True
            return
        yield self._try_port("CLIENT_PORT", fallback)

    def _check_peer_port(self) -> Finding:
        port = self._settings.peer_port
        subject = f"PEER_PORT {port}"
        for host in self._settings.peer_host if port else ():
            if found := self._find_node(subject, Address(_REACHABLE_AT.get(host, host), port)):
                self._serves_peers = True
                return found
        finding = self._try_port("PEER_PORT")
        if self._serves_clients and finding.level == OK:
            # With PEER_PORT=0, the doctor can't know the node's port even if the settings are the same.
            self.has_other_settings = port != 0
            return warning(
                subject, "no node uses this port, but a node runs here: run the doctor with that node's settings"
            )
        return finding

    def _find_node(self, subject: str, address: Address) -> Finding | None:
        """Returns the diagnosis of the node whose peer port is at `address`; None if there is none."""
        if self._would_be_stranger() and not connection_problem(address):
            self.node_id = int(self.stats["origin"], 16)
            return ok(subject, "a node of this cluster runs here")
        try:
            self.node_id = self._peers.contact(address).message.sender.node_id
            return ok(subject, "a node of this cluster runs here")
        except NotAdmitted:
            return ok(subject, "a node runs here, and admits only the addresses that discovery lists")
        except OtherCluster:
            return wrong(subject, "a node of another cluster uses this port; run the doctor with that node's settings")
        except PeerFault as fault:
            if not self._may_be_node(address, fault):
                return None
            problem = "the program on this port, possibly a node with other settings, gave no valid answer"
            return wrong(subject, f"{problem}: {self._peers.explain(address, fault)}")

    def _would_be_stranger(self) -> bool:
        """Returns whether a local node of this cluster accepts only the peers that its discovery lists, and so would
        refuse the `doctor` command's test message from loopback and log a warning."""
        settings = self._settings
        refuses_loopback = settings.checks_admission and not settings.admits_loopback
        return refuses_loopback and self.stats.get("cluster") == settings.cluster_name

    def _may_be_node(self, address: Address, fault: PeerFault) -> bool:
        """Returns whether the program at `address`, which gave no valid reply, may be a node with other settings."""
        is_untrusted = isinstance(fault, (SignatureRejected, NotAuthenticated, TlsFailed))
        return is_untrusted or (self._serves_clients and not connection_problem(address))

    def _token(self) -> str | None:
        tokens = self._peers.credentials.tokens()
        return tokens[0].decode("latin-1") if tokens else None

    def _try_port(self, name: str, fallback: int | None = None) -> Finding:
        """Checks that the port of the setting `name` is free, by binding it as a node would, then closing it.

        `fallback` is the port to try instead if the process lacks permission to bind the configured one.
        """
        hosts, port = self._settings.ports[name]
        lenient = name in _CLIENT_PORTS and "client_host" not in self._settings.explicit
        subject = f"{name} {port}"
        sentence = "the doctor is checking whether this port is free; try again later"
        refusal = text_response(503, sentence, reasons.headers(reasons.BUSY))
        make = partial(HttpServer, route=lambda _: Endpoint(lambda _: refusal), limits=PEER_LIMITS)
        try:
            servers = open_servers(hosts, port, make, lenient=lenient, fallback=fallback, name=name)
        except PortUnavailable as error:
            problem = error.problem if error.port == port else error  # the subject doesn't name the fallback
            return wrong(subject, f"{problem}: {_port_advice(error.__cause__, name)}")
        for server in servers:
            server.server_close()
        if not port:
            return ok(subject, "the node will use any free port")
        if servers[0].port != port:
            return ok(subject, f"this process may not open it; the node will use {servers[0].port}, which is free")
        return ok(subject, f"free at {' and '.join(hosts)}")


def _port_advice(error: BaseException | None, name: str) -> str:
    if isinstance(error, PermissionError):
        return (
            f"choose a {name} above 1023, or allow low ports (run as root, or set the sysctl "
            "net.ipv4.ip_unprivileged_port_start)"
        )
    if isinstance(error, OSError) and error.errno == errno.EADDRNOTAVAIL:
        return f"set an address of this machine as {'CLIENT_HOST' if name in _CLIENT_PORTS else 'PEER_HOST'}"
    return f"stop the program that uses it, or choose another {name}"
