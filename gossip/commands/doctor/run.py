"""Runs all of the doctor's checks in order, and defines the local checks: settings, Python, limits and ports.

Each finding is printed immediately, because some checks take seconds. If a node already runs on this machine, the
doctor queries that node's peers and memory use, instead of trying to bind the ports.
"""

import errno
import importlib.util
import ipaddress
import logging
import os
import platform
import socket
import threading
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from gossip.address import ALL_INTERFACES, Address
from gossip.api.serialization import read_seeds
from gossip.client import Client, GossipcarError, RequestRefused
from gossip.commands import DONE, NEGATIVE, write_line
from gossip.commands.doctor import OK, WARNING, WRONG, Finding, ok, warning, wrong
from gossip.commands.doctor.peers import NameLookup, PeerCheck, connection_problem
from gossip.http.request import Endpoint
from gossip.http.response import text_response
from gossip.http.server import HttpServer
from gossip.net.limits import raise_open_files_limit
from gossip.net.listen import PortUnavailable, open_servers
from gossip.service.limits import PEER_LIMITS, files_needed, most_clients
from gossip.settings import (
    FALLBACK_CLIENT_PORT,
    SETTINGS,
    USE_TOKEN_FILE,
    SettingError,
    Settings,
    find_ignored_passwords,
    find_misspelled,
    load_settings,
)
from gossip.store.table import StoreLimits
from gossip.sync.wire.messages import NotAuthenticated, OtherCluster, PeerFault, SignatureRejected, TlsFailed

_CLIENT_PORTS = ("CLIENT_PORT", "MEMCACHED_PORT", "REDIS_PORT")
"""The settings of the ports that listen at CLIENT_HOST. The other ports listen at PEER_HOST."""

_TIMEOUT_SECONDS = 2.0
_DIFFERS_SECONDS = 10.0
"""Seconds for which a peer's data may differ from the node's before the doctor warns. Brief differences are normal
during writes."""
_NEARLY_FULL = 0.9
"""Fraction of the store's capacity from which the doctor warns that the store is nearly full."""

_REACHABLE_AT = {ALL_INTERFACES: "127.0.0.1", "0.0.0.0": "127.0.0.1"}  # noqa: S104
"""For each wildcard listen address, the loopback address at which the doctor connects to the local node."""


def run_doctor(flags: Mapping[str, str | None]) -> int:
    """Prints all findings and a summary. Returns the exit status: 1 if something is wrong."""
    # Silence the log output of the node's modules, because the findings report the same problems.
    logging.basicConfig(handlers=[logging.NullHandler()])
    counts: Counter[str] = Counter()
    for finding in _findings(flags):
        write_line(str(finding))
        counts[finding.level] += 1
    problems, warnings = counts[WRONG], counts[WARNING]
    if problems:
        write_line("See docs/runbook.md#what-the-doctor-finds for details")
    summary = {0: "nothing is wrong", 1: "1 thing is wrong"}.get(problems, f"{problems} things are wrong")
    write_line(f"{summary}; {warnings} warning{'' if warnings == 1 else 's'}" if warnings else summary)
    return NEGATIVE if problems else DONE


def _findings(flags: Mapping[str, str | None]) -> Iterator[Finding]:
    try:
        settings = load_settings(flags, os.environ)
    except SettingError as error:
        yield wrong("settings", str(error))
        return
    yield check_settings(settings)
    for variable, setting in find_misspelled(os.environ).items():
        yield warning("settings", f"the environment variable {variable} is ignored; did you mean {setting}?")
    if passwords := ", ".join(find_ignored_passwords(settings, os.environ)):
        yield warning("settings", f"the password in {passwords} is ignored, so clients need none: {USE_TOKEN_FILE}")
    yield check_python(settings)
    yield check_open_files(settings)
    yield check_threads(settings)
    yield check_own_address(settings)
    try:
        read_seeds(settings)
        peers = PeerCheck(settings)
    except SettingError as error:
        yield wrong("settings", str(error))
        return
    ports = PortCheck(settings, peers)
    yield from ports.check()
    names = NameLookup(settings)
    yield from names.check()
    others = [address for address in names.addresses if not _is_own(address, settings)]
    yield from peers.check_all(others, ports.node_id)
    if names.addresses and not others:
        yield ok("peers", "no other nodes found yet")


def _is_own(address: Address, settings: Settings) -> bool:
    """Returns whether `address` is the peer address of the local node, rather than of another node."""
    is_local = address.host == settings.my_pod_ip or ipaddress.ip_address(address.host).is_loopback
    return is_local and address.port == settings.default_peer_port


def check_settings(settings: Settings) -> Finding:
    """Returns a finding that lists the names of the settings that the user has set.

    Values are left out: they may be secret.
    """
    names = [setting.name for setting in SETTINGS if setting.field in settings.explicit]
    given = f"{', '.join(names)} set, the others have defaults" if names else "all have defaults"
    return ok("settings", f"{given}; the cluster is {settings.cluster_name!r}")


def check_python(settings: Settings) -> Finding:
    """Reports the Python version, and checks that dnspython is installed if SERVICE_DNS_NAME needs it."""
    version = f"{platform.python_implementation()} {platform.python_version()}"
    if importlib.util.find_spec("dns"):
        return ok("Python", f"{version}, with dnspython")
    if settings.service_dns_name:
        return wrong("Python", f"{version}, without dnspython, which SERVICE_DNS_NAME needs: pip install dnspython")
    return ok("Python", f"{version}, without dnspython, which is needed only for SERVICE_DNS_NAME")


def check_own_address(settings: Settings) -> Finding:
    """Checks that MY_POD_IP, if it is set, is an address of this machine."""
    subject, address = "own address", settings.my_pod_ip
    if not address:
        return ok(subject, "MY_POD_IP is not set; the node learns its address when it first calls itself")
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.bind((address, 0))
    except OSError as error:
        return wrong(
            subject,
            f"MY_POD_IP={address} is not an address of this machine ({error.strerror}): set it from status.podIP, or "
            "leave it out",
        )
    return ok(subject, f"{address} is an address of this machine (MY_POD_IP)")


def check_open_files(settings: Settings) -> Finding:
    """Checks that the limit on file descriptors can be raised high enough for MAX_CONNECTIONS."""
    needed = files_needed(settings)
    # A node raises its soft limit on file descriptors at startup, so check the limit after raising it.
    limit = raise_open_files_limit(needed)
    purpose = f"for {most_clients(settings)} clients, peers and other files"
    if limit >= needed:
        return ok("open files", f"enough {purpose}")
    advice = f"raise it to {needed} or more, or lower MAX_CONNECTIONS"
    return warning("open files", f"limit {limit} (ulimit -n), {purpose}: {advice}")


def check_threads(settings: Settings) -> Finding:
    """Checks that the system accepts THREAD_STACK_BYTES, and reports the worst-case memory for thread stacks."""
    before = threading.stack_size()
    try:
        threading.stack_size(settings.thread_stack_bytes)
    except ValueError as error:
        problem = f"THREAD_STACK_BYTES={settings.thread_stack_bytes} is not allowed on this system ({error})"
        return wrong("threads", f"{problem}: use a multiple of 65536")
    threading.stack_size(before)
    clients = most_clients(settings)
    mebibytes = settings.thread_stack_bytes * clients / 2**20
    return ok("threads", f"their stacks can take up to {mebibytes:,.0f} MiB, if {clients} clients are slow")


class PortCheck:
    """Checks each configured port: whether a node already listens on it, and if not, whether a node could bind it."""

    def __init__(self, settings: Settings, peers: PeerCheck) -> None:
        self._settings = settings
        self._peers = peers
        self.node_id: int | None = None
        """The ID of the node that listens on the peer port, if one does."""
        self._serves_clients = False
        """Whether a node listens on the client port."""

    def check(self) -> Iterator[Finding]:
        """Yields findings about the client port and the peer port, and about the other ports if no node is running."""
        yield from self._check_client_port()
        yield self._check_peer_port()
        if self.node_id is None and not self._serves_clients:
            for name in self._settings.ports:
                if name not in ("CLIENT_PORT", "PEER_PORT"):
                    yield self._try_port(name)

    def _check_client_port(self) -> Iterator[Finding]:
        settings = self._settings
        fallback = None if "client_port" in settings.explicit else FALLBACK_CLIENT_PORT
        host = _REACHABLE_AT.get(settings.client_host[0], settings.client_host[0])
        for port in filter(None, (settings.client_port, fallback)):
            subject, url = f"CLIENT_PORT {port}", f"http://{f'[{host}]' if ':' in host else host}:{port}"
            try:
                reports = _query_node(url, self._token())
            except RequestRefused as refused:
                self._serves_clients = True
                yield warning(subject, f"a node runs here, but it refused the doctor's request: {refused}")
                return
            if reports:
                self._serves_clients = True
                yield ok(subject, f"a node runs here, at {url}")
                sizes, stats, peers = reports
                yield from check_memory(sizes, settings.max_store_bytes)
                yield check_agreement(peers)
                yield from check_refusals(stats)
                return
        yield self._try_port("CLIENT_PORT", fallback)

    def _check_peer_port(self) -> Finding:
        port = self._settings.peer_port
        subject = f"PEER_PORT {port}"
        for host in self._settings.peer_host if port else ():
            address = Address(_REACHABLE_AT.get(host, host), port)
            try:
                self.node_id = self._peers.contact(address).message.sender.node_id
                return ok(subject, "a node of this cluster runs here")
            except OtherCluster as fault:
                return wrong(
                    subject,
                    f"a node of another cluster uses this port; run the doctor with that node's settings ({fault})",
                )
            except PeerFault as fault:
                if self._may_be_node(address, fault):
                    problem = "the program on this port, possibly a node with other settings, gave no valid answer"
                    return wrong(subject, f"{problem}: {self._peers.explain(address, fault)}")
        finding = self._try_port("PEER_PORT")
        if self._serves_clients and finding.level == OK:
            return warning(
                subject, "no node uses this port, but a node runs here: run the doctor with that node's settings"
            )
        return finding

    def _may_be_node(self, address: Address, fault: PeerFault) -> bool:
        """Returns whether the program at `address` is probably a node with other settings, although contacting it
        failed.
        """
        is_untrusted = isinstance(fault, (SignatureRejected, NotAuthenticated, TlsFailed))
        return is_untrusted or (self._serves_clients and not connection_problem(address))

    def _token(self) -> str | None:
        tokens = self._peers.credentials.tokens()
        return tokens[0].decode("latin-1") if tokens else None

    def _try_port(self, name: str, fallback: int | None = None) -> Finding:
        """Checks that the port of the setting `name` is free, by binding it as a node would, then closing it."""
        hosts, port = self._settings.ports[name]
        lenient = name in _CLIENT_PORTS and "client_host" not in self._settings.explicit
        subject = f"{name} {port}"
        refusal = text_response(503, "the doctor is checking whether this port is free; try again later")
        make = partial(HttpServer, route=lambda _: Endpoint(lambda _: refusal), limits=PEER_LIMITS)
        try:
            servers = open_servers(hosts, port, make, lenient=lenient, fallback=fallback, name=name)
        except PortUnavailable as error:
            return wrong(subject, f"{str(error).removeprefix(f'{subject} ')}: {_port_advice(error.__cause__, name)}")
        for server in servers:
            server.server_close()
        if not port:
            return ok(subject, "the node will use any free port")
        if servers[0].port != port:
            return ok(subject, f"this process may not open it; the node will use {servers[0].port}, which is free")
        return ok(subject, f"free at {' and '.join(hosts)}; no node runs here")


def _port_advice(error: BaseException | None, name: str) -> str:
    if isinstance(error, PermissionError):
        return (
            f"choose a {name} above 1023, or allow low ports (run as root, or set the sysctl "
            "net.ipv4.ip_unprivileged_port_start)"
        )
    if isinstance(error, OSError) and error.errno == errno.EADDRNOTAVAIL:
        return f"set an address of this machine as {'CLIENT_HOST' if name in _CLIENT_PORTS else 'PEER_HOST'}"
    return f"stop the program that uses it, or choose another {name}"


def _query_node(url: str, token: str | None) -> tuple[dict[str, int], dict[str, str], dict[str, Any]] | None:
    """Returns a node's memory use, statistics and report on its peers, or None if no node serves clients at this URL.

    Raises RequestRefused if the node requires another token.
    """
    try:
        with Client(url, _TIMEOUT_SECONDS, token) as client:
            # The peer port rejects this request, so a peer port is not mistaken for the client port.
            stats = client.stats()
            peers = client.peers()
        sizes = {name: int(stats[name]) for name in ("bytes", "entries")}
        return (sizes, stats, peers) if "notHeard" in peers else None
    except RequestRefused as refused:
        if refused.status == 401:
            raise
        return None
    except (GossipcarError, KeyError, TypeError, ValueError):
        return None


def check_memory(stats: Mapping[str, int], max_store_bytes: int) -> Iterator[Finding]:
    """Yields a warning if the running node's store is close to its limit in bytes or in entries."""
    for name, limit in {"bytes": max_store_bytes, "entries": StoreLimits(max_store_bytes).entries}.items():
        used = stats[name] / limit
        if used >= _NEARLY_FULL:
            advice = f"delete keys, or raise MAX_STORE_BYTES ({max_store_bytes}) on all nodes"
            yield warning("store", f"the node here has reached {used:.0%} of its limit for {name}: {advice}")


def check_refusals(stats: Mapping[str, str]) -> Iterator[Finding]:
    """Yields warnings if the running node's statistics show rejected commands, or writes with too few acks.

    Applications may not notice either failure. Nodes before 0.6.0 don't report these statistics.
    """
    if refused := stats.get("refusedCommands"):
        counts = (item.rpartition(":") for item in refused.split(","))
        commands = ", ".join(f"{command} ({count})" for command, _, count in counts)
        yield warning(
            "commands",
            f"the node here has refused commands since it started: {commands}. Client libraries may swallow the "
            "error, so a lock or a rate limit may not work: see docs/runbook.md#gossipcarcommandsrefused",
        )
    if (unacked := stats.get("nUnackedWrites", "0")) != "0":
        writes = "1 write" if unacked == "1" else f"{unacked} writes"
        yield warning(
            "acks",
            f"the node here has answered {writes} with too few acks since it started, so other pods may have returned "
            "old values: if the number grows while no pod starts or stops, check the peers and the network",
        )


def check_agreement(report: dict[str, Any]) -> Finding:
    """Checks whether a node's peers have the same data as the node, given its `/peers` report.

    Ignores leaving peers.
    """
    subject, node = "sync", "the node here"
    peers = [peer for peer in report["peers"] if not peer["leaving"]]
    differing = [peer for peer in peers if not peer["agrees"] and peer["agreesSinceSecs"] > _DIFFERS_SECONDS]
    if not peers and report["notHeard"]:
        unheard = f"reaches none of the {len(report['notHeard'])} peers that it knows"
        return warning(subject, f"{node} {unheard}: see the lines about them below")
    if not peers:
        return ok(subject, f"{node} has no peers to sync with")
    if not differing:
        agreeing = sum(peer["agrees"] for peer in peers)
        others = "; the others differ for a moment, which is normal during writes" if agreeing < len(peers) else ""
        return ok(subject, f"{node} is in sync with {agreeing} of {len(peers)} peers{others}")
    seconds = max(peer["agreesSinceSecs"] for peer in differing)
    names = ", ".join(peer["address"] or peer["origin"] for peer in differing[:5])
    return warning(
        subject,
        f"{node} differs from {len(differing)} of {len(peers)} peers, for up to {seconds:,.0f} s ({names}): "
        "there are writes all the time, or the logs of these nodes say why",
    )
