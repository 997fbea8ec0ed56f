"""A virtual network for tests: the hosts are network namespaces on one bridge, and share a DNS server."""

import ctypes
import itertools
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest
import requests

from tests.support.dns_server import Dnsmasq, dnsmasq_or_skip
from tests.support.nodes import RunningNode, wait_until

DOMAIN = "cluster.test"
NAME = f"gossip.{DOMAIN}"
PEER_PORT = 46747

_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
_CLONE_NEWNET = 0x40000000
_CONFIG = Path("/etc/netns")
"""The folder of per-namespace configuration: `ip netns exec NAME` mounts the files in /etc/netns/NAME over those in
/etc."""

_DISTANCE = Path(__file__).parent / "distance.py"

_numbers = itertools.count()


def namespaces_or_skip() -> str:
    """Returns the path of the `ip` program. Skips the test if network namespaces cannot be created."""
    program = shutil.which("ip", path=_PATH)
    if program is None:
        pytest.skip("ip is not installed (Debian: apt-get install iproute2)")
    if os.geteuid() != 0:
        pytest.skip("network namespaces need root")
    probe = f"gossip-{os.getpid()}-probe"
    created = subprocess.run([program, "netns", "add", probe], capture_output=True, text=True)
    subprocess.run([program, "netns", "del", probe], capture_output=True)
    if created.returncode:
        pytest.skip(f"network namespaces cannot be created here: {created.stderr.strip()}")
    return program


def iptables_or_skip(name: str = "iptables-restore") -> str:
    """Returns the path of the iptables program `name`. Skips the test if the program is not installed."""
    program = shutil.which(name, path=_PATH)
    if program is None:
        pytest.skip("iptables is not installed (Debian: apt-get install iptables)")
    return program


def ipv6_or_skip() -> None:
    """Skips the test if new network namespaces have no IPv6."""
    disabled = Path("/proc/sys/net/ipv6/conf/default/disable_ipv6")
    if not disabled.exists() or disabled.read_text().strip() != "0":
        pytest.skip("this machine has no IPv6")


class Confirmed(NamedTuple):
    """The result of a write that waited for acks: whether enough came, their number, and the latency in seconds."""

    enough: bool
    """Whether as many peers acked the write as its `wait` parameter asked for."""
    peers: int
    seconds: float

    @property
    def is_slow(self) -> bool:
        """Whether the write ran into the 0.75 s timeout for a peer's ack. A normal write takes a few milliseconds."""
        return self.seconds > 0.7


class HostNode(RunningNode):
    """A node that runs on one host of the virtual network, on a pod's default ports.

    Requests to it use that host's loopback.
    """

    def __init__(self, network: Network, host: int, environ: dict[str, str], python_flags: Sequence[str]) -> None:
        self.network = network
        self.host = host
        super().__init__(
            environ=environ,
            prefix=network.command_prefix(host),
            client_port=80,
            peer_port=PEER_PORT,
            python_flags=python_flags,
        )

    def put(self, key: str, value: bytes) -> int:
        with self.network.at(self.host):
            return super().put(key, value)

    def put_everywhere(self, key: str, value: bytes) -> int:
        """Writes a value with `wait=all` and a timeout of 5 s. Returns the number of peers that acked."""
        return self.put_and_wait(key, value, timeout=5).peers

    def put_and_wait(self, key: str, value: bytes = b"value", wait: str = "all", timeout: float = 1) -> Confirmed:
        """Writes a value, and waits up to `timeout` seconds for the acks that `wait` asks for. Returns the outcome."""
        with self.network.at(self.host):
            url = f"{self.url}/map?k={key}&wait={wait}&timeout={timeout:g}"
            began = time.monotonic()
            response = requests.put(url, value, timeout=timeout + 10)
        assert response.ok, response.text
        seconds = time.monotonic() - began
        return Confirmed(response.status_code != 202, int(response.headers["Gossip-Confirmed"]), seconds)

    def get(self, *keys: str) -> bytes | None:
        with self.network.at(self.host):
            return super().get(*keys)

    def stats(self) -> dict[str, str]:
        with self.network.at(self.host):
            return super().stats()

    def peer_count(self) -> int:
        return int(self.stats()["peers"])

    def is_ready(self) -> bool:
        """Returns whether the node passes its readiness probe, so that Kubernetes would send traffic to the pod."""
        return self.readiness().ok

    def readiness(self) -> requests.Response:
        """Returns the response to the readiness probe. Its text says why the node is not ready."""
        with self.network.at(self.host):
            return requests.get(f"{self.peer_url}/readyz", timeout=5)

    def last_level(self, host: int) -> str:
        """Returns the log level of this node's last log line that mentions `host`'s address, or "" if there is none."""
        address = re.escape(self.network.address(host))
        levels = re.findall(rf"level=(\w+) .*{address}\b", self.log)
        return levels[-1] if levels else ""

    def stop(self) -> None:
        """Stops the node with SIGTERM, and asserts that it exits with status 0 within 27 s."""
        self.process.terminate()
        assert self.process.wait(27) == 0, self.log


def wait_for_entries(nodes: Sequence[HostNode], entries: dict[str, bytes], seconds: float = 10.0) -> None:
    """Waits up to `seconds` until every node returns the keys and values in `entries`."""
    deadline = time.monotonic() + seconds
    lines = b"".join(b"%s=%s\n" % (key.encode(), value) for key, value in entries.items())
    for node in nodes:
        what = f"{entries} at host {node.host}"
        wait_until(lambda: node.get(*entries) == lines, deadline - time.monotonic(), what)  # noqa: B023


def are_writes_acked(nodes: Sequence[HostNode], wait: str = "all") -> bool:
    """Returns whether ten writes at each node all get enough acks, without running into a timeout."""
    writes = (node.put_and_wait("probe", wait=wait) for _ in range(10) for node in nodes)
    return all(write.enough and not write.is_slow for write in writes)


class Network:
    """A virtual network of up to nine hosts.

    A context manager: leaving it kills the nodes and removes the namespaces.
    """

    def __init__(self, folder: Path, hosts: int, ipv6: bool = False) -> None:
        """Prepares an IPv4 or IPv6 network of `hosts` hosts. The DNS server keeps its files in `folder`."""
        dnsmasq_or_skip()
        self._ip = namespaces_or_skip()
        if ipv6:
            ipv6_or_skip()
        self._prefix, self._prefix_length = ("fd00:77::", 64) if ipv6 else ("10.77.0.", 24)
        self._name = f"gossip-{os.getpid()}-{next(_numbers)}"
        self._hub = f"{self._name}-hub"
        self._hosts = hosts
        self._cleanup = ExitStack()
        self._carriers: dict[int, subprocess.Popen] = {}
        (folder / "peer-secret").write_text("the secret of this network")
        self.secret = {"PEER_SECRET_FILE": str(folder / "peer-secret")}
        """The setting with which nodes admit each other although discovery doesn't list them."""
        self.dns_address = f"{self._prefix}1"
        self.dns = Dnsmasq(folder, (self._ip, "netns", "exec", self._hub), (self.dns_address,), 53)

    def __enter__(self) -> Network:
        with ExitStack() as on_error:
            on_error.callback(self._cleanup.close)
            self._add_namespace(self._hub)
            self._run("-n", self._hub, "link", "add", "bridge", "type", "bridge")
            self._run("-n", self._hub, "link", "set", "bridge", "up")
            self._add_address(self._hub, "bridge", self.dns_address, self._prefix_length)
            for host in range(self._hosts):
                self._add_host(host)
            self._cleanup.enter_context(self.dns)
            on_error.pop_all()
        return self

    def __exit__(self, *error: object) -> None:
        self._cleanup.close()

    def address(self, host: int) -> str:
        return f"{self._prefix}{host + 11}"

    def records(self, *hosts: int) -> list[str]:
        """Returns the lines for the DNS server's hosts file that make the Service name resolve to `hosts`."""
        return [f"{self.address(host)} {NAME}" for host in hosts]

    def node(self, host: int, environ: dict[str, str] | None = None, python_flags: Sequence[str] = ()) -> HostNode:
        """Starts a node on a host. The node is killed when the network is torn down."""
        settings = {"SERVICE_DNS_NAME": "gossip", "GOSSIP_INTERVAL": "0.2", **(environ or {})}
        node = HostNode(self, host, settings, python_flags)
        self._cleanup.callback(node.kill)
        return node

    def own(self, process: subprocess.Popen) -> None:
        """Kills a process when the network is torn down."""
        self._cleanup.enter_context(process)
        self._cleanup.callback(process.kill)

    def command_prefix(self, host: int) -> list[str]:
        """Returns the arguments to put before a command so that it runs in the host's network namespace."""
        return [self._ip, "netns", "exec", self._namespace_of(host)]

    @contextmanager
    def at(self, host: int) -> Iterator[None]:
        """Moves the calling thread into the host's network namespace for a `with` block.

        Sockets opened there stay on that host.
        """
        previous = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        try:
            target = os.open(f"/run/netns/{self._namespace_of(host)}", os.O_RDONLY)
            try:
                _enter(target)
            finally:
                os.close(target)
            try:
                yield
            finally:
                _enter(previous)
        finally:
            os.close(previous)

    def add_latency(self, host: int, seconds: float) -> None:
        """Adds `seconds` of latency to each packet to and from a host, so a round trip takes 2 * `seconds` longer."""
        near, far, bridge = f"near{host}", f"far{host}", f"bridge{host}"
        command = [self._ip, "netns", "exec", self._hub, sys.executable, str(_DISTANCE), near, far, str(seconds)]
        process = self._carriers[host] = subprocess.Popen(command, stdout=subprocess.PIPE)
        self.own(process)
        assert process.stdout
        assert process.stdout.readline(), "the tap devices cannot be created"
        self._run("-n", self._hub, "link", "add", bridge, "type", "bridge")
        self._run("-n", self._hub, "link", "set", bridge, "up")
        for link, master in ((near, "bridge"), (far, bridge), (f"host{host}", bridge)):
            self._run("-n", self._hub, "link", "set", link, "master", master, "up")

    def hold_packets(self, host: int, seconds: float) -> threading.Timer:
        """Queues the packets to and from a host with `add_latency` for `seconds`. Returns the timer that ends this."""
        self._carriers[host].send_signal(signal.SIGSTOP)
        timer = threading.Timer(seconds, self._carriers[host].send_signal, [signal.SIGCONT])
        timer.start()
        return timer

    def limit_mtu(self, host: int, size: int) -> None:
        """Makes the link to a host lose packets of over `size` bytes without a word. The hosts keep an MTU of 1500."""
        for each in range(self._hosts):  # otherwise, batches of segments would pass as one packet of any size
            self._run("-n", self._namespace_of(each), "link", "set", "eth0", "gso_max_segs", "1")
        self._run("-n", self._hub, "link", "set", f"host{host}", "mtu", str(size))

    def drop(self, host: int, *packets: str, ipv6: bool = False) -> None:
        """Makes a host drop incoming packets that match the iptables expressions `packets`.

        Replaces the host's earlier rules.
        """
        program = "ip6tables-restore" if ipv6 else "iptables-restore"
        self._set_table(host, "filter", "INPUT", [f"{match} -j DROP" for match in packets], program)

    def refuse(self, host: int, packets: str) -> None:
        """Makes a host reject TCP packets that match the iptables expression `packets`, until `drop` is called."""
        self._set_table(host, "filter", "INPUT", [f"-p tcp {packets} -j REJECT"])

    def vanish(self, node: HostNode, end: Callable[[], None]) -> None:
        """Stops a node by calling `end`, then drops all packets to its host, like the address of a deleted pod."""
        end()
        self.drop(node.host, "-i eth0")

    def add_address(self, host: int, address: str, prefix_length: int) -> None:
        """Gives a host an additional IPv4 or IPv6 address."""
        self._add_address(self._namespace_of(host), "eth0", address, prefix_length)

    def redirect_peer_port(self, host: int, port: int | None) -> None:
        """Redirects new connections to a host's peer port to the local `port`. With None, removes the redirect.

        While the redirect is active, packets of existing peer connections are dropped, so that peers abandon those
        connections.
        """
        rules = [f"-p tcp --dport {PEER_PORT} -j REDIRECT --to-ports {port}"] if port else []
        self._set_table(host, "nat", "PREROUTING", rules)
        # Drop packets that still target the peer port: they belong to old connections, because redirected packets
        # already have the new port. The rule is in the table `mangle`, because `drop` overwrites the table `filter`.
        self._set_table(host, "mangle", "INPUT", [f"! -i lo -p tcp --dport {PEER_PORT} -j DROP"] if port else [])

    def hide_source(self, host: int, address: str) -> None:
        """Makes connections to a host's peer port seem to come from `address`, as source NAT or a proxy does."""
        self._set_table(host, "nat", "INPUT", [f"-i eth0 -p tcp --dport {PEER_PORT} -j SNAT --to-source {address}"])

    def configure_dns(self, host: int, *first_lines: str, search: str = DOMAIN, ndots: int = 5) -> None:
        """Writes the host's /etc/resolv.conf, by default like a pod's. Only nodes that start afterwards read it."""
        lines = [*first_lines, f"nameserver {self.dns_address}", f"search {search}", f"options ndots:{ndots}", ""]
        text = "\n".join(lines)
        (_CONFIG / self._namespace_of(host) / "resolv.conf").write_text(text)

    def _set_table(
        self, host: int, table: str, chain: str, rules: list[str], program: str = "iptables-restore"
    ) -> None:
        text = f"*{table}\n:{chain} ACCEPT\n" + "".join(f"-A {chain} {rule}\n" for rule in rules) + "COMMIT\n"
        result = subprocess.run(
            [*self.command_prefix(host), iptables_or_skip(program)], input=text, capture_output=True, text=True
        )
        assert result.returncode == 0, f"{text}{result.stderr}"

    def _namespace_of(self, host: int) -> str:
        return f"{self._name}-{host}"

    def _run(self, *arguments: str) -> None:
        result = subprocess.run([self._ip, *arguments], capture_output=True, text=True)
        assert result.returncode == 0, f"ip {' '.join(arguments)}: {result.stderr}"

    def _add_namespace(self, name: str) -> None:
        self._run("netns", "add", name)
        self._cleanup.callback(self._run, "netns", "del", name)
        self._run("-n", name, "link", "set", "lo", "up")

    def _add_address(self, namespace: str, link: str, address: str, prefix_length: int) -> None:
        flags: Sequence[str] = ("nodad",) if ":" in address else ()
        self._run("-n", namespace, "address", "add", f"{address}/{prefix_length}", "dev", link, *flags)

    def _add_host(self, host: int) -> None:
        name = self._namespace_of(host)
        self._add_namespace(name)
        port = f"host{host}"
        self._run("-n", self._hub, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", name)
        self._run("-n", self._hub, "link", "set", port, "master", "bridge", "up")
        self._run("-n", name, "link", "set", "eth0", "up")
        self._add_address(name, "eth0", self.address(host), self._prefix_length)
        self._cleanup.callback(_remove_config, name)
        (_CONFIG / name).mkdir(parents=True)
        self.configure_dns(host)


def _enter(namespace: int) -> None:
    """Moves the calling thread into the network namespace with the file descriptor `namespace`."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.setns(namespace, _CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "the network namespace cannot be entered")


def _remove_config(name: str) -> None:
    shutil.rmtree(_CONFIG / name, ignore_errors=True)
    try:
        _CONFIG.rmdir()
    except OSError:
        pass  # /etc/netns does not exist, or still has the files of other test networks.
