"""Three nodes with a peer secret and a headless Service, as people install them, and the faults that they meet."""

import signal
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.support.cluster import are_in_sync, know_each_other
from tests.support.dns_server import Dnsmasq
from tests.support.freezing import freeze
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.ports import free_ports


class Deployment(ExitStack):
    """Runs its `nodes` for a `with` block. All get `flags`, and the first one also `first_flags`.

    The start and each fault end once the nodes are ready, and `in_sync` holds for them.
    """

    def __init__(
        self,
        *flags: str,
        first_flags: tuple[str, ...] = (),
        root: Path = ROOT,
        in_sync: Callable[[Sequence[RunningNode]], bool] = are_in_sync,
    ) -> None:
        super().__init__()
        self._in_sync = in_sync
        self._flags = [(*flags, *first_flags), flags, flags]
        self._root = root
        (self._peer_port,) = free_ports(1)
        self._hosts = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
        self._new_hosts = (f"127.0.0.{number}" for number in range(5, 255))
        self._ports = [free_ports(2) for _ in range(3)]
        """The client port and the Redis port of each node."""

    def __enter__(self) -> Deployment:
        try:
            folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
            self._secret = folder / "secret"
            self._secret.write_text("the secret of this deployment\n")
            self._dns = self.enter_context(Dnsmasq(folder))
            self._dns.run()
            self._publish(*self._hosts)
            self.nodes = [self._start(number) for number in range(3)]
            self._wait_until_healthy()
        except BaseException:
            self.close()
            raise
        return self

    def upgrade(self, *more_flags: str) -> None:
        """Lets the nodes that start from now on run this release, with further flags."""
        self._root, self._flags = ROOT, [(*flags, *more_flags) for flags in self._flags]

    def reconfigure(self, *flags: str, root: Path = ROOT) -> None:
        """Lets the nodes that start from now on run the code in `root`, with only these flags."""
        self._root, self._flags = root, [flags] * 3

    def _publish(self, *hosts: str) -> None:
        self._dns.hosts(*(f"{host} gossip.test" for host in hosts))

    def _start(self, number: int) -> RunningNode:
        host, (client_port, redis_port) = self._hosts[number], self._ports[number]
        node = RunningNode(
            "--service-dns-name=gossip.test",
            f"--peer-host={host}",
            f"--my-pod-ip={host}",
            f"--peer-secret-file={self._secret}",
            f"--redis-port={redis_port}",
            *self._flags[number],
            python_flags=self._dns.python_flags,
            peer_port=self._peer_port,
            client_port=client_port,
            root=self._root,
        )
        return self.enter_context(node)

    def _is_ready(self, number: int) -> bool:
        return not self.nodes[number].stats()["notReadyBecause"]

    def _wait_until_healthy(self) -> None:
        wait_until(lambda: all(map(self._is_ready, range(3))) and self._in_sync(self.nodes), 90, "ready nodes in sync")

    @contextmanager
    def killed(self, number: int) -> Iterator[None]:
        """Kills a node, and starts it again on the same ports after the block."""
        self.nodes[number].kill()
        try:
            yield
        finally:
            self.nodes[number] = self._start(number)
        self._wait_until_healthy()

    @contextmanager
    def hung(self, *numbers: int) -> Iterator[None]:
        """During the block, these nodes accept connections, but answer nothing."""
        for number in numbers:
            freeze(self.nodes[number])
        try:
            yield
        finally:
            for number in numbers:
                self.nodes[number].process.send_signal(signal.SIGCONT)
        self._wait_until_healthy()

    def start_further_node(self) -> RunningNode:
        """Returns a fourth node, as a rollout starts one. It may never turn ready."""
        self._hosts.append(next(self._new_hosts))
        self._ports.append(free_ports(2))
        self._flags.append(self._flags[-1])
        self._publish(*self._hosts)
        return self._start(-1)

    @contextmanager
    def replaced(self, number: int, can_call_peers: bool = True) -> Iterator[RunningNode]:
        """Yields a ready node at a new address, and stops the old one after the block, as a rollout does."""
        old, old_host = self.nodes[number], self._hosts[number]
        self._hosts[number], self._ports[number] = next(self._new_hosts), free_ports(2)
        self._publish(old_host, *self._hosts)
        self.nodes[number] = self._start(number)
        wait_until(lambda: self._is_ready(number), 90, "the new node")
        hosts, nodes = [old_host, *self._hosts], [old, *self.nodes]
        by_address = {f"{host}:{self._peer_port}": node for host, node in zip(hosts, nodes, strict=True)}
        wait_until(lambda: know_each_other(by_address), 90, "nodes that know each other")
        if can_call_peers:  # on loopback, only a sync brings the writes from before the peers knew the node
            _await_new_sync(self.nodes[number])
        yield self.nodes[number]
        old.process.terminate()
        old.process.wait(60)
        self._publish(*self._hosts)


def _await_new_sync(node: RunningNode) -> None:
    """Waits until the node has finished a sync that it began after this call."""
    before = int(node.stats()["nOutSyncs"])
    wait_until(lambda: int(node.stats()["nOutSyncs"]) >= before + 2, 90, "a new sync")  # one may be running already
