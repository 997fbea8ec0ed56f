"""DNS servers for tests: a real dnsmasq, and a stub that answers every query with one error code, or never answers."""

import getpass
import shutil
import signal
import socket
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType

import dns.message
import dns.name
import dns.nameserver
import dns.rcode
import dns.resolver
import pytest

from tests.support.nodes import wait_until

_RUN_WITH_DNS_SERVER = """
import os, runpy, sys
import dns.resolver
dns.resolver.Resolver.read_resolv_conf = lambda self, _: vars(self).update(_nameservers=["127.0.0.1"], port={port})
del sys.argv[0]
sys.path[0] = os.path.dirname(sys.argv[0])
runpy.run_path(sys.argv[0], run_name="__main__")
"""

NO_DNSMASQ = "dnsmasq is not installed (Debian: apt-get install dnsmasq-base)"


def find_dnsmasq() -> str | None:
    """Returns the path of dnsmasq; None if it is not installed."""
    return shutil.which("dnsmasq", path="/usr/sbin:/usr/bin:/sbin:/bin") or shutil.which("dnsmasq")


def dnsmasq_or_skip() -> str:
    """Returns the path of dnsmasq. Skips the test when it is not installed."""
    program = find_dnsmasq()
    if program is None:
        pytest.skip(NO_DNSMASQ)
    return program


def free_port() -> int:
    """Returns a port that is free for UDP and TCP on loopback."""
    while True:
        with socket.socket(type=socket.SOCK_DGRAM) as udp, socket.socket() as tcp:
            udp.bind(("127.0.0.1", 0))
            port = int(udp.getsockname()[1])
            try:
                tcp.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port


def resolver_at(*ports: int, search: Sequence[str] = (), ndots: int | None = None) -> dns.resolver.Resolver:
    """Returns a resolver for the servers at these ports of loopback. It ignores the machine's own configuration."""
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers = [dns.nameserver.Do53Nameserver("127.0.0.1", port) for port in ports]
    resolver.search = [dns.name.from_text(suffix) for suffix in search]
    resolver.ndots = ndots
    return resolver


class Dnsmasq:
    """A dnsmasq that serves the domain `test`, refuses all others, and caches nothing. A context manager."""

    def __init__(
        self, folder: Path, prefix: Sequence[str] = (), listen: Sequence[str] = ("127.0.0.1",), port: int | None = None
    ) -> None:
        """Prepares a dnsmasq that keeps its files in `folder`.

        `prefix` is put before its command, such as `ip netns exec NAME`.
        """
        self.port = free_port() if port is None else port
        self._folder = folder
        self._hosts = folder / "hosts"
        self._config = folder / "dnsmasq.conf"
        self._log = folder / "dnsmasq.log"
        self._command = [*prefix, dnsmasq_or_skip(), "--no-daemon", f"--conf-file={self._config}"]
        self._listen = listen
        self._process: subprocess.Popen[bytes] | None = None
        self.resolver = resolver_at(self.port)
        """A dnspython resolver that queries only this dnsmasq. Tests may set its search list."""
        self.python_flags = "-c", _RUN_WITH_DNS_SERVER.format(port=self.port)
        """The `python_flags` with which a `RunningNode` queries only this dnsmasq."""

    def __enter__(self) -> Dnsmasq:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill()

    def run(self, *config: str, hosts: Sequence[str] = (), ttl: int = 1) -> None:
        """Starts or restarts dnsmasq with `config` lines, `hosts` lines (`ADDRESS NAME`), and a TTL in seconds."""
        self.kill()
        self._write_hosts(hosts)
        listen = [f"listen-address={address}" for address in self._listen]
        settings = [f"port={self.port}", "bind-interfaces", "no-resolv", "no-hosts", f"addn-hosts={self._hosts}"]
        settings += [f"user={getpass.getuser()}", f"pid-file={self._folder / 'dnsmasq.pid'}", "cache-size=0"]
        self._config.write_text("\n".join([*listen, *settings, f"local-ttl={ttl}", "local=/test/", *config, ""]))
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(self._command, stdout=log, stderr=log)
        wait_until(lambda: self._logged("started, version") or not self._running(), what="dnsmasq's start")
        assert self._running(), self._log.read_text()

    def hosts(self, *lines: str) -> None:
        """Replaces the hosts file of the running dnsmasq with `lines`, and waits until dnsmasq has reloaded it."""
        assert self._process
        before = self._logged("read")
        self._write_hosts(lines)
        self._process.send_signal(signal.SIGHUP)
        wait_until(lambda: self._logged("read") > before, what="reload of the hosts file")

    def questions(self, name: str, client: str) -> int:
        """Returns the number of A queries for `name` from the IP address `client`. Needs `log-queries`."""
        return self._logged(f"query[A] {name} from {client}")

    def silence(self) -> None:
        """Suspends dnsmasq with SIGSTOP, so that queries time out until `resume` is called."""
        assert self._process
        self._process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Resumes a dnsmasq that `silence` has suspended."""
        assert self._process
        self._process.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()
            self._process = None

    def _running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def _logged(self, word: str) -> int:
        return sum(f"dnsmasq: {word}" in line for line in self._log.read_text().splitlines())

    def _write_hosts(self, lines: Sequence[str]) -> None:
        self._hosts.write_text("".join(f"{line}\n" for line in lines))


class ErrorServer:
    """A DNS server on loopback that answers every query with one error code, or never answers. A context manager."""

    def __init__(self, rcode: dns.rcode.Rcode | None) -> None:
        """Binds a free UDP port. The server answers each query with `rcode`, or never answers if `rcode` is None."""
        self._rcode = rcode
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind(("127.0.0.1", 0))
        self._socket.settimeout(0.1)
        self.port = int(self._socket.getsockname()[1])
        self.questions = 0
        self._done = threading.Event()
        self._thread = threading.Thread(target=self._serve, daemon=True)

    def __enter__(self) -> ErrorServer:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._done.set()
        self._thread.join()
        self._socket.close()

    def _serve(self) -> None:
        while not self._done.is_set():
            try:
                question, address = self._socket.recvfrom(4096)
            except TimeoutError:
                continue
            self.questions += 1
            if self._rcode is not None:
                answer = dns.message.make_response(dns.message.from_wire(question))
                answer.set_rcode(self._rcode)
                self._socket.sendto(answer.to_wire(), address)
