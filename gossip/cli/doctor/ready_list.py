"""The doctor's check of READY_DNS_NAME: whether that Service lists the ready pods of this map, and no others.

A node uses the list only while it starts, so a mistake would otherwise show first in an outage. DNS gives the same
answer for a missing Service as for one without ready pods, and each Service's answer has its own age.
"""

import socket
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from gossip.cli.doctor import Finding, ok, warning, wrong
from gossip.cli.doctor.node import ExaminedNode
from gossip.cli.doctor.peers import DNS_FAILED, abbreviate_hosts
from gossip.config.settings import Settings
from gossip.parsing.address import Address
from gossip.sync.peers.discovery import DnsUnavailable, NewResolver, ReadyPods, system_resolver

_REMEDY = "the Service must be headless, select only this map's pods, and lack `publishNotReadyAddresses`"

_TIMEOUT_SECONDS = 2.0
_MAX_STRANGERS = 20
"""The most addresses of other pods to which the doctor connects."""


class ReadyListCheck:
    """Looks READY_DNS_NAME up as a new node would, and compares the answer with the peers."""

    def __init__(self, settings: Settings, resolver: NewResolver = system_resolver) -> None:
        self._settings = settings
        self._resolver = resolver
        self.hosts: set[str] = set()
        """The IP addresses that `check` has found in the list."""

    def check(self, peers: Sequence[Address], node: ExaminedNode | None) -> Iterator[Finding]:
        """Yields one finding, unless a node would not use the list. `peers` are the addresses of all known nodes."""
        settings = self._settings
        if not (settings.ready_dns_name and settings.is_strict):
            return
        subject = f"name {settings.ready_dns_name}"
        try:
            ready_pods = ReadyPods(settings.ready_dns_name, settings.default_peer_port, 1.0, self._resolver)
        except DnsUnavailable as error:
            yield wrong(subject, f"cannot be looked up: {error}")
            return
        ready_pods.refresh()
        self.hosts = {address.host for address in ready_pods.addresses}
        if ready_pods.failure and not self.hosts:
            yield wrong(subject, f"cannot be looked up ({ready_pods.failure}): {DNS_FAILED}")
        else:
            yield self._judge(subject, {settings.my_pod_ip, *(address.host for address in peers)}, node)

    def _judge(self, subject: str, own_hosts: set[str], node: ExaminedNode | None) -> Finding:
        if strangers := self._running(sorted(self.hosts - own_hosts)):
            problem = f"lists {abbreviate_hosts(strangers)}, but SERVICE_DNS_NAME does not"
            return warning(subject, f"{problem}, so after a loss of all pods, no new one would start: {_REMEDY}")
        is_settled = node is not None and not node.is_new
        if node and is_settled and node.stats.get("stalled") == "yes" and self._settings.my_pod_ip in self.hosts:
            return warning(subject, f"lists this pod, although it is not ready: {_REMEDY}")
        if listed := sorted(self.hosts & own_hosts):
            return ok(subject, f"lists these pods as ready: {abbreviate_hosts(listed)}")
        if node and is_settled and not node.stats.get("notReadyBecause"):
            problem = "lists no pod of this map, so a rollout can lose the map if the peer port is closed"
            return warning(subject, f"{problem}: if a pod is ready, then {_REMEDY}")
        return ok(subject, "lists no pod of this map yet; that is a fault once a pod has been ready for a minute")

    def _running(self, hosts: Sequence[str]) -> list[str]:
        """Returns the hosts that accept or refuse a connection. A silent one is usually a pod that has just gone."""
        hosts = hosts[:_MAX_STRANGERS]
        with ThreadPoolExecutor(_MAX_STRANGERS) as pool:
            return [host for host, runs in zip(hosts, pool.map(self._runs, hosts), strict=True) if runs]

    def _runs(self, host: str) -> bool:
        try:
            socket.create_connection((host, self._settings.default_peer_port), _TIMEOUT_SECONDS).close()
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        return True
