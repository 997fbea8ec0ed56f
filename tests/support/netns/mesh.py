"""A stand-in for a service mesh: HAProxy in each pod, which takes the connections to the peer port."""

import socket
import subprocess
from enum import Enum
from pathlib import Path

from tests.support.netns.network import PEER_PORT, Network
from tests.support.nodes import wait_until
from tests.support.programs import program


class Proxy(Enum):
    """What a pod's proxy does with connections. Each way has a port of its own."""

    FORWARDS_HTTP = 15001
    """Answers 503 if the node doesn't listen."""
    FORWARDS_TCP = 15002
    """Accepts and closes if the node doesn't listen."""
    DENIES = 15003
    HAS_NO_ROUTE = 15004
    DENIES_TCP = 15005


# Like a mesh's proxy, it connects from loopback, and reports a refused connection at once.
_CONFIG = f"""
global
    nbthread 1
    maxconn 200
defaults
    mode http
    retries 0
    timeout connect 10s
    timeout client 1h
    timeout server 1h
listen forwards_http
    bind :{Proxy.FORWARDS_HTTP.value}
    server node 127.0.0.1:{PEER_PORT}
listen forwards_tcp
    mode tcp
    bind :{Proxy.FORWARDS_TCP.value}
    server node 127.0.0.1:{PEER_PORT}
listen denies
    bind :{Proxy.DENIES.value}
    http-request return status 403 content-type text/plain string "RBAC: access denied"
listen has_no_route
    bind :{Proxy.HAS_NO_ROUTE.value}
    http-request deny deny_status 404
listen denies_tcp
    mode tcp
    bind :{Proxy.DENIES_TCP.value}
    tcp-request connection reject
"""


class Mesh:
    """The proxies of a network's hosts. They run until the network is torn down."""

    def __init__(self, network: Network, folder: Path) -> None:
        self._network = network
        self._config = folder / "haproxy.cfg"
        self._config.write_text(_CONFIG)
        self._hosts: set[int] = set()

    def set(self, host: int, proxy: Proxy) -> None:
        """Sends new connections to the host's peer port through its proxy, which is started if need be."""
        if host not in self._hosts:
            self._hosts.add(host)
            command = [*self._network.command_prefix(host), program("haproxy"), "-f", str(self._config)]
            self._network.own(subprocess.Popen(command, stdout=subprocess.DEVNULL))
            wait_until(lambda: self._listens(host), what="HAProxy")
        self._network.redirect_peer_port(host, proxy.value)

    def _listens(self, host: int) -> bool:
        with self._network.at(host), socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", Proxy.DENIES.value)) == 0
